//! Sends a schedule's steps to their sessions, and records the answers.

use std::collections::BTreeMap;
use std::task::Poll;
use std::time::Duration;

use futures::future::LocalBoxFuture;

use super::connection::{Connection, DEFAULTS};
use super::script::Step;
use super::trace::{Answer, Failure, Outcome, WaitGraph};

/// Stands for the SQLSTATE of a step without an answer.
pub(super) const UNANSWERED: &str = "hang";

/// A run in progress. Its owner decides when a turn is over.
pub(super) struct Driver<'a> {
    sessions: &'a [Connection],
    steps: &'a [Step],
    prepares: bool,
    unsent: Vec<usize>,
    /// The position and the answer of each busy session's step.
    running: BTreeMap<usize, (usize, LocalBoxFuture<'a, Answer>)>,
    pub(super) outcomes: Vec<Outcome>,
}

impl<'a> Driver<'a> {
    pub(super) fn new(sessions: &'a [Connection], steps: &'a [Step], prepares: bool) -> Self {
        let (never, answer) = (steps.len(), Err(Failure::new(UNANSWERED, "without an answer")));
        let outcome = Outcome { sent: never, ended: never, answer, blockers: BTreeMap::new() };
        let (unsent, outcomes) = ((0..steps.len()).collect(), vec![outcome; steps.len()]);
        Driver { sessions, steps, prepares, unsent, running: BTreeMap::new(), outcomes }
    }

    pub(super) fn turn(&self) -> usize {
        self.steps.len() - self.unsent.len() - 1
    }

    /// Sends the first step whose session is idle. Returns false if there is none.
    pub(super) fn send_next(&mut self) -> bool {
        let is_idle = |at: &usize| !self.running.contains_key(&self.steps[*at].session);
        let Some(next) = self.unsent.iter().position(is_idle) else { return false };
        let at = self.unsent.remove(next);
        let Step { session, sql } = &self.steps[at];
        let answer = Box::pin(self.sessions[*session].run(sql, self.prepares));
        self.running.insert(*session, (at, answer));
        self.outcomes[at].sent = self.turn();
        true
    }

    /// Returns the position of each busy session's step.
    pub(super) fn busy(&self) -> BTreeMap<usize, usize> {
        self.running.iter().map(|(session, (at, _))| (*session, *at)).collect()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// Records the next answer. Returns false if none arrives in time.
    pub(super) async fn receive(&mut self, limit: Duration) -> bool {
        let next = std::future::poll_fn(|cx| {
            for (at, answer) in self.running.values_mut() {
                if let Poll::Ready(answer) = answer.as_mut().poll(cx) {
                    return Poll::Ready((*at, answer));
                }
            }
            Poll::Pending
        });
        let Ok((at, answer)) = tokio::time::timeout(limit, next).await else { return false };
        self.running.remove(&self.steps[at].session);
        (self.outcomes[at].ended, self.outcomes[at].answer) = (self.turn(), answer);
        true
    }

    pub(super) fn session_of(&self, pid: i32) -> Option<usize> {
        self.sessions.iter().position(|session| session.pid == pid)
    }

    /// Records who waits for whom at the end of this turn.
    pub(super) fn note_waits(&mut self, graph: &WaitGraph) {
        let turn = self.turn();
        for (session, at) in self.busy() {
            self.outcomes[at]
                .blockers
                .insert(turn, graph.get(&session).cloned().unwrap_or_default());
        }
    }

    /// Returns true if all busy sessions wait as in the turn before, and their blockers have
    /// released nothing since.
    pub(super) fn has_same_waits(&self, graph: &WaitGraph) -> bool {
        let Some(before) = self.turn().checked_sub(1) else { return false };
        let may_have_released = |session: &usize| {
            self.steps.iter().zip(&self.outcomes).any(|(step, outcome)| {
                let ends = outcome.answer.is_err() || ["COMMIT", "ROLLBACK"].contains(&step.verb());
                step.session == *session
                    && outcome.ended == before + 1
                    && (ends || outcome.sent <= before)
            })
        };
        self.busy().iter().all(|(session, at)| {
            let known = self.outcomes[*at].blockers.get(&before);
            known.is_some_and(|it| {
                graph.get(session) == Some(it) && !it.iter().any(may_have_released)
            })
        })
    }

    /// Undoes the steps' SET statements. All sessions must be idle.
    pub(super) async fn restore_defaults(&self) -> anyhow::Result<()> {
        for step in self.steps.iter().filter(|step| step.verb() == "SET") {
            self.sessions[step.session].must(DEFAULTS).await?;
        }
        Ok(())
    }
}
