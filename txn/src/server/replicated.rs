//! Locks that outlive their lease holder: what a locking read has locked is written to the range too, if it asks for that.
//!
//! Flow: a lock is taken in the lock table as always, and written with the batch that has asked for it ([`lock`]); the answer
//! says so once that is applied. Whoever releases it removes it from the range. A node that gets a lease reads what the
//! range has into its table before it evaluates anything under it ([`Unread`]).
//!
//! - L1. Nothing is evaluated under a lease before the range's locks are in the table: so two transactions never have locks that
//!   conflict, if those of one are replicated, whatever leases do in between.
//! - L2. Whoever changes what the range has of a key's locks has the key's latch; who reads all has the range's.
//! - L3. A lock whose transaction is gone is found by whoever waits for it, as an intent is.
//! - L4. An intent takes the place of its transaction's replicated lock on the key.
//! - L5. What was locked until a commit counts as read at its time: nobody writes beneath it afterwards. (A lock that is not
//!   replicated was refreshed to that time, V1 of `coordinator::isolation`.)
//!
//! HAZARD: a lock that a request takes after its transaction has ended, or has gone back behind it, is nobody's. Who has
//! ended is remembered for a while ([`crate::concurrency::Ended`]); of a session that lives on, what comes later than that, and
//! to another lease holder, stays locked until the session ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::keys::successor;
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;
use kv::rpc::{Refusal, RefusalReason};
use kv::seam::Access;

use super::evaluation::{Effect, Evaluation, Stop, error};
use super::{Inner, refusal};
use crate::api::{ErrorKind, LockNumbers};
use crate::concurrency::LatchSpan;
use crate::mvcc::lock;
use crate::sync::{Mutex, MutexGuard};

/// Ranges that this node has a lease on, and whose locks it has not read.
#[derive(Default)]
pub(super) struct Unread {
    /// With their bounds, or those of the part that is unread.
    ranges: Mutex<BTreeMap<RangeId, RangeDescriptor>>,
    /// How many there are: mostly none.
    count: AtomicUsize,
    /// The generation at which a range was last split with unread locks. An evaluation with an
    /// older descriptor may cover keys whose locks are now listed under the right side.
    split_at: Mutex<BTreeMap<RangeId, u64>>,
}

impl Unread {
    fn change<T>(&self, f: impl FnOnce(&mut BTreeMap<RangeId, RangeDescriptor>) -> T) -> T {
        let mut ranges: MutexGuard<'_, _> = self.ranges.lock().expect("no panic under this lock");
        let changed = f(&mut ranges);
        self.count.store(ranges.len(), Ordering::SeqCst);
        changed
    }

    fn split_at(&self) -> MutexGuard<'_, BTreeMap<RangeId, u64>> {
        self.split_at.lock().expect("no panic under this lock")
    }

    /// A lease on the range begins.
    pub(super) fn began(&self, range: &RangeDescriptor) {
        self.change(|ranges| ranges.insert(range.id(), range.clone()));
    }

    /// The range is another's.
    pub(super) fn lost(&self, range: &RangeDescriptor) {
        self.change(|ranges| ranges.remove(&range.id()));
        self.split_at().remove(&range.id());
    }

    /// A range is two.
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

    /// A range has taken its right neighbour, whose locks are to be read if another node has served it.
    pub(super) fn merged(&self, merged: &RangeDescriptor, right: &RangeDescriptor, is_new: bool) {
        self.split_at().remove(&right.id());
        self.change(|ranges| {
            let is_unread = ranges.remove(&right.id()).is_some() || is_new;
            match ranges.contains_key(&merged.id()) {
                true if is_unread => drop(ranges.insert(merged.id(), merged.clone())),
                // Of the left side what was there before is to be read, and no more.
                true => {}
                false if is_unread => {
                    let (start, end) = (right.start.clone(), right.end.clone());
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
        self.change(|ranges| ranges.get(&range).cloned())
    }

    /// Must the range's locks be read first?
    pub(super) fn has(&self, range: &RangeDescriptor) -> bool {
        let is_outdated = || self.split_at().get(&range.id()) > Some(&range.generation);
        self.count.load(Ordering::SeqCst) > 0 && (self.find(range.id()).is_some() || is_outdated())
    }
}

impl Inner {
    /// Reads a range's locks, if that has not been done since its lease began. The caller has no latches.
    pub(super) async fn read_locks(self: &Arc<Self>, range: RangeId) -> Result<(), Refusal> {
        while let Some(descriptor) = self.unread.find(range) {
            let (start, end) = (descriptor.start.clone(), descriptor.end.clone());
            let whole = [LatchSpan { start: start.clone(), end: end.clone(), write: true }];
            let _latch = self.latch_in_time(&self.latches, &whole).await?;
            // Others may have been quicker, or have divided it.
            if self.unread.find(range).as_ref() != Some(&descriptor) {
                continue;
            }
            let (span, ts) = ((&start[..], &end[..]), self.env.clock.now());
            let access = Access { span, ts, oldest_read: None, min_write_ts: None };
            let eval = self.ranges.begin(range, &access)?;
            if !self.env.mutation(Mutant::ForgetReplicatedLocks) {
                for found in lock::scan(&eval.snapshot, &start, &end) {
                    let (key, locks) = found.map_err(|error| {
                        self.ranges.damaged(&error);
                        refusal(RefusalReason::Unavailable, &error.to_string())
                    })?;
                    self.locks.restore(&key, &locks);
                }
            }
            self.unread.change(|ranges| {
                // What was divided meanwhile is read again.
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

    /// A lock that is to be replicated must not be forgotten.
    pub(super) fn room_to_replicate(&self, key: &Bytes) -> Result<(), Stop> {
        match self.server.locks.has_room(key) {
            true => Ok(()),
            false => Err(error(ErrorKind::TooLarge, Timestamp::ZERO, "there are too many locks")),
        }
    }

    /// A key was locked until a commit, or until none at zero. By L5; it is never too early, for whoever would write the key waits for its
    /// latch.
    pub(super) fn held_until(&self, key: &Bytes, committed: Timestamp) {
        if committed > Timestamp::ZERO && !self.server.env.mutation(Mutant::LocksHeldForNothing) {
            self.server.reads.add(key, &successor(key), committed, None);
        }
    }

    /// Removes what the range has of a transaction's locks on these keys: of one that has committed at `committed`, zero of any other.
    pub(super) fn remove_locks(&mut self, keys: &[Bytes], id: &Bytes, committed: Timestamp) {
        for key in keys.iter().filter(|key| self.server.locks.is_replicated(key, id)) {
            self.held_until(key, committed);
            lock::remove(&mut self.batch, key.clone(), id.clone());
            self.batch_ts = self.batch_ts.max(self.now);
            self.effects.push(Effect::Unreplicated { id: id.clone(), key: key.clone() });
        }
    }

    /// Changes what the range has of a transaction's locks, which has gone back behind some of them.
    pub(super) fn roll_back_locks(&mut self, keys: &[Bytes], id: &Bytes, numbers: LockNumbers) {
        for key in keys {
            let Some(left) = self.server.locks.left_without(key, id, numbers) else { continue };
            match left.locks.is_empty() {
                true => lock::remove(&mut self.batch, key.clone(), id.clone()),
                false => lock::put(&mut self.batch, key.clone(), &left),
            }
            self.batch_ts = self.batch_ts.max(self.now);
        }
    }
}
