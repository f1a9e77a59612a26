//! Receipts: durable proof of a one-phase commit on another node, which leaves no record.
//!
//! - RECEIPT-1. The commit stores its receipt in the same command. Without a response, the gateway
//!   first rules out a later commit, and then reads the receipt. Even a new leaseholder can answer.
//! - RECEIPT-2. A receipt stays for `RECEIPT_AGE`, or until its gateway knows the outcome and
//!   reuses the slot.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::range::descriptor::RangeDescriptor;

use super::error::TxnError;
use super::sender::{Sender, request};
use super::state::new_id;
use crate::api::{BatchRequest, QueryTxn, RECEIPT_AGE, Receipt, RequestKind, TxnRecord};

impl Sender {
    /// Reserves a slot for a commit on `range`.
    pub(super) fn new_receipt(&self, range: &RangeDescriptor) -> Receipt {
        self.receipt_at(range.start.clone())
    }

    /// Reserves a slot for a commit on the range that begins at `anchor`.
    pub(super) fn receipt_at(&self, anchor: Bytes) -> Receipt {
        let free = self.free_slots.lock().expect("lock poisoned").pop();
        let slot = free.unwrap_or_else(|| new_id(&self.env));
        Receipt { anchor, slot, output: Bytes::new(), issued: self.env.clock.now().raw() }
    }

    /// Frees the slot of a commit whose outcome is known (RECEIPT-2).
    pub(super) fn free_receipt(&self, receipt: Option<Receipt>) {
        if let Some(receipt) = receipt {
            self.free_slots.lock().expect("lock poisoned").push(receipt.slot);
        }
    }

    /// Returns the commit timestamp and the output, or `None` if the transaction has not committed.
    /// A settling query must have been answered (RECEIPT-1).
    pub(super) async fn read_receipt(
        &self,
        receipt: &Receipt,
        id: &[u8],
        deadline: Duration,
    ) -> Result<Option<(Timestamp, Bytes)>, TxnError> {
        let Receipt { anchor, slot: txn_id, issued: min_ts, .. } = receipt.clone();
        let found = self
            .query_record(QueryTxn { txn_id, anchor, min_ts, ..QueryTxn::default() }, deadline)
            .await?;
        if let Some(output) = found.output.filter(|output| output.starts_with(id)) {
            return Ok(Some((Timestamp::from_raw(found.commit_ts), output.slice(id.len()..))));
        }
        if self.keeps_proof_since(min_ts) { Ok(None) } else { Err(TxnError::Ambiguous) }
    }

    /// True unless some node's clock may be [`RECEIPT_AGE`] past this raw timestamp.
    pub(super) fn keeps_proof_since(&self, since: u64) -> bool {
        let latest = self.env.clock.uncertainty_limit(self.env.clock.now());
        latest.saturating_sub(RECEIPT_AGE).raw() < since
    }

    pub(super) async fn query_record(
        &self,
        query: QueryTxn,
        deadline: Duration,
    ) -> Result<TxnRecord, TxnError> {
        let anchor = query.anchor.clone();
        let requests = vec![request(RequestKind::QueryTxn(query))];
        let batch = Arc::new(BatchRequest { requests, ..BatchRequest::default() });
        let answer = self.send_to_key(&anchor, batch, true, deadline).await.ok();
        let record = answer.and_then(|mut answer| answer.response.responses.pop()?.record);
        record.map(|record| *record).ok_or(TxnError::Ambiguous)
    }
}
