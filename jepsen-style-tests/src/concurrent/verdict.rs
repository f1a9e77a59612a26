//! Decides whether PostgreSQL could have done what Meridian did at READ COMMITTED.
//!
//! PostgreSQL gets the steps in the order in which Meridian got them. Each step must end in the same
//! turn with the same answer, and the tables must be equal at the end. At the first difference, the
//! judge amends PostgreSQL's schedule as an [`Allowance`] permits, and runs it again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use anyhow::Result;

use super::script::{ONE_ROW, PAUSER, SESSIONS, Step, transactions, two_rows};
use super::trace::{DEADLOCK, Failure, Outcome, Problem, Trace};

/// The most serial orders that are tried.
const MAX_ORDERS: usize = 360;
/// The most combinations of restarts that are tried for one difference.
const MAX_RESTARTS: usize = 400;
/// The columns that a generated schema may use in keys.
pub(super) const KEY_COLUMNS: [&str; 4] = ["id", "grp", "u", "ref"];
/// Stands in for a statement that failed.
const FAIL: &str = "SELECT 1 / 0";

/// All the ways in which Meridian may differ from PostgreSQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Allowance {
    /// A statement that waited acts as if it had been sent later during its wait. PostgreSQL must
    /// have waited as long, or failed.
    Restart,
    /// A statement ends sooner. PostgreSQL must give the same answer whether the other open
    /// transactions commit or roll back at that moment. If DO NOTHING skips only one of its rows,
    /// PostgreSQL must also run the whole schedule alike without that row.
    ShorterWait,
    /// Meridian waited less or succeeded where PostgreSQL aborted, and its results are those of the
    /// transactions in some serial order. A transaction that does not commit may instead have
    /// PostgreSQL's results up to that difference. If that transaction is the awaited one, it is
    /// enough that PostgreSQL runs alike with one of its statements after the early step, because
    /// READ COMMITTED need not serialize the other steps.
    SerialOrder,
    /// An update that assigns a key its own value is compatible with FOR KEY SHARE. PostgreSQL must
    /// run the whole schedule alike without that assignment.
    UnchangedKey,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Alike(BTreeSet<Allowance>),
    /// The result of the step at this position depends on a race in PostgreSQL, or on the order in
    /// which an unfinished statement takes its locks.
    Undefined(usize),
    Differs(Problem),
}

/// Runs steps on PostgreSQL, with the positions of the preferred victims of deadlocks.
pub(super) type Reference<'a> = &'a mut dyn FnMut(Vec<Step>, &[usize]) -> Result<Trace>;

/// Changes to PostgreSQL's schedule.
#[derive(Clone, Default)]
struct Amendments {
    /// Steps that are sent at the end of a later turn, each with that turn. Those of one turn are
    /// sent in this order.
    delays: Vec<(usize, usize)>,
    /// Those of them that failed at once without the delay, and with Meridian's error.
    failed: BTreeSet<usize>,
    /// Steps without effect whose answers are already verified.
    verified: BTreeSet<usize>,
    /// Delayed steps that an early step has overtaken. Their waits are already verified.
    overtaken: BTreeSet<usize>,
}

impl Amendments {
    /// Returns the turn in which a step is sent.
    fn turn_of(&self, at: usize) -> usize {
        self.delays.iter().find(|(step, _)| *step == at).map_or(at, |(_, turn)| *turn)
    }

    /// Sends a step last in a turn.
    fn delay(&mut self, at: usize, turn: usize) {
        self.delays.retain(|(step, _)| *step != at);
        self.delays.push((at, turn));
        self.delays.sort_by_key(|(_, turn)| *turn);
    }
}

pub(super) struct Judge<'a> {
    /// In the order in which Meridian got them, so that a step's position is its turn.
    pub(super) steps: &'a [Step],
    pub(super) ours: &'a Trace,
    /// A COMMIT may need locks.
    pub(super) defers_checks: bool,
    pub(super) reference: Reference<'a>,
}

impl Judge<'_> {
    /// Also returns PostgreSQL's closest run.
    pub(super) fn judge(&mut self) -> Result<(Verdict, Trace)> {
        let (mut amendments, mut used) = (Amendments::default(), BTreeSet::new());
        let mut theirs = self.replay(&amendments, None)?;
        let mut searched = BTreeSet::new();
        let verdict = loop {
            if let Some(step) = theirs.race {
                break Verdict::Undefined(step);
            }
            let Some((turn, differing)) = self.first_difference(&theirs) else {
                break Verdict::Alike(used);
            };
            if let Some(better) = self.try_restarts(&amendments, &theirs, turn)? {
                (amendments, theirs) = better;
                used.insert(Allowance::Restart);
                continue;
            }
            let Some(&at) = differing.last() else {
                // A loop's rows show only in the table that it writes.
                let is_loop = |at: &usize| self.steps[*at].verb() == "DO";
                let mut loops = (0..self.steps.len()).filter(is_loop);
                let skips_by_plan = |at: &usize| {
                    self.steps[*at].avoids_waits()
                        && self.undefined_step(&amendments, &theirs, *at, &[*at]).is_some()
                };
                if let Some(at) = loops.find(skips_by_plan) {
                    break Verdict::Undefined(at);
                }
                if let Some(verdict) = self.keeps_key(&theirs, turn, None)? {
                    break verdict;
                }
                if let Some(better) = self.search_restarts(&amendments, turn, &mut searched)? {
                    (amendments, theirs) = better;
                    used.insert(Allowance::Restart);
                    continue;
                }
                let detail = "the tables differ at the end".to_owned();
                break Verdict::Differs(Problem::new("other contents", None, detail));
            };
            let (own, other) = (&self.ours.outcomes[at], &theirs.outcomes[at]);
            let is_sooner = own.ended < other.ended
                && own.failure().is_none_or(Failure::is_violation)
                && !amendments.verified.contains(&at);
            let needs_no_wait = is_sooner && self.needs_no_wait(&amendments, at)?;
            let has_effect = own.answer.as_ref().is_ok_and(|rows| rows.count > 0)
                || own.answer.is_ok() && !self.steps[at].sql.contains("DO NOTHING");
            if needs_no_wait && !has_effect {
                amendments.verified.insert(at);
                amendments.delay(at, own.ended);
                theirs = self.replay(&amendments, None)?;
                used.insert(Allowance::ShorterWait);
                continue;
            }
            if needs_no_wait && self.has_same_results(&theirs) {
                used.insert(Allowance::ShorterWait);
                break Verdict::Alike(used);
            }
            if needs_no_wait && let Some(verdict) = self.skips_row(at, turn)? {
                break verdict;
            }
            // PostgreSQL ignores SKIP LOCKED and NOWAIT when FOR KEY SHARE follows a row that one
            // transaction has updated twice, so it has no answer for this turn.
            if own.ended < other.ended
                && self.steps[at].avoids_waits()
                && self.steps[at].sql.contains("FOR KEY SHARE")
            {
                break Verdict::Undefined(at);
            }
            if let Some(step) = self.undefined_step(&amendments, &theirs, turn, &differing) {
                break Verdict::Undefined(step);
            }
            // An insert must wait for a transaction that removes its key, although the serial order
            // with the insert first would explain a refusal: a queue would lose a job that way.
            let may_be_serial = is_sooner && has_effect
                || own.answer.is_ok()
                    && other.failure().is_some_and(|it| {
                        it.is_abort() || it.is_violation() && own.ended == other.ended
                    });
            if may_be_serial && self.is_serial(turn)? {
                used.insert(Allowance::SerialOrder);
                break Verdict::Alike(used);
            }
            if let Some(verdict) = self.keeps_key(&theirs, turn, needs_no_wait.then_some(at))? {
                break verdict;
            }
            // The session has gone on while PostgreSQL's still waits. The early step itself stays,
            // so the next run still has to justify it.
            let follows = |next: &usize| self.steps[*next].session == self.steps[at].session;
            let is_query = |next: &usize| {
                self.steps[*next].verb() != "BEGIN" && !self.steps[*next].ends_block()
            };
            // PostgreSQL's turns are not positions here, because it gets the session's steps later.
            let resumed = theirs.outcomes.iter().rposition(|it| it.sent <= other.ended);
            let mut sent_early = (at + 1..resumed.unwrap_or(at)).filter(follows);
            // No serial order explains a skipped or refused lock either.
            let skips =
                (0..self.steps.len()).find(|it| *it != at && self.steps[*it].avoids_waits());
            if needs_no_wait && let Some(next) = sent_early.rfind(is_query).or(skips) {
                break Verdict::Undefined(next);
            }
            if let Some(better) = self.search_restarts(&amendments, turn, &mut searched)? {
                (amendments, theirs) = better;
                used.insert(Allowance::Restart);
                continue;
            }
            let awaited = other.blockers.get(&turn).filter(|_| is_sooner && has_effect);
            let awaited = awaited.map_or(&[][..], Vec::as_slice);
            let Some(better) = self.try_overtaking(&amendments, awaited, turn)? else {
                break Verdict::Differs(describe(at, own, other));
            };
            (amendments, theirs) = better;
            used.insert(Allowance::SerialOrder);
        };
        Ok((verdict, theirs))
    }

    fn pairs<'t>(&'t self, theirs: &'t Trace) -> impl Iterator<Item = (&'t Outcome, &'t Outcome)> {
        self.ours.outcomes.iter().zip(&theirs.outcomes)
    }

    fn has_same_results(&self, theirs: &Trace) -> bool {
        self.ours.contents == theirs.contents
            && self.pairs(theirs).all(|(ours, theirs)| ours.answer == theirs.answer)
    }

    /// Returns the first turn that differs, with the steps that differ in it. The tables' contents
    /// count as a last turn without steps.
    fn first_difference(&self, theirs: &Trace) -> Option<(usize, Vec<usize>)> {
        let mut turns: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (at, (ours, theirs)) in self.pairs(theirs).enumerate() {
            if ours.ended != theirs.ended || ours.answer != theirs.answer {
                turns.entry(ours.ended.min(theirs.ended)).or_default().push(at);
            }
        }
        if self.ours.contents != theirs.contents {
            turns.entry(self.steps.len()).or_default();
        }
        turns.pop_first()
    }

    /// Runs the amended schedule, and returns its trace in Meridian's positions and turns. With a
    /// `cut`, all sessions get that statement after that turn, in place of their remaining steps.
    fn replay(&mut self, amendments: &Amendments, cut: Option<(usize, &str)>) -> Result<Trace> {
        let turn_of = |at: usize| amendments.turn_of(at);
        let rank = |at: usize| amendments.delays.iter().position(|(step, _)| *step == at);
        let mut order: Vec<usize> = (0..cut.map_or(self.steps.len(), |cut| cut.0 + 1)).collect();
        order.sort_by_key(|at| (turn_of(*at), rank(*at)));
        let ends = cut.iter().flat_map(|cut| (0..SESSIONS.len()).map(|it| Step::new(it, cut.1)));
        let mut trace = self.run(&order, &amendments.verified, ends.collect())?;
        let turn = |theirs: usize| order.get(theirs).map_or(order.len(), |at| turn_of(*at));
        for (at, outcome) in trace.outcomes.iter_mut().enumerate() {
            (outcome.sent, outcome.ended) = (turn(outcome.sent), turn(outcome.ended));
            let blockers = std::mem::take(&mut outcome.blockers).into_iter();
            outcome.blockers = blockers.map(|(theirs, all)| (turn(theirs), all)).collect();
            let own = &self.ours.outcomes[at];
            if amendments.verified.contains(&at)
                || amendments.overtaken.contains(&at) && outcome.answer == own.answer
            {
                *outcome = own.clone();
            }
        }
        Ok(trace)
    }

    /// Runs the steps at `order` and then `ends`, and returns the former's outcomes by position.
    /// The `replaced` steps only fail or do nothing, and count as answered like Meridian's.
    fn run(
        &mut self,
        order: &[usize],
        replaced: &BTreeSet<usize>,
        ends: Vec<Step>,
    ) -> Result<Trace> {
        let ours = &self.ours.outcomes;
        let steps = order.iter().map(|at| match &self.steps[*at] {
            step if !replaced.contains(at) => step.clone(),
            step if step.ends_block() => Step::new(step.session, "ROLLBACK"),
            step => Step::new(step.session, if ours[*at].answer.is_ok() { "SELECT" } else { FAIL }),
        });
        let victims: Vec<usize> =
            (0..order.len()).filter(|it| ours[order[*it]].code() == DEADLOCK).collect();
        let trace = (self.reference)(steps.chain(ends).collect(), &victims)?;
        let mut outcomes: BTreeMap<_, _> = order.iter().copied().zip(trace.outcomes).collect();
        for (at, outcome) in outcomes.iter_mut().filter(|(at, _)| replaced.contains(at)) {
            outcome.answer = ours[*at].answer.clone();
        }
        let race = trace.race.map(|theirs| order[theirs.min(order.len() - 1)]);
        Ok(Trace { outcomes: outcomes.into_values().collect(), contents: trace.contents, race })
    }

    /// Returns the later turns in which an [`Allowance::Restart`] may send a step, given
    /// PostgreSQL's run with these amendments.
    fn restart_turns(
        &self,
        amendments: &Amendments,
        theirs: &Trace,
        at: usize,
    ) -> RangeInclusive<usize> {
        let (ours, theirs) = (&self.ours.outcomes[at], &theirs.outcomes[at]);
        let has_failed = theirs.failure().is_some_and(|it| it.is_abort() || it.is_violation());
        let last = if has_failed { ours.ended } else { ours.ended.min(theirs.ended) };
        amendments.turn_of(at) + 1..=last
    }

    /// Adds delays to the amendments with which PostgreSQL ran as `theirs`.
    fn delayed(
        &self,
        amendments: &Amendments,
        theirs: &Trace,
        delays: &[(usize, usize)],
    ) -> Amendments {
        let mut amended = amendments.clone();
        for &(at, turn) in delays {
            let other = &theirs.outcomes[at];
            if other.ended == at && other.answer == self.ours.outcomes[at].answer {
                amended.failed.insert(at);
            }
            amended.delay(at, turn);
        }
        amended
    }

    /// Looks for an [`Allowance::Restart`] that removes a difference in `turn`.
    fn try_restarts(
        &mut self,
        amendments: &Amendments,
        theirs: &Trace,
        turn: usize,
    ) -> Result<Option<(Amendments, Trace)>> {
        let (mut choices, mut all) = (Vec::new(), Vec::new());
        for at in (0..self.steps.len()).take(turn + 1) {
            let turns = self.restart_turns(amendments, theirs, at);
            all.extend(turns.clone().next_back().map(|last| (at, last)));
            choices.extend(turns.rev().map(|later| vec![(at, later)]));
        }
        choices.extend((all.len() > 1).then_some(all));
        let progress = |judge: &Self, trace: &Trace| {
            let difference = judge.first_difference(trace);
            difference.map_or((usize::MAX, 0), |(turn, steps)| (turn, usize::MAX - steps.len()))
        };
        let (mut best, mut most, mut undecided) = (None, progress(self, theirs), None);
        for delays in choices {
            let amended = self.delayed(amendments, theirs, &delays);
            let trace = self.replay(&amended, None)?;
            // A replay cannot show who met the locks that a delayed statement held while it waited.
            let hides_locks = self.first_difference(&trace).is_some_and(|(first, steps)| {
                first < turn && self.undefined_step(&amended, &trace, first, &steps).is_some()
            });
            if trace.race.is_some() || hides_locks {
                undecided = Some((amended, trace));
            } else if progress(self, &trace) > most {
                most = progress(self, &trace);
                best = Some((amended, trace));
            }
            if most.0 == usize::MAX {
                break;
            }
        }
        Ok(best.or(undecided))
    }

    /// Looks for any combination of restarts with which PostgreSQL agrees beyond `turn`. The best
    /// single restart can be a dead end, and one restart can be the reason for another's wait.
    fn search_restarts(
        &mut self,
        amendments: &Amendments,
        turn: usize,
        searched: &mut BTreeSet<usize>,
    ) -> Result<Option<(Amendments, Trace)>> {
        // The search takes delays back, so the judge could otherwise go round in circles.
        if !searched.insert(turn) {
            return Ok(None);
        }
        let (verified, overtaken) = (amendments.verified.clone(), amendments.overtaken.clone());
        let mut first = Amendments { verified, overtaken, ..Amendments::default() };
        for at in amendments.verified.union(&amendments.overtaken) {
            first.delay(*at, amendments.turn_of(*at));
        }
        let (mut known, mut queue) = (BTreeSet::new(), VecDeque::from([first]));
        while let Some(amended) = queue.pop_front() {
            let trace = self.replay(&amended, None)?;
            if trace.race.is_none() && self.first_difference(&trace).is_none_or(|it| it.0 > turn) {
                return Ok(Some((amended, trace)));
            }
            for at in (0..self.steps.len()).take(turn + 1) {
                for later in self.restart_turns(&amended, &trace, at).rev() {
                    let next = self.delayed(&amended, &trace, &[(at, later)]);
                    if known.len() < MAX_RESTARTS && known.insert(next.delays.clone()) {
                        queue.push_back(next);
                    }
                }
            }
        }
        Ok(None)
    }

    /// Verifies an [`Allowance::ShorterWait`].
    fn needs_no_wait(&mut self, amendments: &Amendments, at: usize) -> Result<bool> {
        let ours = &self.ours.outcomes[at];
        for end in ["COMMIT", "ROLLBACK"] {
            let theirs = self.replay(amendments, Some((ours.ended, end)))?;
            if theirs.race.is_some() || ours.answer != theirs.outcomes[at].answer {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Verifies an [`Allowance::UnchangedKey`] for an update up to `turn`. FOR KEY SHARE may have
    /// skipped its row, so the difference can show in any later step. The step at `early` is known to
    /// need no wait.
    fn keeps_key(
        &mut self,
        theirs: &Trace,
        turn: usize,
        early: Option<usize>,
    ) -> Result<Option<Verdict>> {
        let ours = self.ours;
        let blocks = transactions(self.steps).unwrap_or_default();
        for (update, step) in self.steps.iter().enumerate().take(turn + 1) {
            let Some(sql) = without_key_assignment(&step.sql) else { continue };
            let is_kept = |at: &usize| {
                ours.outcomes[*at].answer.is_ok() && !self.steps[*at].sql.starts_with("ROLLBACK")
            };
            let is_all_kept = ours.contents == theirs.contents
                && blocks.iter().any(|it| it.contains(&update) && it.iter().all(is_kept));
            // If an update is rolled back, the last contents do not show that the key stays.
            let is_own = |key: &str| step.sql.contains(&format!("{key} = t.{key},"));
            if early != Some(update)
                && !is_all_kept
                && !KEY_COLUMNS.into_iter().any(is_own)
                && !self.commits_alike(update, &sql)?
            {
                continue;
            }
            if let Some(verdict) = self.judge_with((update, sql), turn, Allowance::UnchangedKey)? {
                return Ok(Some(verdict));
            }
        }
        Ok(None)
    }

    /// Returns whether PostgreSQL, if a step's session commits right after it, leaves the same tables
    /// as with `sql` in that step's place.
    fn commits_alike(&mut self, at: usize, sql: &str) -> Result<bool> {
        let mut contents = |sql: &str| -> Result<_> {
            let mut steps = self.steps[..=at].to_vec();
            steps[at].sql = sql.to_owned();
            steps.push(Step::new(steps[at].session, "COMMIT"));
            steps.extend((0..SESSIONS.len()).map(|it| Step::new(it, "ROLLBACK")));
            let trace = (self.reference)(steps, &[])?;
            // After a failure, the tables would not show what the step assigns.
            let is_committed = trace.outcomes[at..=at + 1].iter().all(|it| it.answer.is_ok());
            Ok(is_committed.then_some(trace.contents))
        };
        let committed = contents(&self.steps[at].sql)?;
        Ok(committed.is_some() && committed == contents(sql)?)
    }

    /// Verifies an [`Allowance::ShorterWait`] for a DO NOTHING that skips one row and inserts another.
    /// The step is known to need no wait.
    fn skips_row(&mut self, at: usize, turn: usize) -> Result<Option<Verdict>> {
        for sql in with_one_row(&self.steps[at].sql).into_iter().flatten() {
            if let Some(verdict) = self.judge_with((at, sql), turn, Allowance::ShorterWait)? {
                return Ok(Some(verdict));
            }
        }
        Ok(None)
    }

    /// Judges the schedule with another statement at one position. Returns `None` unless that
    /// removes the difference in `turn`.
    fn judge_with(
        &mut self,
        (at, sql): (usize, String),
        turn: usize,
        allowance: Allowance,
    ) -> Result<Option<Verdict>> {
        let (ours, defers_checks) = (self.ours, self.defers_checks);
        let mut steps = self.steps.to_vec();
        steps[at].sql = sql;
        let mut judge =
            Judge { steps: &steps, ours, defers_checks, reference: &mut *self.reference };
        Ok(match judge.judge()?.0 {
            Verdict::Alike(mut all) => {
                all.insert(allowance);
                Some(Verdict::Alike(all))
            }
            // The difference remains without a later step, and is then judged again.
            Verdict::Undefined(step) if step > turn => Some(Verdict::Undefined(step)),
            _ => None,
        })
    }

    /// Verifies an [`Allowance::SerialOrder`]. PostgreSQL's concurrent run agrees before `turn`.
    fn is_serial(&mut self, turn: usize) -> Result<bool> {
        let ours = &self.ours.outcomes;
        let mut all = transactions(self.steps).unwrap_or_default();
        let end = |steps: &[usize]| ours[steps[steps.len() - 1]].ended;
        all.sort_by_key(|steps| end(steps));
        // A transaction follows those that ended before it began.
        let mut orders: Vec<Vec<usize>> = vec![Vec::new()];
        for _ in &all {
            let mut longer = Vec::new();
            for order in &orders {
                let rest = || all.iter().filter(|steps| !order.contains(&steps[0]));
                let next = rest().filter(|next| rest().all(|other| end(other) >= next[0]));
                longer.extend(next.map(|next| [&order[..], next].concat()));
            }
            longer.truncate(MAX_ORDERS);
            orders = longer;
        }
        // READ COMMITTED need not serialize these steps. They have no effect, and PostgreSQL has
        // confirmed their answers.
        let undone = all.iter().filter(|steps| self.is_undone(steps)).flatten().copied();
        let (confirmed, failed): (BTreeSet<usize>, BTreeSet<usize>) =
            undone.filter(|at| ours[*at].ended < turn).partition(|at| ours[*at].answer.is_ok());
        for order in orders {
            let mut theirs = self.run(&order, &failed, Vec::new())?;
            for at in &confirmed {
                if theirs.outcomes[*at].answer.is_ok() {
                    theirs.outcomes[*at].answer = ours[*at].answer.clone();
                }
            }
            if self.has_same_results(&theirs) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns true if the transaction with these steps does not commit on Meridian.
    fn is_undone(&self, steps: &[usize]) -> bool {
        let ours = &self.ours.outcomes;
        let mut last = steps.iter().rev().map(|at| (&self.steps[*at].sql, &ours[*at].answer));
        let end = last.find(|(sql, answer)| answer.is_err() || sql.starts_with("ROLLBACK"));
        end.is_some_and(|(sql, answer)| answer.is_err() || sql == "ROLLBACK")
    }

    /// Looks for a statement of the `awaited` sessions that an [`Allowance::SerialOrder`] may send
    /// at the end of `turn`, so that PostgreSQL agrees beyond that turn.
    fn try_overtaking(
        &mut self,
        amendments: &Amendments,
        awaited: &[usize],
        turn: usize,
    ) -> Result<Option<(Amendments, Trace)>> {
        let mut blocks = transactions(self.steps).unwrap_or_default();
        blocks.retain(|steps| {
            awaited.contains(&self.steps[steps[0]].session)
                && steps[steps.len() - 1] > turn
                && self.is_undone(steps)
        });
        for at in blocks.iter().flat_map(|steps| &steps[1..]).copied() {
            if self.ours.outcomes[at].ended >= turn || amendments.overtaken.contains(&at) {
                continue;
            }
            let mut amended = amendments.clone();
            amended.overtaken.insert(at);
            amended.delay(at, turn);
            let trace = self.replay(&amended, None)?;
            // A later race leaves a later step undefined, and this one is then judged again.
            if trace.race.is_none_or(|step| step > turn)
                && self.first_difference(&trace).is_none_or(|it| it.0 > turn)
            {
                return Ok(Some((amended, trace)));
            }
        }
        Ok(None)
    }

    /// Returns true if the plan decides whether a step skips a row before its pause or after it.
    fn skips_across_pause(&self, at: usize) -> bool {
        let mut blockers = self.ours.outcomes[at].blockers.values().flatten();
        self.steps[at].sql.contains("SKIP LOCKED") && blockers.any(|session| *session == PAUSER)
    }

    /// Returns a step that met the locks of an unfinished or restarted statement, or a pause. The
    /// plan decides which rows such a statement has locked, and whether it reaches a pause.
    fn undefined_step(
        &self,
        amendments: &Amendments,
        theirs: &Trace,
        turn: usize,
        differing: &[usize],
    ) -> Option<usize> {
        let ours = &self.ours.outcomes;
        let all = transactions(self.steps).unwrap_or_default();
        let is_open = |at| all.iter().any(|it| it.contains(&at) && it[it.len() - 1] >= turn);
        let has_unknown_locks = |session: usize| {
            (0..=turn).filter(|at| self.steps[*at].session == session).any(|at| {
                let ended = ours[at].ended.max(theirs.outcomes[at].ended);
                let is_unfinished = ended >= turn && ended > at;
                is_unfinished && !self.steps[at].sql.ends_with(ONE_ROW)
                    || amendments.turn_of(at) > at && is_open(at)
            })
        };
        if self.steps[turn].ends_block() && !self.defers_checks && differing.contains(&turn) {
            return None;
        }
        differing.iter().rev().copied().find(|at| {
            let (step, both) = (&self.steps[*at], [&ours[*at], &theirs.outcomes[*at]]);
            // A delay that does not explain a step only moves its difference from the turn in which
            // it was sent. PostgreSQL may then have failed without meeting the same locks.
            let first = ours[*at].blockers.get(at).filter(|_| amendments.failed.contains(at));
            let mut blockers =
                both.iter().filter_map(|it| it.blockers.get(&turn)).chain(first).flatten();
            let hides_blocker =
                step.avoids_waits() || ours[*at].blockers.get(&turn).is_some_and(Vec::is_empty);
            let is_victim = both.iter().any(|it| it.ended == turn && it.code() == DEADLOCK);
            blockers.any(|session| *session == PAUSER || has_unknown_locks(*session))
                || hides_blocker
                    && (0..PAUSER).any(|it| it != step.session && has_unknown_locks(it))
                || self.skips_across_pause(*at)
                || is_victim && (0..PAUSER).any(has_unknown_locks)
        })
    }
}

/// Replaces a generated statement's assignment to a possible key by one without effect.
fn without_key_assignment(sql: &str) -> Option<String> {
    let (head, rest) = sql.split_once(" SET ")?;
    let (column, value) = rest.split_once(" = ")?;
    let tail = &value[value.find([' ', ',']).unwrap_or(value.len())..];
    KEY_COLUMNS.contains(&column).then(|| format!("{head} SET rid = t.rid{tail}"))
}

/// Rewrites a generated DO NOTHING of two rows, once for each row to keep.
fn with_one_row(sql: &str) -> Option<[String; 2]> {
    let (head, rows, tail) = two_rows(sql).filter(|_| sql.contains("DO NOTHING"))?;
    Some(rows.map(|row| format!("{head}VALUES ({row}){tail}")))
}

fn describe(at: usize, ours: &Outcome, theirs: &Outcome) -> Problem {
    let is_abort = ours.failure().is_some_and(Failure::is_abort);
    let kind = if ours.ended > theirs.ended {
        "longer wait".to_owned()
    } else if ours.ended < theirs.ended && !is_abort {
        "missing wait".to_owned()
    } else if ours.code() == theirs.code() {
        "other rows".to_owned()
    } else {
        format!("{} instead of {}", ours.code(), theirs.code())
    };
    Problem::new(&kind, Some(at), format!("Meridian: {ours}; PostgreSQL: {theirs}"))
}
