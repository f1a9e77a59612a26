//! What a caller needs to record the history of its own writes: a counter, and the values that its
//! next writes will replace.

use std::collections::BTreeSet;
use std::ops::{Bound, Range};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kv::keys::successor;
use kv::version::Gate;

use super::TxnHandle;
use super::error::TxnError;
use super::row_lock::RowLock;

/// A change's number is `turn (20) ‖ node (9) ‖ count (32)`, which leaves its user three bits.
const COUNT_BITS: u32 = 32;
const NODE_BITS: u32 = 9;
const TURNS: u64 = (1 << 20) - 1;

/// Returns the *tag* of a result of [`crate::db::written::next_change`], which tells apart the transactions that
/// commit at one timestamp. A node repeats one only after a million others. Zero is no tag.
pub fn change_tag(number: u64) -> u32 {
    (number >> COUNT_BITS) as u32
}

impl TxnHandle {
    /// True if some writes have left the buffer, so that [`crate::db::written::own_writes`] may need a request.
    #[inline]
    pub(super) fn has_sent_writes(&self) -> bool {
        // A statement that is pinned before the first write sees none of them.
        self.flushed && self.policy.own_writes.until != Some(0)
    }

    pub(super) fn may_have_sent(&self, first: &Bytes, last: Bound<&Bytes>) -> bool {
        self.flushed && self.sent_spans.end_before(last).is_some_and(|end| end > *first)
    }
}

/// Returns a number above all earlier ones. No rollback lowers it.
/// Its [`change_tag`] is the same in the whole transaction.
pub fn next_change(txn: &mut TxnHandle) -> u64 {
    // A node of the previous release counts from zero, and sends one transaction per timestamp.
    if txn.buffer.last_change == 0 && txn.sender.version().is_active(Gate::Calls5) {
        let turn = txn.sender.next_tag.fetch_add(1, Ordering::Relaxed) % TURNS + 1;
        let node = txn.sender.env.node_id.0 % (1 << NODE_BITS);
        txn.buffer.last_change = (turn << NODE_BITS | node) << COUNT_BITS;
    }
    txn.buffer.last_change += 1;
    txn.buffer.last_change
}

/// Returns false if the transaction has certainly written no key of a non-empty span.
pub fn may_have_written(txn: &TxnHandle, span: &Range<Bytes>) -> bool {
    txn.buffer.first_key_in(&span.start, &span.end, u32::MAX).is_some()
        || txn.may_have_sent(&span.start, Bound::Excluded(&span.end))
}

/// Returns the result of [`crate::db::written::own_writes`] for a key, unless that needs a request.
pub fn known_own_write(txn: &TxnHandle, key: &Bytes) -> Option<Option<Bytes>> {
    match txn.buffer.get_sealed(key, txn.policy.own_writes.until.unwrap_or(u32::MAX)) {
        Some(buffered) => Some(buffered.clone()),
        None if txn.has_sent_writes() && txn.may_have_sent(key, Bound::Included(key)) => None,
        None => Some(None),
    }
}

/// Returns the value of each key if the transaction itself has written that, before any
/// [`TxnHandle::pin`]. Adds nothing to the read set.
#[kv::boxed]
pub async fn own_writes(
    txn: &mut TxnHandle,
    keys: &[Bytes],
) -> Result<Vec<Option<Bytes>>, TxnError> {
    let known: Vec<_> = keys.iter().map(|key| known_own_write(txn, key)).collect();
    let unknown = keys.iter().zip(&known).filter(|(_, value)| value.is_none());
    let asked: Vec<Bytes> = unknown.map(|(key, _)| key.clone()).collect();
    let mut found = Vec::new();
    if !asked.is_empty() {
        txn.ensure_open()?;
        txn.set_visible_sequence(txn.policy.own_writes.until);
        txn.select_snapshot();
        let read = txn.read_keys(&asked, None, Some(RowLock::UPDATE)).await;
        let read = txn.settle(read)?;
        let is_own = |key: &Bytes| read.own.binary_search_by(|(own, _)| own.cmp(key)).is_ok();
        let values = asked.iter().zip(&read.values);
        found.extend(values.map(|(key, value)| value.clone().filter(|_| is_own(key))));
    }
    let mut found = found.into_iter();
    Ok(known.into_iter().map(|value| value.or_else(|| found.next()).flatten()).collect())
}

/// Those of the keys that were written since [`TxnHandle::pin`].
#[kv::boxed]
pub async fn written_since_pin(
    txn: &mut TxnHandle,
    keys: &[Bytes],
) -> Result<BTreeSet<Bytes>, TxnError> {
    keys.iter().try_for_each(|key| txn.ready(key))?;
    if !txn.flushed {
        return Ok(txn.since_pin(keys, Vec::new()));
    }
    txn.set_visible_sequence(None);
    txn.select_snapshot();
    let read = txn.read_keys(keys, None, None).await;
    let own = txn.settle(read)?.own;
    Ok(txn.since_pin(keys, own))
}

/// Returns whether a key that a locking read has just found absent was deleted by this
/// transaction. Answers only once for each read.
pub fn take_own_deletion(txn: &mut TxnHandle, key: &Bytes) -> bool {
    txn.found_deletions.remove(key) || txn.buffer.get(key).is_some()
}

/// False if the transaction has certainly deleted no key from `first` to `last`.
pub fn may_have_deleted(txn: &TxnHandle, first: &Bytes, last: &Bytes) -> bool {
    txn.buffer.has_deleted
        && (txn.buffer.first_key_in(first, &successor(last), u32::MAX).is_some()
            || txn.sent_spans.iter().any(|span| span.start <= *last && *first < span.end))
}
