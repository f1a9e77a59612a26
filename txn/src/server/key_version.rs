//! Finds a key's newest stored version in its record (`concurrency::records`), or else in the engine. A
//! key in a vacancy has none (`concurrency::vacancies`).

use std::ops::ControlFlow;

use bytes::Bytes;
use kv::api::{Access, WriteBatch};
use kv::engine::EngineError;
use kv::keys::{Space, successor};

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
                let stored = self.look_up(eval, key)?;
                if let Some(slot) = slot {
                    self.locks.fill(key, slot, LeaseEpoch::of(eval), stored.as_ref());
                }
                stored
            }
        };
        stored.map(Version::decode).transpose()
    }

    fn look_up(&self, eval: &Leased, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let epoch = LeaseEpoch::of(eval);
        if self.vacancies.has(key, epoch) {
            // The simulator checks VACANCIES-1, which some mutants break.
            if self.env.tasks.observer().is_some() && self.env.mutant.is_none() {
                let stored = mvcc::newest(&eval.snapshot, key)?;
                assert!(
                    stored.is_none_or(|it| it.ts <= eval.gc_threshold),
                    "a vacant key is stored"
                );
            }
            return Ok(None);
        }
        let stored = mvcc::newest_encoded(&eval.snapshot, key)?;
        if stored.is_none()
            && let Some(end) = self.vacancies.note_absent(key, epoch)
        {
            self.find_vacancy(key, end.min(eval.descriptor.end.clone()));
        }
        Ok(stored)
    }

    /// Records the vacancy above an absent key, unless its scan would wait or fail (VACANCIES-2).
    fn find_vacancy(&self, key: &[u8], end: Bytes) {
        let start = successor(key);
        let span = (&start[..], &end[..]);
        let access = Access { is_passive: true, ..Access::read(span, self.env.clock.latest()) };
        let mut next = end.clone();
        let mut stop = |key: &[u8], _: &[u8]| {
            next = Bytes::copy_from_slice(key);
            Ok(ControlFlow::Break(()))
        };
        // The caller's snapshot is older than this latch, and may lack a write.
        if start < end
            && let Some(_latch) = self.latches.try_scan(&start, &end)
            && let Some(eval) = self.ranges.begin_here(&access)
            && eval.snapshot.visit(Space::Data, span, false, &mut stop).is_ok()
        {
            self.vacancies.add(key, &next, LeaseEpoch::of(&eval));
        }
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

    /// Enforces KEY-RECORDS-1 and VACANCIES-2 for a latched batch that is about to be proposed.
    pub(super) fn forget_versions(&self, batch: &WriteBatch) {
        if batch.bulk.is_some() || batch.ops.len() > MAX_SINGLE_OPS {
            self.vacancies.clear();
            return self.locks.forget_versions();
        }
        for op in batch.ops.iter().filter(|op| op.space == Space::Data as u32) {
            self.locks.forget_version(&op.key);
            self.vacancies.occupy(&op.key);
        }
    }
}
