//! Tentative locks: locking reads whose results decide whether the caller wants the locks.
//!
//! - TENTATIVE-1. A tentative read is recorded only when the caller keeps it. One that is given up
//!   therefore fails no refresh and no commit.
//! - TENTATIVE-2. A lock can be lost, so a read that is recorded at a later timestamp is refreshed
//!   first.
//! - TENTATIVE-3. The transaction writes nothing while it has tentative locks.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys::successor;

use super::buffer::Savepoint;
use super::changes::ensure_unchanged;
use super::error::TxnError;
use super::row_lock::{Replication, RowLock};
use super::{Operation, TxnHandle};

/// Locks that await [`crate::db::TentativeLocks::keep`] or [`crate::db::TentativeLocks::give_up`].
pub struct TentativeLocks {
    savepoint: Savepoint,
    reads: Vec<Read>,
}

/// A locking read of one key.
pub(super) struct Read {
    key: Bytes,
    lock: (RowLock, Replication),
    ts: Timestamp,
}

impl TxnHandle {
    /// Locks and reads keys. Also sees the writes since [`TxnHandle::pin`], and returns their keys. The lock
    /// must not skip, and joins `tentative` if that is given.
    #[kv::boxed]
    pub async fn lock_newest(
        &mut self,
        keys: &[Bytes],
        lock: RowLock,
        tentative: Option<&mut TentativeLocks>,
    ) -> Result<(Vec<Option<Bytes>>, BTreeSet<Bytes>), TxnError> {
        self.ensure_writes()?;
        keys.iter().try_for_each(|key| self.ready(key))?;
        self.set_visible_sequence(None);
        self.operation = tentative.as_ref().map_or(Operation::Ordinary, |_| Operation::Tentative);
        self.tentative_reads.clear();
        let read = self.read_keys(keys, Some(lock), None).await;
        let read = self.settle(read)?;
        if let Some(tentative) = tentative {
            tentative.reads.append(&mut self.tentative_reads);
        }
        Ok((read.values, self.since_pin(keys, read.own)))
    }

    /// Sets a read aside instead of recording it (TENTATIVE-1).
    pub(super) fn note_tentative(&mut self, key: Bytes, lock: (RowLock, Replication)) {
        let ts = self.read_ts();
        self.tentative_reads.push(Read { key, lock, ts });
    }
}

impl TentativeLocks {
    /// Begins a set of tentative locks.
    pub fn begin(txn: &mut TxnHandle) -> Result<TentativeLocks, TxnError> {
        let savepoint = txn.savepoint()?;
        Ok(TentativeLocks { savepoint, reads: Vec::new() })
    }

    /// Turns tentative locks into ordinary ones.
    #[kv::boxed]
    pub async fn keep(self, txn: &mut TxnHandle) -> Result<(), TxnError> {
        self.refresh(txn).await?;
        for Read { key, lock, .. } in self.reads {
            txn.note_key_read(&key, Some(lock));
        }
        txn.release(self.savepoint)
    }

    /// Releases tentative locks. Those of their keys that are in `read` count as plain reads.
    #[kv::boxed]
    pub async fn give_up(self, txn: &mut TxnHandle, read: &[Bytes]) -> Result<(), TxnError> {
        if !read.is_empty() {
            self.refresh(txn).await?;
        }
        for key in read {
            txn.track_read((key.clone(), successor(key)));
        }
        // Unlike after an ordinary rollback, the statement continues.
        let own_writes = txn.policy.own_writes;
        let is_marked_as_writer = txn.is_marked_as_writer;
        txn.rollback_to(self.savepoint)?;
        txn.policy.own_writes = own_writes;
        txn.is_marked_as_writer = is_marked_as_writer;
        txn.release(self.savepoint)?;
        txn.released().await;
        Ok(())
    }

    /// Enforces TENTATIVE-2.
    async fn refresh(&self, txn: &mut TxnHandle) -> Result<(), TxnError> {
        let now = txn.read_ts();
        let mut rest = &self.reads[..];
        while let Some(ts) = rest.first().map(|read| read.ts).filter(|ts| *ts < now) {
            let (batch, later) = rest.split_at(rest.partition_point(|read| read.ts == ts));
            let spans = batch.iter().map(|read| read.key.clone()..successor(&read.key)).collect();
            ensure_unchanged(txn, spans, ts, now).await?;
            rest = later;
        }
        Ok(())
    }
}
