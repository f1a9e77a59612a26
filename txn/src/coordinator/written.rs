//! What a caller needs to record the history of its own writes: a counter, and the values that its
//! next writes will replace.

use std::ops::{Bound, Range};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kv::version::Gate;

use super::TxnHandle;
use super::error::TxnError;
use super::row_lock::RowLock;

/// A change's number is `turn (20) ‖ node (9) ‖ count (32)`, which leaves its user three bits.
const COUNT_BITS: u32 = 32;
const NODE_BITS: u32 = 9;
const TURNS: u64 = (1 << 20) - 1;

/// Returns the *tag* of a result of [`TxnHandle::next_change`], which tells apart the transactions that
/// commit at one timestamp. A node repeats one only after a million others. Zero is no tag.
pub fn change_tag(number: u64) -> u32 {
    (number >> COUNT_BITS) as u32
}

impl TxnHandle {
    /// Returns the last result of [`TxnHandle::next_change`], or zero.
    #[inline]
    pub fn last_change(&self) -> u64 {
        self.buffer.last_change
    }

    /// Returns a number above all earlier ones. No rollback lowers it.
    /// Its [`change_tag`] is the same in the whole transaction.
    pub fn next_change(&mut self) -> u64 {
        // A node of the previous release counts from zero, and sends one transaction per timestamp.
        if self.buffer.last_change == 0 && self.version().is_active(Gate::Calls5) {
            let turn = self.sender.next_tag.fetch_add(1, Ordering::Relaxed) % TURNS + 1;
            let node = self.sender.env.node_id.0 % (1 << NODE_BITS);
            self.buffer.last_change = (turn << NODE_BITS | node) << COUNT_BITS;
        }
        self.buffer.last_change += 1;
        self.buffer.last_change
    }

    /// Distinguishes the row versions that the transaction writes from now on from those that it has
    /// written.
    pub fn begin_generation(&mut self) {
        if self.has_writes() {
            self.generation = self.generation.wrapping_add(1);
        }
    }

    /// Counts the effective calls of [`TxnHandle::begin_generation`].
    pub fn generation(&self) -> u32 {
        self.generation
    }

    /// True if some writes have left the buffer, so that [`TxnHandle::own_writes`] may need a request.
    pub fn has_sent_writes(&self) -> bool {
        // A statement that is pinned before the first write sees none of them.
        self.flushed && self.policy.own_writes.until != Some(0)
    }

    /// Returns false if the transaction has certainly written no key of a non-empty span.
    pub fn may_have_written(&self, span: &Range<Bytes>) -> bool {
        self.buffer.first_key_in(&span.start, &span.end, u32::MAX).is_some()
            || self.may_have_sent(&span.start, Bound::Excluded(&span.end))
    }

    pub(super) fn may_have_sent(&self, first: &Bytes, last: Bound<&Bytes>) -> bool {
        self.flushed && self.sent_spans.end_before(last).is_some_and(|end| end > *first)
    }

    /// Returns the result of [`TxnHandle::own_writes`] for a key, unless that needs a request.
    pub fn known_own_write(&self, key: &Bytes) -> Option<Option<Bytes>> {
        match self.buffer.get_sealed(key, self.policy.own_writes.until.unwrap_or(u32::MAX)) {
            Some(buffered) => Some(buffered.clone()),
            None if self.has_sent_writes() && self.may_have_sent(key, Bound::Included(key)) => None,
            None => Some(None),
        }
    }

    /// Returns the value of each key if the transaction itself has written that, before any
    /// [`TxnHandle::pin`]. Adds nothing to the read set.
    #[kv::boxed]
    pub async fn own_writes(&mut self, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, TxnError> {
        let known: Vec<_> = keys.iter().map(|key| self.known_own_write(key)).collect();
        let unknown = keys.iter().zip(&known).filter(|(_, value)| value.is_none());
        let asked: Vec<Bytes> = unknown.map(|(key, _)| key.clone()).collect();
        let mut found = Vec::new();
        if !asked.is_empty() {
            self.ensure_open()?;
            self.set_visible_sequence(self.policy.own_writes.until);
            self.select_snapshot();
            let read = self.read_keys(&asked, None, Some(RowLock::UPDATE)).await;
            let read = self.settle(read)?;
            let is_own = |key: &Bytes| read.own.binary_search_by(|(own, _)| own.cmp(key)).is_ok();
            let values = asked.iter().zip(&read.values);
            found.extend(values.map(|(key, value)| value.clone().filter(|_| is_own(key))));
        }
        let mut found = found.into_iter();
        Ok(known.into_iter().map(|value| value.or_else(|| found.next()).flatten()).collect())
    }
}
