//! Lets a READ COMMITTED statement examine the keys that it has just locked, and release some.
//!
//! A lock names a key, and the key may have lost the row that the statement has selected.
//!
//! - LOCK-BATCH-1. The locks of a batch have a number of their own. Releasing that number on a key
//!   therefore keeps the transaction's earlier locks, and a late release affects no later one.
//! - LOCK-BATCH-2. The batch's other locks keep the number, so the leaseholder cannot refuse a late
//!   request for a released lock. That lock then lasts until the transaction ends.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys::successor;

use super::TxnHandle;
use super::error::TxnError;
use super::locks::release_after;
use super::row_lock::Replication;
use super::sender::{FanOutDeadline, request};
use crate::api::{BatchRequest, KeyChange, LockNumbers, Refresh, RequestKind, Resolve, Span};

/// The locks of one locking read.
#[derive(Clone, Copy)]
pub struct LockBatch {
    /// `None` if its locks cannot be released.
    number: Option<u32>,
}

impl TxnHandle {
    /// Call before the locking read.
    pub fn begin_lock_batch(&mut self) -> LockBatch {
        // The commit validates the row of an unreplicated lock, and would fail for its next writer.
        let is_releasable = self.replication() != Replication::Never;
        let number = is_releasable.then(|| self.locks.numbers.fresh());
        // Numbers saturate, so the last one is not exclusive.
        LockBatch { number: number.filter(|number| *number < u32::MAX) }
    }

    /// Releases the locks that a batch has added on keys, which the caller has not used.
    #[kv::boxed]
    pub async fn release_keys(&mut self, batch: LockBatch, mut keys: Vec<Bytes>) {
        let Some(number) = batch.number.filter(|_| !keys.is_empty()) else { return };
        keys.sort_unstable();
        keys.dedup();
        keys.iter().for_each(|key| self.locks.forget_grants(key, number));
        // Later locks must have another number (LOCK-BATCH-1).
        self.locks.numbers.take();
        self.locks.numbers.fresh();
        let unlock = Resolve {
            txn_id: self.id().clone(),
            keys,
            rolled_back: Some(LockNumbers { first: number, last: number }),
            keeps_numbers: true,
            ..Resolve::default()
        };
        let earlier = self.locks.releasing.take();
        self.locks.releasing = Some(release_after(&self.sender, unlock, None, earlier));
        self.released().await;
    }

    /// Returns those locked keys that may have changed after `from`. Each must have a value.
    #[kv::boxed]
    pub async fn find_changes(
        &mut self,
        keys: Vec<Bytes>,
        from: Timestamp,
    ) -> Result<BTreeMap<Bytes, KeyChange>, TxnError> {
        self.ensure_open()?;
        let kind = Refresh { from_ts: from.raw(), inspects_versions: true, ..Refresh::default() };
        let found = self.ask_each(keys, kind).await;
        self.settle(found)
    }

    /// Returns exactly those keys that others have written after `from`, up to the read timestamp.
    #[kv::boxed]
    pub async fn find_written(
        &mut self,
        keys: Vec<Bytes>,
        from: Timestamp,
    ) -> Result<Vec<Bytes>, TxnError> {
        self.ensure_open()?;
        let kind = Refresh { from_ts: from.raw(), reports_change: true, ..Refresh::default() };
        let found = self.ask_each(keys, kind).await;
        self.settle(found).map(|found| found.into_keys().collect())
    }

    /// Sends a request like `kind` for each key, and returns the changes.
    async fn ask_each(
        &mut self,
        mut keys: Vec<Bytes>,
        kind: Refresh,
    ) -> Result<BTreeMap<Bytes, KeyChange>, TxnError> {
        keys.sort_unstable();
        keys.dedup();
        let ask = |key: &Bytes| {
            let span = Span { start: key.clone(), end: successor(key) };
            request(RequestKind::Refresh(Refresh { span, ..kind.clone() }))
        };
        let blank = BatchRequest { may_pass: true, ..self.state.fixed_batch(Vec::new()) };
        let batch = |keys: &[Bytes]| {
            let requests = keys.iter().map(ask).collect();
            BatchRequest { requests, ..blank.clone() }
        };
        let each = self.op_deadline().saturating_sub(self.sender.env.clock.monotonic());
        let bound = FanOutDeadline { each, end: self.deadline.unwrap_or(Duration::MAX) };
        let sent = self.sender.fan_out(keys, bound, batch);
        let answers = self.unless_aborted(sent).await?.map_err(TxnError::from_send)?;
        let mut changes = BTreeMap::new();
        for (keys, answer) in answers {
            self.state.learn(&answer);
            if let Some(error) = &answer.response.error {
                return Err(self.refusal(error));
            }
            let found =
                keys.into_iter().zip(answer.response.responses.iter().map(|it| it.change()));
            changes.extend(found.filter(|(_, change)| *change != KeyChange::Unchanged));
        }
        Ok(changes)
    }
}
