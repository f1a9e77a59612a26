//! Commits expendable batches, such as rows of temporary tables, without a sync of the log.
//!
//! The entry is written to the operating system like any other, so it survives the process. The next
//! sync of the log or of the engine makes it durable.
//!
//! - UNSYNCED-1. Only a store that has never had a peer skips a sync. A power loss then ends every
//!   session that has seen the batch, and no other replica can have the entry.
//! - UNSYNCED-2. A power loss keeps or undoes a batch as a whole. The batch is certain to apply, and
//!   is no part of a joint proposal.
//! - UNSYNCED-3. A sync covers all earlier entries of all ranges. No durable write can therefore
//!   depend on a batch that is undone.
//! - UNSYNCED-4. The engine may keep entries that the log has lost. The applied state counts its last
//!   unsynced entries, and a start resets a log that lacks only those. Any longer gap is damage.
//! - UNSYNCED-5. A batch that carries the cleanup of another transaction is synced. Ranges apply in
//!   any order, so the engine could otherwise keep the removal of a record and lose the resolution
//!   of its intents.

use super::Replica;
use crate::env::Env;
use crate::log::GroupWrite;
use crate::mutant::Mutant;

impl Replica {
    /// Enforces UNSYNCED-1.
    pub(super) fn may_skip_sync(&self, env: &Env) -> bool {
        let is_sole = self.state.as_ref().is_some_and(|it| it.descriptor.replicas.len() == 1);
        is_sole && env.clock.watermark().is_some()
    }

    /// Returns true if a turn writes nothing but unsynced entries. Call it once for each turn.
    pub(super) fn skips_sync(&mut self, write: &GroupWrite, env: &Env) -> bool {
        let unsynced = std::mem::take(&mut self.unsynced);
        unsynced > 0
            && (unsynced == write.entries.len() || env.mutation(Mutant::MixedTurnUnsynced))
            && write.hard_state.is_none()
    }
}
