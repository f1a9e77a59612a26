//! Batches that are certain to apply, and batches that depend on them.
//!
//! A batch is *certain* if no earlier entry can make it fail (CORE-5). Only a change of leader can
//! then lose it, so later batches may be evaluated on its results before it commits.
//!
//! - CERTAIN-1. A proposer learns that its batch is appended only if the batch is certain.
//! - CERTAIN-2. A dependent batch is appended only in the term of its predecessors. A leader never
//!   overwrites its log, so they precede it there. Raft commits no entry without the earlier ones,
//!   and the replicas need no check of their own.

use super::Replica;
use crate::env::Env;
use crate::mutant::Mutant;
use crate::store::apply::Work;
use crate::store::proposal::Waiter;

impl Replica {
    /// Returns true if only batches follow `applied`, so a new command's outcome is predictable.
    pub(super) fn has_only_batches_after(&mut self, applied: u64) -> bool {
        let term = self.group.term();
        if self.last_rule.0 != term {
            // Entries from earlier leaders may be of any kind.
            self.last_rule = (term, self.group.last_index());
        }
        self.last_rule.1 <= applied
    }

    /// Returns whether the log still has the proposal's predecessors, if this replica leads
    /// (CERTAIN-2).
    pub(super) fn has_predecessors(&self, waiter: &Waiter, env: &Env) -> bool {
        waiter.required_term().is_none_or(|term| {
            term == self.group.term() || env.mutation(Mutant::DependentIgnoresTerm)
        })
    }

    /// Acknowledges the committed batches that cannot be applied yet, because the local write is
    /// not durable or the apply budget is spent (CORE-5). `earlier` is the group's work of this turn.
    pub(super) fn acknowledge_waiting(&mut self, earlier: &mut [Work]) {
        let mut waiting = self.group.newly_committed().peekable();
        if waiting.peek().is_some() {
            earlier.iter_mut().for_each(Work::acknowledge);
            waiting.for_each(Waiter::committed);
        }
    }

    /// Handles the batch that was just appended at `index`.
    pub(super) fn batch_appended(&mut self, index: u64, env: &Env) {
        let term = self.group.term();
        let Some(waiter) = self.group.waiter_at(index, term) else { return };
        self.has_dependents |= waiter.required_term().is_some();
        if waiter.is_certain || env.mutation(Mutant::ReleasedWhenUncertain) {
            waiter.appended(term);
            self.has_dependents |= waiter.has_successors();
        }
    }
}
