//! Tentative locks: locking reads whose results decide whether the caller wants the locks.
//!
//! - TENTATIVE-1. A tentative read is recorded only when the caller keeps it. One that is given up
//!   therefore fails no refresh and no commit.
//! - TENTATIVE-2. A lock can be lost, so a read that is recorded at a later timestamp is refreshed
//!   first.
//! - TENTATIVE-3. The transaction writes nothing while it has tentative locks.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys::successor;

use super::buffer::Savepoint;
use super::error::TxnError;
use super::refresh::Reads;
use super::row_lock::{Replication, RowLock};
use super::spans::SpanSet;
use super::{Operation, TxnHandle};

/// Locks that await [`TxnHandle::keep_locks`] or [`TxnHandle::give_up_locks`].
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
    /// Begins a set of tentative locks.
    pub fn begin_locks(&mut self) -> Result<TentativeLocks, TxnError> {
        let savepoint = self.savepoint()?;
        Ok(TentativeLocks { savepoint, reads: Vec::new() })
    }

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

    /// Turns tentative locks into ordinary ones.
    #[kv::boxed]
    pub async fn keep_locks(&mut self, locks: TentativeLocks) -> Result<(), TxnError> {
        self.refresh_tentative(&locks).await?;
        for Read { key, lock, .. } in locks.reads {
            self.note_key_read(&key, Some(lock));
        }
        self.release(locks.savepoint)
    }

    /// Releases tentative locks. Those of their keys that are in `read` count as plain reads.
    #[kv::boxed]
    pub async fn give_up_locks(
        &mut self,
        locks: TentativeLocks,
        read: &[Bytes],
    ) -> Result<(), TxnError> {
        if !read.is_empty() {
            self.refresh_tentative(&locks).await?;
        }
        for key in read {
            self.track_read((key.clone(), successor(key)));
        }
        // Unlike after an ordinary rollback, the statement continues.
        let own_writes = self.policy.own_writes;
        let is_marked_as_writer = self.is_marked_as_writer;
        self.rollback_to(locks.savepoint)?;
        self.policy.own_writes = own_writes;
        self.is_marked_as_writer = is_marked_as_writer;
        self.release(locks.savepoint)?;
        self.released().await;
        Ok(())
    }

    /// Enforces TENTATIVE-2.
    async fn refresh_tentative(&mut self, locks: &TentativeLocks) -> Result<(), TxnError> {
        let now = self.read_ts();
        let mut rest = &locks.reads[..];
        while let Some(ts) = rest.first().map(|read| read.ts).filter(|ts| *ts < now) {
            let (batch, later) = rest.split_at(rest.partition_point(|read| read.ts == ts));
            let spans = batch.iter().map(|read| read.key.clone()..successor(&read.key)).collect();
            self.ensure_unchanged(spans, ts, now).await?;
            rest = later;
        }
        Ok(())
    }

    /// Fails like a refresh if another transaction has written to the spans after `from`, up to
    /// `to`. The read set and the read timestamp stay as they are.
    #[kv::boxed]
    pub async fn ensure_unchanged(
        &mut self,
        spans: Vec<Range<Bytes>>,
        from: Timestamp,
        to: Timestamp,
    ) -> Result<(), TxnError> {
        self.ensure_open()?;
        let mut sorted = SpanSet::default();
        spans.into_iter().for_each(|span| sorted.insert(span.start, span.end));
        let reads = Reads { spans: sorted.iter().collect(), kept: Vec::new() };
        let checked = self.refresh_part(reads, from, to, self.op_deadline()).await;
        self.settle(checked)
    }
}
