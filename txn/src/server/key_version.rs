//! Finds a key's newest stored version in its record, or else in the engine
//! (`concurrency::records`).

use kv::api::WriteBatch;
use kv::engine::EngineError;
use kv::keys::Space;

use super::ServerState;
use super::view::Leased;
use crate::concurrency::{LeaseEpoch, Newest, Predecessor};
use crate::mvcc::{self, Version};

/// A batch with more operations empties all slots, which is cheaper than finding its own.
const MAX_SINGLE_OPS: usize = 1_024;

impl ServerState {
    /// Returns the version that a record has, or reads it and leaves it there.
    pub(super) fn version(
        &self,
        eval: &Leased,
        key: &[u8],
        newest: Newest,
    ) -> Result<Option<Version>, EngineError> {
        let stored = match newest {
            Newest::Known(stored) => stored,
            Newest::Unknown(slot) => {
                let stored = mvcc::newest_encoded(&eval.snapshot, key)?;
                if let Some(slot) = slot {
                    self.locks.fill(key, slot, LeaseEpoch::of(eval), stored.as_ref());
                }
                stored
            }
        };
        stored.map(Version::decode).transpose()
    }

    /// Like [`Self::version`], for a request that has latched the key and `passed` some commits.
    pub(super) fn latched_version(
        &self,
        eval: &Leased,
        key: &[u8],
        passed: &[Predecessor],
    ) -> Result<Option<Version>, EngineError> {
        // KEY-RECORDS-2.
        let newest = match passed.iter().any(|it| it.commit().write_of(key).is_some()) {
            true => Newest::Unknown(None),
            false => self.locks.newest_or_slot(key, LeaseEpoch::of(eval)),
        };
        self.version(eval, key, newest)
    }

    /// Enforces KEY-RECORDS-1 for a latched batch that is about to be proposed.
    pub(super) fn forget_versions(&self, batch: &WriteBatch) {
        if batch.bulk.is_some() || batch.ops.len() > MAX_SINGLE_OPS {
            return self.locks.forget_versions();
        }
        let written = batch.ops.iter().filter(|op| op.space == Space::Data as u32);
        written.for_each(|op| self.locks.forget_version(&op.key));
    }
}
