//! Plain reads that never wait: from the write buffer, or from a leaseholder on this node.

use std::ops::Range;

use bytes::Bytes;

use super::{FAST_READS, SpanPage};
use crate::api::MAX_KEY_BYTES;
use crate::coordinator::TxnHandle;
use crate::coordinator::error::TxnError;
use crate::mvcc::Order;

impl TxnHandle {
    /// Like [`TxnHandle::get`]. Returns `None` if the read needs a request.
    pub fn try_get(&mut self, key: &Bytes) -> Result<Option<Option<Bytes>>, TxnError> {
        if key.len() > MAX_KEY_BYTES {
            return Ok(Some(None));
        }
        self.read_locally(|txn| {
            (!txn.is_unconfirmed(|it| it == key)).then_some(())?;
            let buffered = txn.buffer.get_until(key, txn.last_visible()).cloned();
            buffered.or_else(|| txn.fast_read(key, false))
        })
    }

    /// Like [`TxnHandle::try_get`] for keys in any order. Returns `None` unless one step reads them all.
    pub fn try_get_many(&mut self, keys: &[Bytes]) -> Result<Option<Vec<Option<Bytes>>>, TxnError> {
        let is_stored = |key: &Bytes| key.len() <= MAX_KEY_BYTES && self.buffer.get(key).is_none();
        if keys.len() > FAST_READS
            || !keys.iter().all(is_stored)
            || self.is_unconfirmed(|it| keys.contains(it))
        {
            return Ok(None);
        }
        self.read_locally(|txn| {
            if keys.is_sorted_by(|a, b| a < b) {
                return txn.fast_read_many(keys).filter(|values| values.len() == keys.len());
            }
            let mut asked = keys.to_vec();
            asked.sort_unstable();
            asked.dedup();
            let mut values = txn.fast_read_many(&asked)?;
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
    pub fn try_scan(
        &mut self,
        span: &Range<Bytes>,
        order: Order,
        limit: u32,
    ) -> Result<Option<SpanPage>, TxnError> {
        if !self.is_ready_for(span) || self.is_unconfirmed(|it| span.contains(it)) {
            return Ok(None);
        }
        self.read_locally(|txn| {
            let read = txn.fast_scan((&span.start, &span.end), order, limit)?;
            Some(txn.page_of(read.rows, read.covered, span, order, limit))
        })
    }

    /// True if a server accepts the span's bounds, and has all the writes there that were sent.
    pub(super) fn is_ready_for(&self, Range { start, end }: &Range<Bytes>) -> bool {
        start.len().max(end.len()) <= MAX_KEY_BYTES && !self.has_in_flight(start, end)
    }

    /// Prepares for a plain read, which must end with `settle`.
    pub(in crate::coordinator) fn begin_plain_read(&mut self) -> Result<(), TxnError> {
        self.ensure_open()?;
        self.ensure_no_span_deletion()?;
        self.set_visible_sequence(self.policy.own_writes.until);
        self.select_snapshot();
        Ok(())
    }

    fn read_locally<T>(&mut self, read: impl FnOnce(&mut TxnHandle) -> T) -> Result<T, TxnError> {
        self.begin_plain_read()?;
        let found = read(self);
        self.settle(Ok(found))
    }
}
