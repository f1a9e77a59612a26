//! Finds the replicated locks that have left the lock table (SPILLED-1).
//!
//! In a span with such locks, every lock request and write also reads its key's stored locks. It
//! enters a conflicting one into the table, like an intent, and waits there as usual. The table may
//! evict that copy at any time, so no grant depends on it.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::keys::{Space, successor};
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;

use super::ServerState;
use super::evaluation::{Effect, Evaluation, Stop};
use crate::api::{KeyLocks, LockStrength, Span};
use crate::concurrency::LatchSpan;
use crate::mvcc::{Finished, lock};

/// The fewest keys whose stored locks are looked up together.
const MIN_GROUP_KEYS: usize = 16;
/// The most rows in their span for each of them. Each row may have the tombstones of earlier locks.
const ROWS_PER_KEY: usize = 8;

fn conflicts(held: &KeyLocks, id: &Bytes, strength: LockStrength) -> bool {
    held.txn.id != *id && held.locks.iter().any(|lock| lock.strength().conflicts(strength))
}

impl ServerState {
    /// Returns whether a range may have spilled locks, and starts a check if one is due. The caller
    /// must have latched its keys.
    pub(super) fn may_have_spilled(&self, range: &Arc<RangeDescriptor>) -> bool {
        if !self.locks.has_spilled(&range.start, &range.end) {
            return false;
        }
        let now = self.env.clock.monotonic();
        if let Some(marked) = self.locks.begin_spill_check(&range.start, &range.end, now)
            && let Some(server) = self.own.upgrade()
        {
            let range = range.clone();
            let check = async move {
                server.check_spilled(&range, marked, now).await;
                server.postpone_spill_check(&range);
            };
            self.env.tasks.spawn("check-spilled-locks", check.boxed());
        }
        true
    }

    /// Restarts the interval before a marked range's next check.
    pub(super) fn postpone_spill_check(&self, range: &RangeDescriptor) {
        self.locks.postpone_spill_check(&range.start, &range.end, self.env.clock.monotonic());
    }

    /// Unmarks the ends of a span that have no spilled locks. Also removes those of the first owner if
    /// it has ended, since its gateway may have failed. After an error, the next check starts again.
    async fn check_spilled(
        self: &Arc<Self>,
        range: &RangeDescriptor,
        span: Range<Bytes>,
        began: Duration,
    ) {
        let start = &span.start;
        let end = &span.end;
        let whole = [LatchSpan { start: start.clone(), end: end.clone(), write: false }];
        // The snapshot must have the locks whose proposals are in flight.
        let Ok(latch) = self.latch_in_time(&self.latches, &whole).await else { return };
        let Ok(snapshot) = self.look(range.id(), (start, end)) else { return };
        drop(latch);
        // The scan may pass over the tombstones of many locks.
        self.env.tasks.hand_over();
        let first = lock::scan(&snapshot, start, end).find(|found| {
            !found.as_ref().is_ok_and(|(key, held)| self.locks.mirrors(key, &held.txn.id))
        });
        let first = first.filter(|_| !self.env.mutation(Mutant::SpillMarkEndsEarly));
        let Some(first) = first else { return self.locks.unmark_spilled(start, end, began) };
        let Ok((key, held)) = first else { return };
        let last = snapshot.scan_reverse(Space::Held, &key, end).next();
        drop(snapshot);
        // The next check then need not pass the same tombstones.
        self.locks.unmark_spilled(start, &key, began);
        if let Some(Ok((last, ..))) = last {
            self.locks.unmark_spilled(&successor(&last), end, began);
        }
        let pushed = self.push(None, &held.txn, Timestamp::from_raw(held.last_active)).await;
        if let Some(finished) = pushed.and_then(|(record, _)| Finished::of_record(&record)) {
            let whole = Span { start: range.start.clone(), end: range.end.clone() };
            self.sweep(range.id(), &held.txn.id, &finished, whole);
        }
    }
}

impl Evaluation<'_> {
    /// Reads the stored locks of many keys at once, which saves two lookups for each. Returns false
    /// if the keys are too few or too far apart.
    pub(super) fn look_for_spilled(&mut self, keys: &[&Bytes]) -> Result<bool, EngineError> {
        let (Some(&first), Some(last), MIN_GROUP_KEYS..) =
            (keys.iter().min(), keys.iter().max(), keys.len())
        else {
            return Ok(false);
        };
        let snapshot = &self.eval.snapshot;
        let mut end = successor(last);
        let most = ROWS_PER_KEY * keys.len();
        let mut credit = most;
        snapshot.visit(Space::Data, (first, &end), false, &mut |_, _| {
            credit -= 1;
            Ok(if credit == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        if credit == 0 {
            return Ok(false);
        }
        let stored: Vec<(Bytes, KeyLocks)> = match self.server.locks.has_spilled(first, &end) {
            true => lock::scan(snapshot, first, &end).take(most).collect::<Result<_, _>>()?,
            false => Vec::new(),
        };
        if let Some((unfinished, _)) = stored.get(most - 1) {
            end = unfinished.clone();
        }
        self.spill.known = first.clone()..end;
        self.spill.stored = stored;
        Ok(true)
    }

    /// Returns the stored locks of a key that the table may lack, if that needs no lookup.
    fn known_locks(&self, key: &Bytes) -> Option<&[(Bytes, KeyLocks)]> {
        if !self.has_spilled {
            return Some(&[]);
        }
        if !self.spill.known.contains(key) {
            return if self.server.locks.may_be_spilled(key) { None } else { Some(&[]) };
        }
        let stored = &self.spill.stored;
        let rest = &stored[stored.partition_point(|it| it.0 < *key)..];
        Some(&rest[..rest.iter().take_while(|it| it.0 == *key).count()])
    }

    /// Returns a transaction's stored locks on a key, if the table may lack them.
    pub(super) fn spilled_locks(&self, key: &Bytes, id: &Bytes) -> Result<Option<KeyLocks>, Stop> {
        Ok(match self.known_locks(key) {
            Some(all) => all.iter().find(|it| it.1.txn.id == *id).map(|it| it.1.clone()),
            None => lock::get(&self.eval.snapshot, key, id)?,
        })
    }

    /// Brings a transaction's locks on a key back into the table, before they change.
    pub(super) fn unspill(&self, key: &Bytes, id: &Bytes) -> Result<(), Stop> {
        if let Some(held) = self.spilled_locks(key, id)? {
            self.server.locks.restore(key, &held, true);
        }
        Ok(())
    }

    /// Lets replicated locks leave a crowded table once the batch has taken effect.
    pub(super) fn spill_if_crowded(&mut self, key: &Bytes, id: &Bytes) {
        if self.server.locks.is_crowded(key) {
            self.note_spill(key);
            self.effects.push(Effect::Spilled { id: id.clone(), key: key.clone() });
        }
    }

    fn note_spill(&mut self, key: &Bytes) {
        let (first, last) = self.spill.extent.get_or_insert_with(|| (key.clone(), key.clone()));
        if *key > *last {
            *last = key.clone();
        } else if *key < *first {
            *first = key.clone();
        }
    }

    /// Marks the span whose locks the batch will spill (SPILLED-1).
    pub(super) fn mark_spilled(&mut self) {
        let server = self.server;
        let range = &self.eval.descriptor;
        if let Some((first, last)) = self.spill.extent.take() {
            let end = successor(&last);
            let now = server.env.clock.monotonic();
            server.locks.mark_spilled(&first..&end, &range.start..&range.end, now);
        }
    }

    /// Returns the other transactions' spilled locks that conflict with a request.
    pub(super) fn spilled_conflicts(
        &self,
        key: &Bytes,
        id: &Bytes,
        strength: LockStrength,
    ) -> Result<Vec<KeyLocks>, Stop> {
        let mut found = Vec::new();
        match self.known_locks(key) {
            Some([]) => {}
            _ if self.server.env.mutation(Mutant::SpilledLocksIgnored) => {}
            Some(all) => {
                let all = all.iter().map(|(_, held)| held);
                found.extend(all.filter(|held| conflicts(held, id, strength)).cloned());
            }
            None => {
                for entry in lock::scan(&self.eval.snapshot, key, &successor(key)) {
                    found.extend(Some(entry?.1).filter(|held| conflicts(held, id, strength)));
                }
            }
        }
        Ok(found)
    }

    /// Returns whether a transaction may lock or write a key now. If not, the table has its blockers.
    pub(super) fn admits(
        &self,
        key: &Bytes,
        id: &Bytes,
        strength: LockStrength,
    ) -> Result<bool, Stop> {
        let spilled = self.spilled_conflicts(key, id, strength)?;
        spilled.iter().for_each(|held| self.server.locks.restore(key, held, false));
        Ok(spilled.is_empty() && self.table_admits(key, id, strength)?)
    }

    /// Like [`Self::admits`], but ignores the spilled locks of other transactions.
    pub(super) fn table_admits(
        &self,
        key: &Bytes,
        id: &Bytes,
        strength: LockStrength,
    ) -> Result<bool, Stop> {
        let admits = || self.server.locks.admits(key, id, strength, self.place);
        if admits() {
            return Ok(true);
        }
        // A holder bypasses the queue, but only if the table knows it.
        let Some(own) = self.spilled_locks(key, id)? else { return Ok(false) };
        self.server.locks.restore(key, &own, false);
        Ok(admits())
    }

    /// Returns a key of a span that [`Self::admits`] would refuse.
    pub(super) fn refused_in(
        &self,
        (start, end): (&Bytes, &Bytes),
        id: &Bytes,
        strength: LockStrength,
    ) -> Result<Option<Bytes>, Stop> {
        let refused = self.server.locks.first_refused((start, end), id, strength, self.place);
        if refused.is_none() && self.server.locks.has_spilled(start, end) {
            for entry in lock::scan(&self.eval.snapshot, start, end) {
                let (key, held) = entry?;
                if conflicts(&held, id, strength) {
                    self.server.locks.restore(&key, &held, false);
                    return Ok(Some(key));
                }
            }
        }
        Ok(refused)
    }
}
