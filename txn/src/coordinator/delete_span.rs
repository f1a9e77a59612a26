//! Deletes whole spans with one range tombstone each.
//!
//! The caller reads the spans if it needs their contents, requests the deletion and commits in one
//! phase. If that is impossible (several ranges, conflicts or a server refusal), nothing is deleted
//! and the caller must retry the transaction key by key.
//!
//! - TXN-DELETE-SPAN-1. No read or write may follow the deletion, because reads would not see it.

use bytes::Bytes;

use super::error::TxnError;
use super::{TxnHandle, bound};
use crate::api::Span;

impl TxnHandle {
    /// Rejects operations after a span deletion (TXN-DELETE-SPAN-1).
    pub(super) fn ensure_no_span_deletion(&self) -> Result<(), TxnError> {
        match self.erased.is_empty() {
            true => Ok(()),
            false => Err(TxnError::Invalid("no operation may follow a span deletion".into())),
        }
    }
}

/// Deletes half-open spans at commit. This must be the transaction's only write and its last
/// operation. The commit fails with [`TxnError::Retry`] if it cannot use one phase.
pub fn delete_spans(
    txn: &mut TxnHandle,
    spans: impl IntoIterator<Item = (Bytes, Bytes)>,
) -> Result<(), TxnError> {
    txn.ensure_open()?;
    txn.ensure_writes()?;
    txn.ensure_no_span_deletion()?;
    if !txn.buffer.is_empty() || txn.flushed {
        return Err(TxnError::Invalid("span deletion combined with other writes".into()));
    }
    for (start, end) in spans {
        let start = bound(start);
        let end = bound(end);
        if start.is_empty() {
            return Err(TxnError::Invalid("a key must not be empty".into()));
        }
        if start < end {
            txn.requests.note_write();
            txn.erased.push(Span { start, end });
        }
    }
    Ok(())
}
