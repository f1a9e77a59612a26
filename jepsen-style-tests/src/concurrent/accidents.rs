//! Recognises answers that follow from PostgreSQL's timing, storage or plan, and not from the statement.
//!
//! A *variant* of a script changes only what SQL leaves open. If PostgreSQL runs a variant as Meridian
//! has run the script, then Meridian's outcome is one that PostgreSQL could have had.

use anyhow::Result;

use super::schema::ROWS;
use super::script::{DECLARE, Definition, Script, transactions, two_rows};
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
const CHOICES: [(&str, Variants); 7] = [
    ("a slower statement", slower_statements),
    ("the version under FOR KEY SHARE", key_share_versions),
    ("locks on rows that are not returned", fewer_locks),
    ("the order of a join's locks", join_orders),
    ("a lock behind a security barrier", without_barrier),
    ("the order of rows", row_orders),
    ("a repeated foreign key check", without_repeated_checks),
];

/// The name of a choice that explains a difference.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Accident {
    /// PostgreSQL runs the whole variant alike.
    Alike(&'static str),
    /// It agrees up to the step at this position, or has no defined result there.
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
        let mut undefined = None;
        for (name, variants) in CHOICES {
            for variant in variants(self) {
                let (verdict, theirs) = compare(&variant)?;
                if matches!(verdict, Verdict::Alike(_)) {
                    return Ok(Some(Accident::Alike(name)));
                }
                if let Some(at) = self.problem.step.filter(|at| self.agrees(&theirs, *at)) {
                    return Ok(Some(Accident::UpTo(at, name)));
                }
                // The difference remains without a later step, and is then judged again.
                if let Verdict::Undefined(step) = verdict
                    && self.step().is_some_and(|(_, own, _)| step > own.ended)
                {
                    undefined = Some(Accident::UpTo(step, "an undefined result in a variant"));
                }
            }
        }
        Ok(undefined)
    }

    /// Returns true if a run has Meridian's answers for the steps up to `last`, and that step's wait.
    /// The script itself has to explain the other waits.
    fn agrees(&self, theirs: &Trace, last: usize) -> bool {
        let mut pairs = self.ours.outcomes.iter().zip(&theirs.outcomes).take(last + 1);
        theirs.race.is_none()
            && self.ours.outcomes[last].ended == theirs.outcomes[last].ended
            && pairs.all(|(own, other)| own.answer == other.answer)
    }

    /// Returns the position of the step that shows the problem, with both of its outcomes.
    fn step(&self) -> Option<(usize, &Outcome, &Outcome)> {
        self.problem.step.map(|at| (at, &self.ours.outcomes[at], &self.theirs.outcomes[at]))
    }

    /// Returns the steps whose rows may differ. Those of a loop show only in the tables at the end.
    fn suspects(&self) -> Vec<usize> {
        let steps = &self.script.schedule.steps;
        let loops = || (0..steps.len()).filter(|at| steps[*at].verb() == "DO").collect();
        self.problem.step.map_or_else(loops, |at| vec![at])
    }

    fn sql(&self, at: usize) -> &str {
        &self.script.schedule.steps[at].sql
    }

    fn with_step(&self, at: usize, sql: String) -> Script {
        let mut variant = self.script.clone();
        variant.schedule.steps[at].sql = sql;
        variant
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
/// FOR UPDATE. It then acts like FOR SHARE, which also waits for the next updater, and sees the
/// writes of its own transaction.
fn key_share_versions(it: &Difference<'_>) -> Vec<Script> {
    let is_share = |at: &usize| {
        let (own, other) = (&it.ours.outcomes[*at], &it.theirs.outcomes[*at]);
        it.sql(*at).contains(KEY_SHARE)
            && !it.sql(*at).contains("SKIP LOCKED")
            && own.ended <= other.ended
            && own.answer.is_ok()
            && other.answer.is_ok()
    };
    it.suspects().into_iter().filter(is_share).flat_map(|at| versions_of(it, at)).collect()
}

/// Returns variants in which the step at `at` uses the newest versions of all, none or some of its
/// rows.
fn versions_of(it: &Difference<'_>, at: usize) -> Vec<Script> {
    let steps = &it.script.schedule.steps;
    let is_own = |step: &usize| steps[*step].session == steps[at].session;
    let with_newest = |mut script: Script, at: usize| {
        let earlier = (0..at).filter(|step| steps[*step].session == steps[at].session);
        let declare = earlier.rev().find(|step| it.sql(*step).starts_with(DECLARE));
        let query = declare.filter(|_| steps[at].verb() == "FETCH").unwrap_or(at);
        script.schedule.steps[query].sql = it.sql(query).replace(KEY_SHARE, " FOR SHARE");
        script
    };
    let newest = with_newest(it.script.clone(), at);
    let (mut oldest, ended) = (it.script.clone(), it.ours.outcomes[at].ended);
    // Another open transaction keeps its locks, because FOR KEY SHARE must wait for FOR UPDATE.
    let has_ended =
        |block: &[usize]| block.iter().all(|step| it.ours.outcomes[*step].ended <= ended);
    let blocks = transactions(steps).unwrap_or_default();
    let weakened = blocks.iter().filter(|block| has_ended(block) || is_own(&block[0])).flatten();
    for position in weakened.filter(|step| **step < ended) {
        let step = &mut oldest.schedule.steps[*position];
        step.sql = step.sql.replace(" FOR UPDATE", " FOR NO KEY UPDATE");
        for key in KEY_COLUMNS {
            step.sql = step.sql.replace(&format!("SET {key} = t.{key}, "), "SET ");
        }
    }
    let mut variants = vec![newest, oldest.clone()];
    // Another reader that has waited for FOR UPDATE must still wait for the weaker lock.
    let has_waited = |step: &usize| {
        let outcome = &it.ours.outcomes[*step];
        *step != at && it.sql(*step).contains(KEY_SHARE) && outcome.sent < outcome.ended
    };
    let mixed = (0..steps.len()).filter(has_waited).fold(oldest.clone(), with_newest);
    variants.extend((mixed != oldest).then_some(mixed));
    for rows in it.script.schedule.rows.chunk_by(|a, b| a.0 == b.0) {
        let table = &rows[0].0;
        // Each bit stands for a row.
        for subset in 1..1_usize << rows.len().min(ROWS as usize) {
            let chosen = (0..ROWS as usize).filter(|bit| (subset >> bit) & 1 == 1);
            let rids = chosen.filter_map(|at| rows[at].1.split(['(', ',', ')']).nth(1));
            let lock = format!(
                "IF old.rid IN ({}) THEN PERFORM FROM {table} WHERE rid = old.rid FOR UPDATE; \
                 END IF; RETURN coalesce(new, old);",
                rids.collect::<Vec<_>>().join(", ")
            );
            let mut variant = oldest.clone();
            add_trigger(&mut variant, "lock_some", &format!("ON {table} FOR EACH ROW"), &lock);
            variants.push(variant);
        }
    }
    variants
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

/// The order in which a join locks its tables decides which locks it has when it skips a row or
/// waits. PostgreSQL locks subqueries from left to right, if either all or none of their tables have
/// children.
fn join_orders(it: &Difference<'_>) -> Vec<Script> {
    let mut variants = Vec::new();
    for at in 0..it.script.schedule.steps.len() {
        let orders = with_ordered_locks(it.sql(at)).into_iter().flatten();
        variants.extend(orders.map(|sql| it.with_step(at, sql)));
    }
    let setup = &it.script.setup;
    let is_partitioned = |table: &&str| {
        setup.definitions.iter().any(|it| it.sql.contains(&format!("PARTITION OF {table} ")))
    };
    let (partitioned, plain): (Vec<_>, Vec<_>) =
        setup.tables().into_iter().partition(is_partitioned);
    for table in plain.iter().filter(|_| !partitioned.is_empty()) {
        // UNLOGGED keeps the empty child out of `Setup::tables`.
        let sql = format!("CREATE UNLOGGED TABLE {table}_child () INHERITS ({table})");
        let child = Definition { sql, is_shared: true, rules: Vec::new() };
        variants.iter_mut().for_each(|it| it.setup.definitions.push(child.clone()));
    }
    variants
}

/// Rewrites a generated join that locks both its tables, once for each table to lock first.
fn with_ordered_locks(sql: &str) -> Option<[String; 2]> {
    let (before, after) = sql.split_once(" t JOIN ").filter(|_| !sql.contains(" OF t"))?;
    let ((head, left), (right, tail)) = (before.rsplit_once(' ')?, after.split_once(" s ON ")?);
    let (left, right) = (format!("(SELECT * FROM {left}) t"), format!("(SELECT * FROM {right}) s"));
    Some([(&left, &right), (&right, &left)].map(|(a, b)| format!("{head} {a} JOIN {b} ON {tail}")))
}

/// PostgreSQL locks the rows of a view with a security barrier before a join drops them.
fn without_barrier(it: &Difference<'_>) -> Vec<Script> {
    let mut variant = it.script.clone();
    variant.setup.definitions.iter_mut().for_each(|it| it.sql = it.sql.replace(BARRIER, ""));
    let meets = it.suspects().into_iter().any(|at| {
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

/// PostgreSQL checks an unchanged foreign key again if a transaction updates a row that it has written,
/// which locks the parent. The variant checks only changed keys. A deferred check stays, because it
/// replaces that of the earlier write.
fn without_repeated_checks(it: &Difference<'_>) -> Vec<Script> {
    // The internal trigger takes the condition of a temporary one.
    const SQL: &str = "DO $$ DECLARE r record; BEGIN FOR r IN \
        SELECT g.oid, tgrelid::regclass AS child, \
            string_agg(format('old.%1$I IS DISTINCT FROM new.%1$I', attname), ' OR ') AS changed \
        FROM pg_trigger g JOIN pg_constraint c ON c.oid = tgconstraint \
            JOIN pg_attribute ON attrelid = tgrelid AND attnum = ANY (conkey) \
        WHERE tgfoid = '\"RI_FKey_check_upd\"'::regproc AND NOT tginitdeferred GROUP BY 1, 2 LOOP \
        EXECUTE format('CREATE TRIGGER model AFTER UPDATE ON %s FOR EACH ROW WHEN (%s) \
            EXECUTE FUNCTION suppress_redundant_updates_trigger()', r.child, r.changed); \
        UPDATE pg_trigger SET tgqual = (SELECT tgqual FROM pg_trigger \
            WHERE tgname = 'model' AND tgrelid = r.child) WHERE oid = r.oid; \
        EXECUTE format('DROP TRIGGER model ON %s', r.child); END LOOP; END $$";
    let mut variant = it.script.clone();
    let definition = Definition { sql: SQL.into(), is_shared: true, rules: Vec::new() };
    variant.setup.definitions.push(definition);
    let has_references = it.script.setup.definitions.iter().any(|it| it.sql.contains("REFERENCES"));
    Vec::from_iter(has_references.then_some(variant))
}

/// Swaps the first two rows of a generated statement's VALUES.
fn with_reversed_values(sql: &str) -> Option<String> {
    let (head, [first, second], tail) = two_rows(sql)?;
    Some(format!("{head}VALUES ({second}), ({first}){tail}"))
}
