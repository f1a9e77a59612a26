//! The lock table: lock holders and wait queues per key.
//!
//! Conflicting requests acquire a key in arrival order. Non-locking readers wait only for intents.
//! A crash loses the table, so serializability rests on intents, replicated locks, the timestamp
//! cache and refreshes. Lease transfers carry the locks along ([`transfer`]).
//!
//! A key has compatible holders: transactions that made a locking read (known only here), or one
//! whose intent an evaluation discovered (the lock space is authoritative). A blocked request keeps
//! a [`QueueGuard`] in the key's queue until it finishes, and is admitted only if no earlier entry
//! conflicts.
//!
//! - LOCK-TABLE-1. Holders are added and resolved under the key's latch, so an intent is never
//!   added after its resolution.
//! - LOCK-TABLE-2. A request has one queue position at a time, so requests cannot deadlock.
//!   (Transactions can, through their locks; see [`super::Waits`].)
//! - LOCK-TABLE-3. Every change to a key wakes the waiters that can proceed.
//! - LOCK-TABLE-4. A request resent with its ticket number regains its position, ahead of later
//!   arrivals.
//! - LOCK-TABLE-5. A lock carries the numbers of the savepoints under which it was taken, and a
//!   rollback releases it when none remains. A reacquired lock has a new number, so a late release
//!   cannot affect it.
//! - LOCK-TABLE-6. While this node holds the lease, two transactions never hold conflicting locks
//!   on a key.
//! - LOCK-TABLE-7. A granted lock stays in the table until its release, unless its range has it: in
//!   an intent, or as a replicated lock in a span that is marked as [`spilled`].
//! - LOCK-TABLE-8. Queue positions have one order across all keys. The earliest request thus waits
//!   only for holders, and requests for several free keys cannot livelock.
//! - LOCK-TABLE-9. As in PostgreSQL, a request for a row passes the waiters that a holder blocks,
//!   if it is compatible with all holders. Locks on system keys, such as advisory locks, keep their
//!   order.
//!
//! The number of keys is bounded. A full table evicts what the ranges have, and then admits only
//! replicated locks, which leave it once they are stored. Each request adds at most one waiter, and
//! each lock has a bounded list of numbers.

mod access;
mod contention;
mod history;
mod replicated;
mod spilled;
mod transfer;

pub use history::GrantHistory;
pub use transfer::TxnLocks;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::range::bootstrap::SYSTEM_PREFIX;
use smallvec::{SmallVec, smallvec};
use tokio::sync::oneshot;

use super::records::Records;
use super::shards::{SHARDS, ShardSet, Shards};
use crate::api::{LockNumbers, LockStrength, TxnMeta};
use crate::sync::MutexGuard;

/// The default capacity. It has room for a transaction's full buffer and another one in flight.
pub(super) const DEFAULT_KEYS: usize = 256_000;
/// One key in this many is reserved for requests that lock few keys.
const RESERVE_SHARE: usize = 8;
/// An eviction passes over a whole shard, so it waits until it may free one key in this many.
const EVICTION_SHARE: usize = 32;
/// Maximum savepoint numbers per lock. Beyond this, it forgets one that an earlier number covers.
const MAX_NUMBERS: usize = 16;
/// Maximum number of earlier waiters reported as blocking a request.
const MAX_BEFORE: usize = 16;

/// Locks with their savepoints' numbers, ascending.
type Numbered = SmallVec<[(u32, LockStrength); 2]>;

/// A transaction that holds a lock or intent on a key.
#[derive(Clone, Debug, PartialEq)]
pub struct Holder {
    /// The transaction.
    pub txn: TxnMeta,
    /// When it was certainly alive.
    pub last_active: Timestamp,
    /// The strength of its intent, if one was seen. Readers then wait too.
    intent: Option<LockStrength>,
    /// The locks of locking reads.
    locks: Numbered,
    /// The replicated state of `locks`, if any.
    replicated: Option<Numbered>,
    /// If set, every version above this timestamp was written while they were held.
    held_since: Option<Timestamp>,
    /// Requests would find one of its locks nowhere else, so it must not be evicted (LOCK-TABLE-7).
    is_pinned: bool,
    /// Its lock with number zero comes only from [`LockTable::reserve`].
    is_reserved: bool,
    /// It will ask for its lock again before it writes the row. Only this table knows that, so after
    /// a move of the lease the holder counts as a writer.
    is_query: bool,
}

impl Holder {
    /// A holder of nothing yet.
    fn new(txn: TxnMeta, last_active: Timestamp) -> Self {
        let locks = Numbered::new();
        let replicated = None;
        let held_since = None;
        Holder {
            txn,
            last_active,
            intent: None,
            locks,
            replicated,
            held_since,
            is_pinned: false,
            is_reserved: false,
            is_query: false,
        }
    }

    /// Returns the locks that a rollback of `numbers` leaves.
    fn left_without(&self, numbers: LockNumbers) -> Numbered {
        let is_released =
            |n: u32| (numbers.first..=numbers.last).contains(&n) || n == 0 && self.is_reserved;
        self.locks.iter().copied().filter(|(n, _)| !is_released(*n)).collect()
    }

    /// True if it has a lock under which a row can be written.
    fn is_exclusive(&self) -> bool {
        self.conflicts(LockStrength::Share)
    }

    fn note_held(&mut self, since: Option<Timestamp>) {
        self.held_since = self.held_since.into_iter().chain(since).min();
    }

    fn conflicts(&self, strength: LockStrength) -> bool {
        let locks = self.locks.iter().map(|(_, held)| held);
        locks.chain(&self.intent).any(|held| held.conflicts(strength))
    }
}

/// The lock table of a node. Cheap to clone; clones share the state.
#[derive(Clone, Debug)]
pub struct LockTable(Arc<Table>);

impl Default for LockTable {
    fn default() -> Self {
        LockTable::new(DEFAULT_KEYS)
    }
}

#[derive(Debug, Default)]
struct Table {
    /// Counter for queue positions, which have one order across shards (LOCK-TABLE-8).
    places: AtomicU64,
    shards: Shards<State>,
    /// The capacity of each shard.
    shard_keys: usize,
    spilled: spilled::SpilledSpans,
    tenures: history::Tenures,
}

/// The keys of a shard.
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) keys: Records<KeyState>,
    /// Maps a connection and the unique part of a position to the key and the full position.
    places: BTreeMap<(i32, u64), (Bytes, (u64, u64))>,
    /// The waiters between a `Waiting` answer and the resend, by connection and key. They are only
    /// listed, and have no effect on grants.
    paused: BTreeMap<(i32, Bytes), contention::Paused>,
    /// The holders that have become evictable since the last eviction. Some may be gone.
    unpinned: usize,
    grants: history::RecentGrants,
}

#[derive(Debug, Default)]
pub(super) struct KeyState {
    /// One for each transaction.
    holders: SmallVec<[Holder; 1]>,
    /// Locking requests in arrival order. The second number distinguishes resends of a request.
    queue: BTreeMap<(u64, u64), Waiter>,
    /// Plain readers that wait for an intent, likewise.
    readers: BTreeMap<(u64, u64), Option<oneshot::Sender<()>>>,
}

#[derive(Debug)]
struct Waiter {
    txn: TxnMeta,
    strength: LockStrength,
    wake: Option<oneshot::Sender<()>>,
    /// LOCK-TABLE-9 applies.
    may_be_passed: bool,
}

impl Waiter {
    /// Returns whether later requests must wait behind this one if they conflict with it
    /// (LOCK-TABLE-9).
    fn goes_first(&self, holders: &[Holder]) -> bool {
        let blocks =
            |holder: &Holder| holder.txn.id != self.txn.id && holder.conflicts(self.strength);
        !self.may_be_passed || !holders.iter().any(blocks)
    }
}

/// A request's place in a key's queue, or among its readers. Left on drop.
#[derive(Debug)]
pub struct QueueGuard {
    table: LockTable,
    key: Bytes,
    number: (u64, u64),
    /// See [`TxnMeta::connection`].
    connection: i32,
    /// `None` for a non-locking reader.
    strength: Option<LockStrength>,
}

impl QueueGuard {
    /// The key that is waited for.
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// Returns the requested strength, or `None` for a non-locking reader.
    pub fn strength(&self) -> Option<LockStrength> {
        self.strength
    }

    /// Returns a locking request's position, which counts at every key (LOCK-TABLE-8).
    fn position(&self) -> Option<(u64, u64)> {
        self.strength.map(|_| self.number)
    }

    /// Returns the ticket number with which a resent request regains this position.
    pub fn number(&self) -> u64 {
        self.number.0
    }
}

/// Why a request cannot go on, and how it learns that it can.
#[derive(Debug)]
pub struct Blocked {
    /// Completes when it is worth another try.
    pub wake: oneshot::Receiver<()>,
    /// Conflicting holders. Empty if only earlier waiters block the request.
    pub holders: Vec<Holder>,
    /// Earlier conflicting waiters that are blocked by holders compatible with this request. The
    /// request waits for those holders indirectly.
    pub before: Vec<TxnMeta>,
    /// The holders that this request must push, because no earlier request waits for them.
    pub to_push: Vec<Holder>,
}

impl LockTable {
    /// Creates a table for about this many keys.
    pub fn new(keys: usize) -> Self {
        LockTable::sharded(keys, SHARDS)
    }

    /// Like [`LockTable::new`], with about this many shards.
    pub(crate) fn sharded(keys: usize, shards: usize) -> Self {
        let shards = Shards::new(shards);
        let shard_keys = keys.div_ceil(shards.count());
        LockTable(Arc::new(Table { shards, shard_keys, ..Table::default() }))
    }

    /// The shards of the records, for the timestamp cache.
    pub(super) fn records(&self) -> &Shards<State> {
        &self.0.shards
    }

    /// Returns a shard's capacity without its reserve.
    fn bulk_keys(&self) -> usize {
        self.0.shard_keys - self.0.shard_keys / RESERVE_SHARE
    }

    /// Returns whether a lock on the key can stay in the table. One of many (`is_bulk`) may not use
    /// the reserve.
    pub fn has_room(&self, key: &[u8], is_bulk: bool) -> bool {
        let limit = if is_bulk { self.bulk_keys() } else { self.0.shard_keys };
        self.with(key, |state| {
            state.make_room(limit) || state.keys.get(key).is_some_and(KeyState::must_stay)
        })
    }

    fn with<T>(&self, key: &[u8], f: impl FnOnce(&mut State) -> T) -> T {
        f(&mut self.0.shards.of(key))
    }

    /// Locks the span's shards one at a time. A stable view requires the span's latch.
    fn shards(&self, start: &[u8], end: &[u8]) -> impl Iterator<Item = MutexGuard<'_, State>> {
        self.0.shards.each(self.0.shards.of_span(start, end))
    }

    /// Returns whether `txn_id` may lock the key now. `place` is the request's queue position,
    /// which counts at any key (LOCK-TABLE-8).
    pub fn admits(
        &self,
        key: &[u8],
        txn_id: &[u8],
        strength: LockStrength,
        place: Option<&QueueGuard>,
    ) -> bool {
        let own = place.and_then(QueueGuard::position);
        self.with(key, |state| state.keys.get(key).is_none_or(|k| k.admits(txn_id, strength, own)))
    }

    /// Returns the span's first key that `txn_id` may not lock now. See [`LockTable::admits`].
    pub fn first_refused(
        &self,
        (start, end): (&Bytes, &Bytes),
        txn_id: &[u8],
        strength: LockStrength,
        place: Option<&QueueGuard>,
    ) -> Option<Bytes> {
        let own = place.and_then(QueueGuard::position);
        let first = self.shards(start, end).filter_map(|state| {
            let is_refused = |(_, k): &(&[u8], &KeyState)| !k.admits(txn_id, strength, own);
            let mut keys = state.keys.range(start, end);
            keys.find(is_refused).map(|(key, _)| Bytes::copy_from_slice(key))
        });
        first.min()
    }

    /// Returns whether the span has no holders or waiters, and no spilled locks.
    pub fn has_nothing(&self, start: &Bytes, end: &Bytes) -> bool {
        !self.has_spilled(start, end)
            && self.shards(start, end).all(|state| state.keys.range(start, end).next().is_none())
    }

    /// Joins a key's queue or its readers, at the end or at the request's earlier position
    /// (LOCK-TABLE-4).
    pub fn enqueue(
        &self,
        key: &Bytes,
        txn: &TxnMeta,
        strength: Option<LockStrength>,
        earlier: Option<u64>,
    ) -> QueueGuard {
        let key = Bytes::copy_from_slice(key);
        let number = self.with(&key, |state| {
            let next = self.0.places.fetch_add(1, Ordering::Relaxed) + 1;
            // A ticket from another node's table may have any value.
            let number = (earlier.unwrap_or(next).min(next), next);
            let entry = state.keys.get_or_add(&key);
            match strength {
                Some(strength) => {
                    let may_be_passed = txn.stores_locks && key.first() != Some(&SYSTEM_PREFIX);
                    let waiter = Waiter { txn: owned(txn), strength, wake: None, may_be_passed };
                    let replaced = entry.queue.insert(number, waiter);
                    debug_assert!(replaced.is_none(), "a position has one request (LOCK-TABLE-8)");
                }
                None => drop(entry.readers.insert(number, None)),
            }
            state.paused.remove(&(txn.connection, key.clone()));
            state.places.insert((txn.connection, number.1), (key.clone(), number));
            number
        });
        QueueGuard { table: self.clone(), key, number, connection: txn.connection, strength }
    }

    /// Returns the request's blockers, or `None` if it may retry immediately.
    pub fn block(&self, place: &QueueGuard, txn_id: &[u8]) -> Option<Blocked> {
        self.with(&place.key, |state| {
            let key = state.keys.get_mut(&place.key)?;
            let (sender, wake) = oneshot::channel();
            let Some(strength) = place.strength else {
                let of_other =
                    |holder: &&Holder| holder.intent.is_some() && holder.txn.id != txn_id;
                let holders: Vec<_> = key.holders.iter().filter(of_other).cloned().collect();
                if holders.is_empty() {
                    return None;
                }
                key.readers.insert(place.number, Some(sender));
                // Only the first reader pushes, so that the writer's anchor gets one push per key
                // and round.
                let first = key.readers.keys().next() == Some(&place.number);
                let to_push = if first { holders.clone() } else { Vec::new() };
                return Some(Blocked { wake, holders, before: Vec::new(), to_push });
            };
            if key.admits(txn_id, strength, Some(place.number)) {
                return None;
            }
            key.queue.get_mut(&place.number)?.wake = Some(sender);
            let holders = key.conflicting_holders(txn_id, strength);
            let is_pushed = |holder: &&Holder| {
                let mut earlier = key.queue.range(..place.number);
                earlier.any(|(_, w)| w.txn.id != holder.txn.id && holder.conflicts(w.strength))
            };
            let to_push = holders.iter().filter(|holder| !is_pushed(holder)).cloned().collect();
            debug_assert!(
                !holders.is_empty() || key.queue.range(..place.number).next().is_some(),
                "a request waits for a holder or an earlier request (LOCK-TABLE-8)"
            );
            let before = key.before(txn_id, strength, place.number);
            Some(Blocked { wake, holders, before, to_push })
        })
    }

    /// Returns the holders and earlier waiters that a transaction waits for, if it is in the key's queue.
    pub fn awaited(&self, txn_id: &[u8], key: &[u8]) -> Option<Vec<TxnMeta>> {
        self.with(key, |state| {
            let key = state.keys.get(key)?;
            let mut all = None;
            for (number, own) in key.queue.iter().filter(|(_, waiter)| waiter.txn.id == txn_id) {
                let holders = key.conflicting_holders(txn_id, own.strength).into_iter();
                let before = key.before(txn_id, own.strength, *number);
                all.get_or_insert_with(Vec::new).extend(holders.map(|it| it.txn).chain(before));
            }
            all
        })
    }

    /// Returns the holders that conflict with the requested lock.
    pub fn conflicting_holders(
        &self,
        key: &[u8],
        txn_id: &[u8],
        strength: LockStrength,
    ) -> Vec<Holder> {
        self.with(key, |state| {
            state.keys.get(key).map_or(Vec::new(), |key| key.conflicting_holders(txn_id, strength))
        })
    }

    /// Returns whether another holder may have a write of the key in its buffer.
    pub fn has_writer(&self, key: &[u8], txn_id: &[u8]) -> bool {
        let writes = |it: &Holder| it.txn.id != txn_id && it.is_exclusive() && !it.is_query;
        self.with(key, |state| state.keys.get(key).is_some_and(|it| it.holders.iter().any(writes)))
    }

    /// Records that a holder has no write of the key in its buffer. Its waiters find that out in their
    /// next round.
    pub fn withdraw_announcement(&self, key: &[u8], txn_id: &[u8]) {
        self.with(key, |state| {
            state.holder(key, txn_id).into_iter().for_each(|it| it.is_query = true)
        });
    }

    /// Records a lock for `txn`, which must not share a request's buffer ([`owned`]). Call under the key's latch, after
    /// [`LockTable::admits`]. Returns true if `txn` held no lock there before.
    pub fn acquire(
        &self,
        key: &Bytes,
        txn: &TxnMeta,
        lock: (u32, LockStrength),
        now: Timestamp,
    ) -> bool {
        self.acquire_since(key, txn, lock, now, None, None)
    }

    /// Like [`LockTable::acquire`], for a write whose batch waits for another key. A write has no lock
    /// number, so any rollback of the key ends the reservation.
    pub fn reserve(&self, key: &Bytes, txn: &TxnMeta, strength: LockStrength, now: Timestamp) {
        let is_locked = self.with(key, |state| {
            state.holder(key, &txn.id).is_some_and(|holder| {
                !holder.is_reserved && holder.locks.iter().any(|(number, _)| *number == 0)
            })
        });
        self.acquire(key, txn, (0, strength), now);
        self.with(key, |state| {
            if let Some(holder) = state.holder(key, &txn.id) {
                holder.is_reserved = !is_locked;
            }
        });
    }

    /// Like [`LockTable::acquire`]. With `since`, above which the key must have no version, the
    /// owner can later check that it has held the lock throughout. A locking read says whether it
    /// `is_query`.
    pub fn acquire_since(
        &self,
        key: &Bytes,
        txn: &TxnMeta,
        (number, strength): (u32, LockStrength),
        now: Timestamp,
        since: Option<Timestamp>,
        is_query: Option<bool>,
    ) -> bool {
        let is_query = is_query.filter(|_| strength.conflicts(LockStrength::Share));
        self.with(key, |state| {
            state.grants.record(&self.0.tenures, key, txn, strength, since);
            let entry = state.keys.get_or_add(key);
            if let Some(holder) = entry.holders.iter_mut().find(|h| h.txn.id == txn.id) {
                holder.last_active = holder.last_active.max(now);
                if let Some(is_query) = is_query {
                    holder.is_query = is_query && (holder.is_query || !holder.is_exclusive());
                }
                holder.add_lock(number, strength);
                holder.note_held(since);
                holder.is_pinned = true;
                return false;
            }
            let locks = smallvec![(number, strength)];
            // Each lock would copy the list of ignored writes, and none needs it.
            let id = txn.id.clone();
            let anchor = txn.anchor.clone();
            let owner = TxnMeta { id, anchor, ignored: Vec::new(), ..*txn };
            let mut holder = Holder { locks, is_pinned: true, ..Holder::new(owner, now) };
            holder.is_query = is_query == Some(true);
            holder.note_held(since);
            entry.holders.push(holder);
            // Other requests of the same transaction have it now too.
            entry.wake(|waiter| waiter.txn.id == txn.id);
            true
        })
    }

    /// Records an intent of `txn` that an evaluation found on the key. Call under the key's latch.
    pub fn discover(
        &self,
        key: &Bytes,
        txn: &TxnMeta,
        last_active: Timestamp,
        strength: LockStrength,
    ) {
        self.with(key, |state| {
            state.enter(key, txn, last_active, self.0.shard_keys).intent = Some(strength);
        });
    }

    /// Forgets an intent that a savepoint rollback has changed. Its waiters evaluate again.
    pub fn forget_intent(&self, key: &Bytes, txn_id: &[u8]) {
        self.with(key, |state| {
            let Some(entry) = state.keys.get_mut(key) else { return };
            entry.holders.retain_mut(|holder| {
                holder.intent = holder.intent.filter(|_| holder.txn.id != txn_id);
                holder.intent.is_some() || !holder.locks.is_empty()
            });
            state.settle(key);
        });
    }

    /// Releases the transaction's locks on the key unless they are replicated. Also wakes its own
    /// waiting requests.
    pub fn release(&self, key: &Bytes, txn_id: &[u8]) {
        self.with(key, |state| {
            if let Some(entry) = state.keys.get_mut(key) {
                entry.release(txn_id);
                // Most locks have one holder and no waiter.
                if entry.holders.is_empty() && entry.queue.is_empty() && entry.readers.is_empty() {
                    state.keys.remove(key);
                    return;
                }
                entry.wake(|waiter| waiter.txn.id == txn_id);
                state.settle(key);
            }
        });
    }

    /// Releases the locks taken since a savepoint (LOCK-TABLE-5).
    pub fn roll_back(&self, key: &Bytes, txn_id: &[u8], numbers: LockNumbers) {
        self.with(key, |state| {
            if let Some(entry) = state.keys.get_mut(key) {
                entry.holders.retain_mut(|holder| {
                    if holder.txn.id != txn_id || holder.locks.is_empty() {
                        return true;
                    }
                    holder.locks = holder.left_without(numbers);
                    // The replicated state has already been updated.
                    let left = Some(&holder.locks).filter(|locks| !locks.is_empty());
                    holder.replicated = holder.replicated.take().and_then(|_| left.cloned());
                    holder.intent.is_some() || !holder.locks.is_empty()
                });
                state.settle(key);
            }
        });
    }

    /// Releases the transaction's locks in a span.
    pub fn release_span(&self, start: &Bytes, end: &Bytes, txn_id: &[u8]) {
        self.shards(start, end).for_each(|mut state| {
            let has = |k: &KeyState| k.holders.iter().any(|holder| holder.txn.id == txn_id);
            let held = state.keys.range(start, end).filter(|(_, k)| has(k));
            let keys: Vec<Bytes> = held.map(|(key, _)| Bytes::copy_from_slice(key)).collect();
            for key in keys {
                if let Some(entry) = state.keys.get_mut(&key) {
                    entry.release(txn_id);
                    entry.wake(|waiter| waiter.txn.id == txn_id);
                }
                state.settle(&key);
            }
        });
    }

    /// Drops the holders of a span that this node no longer serves and wakes all waiters, whose
    /// retries are then refused.
    pub fn clear(&self, start: &Bytes, end: &Bytes) {
        self.0.spilled.clear(start, end);
        self.0.tenures.end(start, end);
        self.shards(start, end).for_each(|mut state| {
            let keys: Vec<Bytes> =
                state.keys.range(start, end).map(|(key, _)| Bytes::copy_from_slice(key)).collect();
            for key in keys {
                if let Some(entry) = state.keys.get_mut(&key) {
                    entry.holders.clear();
                    entry.wake(|_| true);
                }
                state.settle(&key);
            }
        });
    }

    /// Number of keys with a holder or a waiter.
    pub fn len(&self) -> usize {
        self.0.shards.each(ShardSet::ALL).map(|state| state.keys.len()).sum()
    }

    /// True iff there is neither a holder nor a waiter.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl Holder {
    fn add_lock(&mut self, number: u32, strength: LockStrength) {
        self.is_reserved &= number > 0;
        let at = self.locks.partition_point(|(n, _)| *n < number);
        match self.locks.get_mut(at) {
            Some((n, held)) if *n == number => {
                // Keep the stronger lock, whose conflicts include those of the weaker one.
                *held = (*held).min(strength);
            }
            _ => self.locks.insert(at, (number, strength)),
        }
        debug_assert!(self.locks.is_sorted_by_key(|it| it.0), "the numbers ascend (LOCK-TABLE-5)");
        if self.locks.len() > MAX_NUMBERS {
            // A rollback of the last number must release no earlier grant (LOCK-TABLE-7). There are
            // only four strengths, so some number repeats what an earlier one holds.
            let locks = &self.locks;
            let is_covered = |at: &usize| locks[..*at].iter().any(|it| it.1 <= locks[*at].1);
            let covered = (0..MAX_NUMBERS).rfind(is_covered).unwrap_or(MAX_NUMBERS - 1);
            // A delayed rollback may yet release that earlier number.
            let (_, weakened) = self.locks.remove(covered);
            let last = self.locks.last_mut().expect("locks exceeds MAX_NUMBERS");
            last.1 = last.1.min(weakened);
        }
    }
}

impl KeyState {
    fn has_waiters(&self) -> bool {
        !self.queue.is_empty() || !self.readers.is_empty()
    }

    fn must_stay(&self) -> bool {
        self.has_waiters() || self.holders.iter().any(|holder| holder.is_pinned)
    }

    fn release(&mut self, txn_id: &[u8]) {
        // A replicated lock stays until the command that removes it takes effect (LOCK-TABLE-7).
        self.holders.retain(|holder| holder.txn.id != txn_id || holder.replicated.is_some());
    }

    fn conflicting_holders(&self, txn_id: &[u8], strength: LockStrength) -> Vec<Holder> {
        let others = self.holders.iter().filter(|holder| holder.txn.id != txn_id);
        others.filter(|holder| holder.conflicts(strength)).cloned().collect()
    }

    /// See [`Blocked::before`].
    fn before(&self, txn_id: &[u8], strength: LockStrength, own: (u64, u64)) -> Vec<TxnMeta> {
        // An existing holder waits only for other holders.
        if self.holders.iter().any(|holder| holder.txn.id == txn_id) {
            return Vec::new();
        }
        let minds = |waiter: &Waiter| {
            let spared = self.holders.iter().filter(|holder| !holder.conflicts(strength));
            let mut others = spared.filter(|holder| holder.txn.id != waiter.txn.id);
            others.any(|holder| holder.conflicts(waiter.strength))
        };
        let earlier = self.queue.range(..own).map(|(_, earlier)| earlier);
        // The transaction's own cancelled requests may still be queued.
        let others =
            earlier.filter(|other| other.txn.id != txn_id && other.goes_first(&self.holders));
        let earlier = others.filter(|other| other.strength.conflicts(strength) && minds(other));
        earlier.take(MAX_BEFORE).map(|other| other.txn.clone()).collect()
    }

    fn admits(&self, txn_id: &[u8], strength: LockStrength, own: Option<(u64, u64)>) -> bool {
        let mut is_holder = false;
        for holder in &self.holders {
            match holder.txn.id == txn_id {
                true => is_holder = true,
                false if holder.conflicts(strength) => return false,
                false => {}
            }
        }
        // An existing holder bypasses the queue, even to upgrade its lock. The waiters may be
        // waiting for it, so queueing behind them would deadlock.
        is_holder
            || self
                .queue
                .iter()
                .take_while(|(number, _)| own.is_none_or(|own| **number < own))
                .all(|(_, it)| !it.strength.conflicts(strength) || !it.goes_first(&self.holders))
    }

    fn wake(&mut self, of: impl Fn(&Waiter) -> bool) {
        for waiter in self.queue.values_mut().filter(|waiter| of(waiter)) {
            waiter.wake.take().into_iter().for_each(wake);
        }
    }

    /// Wakes the waiters that would be admitted.
    fn wake_admitted(&mut self) {
        // The strongest lock that an earlier request waits for.
        let mut earlier: Option<LockStrength> = None;
        for waiter in self.queue.values_mut() {
            let of_others = |holder: &&Holder| holder.txn.id != waiter.txn.id;
            let mut others = self.holders.iter().filter(of_others);
            let queued = earlier.is_some_and(|earlier| earlier.conflicts(waiter.strength));
            let holds = || self.holders.iter().any(|holder| holder.txn.id == waiter.txn.id);
            if waiter.wake.is_some()
                && !others.any(|holder| holder.conflicts(waiter.strength))
                && (!queued || holds())
            {
                waiter.wake.take().into_iter().for_each(wake);
            }
            if waiter.goes_first(&self.holders) {
                earlier = Some(earlier.map_or(waiter.strength, |e| e.min(waiter.strength)));
            }
            // An exclusive waiter blocks everything behind it, and there is no holder that could
            // bypass it.
            if earlier == Some(LockStrength::Update) && self.holders.is_empty() {
                return;
            }
        }
    }
}

impl State {
    /// Returns whether the shard has fewer than `limit` keys, if necessary after evicting those that
    /// requests can find again in their ranges.
    fn make_room(&mut self, limit: usize) -> bool {
        if self.keys.len() >= limit && self.unpinned > limit / EVICTION_SHARE {
            self.keys.retain(KeyState::must_stay);
            self.unpinned = 0;
        }
        self.keys.len() < limit
    }

    fn holder(&mut self, key: &[u8], txn_id: &[u8]) -> Option<&mut Holder> {
        self.keys.get_mut(key)?.holders.iter_mut().find(|holder| holder.txn.id == txn_id)
    }

    /// Returns a holder that was found in the range. Even a full shard adds it, because a request
    /// must be able to wait for it.
    fn enter(
        &mut self,
        key: &[u8],
        txn: &TxnMeta,
        last_active: Timestamp,
        limit: usize,
    ) -> &mut Holder {
        if self.keys.get(key).is_none() {
            self.make_room(limit);
        }
        let entry = self.keys.get_or_add(key);
        let known = entry.holders.iter().position(|holder| holder.txn.id == txn.id);
        let at = known.unwrap_or(entry.holders.len());
        if known.is_none() {
            entry.holders.push(Holder::new(owned(txn), last_active));
            self.unpinned += 1;
        }
        let holder = &mut entry.holders[at];
        holder.last_active = holder.last_active.max(last_active);
        holder
    }

    /// Wakes the waiters that can proceed, and removes the key if it is unused.
    fn settle(&mut self, key: &Bytes) {
        let Some(entry) = self.keys.get_mut(key) else { return };
        if !entry.holders.iter().any(|holder| holder.intent.is_some()) {
            entry.readers.values_mut().filter_map(Option::take).for_each(wake);
        }
        entry.wake_admitted();
        if entry.holders.is_empty() && entry.queue.is_empty() && entry.readers.is_empty() {
            self.keys.remove(key);
        }
    }
}

/// Copies `txn` so that it does not keep the request's buffer alive.
pub fn owned(txn: &TxnMeta) -> TxnMeta {
    TxnMeta {
        id: Bytes::copy_from_slice(&txn.id),
        anchor: Bytes::copy_from_slice(&txn.anchor),
        // Each lock would copy this list, and none needs it.
        ignored: Vec::new(),
        ..*txn
    }
}

fn wake(sender: oneshot::Sender<()>) {
    // A waiter that is gone needs no waking; its place's drop wakes the next.
    let _ = sender.send(());
}

impl Drop for QueueGuard {
    fn drop(&mut self) {
        self.table.with(&self.key, |state| {
            state.places.remove(&(self.connection, self.number.1));
            if let Some(entry) = state.keys.get_mut(&self.key) {
                entry.queue.remove(&self.number);
                entry.readers.remove(&self.number);
                state.settle(&self.key);
            }
        });
    }
}

#[cfg(test)]
mod scripts;
#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use LockStrength::{KeyShare, NoKeyUpdate, Share, Update};

    fn txn(id: u8) -> TxnMeta {
        TxnMeta { id: Bytes::from(vec![id]), ..TxnMeta::default() }
    }

    fn acquire(table: &LockTable, key: &Bytes, id: u8, number: u32, strength: LockStrength) {
        table.acquire(key, &txn(id), (number, strength), Timestamp::ZERO);
    }

    #[test]
    fn request_never_waits_for_a_later_one() {
        let (table, key) = (LockTable::default(), Bytes::from_static(b"k"));
        acquire(&table, &key, 1, 0, KeyShare);
        let _given_up = table.enqueue(&key, &txn(2), Some(Update), None);
        let place = table.enqueue(&key, &txn(2), Some(NoKeyUpdate), None);
        let blocked = table.block(&place, &txn(2).id).expect("it is behind the other one");
        assert!(blocked.before.is_empty());
    }

    #[test]
    fn a_rollback_keeps_the_stronger_lock_of_an_outer_savepoint_among_many() {
        let (table, key) = (LockTable::default(), Bytes::from_static(b"k"));
        let outer = u32::try_from(MAX_NUMBERS).unwrap();
        (1..outer).for_each(|number| acquire(&table, &key, 1, number, KeyShare));
        acquire(&table, &key, 1, outer, Update);
        acquire(&table, &key, 1, outer + 1, KeyShare);
        for (first, is_free) in [(outer + 1, false), (outer, true)] {
            table.roll_back(&key, &txn(1).id, LockNumbers { first, last: outer + 1 });
            assert_eq!(table.admits(&key, &txn(2).id, NoKeyUpdate, None), is_free);
        }
    }

    #[test]
    fn a_transfer_leaves_out_only_the_locks_that_intents_have_replaced() {
        let (old, new) = (LockTable::default(), LockTable::default());
        (0..100).for_each(|n| acquire(&old, &format!("b{n}").into(), 1, 1, Update));
        acquire(&old, &"c".into(), 2, 1, Update);
        let prepare = || old.prepare_transfer(&"a".into(), &"z".into(), 200);
        assert!(prepare().is_none());
        (0..100).for_each(|n| old.unpin(format!("b{n}").as_bytes(), &txn(1).id));
        new.take_over(&prepare().unwrap());
        assert!(new.len() == 1 && new.is_held_by(b"c", &txn(2).id));
    }

    #[test]
    fn checks_of_a_spilled_span_do_not_overlap() {
        let (table, start, end) = (LockTable::default(), Bytes::from("a"), Bytes::from("z"));
        let at = std::time::Duration::from_secs;
        let begins = |now| table.begin_spill_check(&start, &end, at(now)).is_some();
        table.mark_spilled(&start..&end, &start..&end, at(0));
        assert_eq!([4, 5, 60].map(begins), [false, true, false]);
        table.mark_spilled(&start..&end, &start..&end, at(60));
        assert_eq!([64, 65].map(begins), [false, true]);
    }

    #[test]
    fn many_marks_of_two_tables_leave_the_table_between_them_unmarked() {
        let (table, start, end) = (LockTable::default(), Bytes::from("a"), Bytes::from("z"));
        let keys = (0..200).map(|n| Bytes::from(format!("t{}/{n:03}", 1 + n % 2 * 2)));
        let spans: Vec<_> = keys.map(|key| (kv::keys::successor(&key), key)).collect();
        for (next, key) in &spans {
            table.mark_spilled(key..next, &start..&end, std::time::Duration::ZERO);
        }
        assert!(spans.iter().all(|(next, key)| table.has_spilled(key, next)));
        assert!(!table.has_spilled(b"t2", b"t3"));
    }

    /// PostgreSQL's table of conflicting row-level locks.
    #[test]
    fn strengths_conflict_as_in_postgresql() {
        let table = [
            (KeyShare, [false, false, false, true]),
            (Share, [false, false, true, true]),
            (NoKeyUpdate, [false, true, true, true]),
            (Update, [true, true, true, true]),
        ];
        for (a, row) in table {
            for (b, conflicts) in [KeyShare, Share, NoKeyUpdate, Update].into_iter().zip(row) {
                assert_eq!(a.conflicts(b), conflicts, "{a:?} {b:?}");
            }
        }
    }

    #[test]
    fn a_full_table_evicts_intents_and_no_lock() {
        let (most, last) = (8 * SHARDS, 1_000);
        let table = LockTable::new(most);
        let key = |n: usize| Bytes::from(n.to_be_bytes().to_vec());
        let mut granted = Vec::new();
        for (is_bulk, keys) in [(true, most - SHARDS), (false, most)] {
            for n in (0..last).filter(|n| table.has_room(&key(*n), is_bulk)) {
                acquire(&table, &key(n), 1, 0, Update);
                granted.push(key(n));
            }
            assert_eq!(table.len(), keys);
        }
        let place = table.enqueue(&key(0), &txn(2), Some(Update), None);
        for n in last / 2..=last {
            table.discover(&key(n), &txn(1), Timestamp::ZERO, Update);
        }
        assert_eq!(table.len(), most + SHARDS);
        assert!(granted.iter().all(|key| !table.admits(key, b"\x02", KeyShare, None)));
        let reader = table.enqueue(&key(last), &txn(2), None, None);
        let blocked = table.block(&reader, b"\x02").unwrap();
        table.clear(&key(0), &key(last + 1));
        assert!(blocked.wake.now_or_never().is_some());
        drop((place, reader));
        assert!(table.is_empty());
    }
}
