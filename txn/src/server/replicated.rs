//! Replicated locks, which survive lease changes.
//!
//! A locking read that requests replication takes its lock in the lock table, also writes it to the
//! range ([`lock`]), and responds once that write has taken effect. Releasing the lock removes it
//! from the range. A new leaseholder loads the range's locks before it evaluates any request
//! ([`UnloadedRanges`]). Those that do not fit in the table are [`super::spilled`].
//!
//! - SERVER-REPLICATED-1. No request is evaluated under a lease before the range's locks are
//!   loaded, so a replicated lock excludes conflicting locks across lease changes.
//! - SERVER-REPLICATED-2. Changing a key's replicated locks requires the key's latch. Loading them
//!   all requires a latch on the range.
//! - SERVER-REPLICATED-3. Waiters detect an abandoned lock by pushing, as for an intent.
//! - SERVER-REPLICATED-4. An intent replaces its transaction's locks on the key. It records them,
//!   so that it has their strength and a savepoint rollback can restore them.
//! - SERVER-REPLICATED-5. A lock held until commit counts as a read at the commit timestamp, which
//!   prevents later writes below it. (An unreplicated lock's read is refreshed instead,
//!   ISOLATION-1.)
//!
//! HAZARD: a request that arrives after its transaction ended or rolled back to a savepoint can
//! leave an orphaned lock. [`crate::concurrency::EndedTxns`] prevents this for a while. A live
//! session's request that arrives later, or at another leaseholder, keeps the key locked until the
//! session ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use kv::api::Access;
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::keys::successor;
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;
use kv::rpc::RangeError;

use super::ServerState;
use super::evaluation::{Effect, Evaluation, Stop};
use crate::api::{HeldLock, NumberedLock, TxnMeta};
use crate::concurrency::LatchSpan;
use crate::mvcc::intent::{OF_WRITES, ReplacedLocks};
use crate::mvcc::{Intent, lock};
use crate::sync::{ShardedLock, ShardedLockWriteGuard};

/// The most locks that a new leaseholder loads for one range, whose requests wait meanwhile.
const MAX_LOADED: usize = 10_000;

/// Ranges leased by this node whose replicated locks are not loaded yet.
#[derive(Default)]
pub(super) struct UnloadedRanges {
    /// Each descriptor has the bounds of the part still to load.
    ranges: ShardedLock<BTreeMap<RangeId, RangeDescriptor>>,
    /// The length of `ranges`. A leased range that nobody uses keeps it above zero.
    count: AtomicUsize,
    /// The generation at which a range was last split with unread locks. An evaluation with an
    /// older descriptor may cover keys whose locks are now listed under the right side.
    split_at: ShardedLock<BTreeMap<RangeId, u64>>,
}

impl UnloadedRanges {
    fn change<T>(&self, f: impl FnOnce(&mut BTreeMap<RangeId, RangeDescriptor>) -> T) -> T {
        let mut ranges = self.ranges.write().expect("lock poisoned");
        let changed = f(&mut ranges);
        self.count.store(ranges.len(), Ordering::SeqCst);
        changed
    }

    fn split_at(&self) -> ShardedLockWriteGuard<'_, BTreeMap<RangeId, u64>> {
        self.split_at.write().expect("lock poisoned")
    }

    /// Handles a new lease.
    pub(super) fn began(&self, range: &RangeDescriptor) {
        self.change(|ranges| ranges.insert(range.id(), range.clone()));
    }

    /// Handles a lost lease.
    pub(super) fn lost(&self, range: &RangeDescriptor) {
        self.change(|ranges| ranges.remove(&range.id()));
        self.split_at().remove(&range.id());
    }

    /// Handles a split.
    pub(super) fn divided(&self, left: &RangeDescriptor, right: &RangeDescriptor) {
        self.change(|ranges| {
            let Some(unread) = ranges.remove(&left.id()) else { return };
            self.split_at().insert(left.id(), left.generation);
            for side in [left, right] {
                let start = unread.start.clone().max(side.start.clone());
                let end = unread.end.clone().min(side.end.clone());
                if start < end {
                    ranges.insert(side.id(), RangeDescriptor { start, end, ..side.clone() });
                }
            }
        });
    }

    /// Handles a merge. The right range's locks must be loaded if another node served it.
    pub(super) fn merged(&self, merged: &RangeDescriptor, right: &RangeDescriptor, is_new: bool) {
        self.split_at().remove(&right.id());
        self.change(|ranges| {
            let is_unread = ranges.remove(&right.id()).is_some() || is_new;
            match ranges.contains_key(&merged.id()) {
                true if is_unread => drop(ranges.insert(merged.id(), merged.clone())),
                // Only the left side's pending part needs loading.
                true => {}
                false if is_unread => {
                    let start = right.start.clone();
                    let end = right.end.clone();
                    let part = RangeDescriptor { start, end, ..merged.clone() };
                    ranges.insert(merged.id(), part);
                }
                false => {}
            }
        });
    }

    fn find(&self, range: RangeId) -> Option<RangeDescriptor> {
        if self.count.load(Ordering::SeqCst) == 0 {
            return None;
        }
        self.ranges.read().expect("lock poisoned").get(&range).cloned()
    }

    /// Must the range's locks be read first?
    pub(super) fn has(&self, range: &RangeDescriptor) -> bool {
        let is_outdated = || {
            self.split_at.read().expect("lock poisoned").get(&range.id()) > Some(&range.generation)
        };
        self.count.load(Ordering::SeqCst) > 0 && (self.find(range.id()).is_some() || is_outdated())
    }
}

impl ServerState {
    /// Loads a range's replicated locks once per lease. The caller must hold no latches.
    pub(super) async fn read_locks(self: &Arc<Self>, range: RangeId) -> Result<(), RangeError> {
        while let Some(descriptor) = self.unloaded.find(range) {
            let start = descriptor.start.clone();
            let end = descriptor.end.clone();
            let whole = [LatchSpan { start: start.clone(), end: end.clone(), write: true }];
            let _latch = self.latch_in_time(&self.latches, &whole).await?;
            // Another request may have loaded them, or the range may have split.
            if self.unloaded.find(range).as_ref() != Some(&descriptor) {
                continue;
            }
            let span = (&start[..], &end[..]);
            let ts = self.env.clock.now();
            let access =
                Access { span, ts, oldest_read: None, min_write_ts: None, is_passive: false };
            let eval = self.ranges.begin(range, &access)?;
            if !self.env.mutation(Mutant::ForgetReplicatedLocks) {
                for (loaded, found) in lock::scan(&eval.snapshot, &start, &end).enumerate() {
                    let (key, locks) = found.map_err(|error| {
                        self.ranges.damaged(&error);
                        RangeError::from(&error)
                    })?;
                    if loaded == MAX_LOADED || !self.locks.has_room(&key, true) {
                        if !self.env.mutation(Mutant::UnloadedLocksUnmarked) {
                            self.locks.mark_spilled(
                                &key..&end,
                                &start..&end,
                                self.env.clock.monotonic(),
                            );
                        }
                        break;
                    }
                    self.locks.restore(&key, &locks, true);
                }
            }
            self.unloaded.change(|ranges| {
                // If the range split meanwhile, load it again.
                if ranges.get(&range) == Some(&descriptor) {
                    ranges.remove(&range);
                }
            });
        }
        Ok(())
    }
}

impl Evaluation<'_> {
    /// Writes the lock that the batch has just taken.
    pub(super) fn replicate(&mut self, key: &Bytes, id: &Bytes) {
        if let Some(locks) = self.server.locks.unreplicated(key, id) {
            lock::put(&mut self.batch, key.clone(), &locks);
            self.batch_ts = self.batch_ts.max(self.now);
            self.effects.push(Effect::Replicated { id: id.clone(), key: key.clone() });
        }
    }

    /// Returns the locks that a write must add to its intent (SERVER-REPLICATED-4). `named` is the
    /// lock that it relies on, and `own` the transaction's earlier intent.
    pub(super) fn replaced_locks(
        &self,
        key: &Bytes,
        txn: &TxnMeta,
        named: Option<HeldLock>,
        own: Option<&Intent>,
    ) -> Result<ReplacedLocks, Stop> {
        if !txn.stores_locks {
            return Ok(ReplacedLocks::default());
        }
        let (mut locks, since) = self.server.locks.locks_of(key, &txn.id).unwrap_or_default();
        let spilled = self.spilled_locks(key, &txn.id)?;
        // The write has checked the named lock, which thus counts as held throughout.
        let starts =
            [since, spilled.as_ref().and_then(|it| it.held_since), named.map(|it| it.since)];
        let held_since = starts.into_iter().flatten().min();
        // A write without a lock may have changed a key, so a later lock must not weaken its intent.
        let is_unlocked =
            |own: &Intent| own.locks.is_empty() && own.visible_at(u32::MAX, &txn.ignored).is_some();
        if own.is_some_and(is_unlocked) {
            return Ok(ReplacedLocks { locks: Vec::new(), held_since });
        }
        locks.extend(spilled.into_iter().flat_map(|it| it.locks));
        // Number zero only reserves the key for a waiting batch, and says nothing about the write.
        locks.retain(|lock| lock.number > 0);
        let mut known = locks.iter().chain(own.into_iter().flat_map(|own| &own.locks));
        if let Some(HeldLock { strength, since, .. }) = named
            && known.all(|lock| lock.strength > strength)
        {
            // A checked lock was lost together with its number, so no rollback may release it. An
            // unchecked one only gives the write its strength (ISOLATION-6).
            let number = if since == u64::MAX { OF_WRITES } else { 0 };
            locks.push(NumberedLock { number, strength });
        }
        Ok(ReplacedLocks { locks, held_since })
    }

    /// Removes the locks that the batch's intents on `keys` replace (SERVER-REPLICATED-4).
    pub(super) fn replace_locks(&mut self, keys: Vec<Bytes>, id: &Bytes) -> Result<(), Stop> {
        if !keys.is_empty() {
            self.remove_locks(&keys, id, Timestamp::ZERO)?;
            self.effects.push(Effect::Replaced { id: id.clone(), keys });
        }
        Ok(())
    }

    /// Records a lock held until `committed` as a read (SERVER-REPLICATED-5). Zero means no commit.
    /// Doing this during evaluation is safe, because writers wait for the key's latch.
    pub(super) fn held_until(&self, key: &Bytes, committed: Timestamp) {
        if committed > Timestamp::ZERO && !self.server.env.mutation(Mutant::LocksHeldForNothing) {
            self.server.reads.add(key, &successor(key), committed, None);
        }
    }

    /// Returns whether the range has locks of a transaction on a latched key.
    pub(super) fn is_replicated(&self, key: &Bytes, id: &Bytes) -> Result<bool, Stop> {
        Ok(self.server.locks.is_replicated(key, id) || self.spilled_locks(key, id)?.is_some())
    }

    /// Removes a transaction's replicated locks on latched keys. `committed` is its commit
    /// timestamp, or zero.
    pub(super) fn remove_locks(
        &mut self,
        keys: &[Bytes],
        id: &Bytes,
        committed: Timestamp,
    ) -> Result<(), Stop> {
        for key in keys {
            if self.is_replicated(key, id)? {
                self.remove_lock(key, id, committed);
            }
        }
        Ok(())
    }

    /// Like [`Self::remove_locks`] for one key, without looking for the locks first.
    pub(super) fn remove_lock(&mut self, key: &Bytes, id: &Bytes, committed: Timestamp) {
        self.held_until(key, committed);
        lock::remove(&mut self.batch, key.clone(), id.clone());
        self.batch_ts = self.batch_ts.max(self.now);
        self.effects.push(Effect::Unreplicated { id: id.clone(), key: key.clone() });
    }
}
