//! The checks that hold at every isolation level and need no second server.
//!
//! Keys are checked here and not by queries, which a planner could answer from the constraints.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context, Result};

use super::driver::UNANSWERED;
use super::script::{Columns, Rule, Step, transactions};
use super::trace::{NULL, Outcome, Problem, Rows};

pub(super) const ORPHAN: &str = "orphan row";
pub(super) const TWO_HOLDERS: &str = "two holders of a lock";

/// Returns the query whose result [`rule`] needs.
pub(super) fn query_of(rule: &Rule) -> Option<String> {
    match rule {
        Rule::Unique(_) | Rule::References(..) => None,
        Rule::Empty(query) => Some(query.clone()),
        Rule::Index(_, Columns { table, names }) => {
            let select = format!("SELECT {} FROM {table} WHERE {}", names.join(", "), names[0]);
            Some(format!("{select} BETWEEN -2000000000 AND 2000000000 UNION ALL {select} IS NULL"))
        }
    }
}

/// Returns the sorted values of some columns.
fn project(contents: &BTreeMap<String, Rows>, of: &Columns) -> Result<Vec<Vec<String>>> {
    let table = contents.get(&of.table).with_context(|| format!("{of}: unknown table"))?;
    let values = |row: &Vec<String>| -> Option<Vec<String>> {
        let value = |name| Some(row[table.columns.iter().position(|it| it == name)?].clone());
        of.names.iter().map(value).collect()
    };
    let rows: Option<Vec<_>> = table.rows.iter().map(values).collect();
    let mut rows = rows.with_context(|| format!("{of}: unknown column"))?;
    rows.sort();
    Ok(rows)
}

/// Checks a rule against the tables and the result of its query, all from one snapshot.
pub(super) fn rule(
    rule: &Rule,
    contents: &BTreeMap<String, Rows>,
    result: &Rows,
) -> Result<Option<Problem>> {
    let is_whole = |key: &Vec<String>| key.iter().all(|value| value != NULL);
    let (kind, evidence) = match rule {
        Rule::Unique(columns) => {
            let keys = project(contents, columns)?;
            let pair = keys.windows(2).find(|pair| pair[0] == pair[1] && is_whole(&pair[0]));
            ("duplicate key", pair.map(|pair| pair[0].join(", ")))
        }
        Rule::References(from, to) => {
            let (keys, parents) = (project(contents, from)?, project(contents, to)?);
            let orphan = keys.iter().find(|key| is_whole(key) && !parents.contains(key));
            (ORPHAN, orphan.map(|key| key.join(", ")))
        }
        Rule::Index(_, columns) => {
            let differs = project(contents, columns)? != result.rows;
            ("index differs from table", differs.then(|| result.to_string()))
        }
        Rule::Empty(_) => ("forbidden row", result.rows.first().map(|row| row.join(", "))),
    };
    Ok(evidence.map(|evidence| Problem::new(kind, None, format!("{rule}: found {evidence}"))))
}

/// Finds a hang, or an error that no interleaving justifies.
pub(super) fn errors(outcomes: &[Outcome], has_faults: bool) -> Option<Problem> {
    /// A failed block, a savepoint that such a block never set, a removed DECLARE, and NOWAIT.
    const ORDINARY: [&str; 4] = ["25P02", "3B001", "34000", "55P03"];
    /// Connections, unknown outcomes, resources, shutdowns and unavailable ranges.
    const FAULT_CLASSES: [&str; 5] = ["08", "40", "53", "57", "58"];
    outcomes.iter().enumerate().find_map(|(at, outcome)| {
        let (failure, code) = (outcome.failure()?, outcome.code());
        let is_expected = failure.is_violation()
            || failure.is_abort()
            || ORDINARY.contains(&code)
            || has_faults && FAULT_CLASSES.iter().any(|class| code.starts_with(class));
        let kind = if code == UNANSWERED { code.to_owned() } else { format!("error {code}") };
        (!is_expected).then(|| Problem::new(&kind, Some(at), failure.to_string()))
    })
}

/// Returns the least strength with which a statement locks the rows that it returns, from 0 for
/// FOR KEY SHARE to 3 for FOR UPDATE. Two locks conflict if their strengths add up to 3 or more.
fn strength(step: &Step) -> Option<usize> {
    let clauses = ["FOR KEY SHARE", "FOR SHARE", "FOR NO KEY UPDATE", "FOR UPDATE"];
    match step.verb() {
        "SELECT" | "FETCH" => clauses.iter().position(|clause| step.sql.contains(clause)),
        _ if step.sql.contains("DELETE FROM") => Some(3),
        _ => step.sql.contains("RETURNING").then_some(2),
    }
}

/// A lock that a client knows it was granted.
struct Grant<'a> {
    step: usize,
    rid: &'a str,
    strength: usize,
    /// The turns at whose end it was certainly held. Empty outside a block.
    held: Range<usize>,
    /// It was held until a successful commit.
    is_committed: bool,
}

fn grants<'a>(steps: &[Step], outcomes: &'a [Outcome]) -> Vec<Grant<'a>> {
    let mut released = Vec::new();
    for transaction in transactions(steps).unwrap_or_default() {
        let mut held: Vec<Grant<'a>> = Vec::new();
        // The name of each savepoint, and the number of locks before it.
        let mut savepoints: Vec<(&str, usize)> = Vec::new();
        let mut has_failed = false;
        for at in transaction {
            let (step, outcome) = (&steps[at], &outcomes[at]);
            held.iter_mut().for_each(|grant| grant.held.end = outcome.sent);
            let name = step.sql.rsplit(' ').next().unwrap_or_default();
            let named = savepoints.iter().rposition(|savepoint| savepoint.0 == name);
            let mut kept = held.len();
            match (&outcome.answer, step.verb()) {
                (Err(failure), _) => {
                    let is_local = failure.is_violation() && !step.ends_block();
                    kept = savepoints.last().filter(|_| is_local).map_or(0, |last| last.1);
                    has_failed = true;
                }
                (_, "SAVEPOINT") => savepoints.push((name, kept)),
                (_, "RELEASE") => savepoints.truncate(named.unwrap_or(0)),
                (_, "ROLLBACK") => {
                    savepoints.truncate(named.map_or(0, |named| named + 1));
                    (kept, has_failed) = (savepoints.last().map_or(0, |last| last.1), false);
                }
                _ => {}
            }
            released.extend(held.drain(kept.min(held.len())..));
            savepoints.iter_mut().for_each(|savepoint| savepoint.1 = savepoint.1.min(kept));
            if let (Ok(result), Some(strength)) = (&outcome.answer, strength(step))
                && result.columns.first().is_some_and(|name| name == "rid")
            {
                held.extend(result.rows.iter().map(|row| {
                    let held = outcome.ended..outcome.ended;
                    Grant { step: at, rid: &row[0], strength, held, is_committed: false }
                }));
            }
        }
        released.extend(held.into_iter().map(|it| Grant { is_committed: !has_failed, ..it }));
    }
    released
}

/// Finds two sessions that held conflicting locks on a row at once. A fault may take a lock away,
/// but then the two must not both commit.
pub(super) fn locks(steps: &[Step], outcomes: &[Outcome], has_faults: bool) -> Option<Problem> {
    let mut grants = grants(steps, outcomes);
    grants.retain(|grant| grant.is_committed || !has_faults);
    let mut pairs = grants.iter().flat_map(|first| grants.iter().map(move |it| (first, it)));
    let (first, second) = pairs.find(|(first, second)| {
        let Outcome { sent, ended, .. } = outcomes[second.step];
        // An autocommit statement held its lock at some moment between these two turns.
        let is_within = first.held.start < sent || !second.held.is_empty();
        first.rid == second.rid
            && steps[first.step].session != steps[second.step].session
            && first.strength + second.strength >= 3
            && first.held.contains(&ended)
            && is_within
    })?;
    let detail = format!("row {} is still locked by {}", first.rid, steps[first.step]);
    Some(Problem::new(TWO_HOLDERS, Some(second.step), detail))
}
