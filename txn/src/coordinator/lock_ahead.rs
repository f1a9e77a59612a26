//! Requests a statement's locks on other nodes in one round trip, before it reads their keys.
//!
//! - LOCK-AHEAD-1. A response is only kept for the locking read that follows, which records it as
//!   usual. It serves that read only under the same timestamp and transaction ID.
//! - LOCK-AHEAD-2. The requests never wait. Unless all locks are granted, all are released, so that
//!   the statement waits in its usual order and meets no new deadlock.

use std::time::Duration;

use bytes::Bytes;
use kv::api::Leaseholders;

use super::error::TxnError;
use super::locks::EarlyReads;
use super::row_lock::{Replication, RowLock};
use super::sender::{Piece, request};
use super::wait::LockWait;
use super::{Isolation, Operation, TentativeLocks, TxnHandle};
use crate::api::{BatchRequest, ErrorKind, Get, LockStrength, MAX_KEY_BYTES, RequestKind};

/// Bounds on the rows that [`TxnHandle::keep_locked_row`] keeps.
const MAX_KEPT_ROWS: usize = 16;
const MAX_KEPT_BYTES: usize = 4 << 10;

impl Piece for Get {
    fn start(&self) -> &Bytes {
        &self.key
    }
    fn size(&self) -> usize {
        self.key.len()
    }
}

impl TxnHandle {
    fn may_keep_responses(&self) -> bool {
        !self.flushed
            && !self.locks.was_refused
            && self.state.may_advance()
            && self.replication() != Replication::Sync
    }

    /// Keeps a row that a request has locked FOR UPDATE, because the same statement often goes on to
    /// write it (LOCK-AHEAD-1). Only at READ COMMITTED does the next statement have another
    /// timestamp.
    pub(super) fn keep_locked_row(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        lock: Option<(RowLock, Replication)>,
    ) {
        let (Some((lock, replication)), Some(value)) = (lock, value) else { return };
        if lock.strength != LockStrength::Update
            || self.isolation != Isolation::ReadCommitted
            || self.operation != Operation::Ordinary
            || value.len() > MAX_KEPT_BYTES
            || !self.may_keep_responses()
        {
            return;
        }
        let ts = self.read_ts();
        let early = self.locks.early.get_or_insert_default();
        if std::mem::replace(&mut early.ts, ts) != ts {
            early.values.clear();
        }
        if early.values.len() < MAX_KEPT_ROWS {
            let row = (lock.mode(0, replication), Some(Bytes::copy_from_slice(value)));
            early.values.insert(Bytes::copy_from_slice(key), row);
        }
    }

    /// Returns whether all locks were granted.
    async fn request_early(
        &mut self,
        wanted: Vec<(Bytes, RowLock)>,
        repeated: Vec<Bytes>,
    ) -> Result<bool, TxnError> {
        let mut gets = Vec::with_capacity(wanted.len());
        for (key, lock) in wanted {
            self.locks.add(key.clone(), lock.strength);
            let mode = lock.mode(self.locks.number(&key, lock.strength), self.replication());
            gets.push(Get { key, lock: true, mode: Some(mode) });
        }
        let blank =
            LockWait::default().complete(self.state.fixed_batch(Vec::new()), Duration::ZERO);
        let batch = |gets: &[Get]| BatchRequest {
            requests: gets.iter().cloned().map(RequestKind::Get).map(request).collect(),
            ..blank.clone()
        };
        let sent = self.sender.fan_out(gets, self.fan_out_deadline(), batch);
        let answers = self.unless_aborted(sent).await?.map_err(TxnError::from_send)?;
        let ts = self.read_ts();
        // The foreign key checks of an earlier WITH query are still to come.
        let earlier =
            self.locks.early.take().filter(|it| it.ts == ts && it.values.len() <= MAX_KEPT_ROWS);
        let mut early =
            EarlyReads { ts, values: earlier.map(|it| it.values).unwrap_or_default(), repeated };
        for (gets, answer) in answers {
            self.state.learn(&answer);
            // A batch that asks for a refresh has its locks. The read will meet any error again.
            if answer.response.error.is_some_and(|error| error.kind() != ErrorKind::RetryAt) {
                return Ok(false);
            }
            for (get, response) in gets.into_iter().zip(answer.response.responses) {
                if response.resume.is_empty()
                    && let Some(rows) = response.into_rows()
                {
                    let value = rows.into_value(&get.key);
                    early.values.insert(get.key, (get.mode.unwrap_or_default(), value));
                }
            }
        }
        self.locks.early = Some(Box::new(early));
        Ok(true)
    }
}

/// Returns whether [`crate::db::lock_ahead::request_locks`] can save a round trip.
pub fn pays(txn: &TxnHandle) -> bool {
    !txn.sender.is_only_node() && txn.may_keep_responses()
}

/// Tries to take the locks that the statement is about to request. The first key should be one
/// that it writes, because that may become the anchor.
#[kv::boxed]
pub async fn request_locks(
    txn: &mut TxnHandle,
    mut wanted: Vec<(Bytes, RowLock)>,
) -> Result<(), TxnError> {
    txn.ensure_open()?;
    // A written key is usually locked, and may have a provisional version.
    wanted.retain(|(key, _)| key.len() <= MAX_KEY_BYTES && txn.buffer.get(key).is_none());
    let Some((anchor, _)) = wanted.first().cloned() else { return Ok(()) };
    let range = txn.sender.lookup(&anchor, txn.op_deadline()).await;
    let range = range.map_err(TxnError::from_send)?;
    let is_remote = || {
        let holder = txn.sender.routing().leaseholders(&(range.start.clone()..range.end.clone()));
        match holder {
            Leaseholders::One(node) => node != txn.sender.env.node_id,
            // A cold node may not have found the leaseholder in another region yet.
            Leaseholders::Unknown | Leaseholders::Several => txn.sender.env.regions.are_several(),
        }
    };
    if !pays(txn)
        || wanted.len() == 1
        || wanted.iter().all(|(key, _)| range.contains_key(key)) && !is_remote()
        || txn.locks.keys.len() + wanted.len() > txn.sender.config.max_locks
    {
        return Ok(());
    }
    wanted.sort_unstable_by(|a, b| (&a.0, a.1.strength).cmp(&(&b.0, b.1.strength)));
    // A join locks a row once for each match. Only a foreign key check skips repeated keys.
    let is_repeated = |pair: &&[(Bytes, RowLock)]| {
        pair[0].0 == pair[1].0 && pair[1].1.strength != LockStrength::KeyShare
    };
    let repeated = wanted.windows(2).filter(is_repeated).map(|pair| pair[1].0.clone()).collect();
    wanted.dedup_by(|next, first| next.0 == first.0);
    let locks = TentativeLocks::begin(txn)?;
    txn.begin_locking(&anchor, wanted.len());
    let are_granted = txn.request_early(wanted, repeated).await;
    match txn.settle(are_granted)? {
        true => locks.keep(txn).await,
        false => locks.give_up(txn, &[]).await,
    }
}
