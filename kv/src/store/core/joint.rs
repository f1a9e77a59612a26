//! Joint proposals: batches of several ranges that take effect together or not at all.
//!
//! - CORE-JOINT-1. Every part is appended, or none is. Each must be certain to apply (CORE-5).
//! - CORE-JOINT-2. All parts are appended in one step, so one turn writes them in one atomic log
//!   batch (LOG-1).
//! - CORE-JOINT-3. Each range has only this replica, so a durable entry commits even after a crash.

use std::collections::BTreeSet;

use prost::Message;

use super::{Core, PENDING_BYTES_MAX, PENDING_PROPOSALS_MAX};
use crate::clock::Timestamp;
use crate::log::LogError;
use crate::mutant::Mutant;
use crate::store::proposal::{Proposal, ProposalResult};

impl Core {
    /// Appends all of these batches, or refuses all of them.
    pub(super) fn propose_jointly(
        &mut self,
        now: Timestamp,
        parts: Vec<Proposal>,
    ) -> Result<(), LogError> {
        let mut seen = BTreeSet::new();
        let is_certain = parts.iter().all(|part| seen.insert(part.range) && self.will_apply(part));
        if !is_certain && !self.env.mutation(Mutant::JointPartsUnchecked) {
            parts.into_iter().for_each(|part| part.waiter.settle(ProposalResult::Overloaded));
            return Ok(());
        }
        for (number, mut part) in parts.into_iter().enumerate() {
            let range = part.range;
            // The engine alone could keep only some of the parts (UNSYNCED-2).
            part.command.is_unsynced = false;
            let last = |core: &Core| core.replicas.get(&range).map(|it| it.group.last_index());
            let before = last(self);
            self.wake(range);
            self.propose(now, part);
            if number > 0 && self.env.mutation(Mutant::JointPartsWrittenApart) {
                self.active.remove(&range);
            }
            // Earlier parts cannot be withdrawn, so stop before the log is written (CORE-JOINT-1).
            if is_certain && last(self) == before {
                return Err(LogError::Refused { range, reason: "a joint proposal lost a part" });
            }
        }
        Ok(())
    }

    /// Returns whether the next turn would write this batch, and nothing could then reject it.
    fn will_apply(&mut self, part: &Proposal) -> bool {
        let Some(replica) = self.replicas.get_mut(&part.range) else { return false };
        let Some(state) = replica.state.clone() else { return false };
        state.descriptor.replicas.len() == 1
            && replica.group.is_leader()
            && !replica.is_installing
            && replica.has_predecessors(&part.waiter, &self.env)
            && !self.resets.contains_key(&part.range)
            && replica.group.pending_len() < PENDING_PROPOSALS_MAX
            && replica.pending_bytes() + part.command.encoded_len() <= PENDING_BYTES_MAX
            && state.admits(&part.command, &part.span)
            && replica.has_only_batches_after(state.applied_index)
    }
}
