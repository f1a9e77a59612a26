//! Lets a transaction lock any number of rows.
//!
//! Beyond `Config::max_locks`, or after a full lock table has refused one, a transaction *stores* its
//! new locks. They are replicated before their grant, so that leaseholders can spill them
//! (`server::spilled`) and the commit need not check them. The gateway treats them like flushed
//! writes: it keeps only covering spans, which enter the record and are resolved at the end.
//!
//! This needs no gate: a leaseholder with an earlier binary loads all stored locks into its table, and
//! refuses more while that is full. Only their release by a savepoint rollback needs one.

use bytes::Bytes;
use kv::keys::successor;

use super::TxnHandle;
use super::error::TxnError;
use super::row_lock::{Replication, RowLock};

/// Up to this many keys get a span each. One span over a row and its index entries would make the
/// cleanup pass the removed intents of all the table's recent transactions.
const SEPARATE_KEYS: usize = 60;

impl TxnHandle {
    /// Returns how the locks of the last request were replicated.
    pub(super) fn lock_replication(&self) -> Replication {
        if self.locks.are_stored { Replication::Sync } else { self.replication() }
    }

    /// Prepares a request for `count` locks from `first` on, and returns their number.
    pub(super) fn begin_locking(&mut self, first: &Bytes, count: usize) -> u32 {
        let listed = self.locks.keys.len() + count;
        self.locks.are_stored = self.locks.was_refused || listed > self.sender.config.max_locks;
        self.hold(first);
        self.flushed |= self.locks.are_stored;
        self.locks.numbers.take()
    }

    /// Records ascending keys as locked before sending, since a request may lock them and lose its
    /// response.
    pub(super) fn may_lock(&mut self, lock: Option<RowLock>, keys: &[Bytes]) {
        let (Some(lock), Some(first)) = (lock, keys.first()) else { return };
        self.begin_locking(first, keys.len());
        match self.locks.are_stored {
            true => self.cover_keys(keys),
            false => keys.iter().for_each(|key| self.locks.add(key.clone(), lock.strength)),
        }
    }

    /// Returns `None` if a full lock table has refused a read, which must then ask for stored locks.
    pub(super) fn unless_table_is_full<T>(
        &mut self,
        lock: Option<RowLock>,
        result: Result<T, TxnError>,
    ) -> Result<Option<T>, TxnError> {
        let can_store = lock.is_some() && !self.locks.are_stored;
        if can_store && matches!(result, Err(TxnError::TooLarge)) {
            self.locks.was_refused = true;
            return Ok(None);
        }
        result.map(Some)
    }

    /// Like [`TxnHandle::cover_span`] for ascending keys. Many keys get one span per batch.
    pub(super) fn cover_keys(&mut self, keys: &[Bytes]) {
        let batch = self.sender.config.batch_requests.max(1);
        for keys in keys.chunks(if keys.len() <= SEPARATE_KEYS { 1 } else { batch }) {
            self.cover_span(&keys[0], &successor(&keys[keys.len() - 1]));
        }
    }

    /// Notes that a span may get intents or stored locks, for the cleanup and for savepoints.
    pub(super) fn cover_span(&mut self, start: &Bytes, end: &Bytes) {
        // An intent that does not record the lock that it replaces must outlast a rollback.
        let undoable = self.locks.numbers.latest_spans();
        for spans in undoable.into_iter().chain([&mut self.sent_spans]) {
            spans.insert(start.clone(), end.clone());
            spans.cover(&[], &self.sender.config);
        }
    }
}
