//! Parallel commit recovery: decides the outcome of a staged transaction that has expired.
//!
//! ```text
//!  staged at T ─▶ is every in-flight write an intent at or below T?
//!                    ├ yes ─▶ committed (the client may have been acknowledged)
//!                    └ no ──▶ aborted (the write is now prevented, QUERY-WRITES-1)
//! ```
//!
//! Any number of pushers may recover a transaction concurrently. The record keeps the first result,
//! and all of them return it.

use bytes::{BufMut, Bytes, BytesMut};
use kv::clock::Timestamp;

use super::ServerState;
use super::wait::alone;
use crate::api::{InFlight, QueryWrites, Recover, RequestKind, TxnMeta, TxnRecord};

impl ServerState {
    /// Finalizes a staging record. Returns `None` if a required range is unreachable.
    pub(super) async fn recover(&self, txn: &TxnMeta, record: TxnRecord) -> Option<TxnRecord> {
        let staged_ts = Timestamp::from_raw(record.commit_ts);
        let committed = self.all_writes_exist(&txn.id, record.in_flight, staged_ts).await?;
        let recover = Recover {
            resolve: Vec::new(),
            txn_id: txn.id.clone(),
            anchor: txn.anchor.clone(),
            min_ts: record.min_ts,
            staged_ts: staged_ts.raw(),
            committed,
        };
        let recover = alone(None, RequestKind::Recover(Box::new(recover)));
        self.send(txn.anchor.clone(), recover).await?.record.map(|record| *record)
    }

    /// Returns whether all writes exist at or below `at`, and prevents one that it finds missing.
    async fn all_writes_exist(
        &self,
        txn_id: &Bytes,
        mut writes: Vec<InFlight>,
        at: Timestamp,
    ) -> Option<bool> {
        // Query under a fresh ID. A timestamp cache entry owned by the staged transaction would let
        // its missing write succeed at `at`.
        let mut id = BytesMut::with_capacity(16);
        (0..2).for_each(|_| id.put_u64(self.env.rng.next_u64()));
        let ts = at.raw();
        let asker = TxnMeta {
            id: id.freeze(),
            min_ts: ts,
            read_ts: ts,
            write_ts: ts,
            global_limit: ts,
            ..TxnMeta::default()
        };
        while let Some(first) = writes.first() {
            let range = self.range_of(first.key.clone()).await?;
            let beyond = writes.split_off(writes.partition_point(|write| write.key < range.end));
            let first = first_key(&writes)?;
            let query = QueryWrites { txn_id: txn_id.clone(), writes };
            let query = alone(Some(asker.clone()), RequestKind::QueryWrites(query));
            // One prevented write decides the abort, so the other ranges need no query.
            if self.send(first, query).await?.is_missing {
                return Some(false);
            }
            writes = beyond;
        }
        Some(true)
    }
}

/// Returns `None` if the range lookup gave a range that lacks the requested key.
fn first_key(writes: &[InFlight]) -> Option<Bytes> {
    writes.first().map(|write| write.key.clone())
}
