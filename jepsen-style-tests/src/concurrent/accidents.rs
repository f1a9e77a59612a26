//! Recognises answers that follow from PostgreSQL's timing, storage or plan, and not from the statement.
//!
//! A *variant* of a script changes only what SQL leaves open. If PostgreSQL runs a variant as Meridian
//! has run the script, then Meridian's outcome is one that PostgreSQL could have had.

use anyhow::Result;

use super::script::{DECLARE, Definition, Script, transactions};
use super::trace::{Failure, Outcome, Problem, Trace};
use super::verdict::{KEY_COLUMNS, Verdict};

const BARRIER: &str = " WITH (security_barrier)";
const KEY_SHARE: &str = " FOR KEY SHARE";
/// A generated statement visits at most this many rows before its last one.
const MAX_EARLIER_ROWS: usize = 2;

/// Judges Meridian's trace by PostgreSQL's runs of a script. Also returns the closest run.
pub(super) type Comparison<'a> = &'a mut dyn FnMut(&Script) -> Result<(Verdict, Trace)>;

/// Returns the variants of one kind that may explain a difference.
type Variants = fn(&Difference<'_>) -> Vec<Script>;

/// All the choices that PostgreSQL is free to make in another way.
const CHOICES: [(&str, Variants); 5] = [
    ("a slower statement", slower_statements),
    ("the version under FOR KEY SHARE", key_share_versions),
    ("locks on rows that are not returned", fewer_locks),
    ("a lock behind a security barrier", without_barrier),
    ("the order of rows", row_orders),
];

/// The name of a choice that explains a difference.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Accident {
    /// PostgreSQL runs the whole variant alike.
    Alike(&'static str),
    /// It agrees up to the step at this position.
    UpTo(usize, &'static str),
}

/// A script that PostgreSQL runs differently.
pub(super) struct Difference<'a> {
    pub(super) script: &'a Script,
    pub(super) problem: &'a Problem,
    pub(super) ours: &'a Trace,
    /// PostgreSQL's run of the script as it is.
    pub(super) theirs: &'a Trace,
}

impl Difference<'_> {
    /// Looks for a variant that PostgreSQL runs like Meridian.
    pub(super) fn explain(&self, compare: Comparison<'_>) -> Result<Option<Accident>> {
        for (name, variants) in CHOICES {
            for variant in variants(self) {
                let (verdict, theirs) = compare(&variant)?;
                if matches!(verdict, Verdict::Alike(_)) {
                    return Ok(Some(Accident::Alike(name)));
                }
                if let Some(at) = self.problem.step.filter(|at| self.agrees(&theirs, *at)) {
                    return Ok(Some(Accident::UpTo(at, name)));
                }
            }
        }
        self.meets_repeated_check(compare)
    }

    /// Returns true if a run has Meridian's answers and waits for the steps up to `last`.
    fn agrees(&self, theirs: &Trace, last: usize) -> bool {
        let mut pairs = self.ours.outcomes.iter().zip(&theirs.outcomes).take(last + 1);
        theirs.race.is_none()
            && pairs.all(|(own, other)| own.answer == other.answer && own.ended == other.ended)
    }

    /// Returns the position of the step that shows the problem, with both of its outcomes.
    fn step(&self) -> Option<(usize, &Outcome, &Outcome)> {
        self.problem.step.map(|at| (at, &self.ours.outcomes[at], &self.theirs.outcomes[at]))
    }

    fn sql(&self, at: usize) -> &str {
        &self.script.schedule.steps[at].sql
    }

    fn with_step(&self, at: usize, sql: String) -> Script {
        let mut variant = self.script.clone();
        variant.schedule.steps[at].sql = sql;
        variant
    }

    /// PostgreSQL checks a foreign key again if a transaction updates a row twice, which locks the
    /// parent. A step may skip or refuse that lock. PostgreSQL must then answer it like Meridian
    /// without either one of two updates by another session.
    fn meets_repeated_check(&self, compare: Comparison<'_>) -> Result<Option<Accident>> {
        let steps = &self.script.schedule.steps;
        let is_refused =
            |at: &usize| steps[*at].avoids_waits() && steps[*at].sql.contains("FOR UPDATE");
        let Some(at) = self.problem.step.filter(is_refused) else { return Ok(None) };
        let mut sessions = Vec::new();
        for (update, step) in steps[..at].iter().enumerate() {
            // A deletion can update rows through a referential action.
            let may_update = step.sql.contains(" SET ") || step.sql.contains("DELETE");
            if step.session == steps[at].session || !may_update {
                continue;
            }
            let (_, theirs) = compare(&self.with_step(update, "SELECT".into()))?;
            if theirs.outcomes[at].answer == self.ours.outcomes[at].answer {
                if sessions.contains(&step.session) {
                    return Ok(Some(Accident::UpTo(at, "a repeated foreign key check")));
                }
                sessions.push(step.session);
            }
        }
        Ok(None)
    }
}

/// Adds a trigger whose function has this body. `firing` stands between its name and its function.
fn add_trigger(script: &mut Script, name: &str, firing: &str, body: &str) {
    let sql = format!(
        "CREATE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql AS $body$ BEGIN {body} END $body$; \
         CREATE TRIGGER {name} BEFORE INSERT OR UPDATE OR DELETE {firing} EXECUTE FUNCTION {name}()"
    );
    script.setup.definitions.push(Definition { sql, is_shared: true, rules: Vec::new() });
}

/// Returns the condition under which a trigger fires for a step's own statement.
fn is_running(sql: &str) -> String {
    format!("WHEN (pg_trigger_depth() = 0 AND current_query() = $sql${sql}$sql$)")
}

/// A write that has waited takes its snapshot as before, but goes on only when the awaited block has
/// ended. PostgreSQL must have waited as long without that.
fn slower_statements(it: &Difference<'_>) -> Vec<Script> {
    let (steps, mut variants) = (&it.script.schedule.steps, Vec::new());
    let blocks = transactions(steps).unwrap_or_default();
    for (at, (own, other)) in it.ours.outcomes.iter().zip(&it.theirs.outcomes).enumerate() {
        let is_awaited = |block: &&Vec<usize>| block[0] < at && block.last() == Some(&own.ended);
        let block = blocks.iter().find(is_awaited).filter(|_| own.ended > at);
        let Some(block) = block.filter(|_| other.ended >= own.ended) else { continue };
        let hold = "BEGIN ; DO $$ BEGIN PERFORM pg_advisory_xact_lock(2); END $$";
        let wait = "PERFORM pg_advisory_lock_shared(2), pg_advisory_unlock_shared(2); RETURN NULL;";
        let mut variant = it.with_step(block[0], hold.into());
        for table in it.script.setup.tables() {
            let firing = format!("ON {table} FOR EACH STATEMENT {}", is_running(it.sql(at)));
            add_trigger(&mut variant, &format!("slow_{table}"), &firing, wait);
        }
        variants.push(variant);
    }
    variants
}

/// FOR KEY SHARE of an updated row returns the snapshot's version, unless the updater had locked it
/// FOR UPDATE. It then acts like FOR SHARE, which also sees the writes of its own transaction.
fn key_share_versions(it: &Difference<'_>) -> Vec<Script> {
    let steps = &it.script.schedule.steps;
    let Some((at, ..)) = it.step().filter(|(at, own, other)| {
        let is_share = it.sql(*at).contains(KEY_SHARE) && !steps[*at].avoids_waits();
        is_share && own.ended == other.ended && own.answer.is_ok() && other.answer.is_ok()
    }) else {
        return Vec::new();
    };
    let is_own = |step: &usize| steps[*step].session == steps[at].session;
    let declare = (0..at).filter(is_own).rfind(|step| it.sql(*step).starts_with(DECLARE));
    let query = declare.filter(|_| steps[at].verb() == "FETCH").unwrap_or(at);
    let newest = it.with_step(query, it.sql(query).replace(KEY_SHARE, " FOR SHARE"));
    let mut oldest = it.script.clone();
    for step in &mut oldest.schedule.steps[..at] {
        step.sql = step.sql.replace(" FOR UPDATE", " FOR NO KEY UPDATE");
        for key in KEY_COLUMNS {
            step.sql = step.sql.replace(&format!("SET {key} = t.{key}, "), "SET ");
        }
    }
    vec![newest, oldest]
}

/// PostgreSQL keeps the lock of a row that a statement then drops, for instance because it skips the
/// row's partner. A statement without rows runs in a subtransaction that is rolled back.
fn fewer_locks(it: &Difference<'_>) -> Vec<Script> {
    let steps = &it.script.schedule.steps;
    let has_no_rows = |at: &usize| {
        // An upsert must lock a row that its condition rejects.
        ["SELECT", "UPDATE", "DELETE", "MERGE", "DO"].contains(&steps[*at].verb())
            && it.ours.outcomes[*at].answer.as_ref().is_ok_and(|rows| rows.count == 0)
            && it.ours.outcomes[*at].answer == it.theirs.outcomes[*at].answer
    };
    let undone = |at: usize| {
        // A loop has no count, so it fails at its first row.
        let sql = it.sql(at).replace(" LOOP INSERT ", " LOOP RAISE too_many_rows; INSERT ");
        let block = format!(
            "DO $undone$ BEGIN EXECUTE $sql${sql}$sql$; RAISE no_data_found; \
             EXCEPTION WHEN no_data_found THEN NULL; END $undone$"
        );
        it.with_step(at, block)
    };
    let earlier = 0..it.problem.step.unwrap_or(steps.len());
    let is_others =
        |at: &usize| it.problem.step.is_none_or(|it| steps[it].session != steps[*at].session);
    earlier.filter(is_others).filter(has_no_rows).map(undone).collect()
}

/// PostgreSQL locks the rows of a view with a security barrier before a join drops them.
fn without_barrier(it: &Difference<'_>) -> Vec<Script> {
    let mut variant = it.script.clone();
    variant.setup.definitions.iter_mut().for_each(|it| it.sql = it.sql.replace(BARRIER, ""));
    let meets = it.problem.step.is_some_and(|at| {
        it.script.schedule.steps[at].avoids_waits() && it.sql(at).contains("_view t JOIN")
    });
    Vec::from_iter((meets && variant != *it.script).then_some(variant))
}

/// The order in which a statement visits rows can decide which violation it meets.
fn row_orders(it: &Difference<'_>) -> Vec<Script> {
    let violates = |outcome: &Outcome| outcome.failure().is_some_and(Failure::is_violation);
    let Some((at, _, other)) = it.step().filter(|(_, own, _)| violates(own)) else {
        return Vec::new();
    };
    let mut variants =
        Vec::from_iter(with_reversed_values(it.sql(at)).map(|sql| it.with_step(at, sql)));
    let mut start = 0;
    for table in it.script.schedule.rows.chunk_by(|a, b| a.0 == b.0) {
        // A table has at most three rows, so these are all other orders.
        for order in 1..2 * table.len() {
            let mut variant = it.script.clone();
            let rows = &mut variant.schedule.rows[start..start + table.len()];
            rows.rotate_left(order / 2);
            if order % 2 == 1 {
                rows.reverse();
            }
            variants.push(variant);
        }
        start += table.len();
    }
    // An update moves a row in PostgreSQL's heap, whatever the initial order. A statement that fails
    // on both servers has no effect, so it may begin at a later row.
    for table in it.script.setup.tables().into_iter().filter(|_| violates(other)) {
        for rows in 1..=MAX_EARLIER_ROWS {
            let skip = format!(
                "IF length(set_config('harness.rows', concat(current_setting('harness.rows', true), \
                 '.'), true)) <= {rows} THEN RETURN NULL; END IF; RETURN coalesce(new, old);"
            );
            let mut variant = it.script.clone();
            let firing = format!("ON {table} FOR EACH ROW {}", is_running(it.sql(at)));
            add_trigger(&mut variant, "skip_first", &firing, &skip);
            variants.push(variant);
        }
    }
    variants
}

/// Swaps the first two rows of a generated statement's VALUES.
fn with_reversed_values(sql: &str) -> Option<String> {
    let (head, rest) = sql.split_once("VALUES (")?;
    let (first, rest) = rest.split_once(')')?;
    let (second, tail) = rest.strip_prefix(", (")?.split_once(')')?;
    Some(format!("{head}VALUES ({second}), ({first}){tail}"))
}
