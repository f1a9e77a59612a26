//! Sends writes before the commit when a transaction outgrows its buffer.
//!
//! - FLUSH-1. A write leaves the buffer only as an intent or in flight ([`super::pipeline`]). If a
//!   batch fails, its writes are kept and resent.
//! - FLUSH-2. Savepoints survive a flush: reads, resolution and commit all ignore rolled-back
//!   sequence numbers.
//! - FLUSH-3. Buffered and in-flight writes count against a [`super::BufferBudget`]. A transaction that
//!   gets no more of it waits until its writes are intents, so the budget never fails one.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::TxnHandle;
use super::budget::WRITE_BYTES;
use super::buffer::WriteView;
use super::error::TxnError;
use super::row_lock::Replication;

/// When [`TxnHandle::flush`] sends the buffered writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    /// If they exceed the flush threshold or the budget. Meant for the pauses between the writes of a
    /// potentially large transaction.
    IfFull,
    /// In any case, without waiting for their intents.
    Begin,
    /// In any case, and their intents exist when the call returns.
    Complete,
}

impl TxnHandle {
    /// Sends the buffered writes. An error may come from an earlier flush.
    pub async fn flush(&mut self, when: Flush) -> Result<(), TxnError> {
        self.ensure_open()?;
        match when {
            Flush::IfFull => self.make_room().await,
            Flush::Begin => self.send_all_buffered().await,
            Flush::Complete => {
                let sent = self.write_buffered().await;
                self.settle(sent)
            }
        }
    }

    async fn make_room(&mut self) -> Result<(), TxnError> {
        let (keys, bytes) = self.room();
        if self.buffer.exceeds(keys, bytes) {
            self.send_all_buffered().await?;
        }
        if self.resize_grant() { Ok(()) } else { self.return_grant().await }
    }

    /// Waits until all writes are intents, which the budget does not count (FLUSH-3).
    #[kv::boxed]
    async fn return_grant(&mut self) -> Result<(), TxnError> {
        self.send_all_buffered().await?;
        let landed = self.await_pipelined_writes().await;
        self.resize_grant();
        self.settle(landed)
    }

    #[kv::boxed]
    async fn send_all_buffered(&mut self) -> Result<(), TxnError> {
        let sent = match self.confirm_all().await {
            Ok(()) => self.pipeline_buffer().await,
            failed => failed,
        };
        self.settle(sent)
    }

    fn resize_grant(&mut self) -> bool {
        let in_flight = self.flight.as_ref().map_or(0, |flight| flight.bytes);
        self.grant.resize(self.buffer.bytes() + WRITE_BYTES * self.buffer.len() + in_flight)
    }

    /// Returns the flush threshold of [`crate::db::Flush::IfFull`] in keys and bytes.
    pub(super) fn room(&self) -> (usize, usize) {
        let config = &self.sender.config;
        let keys = match self.lock_replication() {
            Replication::Never => config.flush_keys,
            // These locks occupy leaseholder memory until intents replace them.
            Replication::Async | Replication::Sync => config.flush_locks,
        };
        (keys, config.flush_bytes)
    }

    /// Hides subsequent writes from plain reads until [`TxnHandle::unpin`] or a savepoint rollback.
    /// [`TxnHandle::lock_newest`] still sees them. Used by statements that must not see
    /// their own writes and cannot hold them all back.
    pub fn pin(&mut self) {
        self.policy.own_writes.until.get_or_insert(self.buffer.sequence());
    }

    /// Reverses [`TxnHandle::pin`].
    pub fn unpin(&mut self) {
        self.policy.own_writes.until = None;
    }

    /// Returns the number of the last write that the read in progress may see.
    pub(super) fn last_visible(&self) -> u32 {
        self.policy.own_writes.until.map_or(u32::MAX, |_| self.state.meta.sequence)
    }

    pub(super) fn since_pin(&self, keys: &[Bytes], mut own: Vec<(Bytes, u32)>) -> BTreeSet<Bytes> {
        let buffered = |key: &Bytes| self.buffer.sequence_of(key).map(|at| (key.clone(), at));
        own.extend(keys.iter().filter_map(buffered));
        let is_later =
            |sequence| self.policy.own_writes.until.is_some_and(|pinned| sequence > pinned);
        own.into_iter().filter(|(_, sequence)| is_later(*sequence)).map(|(key, _)| key).collect()
    }

    /// Marks the buffered keys as held before they are sent (TXN-2), and returns them.
    pub(super) fn cover_buffered(&mut self) -> Vec<Bytes> {
        let Some(first) = self.buffer.first_written().cloned() else { return Vec::new() };
        self.hold(&first);
        let keys = self.buffer.iter().map(|(key, ..)| key.clone());
        let keys: Vec<Bytes> = keys.filter(|key| !self.buffer.is_withheld(key)).collect();
        self.cover_keys(&keys);
        // The intents will make room in the lock tables.
        self.locks.was_refused = false;
        keys
    }

    #[kv::boxed]
    async fn write_buffered(&mut self) -> Result<(), TxnError> {
        self.confirm_all().await?;
        self.await_pipelined_writes().await?;
        let keys = self.cover_buffered();
        if keys.is_empty() {
            return Ok(());
        }
        self.write_intents().await?;
        for key in &keys {
            self.locks.forget(key);
        }
        self.buffer.forget();
        Ok(())
    }
}

impl WriteView {
    /// Preserves a transaction's writes as they are now. The view's [`super::OwnWrites`] hides all later
    /// ones, whichever savepoints have been released since.
    pub fn of(txn: &mut TxnHandle) -> WriteView {
        txn.buffer.view()
    }

    /// True while a transaction has a view. Writes that bypass the buffer could not be hidden from it.
    pub fn exists(txn: &TxnHandle) -> bool {
        txn.buffer.last_view().is_some()
    }
}
