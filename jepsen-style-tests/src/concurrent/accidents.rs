//! Recognises answers that follow from PostgreSQL's storage or plan, and not from the statement.
//!
//! Each needs an experiment in which PostgreSQL answers like Meridian.

use anyhow::Result;

use super::extra_waits::cursor_of;
use super::postgres::Postgres;
use super::script::Script;
use super::trace::{Failure, Problem, Trace};

const BARRIER: &str = " WITH (security_barrier)";

/// Returns the step that shows a problem and the accident's name, if an accident explains it.
pub(super) fn find(
    script: &Script,
    problem: &Problem,
    ours: &Trace,
    postgres: &mut Postgres,
) -> Result<Option<(usize, &'static str)>> {
    let Some(at) = problem.step else { return Ok(None) };
    let cause = if meets_repeated_check(script, at, ours, postgres)? {
        "a repeated foreign key check"
    } else if problem.kind == "other rows" && misses_own_write(script, at, ours, postgres)? {
        "an own write that PostgreSQL misses"
    } else if locks_behind_barrier(script, at, ours, postgres)? {
        "a lock behind a security barrier"
    } else if follows_row_order(script, at, ours, postgres)? {
        "the order of rows"
    } else {
        return Ok(None);
    };
    Ok(Some((at, cause)))
}

/// Returns true if both runs agree on the answers and waits of the steps up to `last`.
fn agree(ours: &Trace, theirs: &Trace, last: usize) -> bool {
    let mut pairs = ours.outcomes.iter().zip(&theirs.outcomes).take(last + 1);
    pairs.all(|(own, other)| own.answer == other.answer && own.ended == other.ended)
}

/// PostgreSQL locks the rows of a view with a security barrier before a join drops them. Returns true
/// if the step at `at` has avoided such a lock. PostgreSQL must answer like Meridian without the barrier.
fn locks_behind_barrier(
    script: &Script,
    at: usize,
    ours: &Trace,
    postgres: &mut Postgres,
) -> Result<bool> {
    let step = &script.schedule.steps[at];
    if !step.avoids_waits() || !step.sql.contains("_view t JOIN") {
        return Ok(false);
    }
    let mut setup = script.setup.clone();
    setup.definitions.iter_mut().for_each(|it| it.sql = it.sql.replace(BARRIER, ""));
    Ok(setup != script.setup && agree(ours, &postgres.run(&setup, &script.schedule, &[])?, at))
}

/// The order in which a statement visits rows can decide which violation it meets. Returns true if
/// the step at `at` has one, and PostgreSQL agrees with Meridian once a table's rows, or those
/// of its VALUES, are in another order.
fn follows_row_order(
    script: &Script,
    at: usize,
    ours: &Trace,
    postgres: &mut Postgres,
) -> Result<bool> {
    if !ours.outcomes[at].failure().is_some_and(Failure::is_violation) {
        return Ok(false);
    }
    if let Some(sql) = with_reversed_values(&script.schedule.steps[at].sql) {
        let mut reversed = script.schedule.clone();
        reversed.steps[at].sql = sql;
        if agree(ours, &postgres.run(&script.setup, &reversed, &[])?, at) {
            return Ok(true);
        }
    }
    let mut start = 0;
    for table in script.schedule.rows.chunk_by(|a, b| a.0 == b.0) {
        // A table has at most three rows, so these are all other orders.
        for variant in 1..2 * table.len() {
            let mut shuffled = script.schedule.clone();
            let rows = &mut shuffled.rows[start..start + table.len()];
            rows.rotate_left(variant / 2);
            if variant % 2 == 1 {
                rows.reverse();
            }
            if agree(ours, &postgres.run(&script.setup, &shuffled, &[])?, at) {
                return Ok(true);
            }
        }
        start += table.len();
    }
    Ok(false)
}

/// Swaps the first two rows of a generated statement's VALUES.
fn with_reversed_values(sql: &str) -> Option<String> {
    let (head, rest) = sql.split_once("VALUES (")?;
    let (first, rest) = rest.split_once(')')?;
    let (second, tail) = rest.strip_prefix(", (")?.split_once(')')?;
    Some(format!("{head}VALUES ({second}), ({first}){tail}"))
}

/// A locking cursor skips a row that its own transaction has since written. Under FOR KEY SHARE,
/// PostgreSQL misses that write if another transaction has updated the row first. Returns true if
/// the step at `at` is such a FETCH. PostgreSQL must then answer like Meridian without that update.
fn misses_own_write(
    script: &Script,
    at: usize,
    ours: &Trace,
    postgres: &mut Postgres,
) -> Result<bool> {
    let cursor = cursor_of(&script.schedule, at);
    if !cursor.is_some_and(|(query, has_written)| has_written && query.contains("KEY SHARE")) {
        return Ok(false);
    }
    Ok(!decisive_updates(script, at, ours, postgres)?.is_empty())
}

/// Returns the other sessions' updates without any one of which PostgreSQL answers the step at `at`
/// like Meridian.
fn decisive_updates(
    script: &Script,
    at: usize,
    ours: &Trace,
    postgres: &mut Postgres,
) -> Result<Vec<usize>> {
    let (steps, mut found) = (&script.schedule.steps, Vec::new());
    for (update, step) in steps[..at].iter().enumerate() {
        // A deletion can update rows through a referential action.
        let may_update = step.sql.contains(" SET ") || step.sql.contains("DELETE");
        if step.session == steps[at].session || !may_update {
            continue;
        }
        let mut without = script.schedule.clone();
        without.steps[update].sql = "SELECT".into();
        let theirs = postgres.run(&script.setup, &without, &[])?;
        if theirs.outcomes[at].answer == ours.outcomes[at].answer {
            found.push(update);
        }
    }
    Ok(found)
}

/// PostgreSQL checks a foreign key again if a transaction updates a row twice, which locks the parent.
/// Returns true if the step at `at` has skipped or refused such a lock there. PostgreSQL must then
/// answer like Meridian without either one of two updates by another session.
fn meets_repeated_check(
    script: &Script,
    at: usize,
    ours: &Trace,
    postgres: &mut Postgres,
) -> Result<bool> {
    let steps = &script.schedule.steps;
    if !steps[at].avoids_waits() || !steps[at].sql.contains("FOR UPDATE") {
        return Ok(false);
    }
    let updates = decisive_updates(script, at, ours, postgres)?;
    let is_repeated = |one: &usize| {
        updates.iter().any(|other| other != one && steps[*other].session == steps[*one].session)
    };
    Ok(updates.iter().any(is_repeated))
}
