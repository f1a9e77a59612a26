//! Reads and locks that never wait: from the write buffer, or by calls of a leaseholder on this node
//! (`server::direct`).

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;

use super::{SpanPage, UNYIELDING_KEYS};
use crate::api::{LockMode, LockOn, MAX_KEY_BYTES, ReadBy, ReadFor, Scan, Scanned, Span, Values};
use crate::coordinator::error::TxnError;
use crate::coordinator::policy::At;
use crate::coordinator::row_lock::{Replication, RowLock};
use crate::coordinator::{Access, Isolation, TxnHandle};
use crate::mvcc::Order;

/// A longer scan is sent as a batch, whose cost is small beside its rows. A call that must wait would
/// have read them for nothing.
const ROWS_HERE: u32 = 512;

/// The keys of a read that a leaseholder on this node can answer at once.
pub trait LocalRead {
    /// The values or rows of the keys.
    type Found;

    /// See [`TxnHandle::try_read`].
    fn read(self, txn: &mut TxnHandle) -> Result<Option<Self::Found>, TxnError>;
}

impl LocalRead for &Bytes {
    type Found = Option<Bytes>;

    fn read(self, txn: &mut TxnHandle) -> Result<Option<Self::Found>, TxnError> {
        txn.try_get(self)
    }
}

impl LocalRead for &[Bytes] {
    type Found = Vec<Option<Bytes>>;

    fn read(self, txn: &mut TxnHandle) -> Result<Option<Self::Found>, TxnError> {
        txn.try_get_many(self)
    }
}

/// The rows at one end of a span that is not empty.
pub struct SpanEnd<'s> {
    /// The span.
    pub span: &'s Range<Bytes>,
    /// The order of the rows, which selects the end.
    pub order: Order,
    /// About how many rows to read.
    pub limit: u32,
}

impl LocalRead for SpanEnd<'_> {
    type Found = SpanPage;

    fn read(self, txn: &mut TxnHandle) -> Result<Option<Self::Found>, TxnError> {
        txn.try_scan(self.span, self.order, self.limit)
    }
}

impl TxnHandle {
    /// Makes a plain read of a key, of keys in any order, or of a [`SpanEnd`]. Returns `None` if the read
    /// needs a request.
    #[inline]
    pub fn try_read<R: LocalRead>(&mut self, keys: R) -> Result<Option<R::Found>, TxnError> {
        keys.read(self)
    }

    fn try_get(&mut self, key: &Bytes) -> Result<Option<Option<Bytes>>, TxnError> {
        if key.len() > MAX_KEY_BYTES {
            return Ok(Some(None));
        }
        self.read_locally(|txn| {
            if txn.is_unconfirmed(|it| it == key) {
                return None;
            }
            let buffered = txn.buffer.get_until(key, txn.last_visible()).cloned();
            buffered.or_else(|| txn.read_here(key, ReadFor::Value))
        })
    }

    /// Returns `None` unless one step reads them all.
    fn try_get_many(&mut self, keys: &[Bytes]) -> Result<Option<Vec<Option<Bytes>>>, TxnError> {
        let is_stored = |key: &Bytes| key.len() <= MAX_KEY_BYTES && self.buffer.get(key).is_none();
        if keys.len() > UNYIELDING_KEYS
            || !keys.iter().all(is_stored)
            || self.is_unconfirmed(|it| keys.contains(it))
        {
            return Ok(None);
        }
        self.read_locally(|txn| {
            if keys.is_sorted_by(|a, b| a < b) {
                return txn.read_many_here(keys).filter(|values| values.len() == keys.len());
            }
            let mut asked = keys.to_vec();
            asked.sort_unstable();
            asked.dedup();
            let mut values = txn.read_many_here(&asked)?;
            let mut ordered = Vec::with_capacity(keys.len());
            for key in keys {
                let value = values.get_mut(asked.binary_search(key).ok()?)?;
                // A clone would allocate a reference count.
                ordered.push(if asked.len() == keys.len() { value.take() } else { value.clone() });
            }
            Some(ordered)
        })
    }

    /// Reads about `limit` rows from one end of a span that is not empty, and returns them with the
    /// unread remainder. Returns `None` if the read needs a request.
    fn try_scan(
        &mut self,
        span: &Range<Bytes>,
        order: Order,
        limit: u32,
    ) -> Result<Option<SpanPage>, TxnError> {
        if !self.is_ready_for(span) || self.is_unconfirmed(|it| span.contains(it)) {
            return Ok(None);
        }
        self.read_locally(|txn| {
            let read = txn.scan_here((&span.start, &span.end), order, limit, (None, None))?;
            Some(txn.page_of(read.rows, read.covered, span, order, limit))
        })
    }

    /// True if a server accepts the span's bounds, and has all the writes there that were sent.
    pub(super) fn is_ready_for(&self, Range { start, end }: &Range<Bytes>) -> bool {
        start.len().max(end.len()) <= MAX_KEY_BYTES && !self.has_in_flight(start, end)
    }

    fn read_locally<T>(&mut self, read: impl FnOnce(&mut TxnHandle) -> T) -> Result<T, TxnError> {
        self.begin_read(Access::Plain, [])?;
        let found = read(self);
        self.settle(Ok(found))
    }

    /// Reads a stored key. Returns `None` if a request is needed.
    pub(in crate::coordinator) fn read_here(
        &mut self,
        key: &Bytes,
        purpose: ReadFor,
    ) -> Option<Option<Bytes>> {
        if self.state.is_historical() || self.is_in_flight(key) || self.must_end_uncertainty() {
            return None;
        }
        let read = self.sender.here()?.read(self.read_by(), key, purpose).ok()?;
        // The transaction may have been aborted and lost its intents. A request can find that out
        // (TXN-READ-3).
        if !self.has_its_intents() {
            return None;
        }
        self.note_key_read(key, None);
        if let Some(log) = &mut self.read_log {
            log.note_read_here(&self.sender, key, read.as_ref());
        }
        Some(read)
    }

    /// Like [`TxnHandle::read_here`] for as many of the ascending keys as possible, from the first on. A
    /// transaction with intents needs a request, because only a response identifies its own writes.
    pub(super) fn read_many_here(&mut self, keys: &[Bytes]) -> Option<Vec<Option<Bytes>>> {
        let values = self.peek_here(keys, None)?;
        let keys = &keys[..values.len()];
        if keys.len() > 1 && self.records_in_read_set_only() {
            let read = keys.iter().map(|key| (key, b"")).collect();
            self.state.reads.insert_keys(read, &self.sender.config);
        } else {
            keys.iter().for_each(|key| self.note_key_read(key, None));
        }
        Some(values)
    }

    /// Like [`TxnHandle::read_many_here`], outside the read set. Omits the rows that `look` would skip.
    pub(super) fn peek_here(
        &mut self,
        keys: &[Bytes],
        look: Option<LockMode>,
    ) -> Option<Vec<Option<Bytes>>> {
        if self.flushed || self.state.is_historical() || self.must_end_uncertainty() {
            return None;
        }
        let here = self.sender.here()?;
        let values = match look {
            Some(mode) => here.look(self.read_by(), keys, mode).ok()?.into_vec(),
            None => here.read_many(self.read_by(), keys),
        };
        let keys = Some(&keys[..values.len()]).filter(|keys| !keys.is_empty())?;
        if let Some(log) = &mut self.read_log {
            log.note_reads_here(&self.sender, keys.iter().zip(values.iter().map(Option::as_ref)));
        }
        Some(values)
    }

    /// True if a plain read enters only the read set, which sorts its keys if it is refreshed.
    pub(in crate::coordinator) fn records_in_read_set_only(&self) -> bool {
        self.isolation == Isolation::Serializable
            || !self.policy.validates()
                && (self.policy.at == At::Snapshot || !self.allows_snapshots())
    }

    /// Locks as many of the ascending keys as possible, from the first on, and appends their values to
    /// `found`. Call [`TxnHandle::may_lock`] first. No write of these keys may be in flight.
    pub(super) fn lock_here(&mut self, mut keys: &[Bytes], lock: RowLock, found: &mut Values) {
        let replication = self.lock_replication();
        let mut goes_on = replication != Replication::Sync && self.has_its_intents();
        while goes_on && let Some((first, later)) = keys.split_first() {
            let number = self.locks.number(first, lock.strength);
            let before = found.len();
            let mode = lock.mode(number, replication);
            // An early response may predate a write of its key, which only the buffer would hide.
            if !self.flushed
                && let Some(value) = self.locks.take_early(first, mode, self.state.read_ts())
            {
                found.push(value);
            } else {
                let Some(here) = self.sender.here() else { return };
                let is_alike = |key: &&Bytes| {
                    self.locks.number(key, lock.strength) == number && !self.locks.has_early(key)
                };
                let alike = &keys[..=later.iter().take_while(is_alike).count()];
                goes_on = here.lock(&self.state.meta, alike, mode, LockOn::Row, found).is_ok();
                // A request takes these locks again, and finds out about an abort (TXN-READ-3).
                if !self.has_its_intents() {
                    return found.truncate(before);
                }
            }
            let (locked, rest) = keys.split_at(found.len() - before);
            debug_assert!(!goes_on || !locked.is_empty(), "a call that succeeds locks a key");
            let read = locked.iter().zip(found[before..].iter().map(Option::as_ref));
            for (key, value) in read.clone().filter(|(_, it)| lock.condition.holds(it.is_some())) {
                self.note_key_read(key, Some((lock, replication)));
                self.note_row_lock(key, Some((lock, replication)), value.is_some());
            }
            if let Some(log) = &mut self.read_log {
                log.note_reads_here(&self.sender, read);
            }
            keys = rest;
        }
    }

    /// Identifies this transaction to the leaseholder on this node.
    pub(in crate::coordinator) fn read_by(&mut self) -> ReadBy<'_> {
        let observed = self.state.observed(self.sender.env.node_id);
        ReadBy { txn: &self.state.meta, observed, series: self.series.as_deref_mut() }
    }

    /// Reads up to `limit` stored rows from one end of a span. Returns `None` if a
    /// request is needed. The caller adds the covered part to the read set.
    pub(super) fn scan_here(
        &mut self,
        (start, end): (&Bytes, &Bytes),
        order: Order,
        limit: u32,
        (lock, mode): (Option<RowLock>, Option<LockMode>),
    ) -> Option<Scanned> {
        if limit > ROWS_HERE || self.state.is_historical() || self.must_end_uncertainty() {
            return None;
        }
        let server = self.sender.here()?;
        let range = match server.local_range(start) {
            Some(range) if order == Order::Ascending || *end <= range.end => range,
            _ => {
                let deadline = self.op_deadline();
                let range = match order {
                    Order::Ascending => self.sender.lookup(start, deadline).now_or_never(),
                    Order::Descending => {
                        self.sender.lookup_before(end, start, deadline).now_or_never()
                    }
                };
                Arc::new(range?.ok()?)
            }
        };
        let span =
            Span { start: start.max(&range.start).clone(), end: end.min(&range.end).clone() };
        let reverse = order == Order::Descending;
        let scan = Scan { span, limit, lock: lock.is_some(), mode, reverse };
        let mut locked = Vec::new();
        let read = match mode {
            None => server.scan(self.read_by(), scan),
            // A request must find out about an abort before it takes any lock (TXN-READ-3).
            Some(_) if self.flushed => return None,
            Some(_) => server.scan_locking(self.read_by(), scan, &mut locked),
        };
        if let Some(lock) = lock {
            locked.into_iter().for_each(|key| self.locks.add(key, lock.strength));
        }
        let read = read.ok()?;
        // The transaction may have been aborted and lost its intents. A request can find that out
        // (TXN-READ-3).
        if !self.has_its_intents() {
            return None;
        }
        if let Some(log) = &mut self.read_log {
            log.note_batch(range.range_id, &[]);
            read.rows.iter().for_each(|(key, value)| log.note_row(key, value));
        }
        Some(read)
    }
}
