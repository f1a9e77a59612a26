//! Recognises the waits that Meridian has on purpose and PostgreSQL lacks.
//!
//! Each needs an experiment that shows its cause, so that other waits remain findings.

use anyhow::Result;

use super::meridian::Meridian;
use super::postgres::Postgres;
use super::script::{Definition, Rule, Schedule, Script};
use super::trace::{DEADLOCK, Trace};

/// Returns a step with a deliberate wait, and the name of that wait. The step at `at` differs from
/// PostgreSQL's `closest` run. `plain` is its run without allowances.
pub(super) fn find(
    script: &Script,
    at: usize,
    [ours, closest, plain]: [&Trace; 3],
    meridian: &mut Meridian,
    postgres: &mut Postgres,
) -> Result<Option<(usize, &'static str)>> {
    // A delay can turn an extra wait into another difference, even one of a later step.
    let is_late = |it: &usize| ours.outcomes[*it].ended > plain.outcomes[*it].ended;
    let late = (0..=at).rev().filter(is_late).map(|it| (it, plain));
    for (step, theirs) in std::iter::once((at, closest)).chain(late) {
        if let Some(wait) = ExtraWait::of(script, step, ours, theirs)
            && let Some(cause) = wait.cause(meridian, postgres)?
        {
            return Ok(Some((step, cause)));
        }
    }
    if is_for_later_duplicate(script, at, (ours, plain), postgres)? {
        return Ok(Some((at, "a later duplicate of a deferred key")));
    }
    let action = failing_action(script, at, (ours, plain), postgres)?;
    Ok(action.map(|step| (step, "the child of a failing action")))
}

/// A step that Meridian held up, although PostgreSQL answered it.
struct ExtraWait<'a> {
    script: &'a Script,
    /// The script's schedule, changed so that the step waits instead of failing.
    waiting: Schedule,
    at: usize,
    /// The turn in which PostgreSQL answered.
    turn: usize,
    /// A blocker had waited itself, perhaps for a row that was then deleted.
    has_blocker_waited: bool,
}

impl<'a> ExtraWait<'a> {
    /// Returns `None` if the step at `at` differs in another way.
    fn of(script: &'a Script, at: usize, ours: &Trace, theirs: &Trace) -> Option<Self> {
        let (own, turn) = (&ours.outcomes[at], theirs.outcomes[at].ended);
        let mut waiting = script.schedule.clone();
        waiting.steps[at].sql = waiting.steps[at].sql.replace(" NOWAIT", "");
        let is_deadlock = ours.outcomes.iter().any(|it| it.ended == turn && it.code() == DEADLOCK);
        for (step, other) in waiting.steps.iter_mut().zip(&ours.outcomes).take(at) {
            if is_deadlock && other.ended >= turn && !step.ends_block() {
                step.sql = "SELECT".into();
            }
        }
        let blockers = own.blockers.get(&turn).cloned().unwrap_or_default();
        let has_blocker_waited = waiting.steps.iter().zip(&ours.outcomes).any(|(step, other)| {
            blockers.contains(&step.session) && other.sent < other.ended && other.ended <= turn
        });
        let is_held_up = own.ended > turn || is_deadlock || own.code() == "55P03";
        (is_held_up && !waiting.steps[at].ends_block()).then_some(ExtraWait {
            script,
            waiting,
            at,
            turn,
            has_blocker_waited,
        })
    }

    /// Returns the name of the wait, if it is a deliberate one.
    fn cause(&self, ours: &mut Meridian, theirs: &mut Postgres) -> Result<Option<&'static str>> {
        if self.is_for_locked_duplicate(theirs)? {
            return Ok(Some("a locked duplicate"));
        }
        Ok(self.is_for_absent_key(ours)?.then_some("an absent key"))
    }

    /// A lookup by primary key locks the key even if no row has it. The awaited key must have no
    /// committed row, and the wait must vanish when no statement can use such a lookup. A scan
    /// has such a lock only after it has waited for the row's deletion.
    fn is_for_absent_key(&self, meridian: &mut Meridian) -> Result<bool> {
        if !meridian.awaits_absent_key(&self.waiting, (self.at, self.turn))? {
            return Ok(false);
        }
        if self.has_blocker_waited {
            return Ok(true);
        }
        let mut scanning = self.waiting.clone();
        for step in &mut scanning.steps {
            let sql = step.sql.replace(".id =", ".id + 0 =").replace(".id IN", ".id + 0 IN");
            step.sql = sql.replace("= s.id", "= s.id + 0");
        }
        Ok(!meridian.awaits_absent_key(&scanning, (self.at, self.turn))?)
    }

    /// DO NOTHING waits for a transaction that has locked the existing row, which may have buffered
    /// its deletion. PostgreSQL must have a lock on that row too, so that DO UPDATE waits there.
    fn is_for_locked_duplicate(&self, postgres: &mut Postgres) -> Result<bool> {
        let (setup, sql) = (&self.script.setup, &self.waiting.steps[self.at].sql);
        let parts = sql.split_once(" ON CONFLICT ").filter(|parts| parts.1.contains("DO NOTHING"));
        let Some((insert, action)) = parts else { return Ok(false) };
        for rule in setup.rules() {
            let Rule::Unique(key) = rule else { continue };
            let target = format!("({})", key.names.join(", "));
            if action.starts_with(&target) || action.starts_with("DO") {
                let mut locking = self.waiting.clone();
                locking.steps[self.at].sql =
                    format!("{insert} ON CONFLICT {target} DO UPDATE SET n = 0 WHERE false");
                let trace = postgres.run(setup, &locking, &[])?;
                if trace.outcomes[self.at].blockers.contains_key(&self.turn) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

/// The check of a deferred unique key waits for any stored duplicate, and PostgreSQL only for an
/// earlier one. PostgreSQL's COMMIT must wait too if its session runs after the others.
fn is_for_later_duplicate(
    script: &Script,
    at: usize,
    (ours, theirs): (&Trace, &Trace),
    postgres: &mut Postgres,
) -> Result<bool> {
    let (step, turn) = (&script.schedule.steps[at], theirs.outcomes[at].ended);
    let is_deferred = |it: &Definition| {
        let parts = it.sql.split("UNIQUE (").skip(1).filter_map(|rest| rest.split_once(')'));
        parts.into_iter().any(|(_, options)| options.starts_with(" DEFERRABLE"))
    };
    if !step.ends_block()
        || ours.outcomes[at].ended <= turn
        || !script.setup.definitions.iter().any(is_deferred)
    {
        return Ok(false);
    }
    let mut later = script.schedule.clone();
    later.steps[..at].sort_by_key(|it| it.session == step.session);
    let outcome = &postgres.run(&script.setup, &later, &[])?.outcomes[at];
    Ok(outcome.sent == turn && outcome.blockers.contains_key(&turn))
}

/// Returns a step up to `last` that has failed after its referential action waited, where PostgreSQL
/// reports 23502 at once. PostgreSQL must wait too if a trigger makes it lock the child first.
fn failing_action(
    script: &Script,
    last: usize,
    (ours, theirs): (&Trace, &Trace),
    postgres: &mut Postgres,
) -> Result<Option<usize>> {
    for (at, (own, other)) in ours.outcomes.iter().zip(&theirs.outcomes).enumerate().take(last + 1)
    {
        let failure = other.failure().filter(|it| it.code == "23502");
        let Some(child) = failure.and_then(|it| it.message.split('"').nth(3)) else { continue };
        let turn = other.ended;
        let is_held_up = own.ended > turn
            || ours.outcomes.iter().any(|it| it.ended == turn && it.code() == DEADLOCK);
        // The names of partitions and views begin with that of their table.
        let table = child.trim_end_matches(|it: char| it.is_ascii_digit());
        let is_target = ["UPDATE", "INTO"]
            .iter()
            .any(|word| script.schedule.steps[at].sql.contains(&format!("{word} {table}")));
        if !is_held_up || is_target || !["23502", DEADLOCK].contains(&own.code()) {
            continue;
        }
        let sql = format!(
            "CREATE FUNCTION lock_first() RETURNS trigger LANGUAGE plpgsql AS \
             $$ BEGIN RETURN new; END $$; CREATE TRIGGER lock_first BEFORE UPDATE ON {child} \
             FOR EACH ROW EXECUTE FUNCTION lock_first()"
        );
        let mut setup = script.setup.clone();
        setup.definitions.push(Definition { sql, is_shared: true, rules: Vec::new() });
        let locking = postgres.run(&setup, &script.schedule, &[at])?;
        if locking.outcomes[at].ended > turn || locking.outcomes[at].code() == DEADLOCK {
            return Ok(Some(at));
        }
    }
    Ok(None)
}
