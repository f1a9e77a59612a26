//! Sends writes before the commit when a transaction outgrows its buffer.
//!
//! - FLUSH-1. A write leaves the buffer only as an intent or in flight ([`super::pipeline`]). If a
//!   batch fails, its writes are kept and resent.
//! - FLUSH-2. Savepoints survive a flush: reads, resolution and commit all ignore rolled-back
//!   sequence numbers.
//! - FLUSH-3. Buffered and in-flight writes count against a [`BufferBudget`]. A transaction that
//!   gets no more of it waits until its writes are intents, so the budget never fails one.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::budget::{BufferBudget, BufferGrant, WRITE_BYTES};
use super::buffer::WriteView;
use super::error::TxnError;
use super::policy::OwnWrites;
use super::row_lock::Replication;
use super::spans::SpanSet;
use super::{Txn, TxnHandle};

/// The read set of the statements that enclose a nested statement.
pub struct OuterReads(SpanSet);

impl TxnHandle {
    /// Flushes the buffer if it exceeds the flush threshold or the budget. Call between the writes of
    /// a potentially large transaction. An error may come from an earlier flush.
    pub async fn make_room(&mut self) -> Result<(), TxnError> {
        self.ensure_open()?;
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

    /// Exempts `key` from all flushes, so that its readers meet no intent before the commit. Meant
    /// for a few keys whose writers exclude each other by other means. Call before writing it.
    pub fn withhold_until_commit(&mut self, key: &Bytes) {
        self.buffer.withhold(key);
    }

    /// Returns the flush threshold of [`TxnHandle::make_room`] in keys and bytes.
    pub fn room(&self) -> (usize, usize) {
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

    /// Returns the writes that plain reads see now, without any that follow. The caller must keep a
    /// savepoint for as long as it uses the result.
    pub fn visible_writes(&self) -> OwnWrites {
        OwnWrites { until: self.policy.own_writes.until.or(Some(self.buffer.sequence())) }
    }

    /// Preserves the transaction's writes as they are now. The view's [`OwnWrites`] hides all later
    /// ones, whichever savepoints have been released since.
    pub fn view_writes(&mut self) -> WriteView {
        self.buffer.view()
    }

    /// Returns the sequence number of the last buffered write, which no rollback lowers.
    pub fn last_write(&self) -> u32 {
        self.buffer.sequence()
    }

    /// True while a [`WriteView`] exists. Writes that bypass the buffer could not be hidden from it.
    pub fn has_write_views(&self) -> bool {
        self.buffer.last_view().is_some()
    }

    /// Returns the number of the last write that the read in progress may see.
    pub(super) fn last_visible(&self) -> u32 {
        self.policy.own_writes.until.map_or(u32::MAX, |_| self.state.meta.sequence)
    }

    /// Begins a nested statement at READ COMMITTED. It reads the latest committed data, unless
    /// that would invalidate a read of an enclosing statement.
    #[kv::boxed]
    pub async fn begin_nested_statement(&mut self) -> Result<OuterReads, TxnError> {
        self.set_reads_aside();
        if self.try_catch_up().await? {
            // Catching up has just read the clock.
            self.state.begin_statement_at(&self.sender.env, self.sender.env.clock.latest());
        }
        Ok(self.reads_so_far())
    }

    /// Returns the read set, so that [`TxnHandle::end_nested_statement`] can leave later reads out of it.
    /// At SERIALIZABLE, only reads whose outcome no other transaction can change may be left out.
    pub fn reads_so_far(&self) -> OuterReads {
        OuterReads(self.state.reads.clone())
    }

    /// Returns the reads that the commit depends on below SERIALIZABLE.
    pub fn validated_reads(&self) -> OuterReads {
        OuterReads(self.validated_reads.clone())
    }

    /// Forgets the validated reads since `earlier`, except those that begin below `start`. They must
    /// have led only to an error, or to writes that have been undone.
    pub fn undo_validated_reads(&mut self, earlier: &OuterReads, start: &[u8]) {
        let later = std::mem::replace(&mut self.validated_reads, earlier.0.clone());
        for span in later.iter().take_while(|span| span.start < start) {
            self.validated_reads.insert(span.start, span.end);
        }
    }

    /// Forgets the reads of a finished nested statement, except those that the commit depends on.
    pub fn end_nested_statement(&mut self, outer: OuterReads) {
        // Validated reads enter the read set too, so an unchanged one has them all.
        if std::mem::replace(&mut self.state.reads, outer.0).has_spans_of(&self.state.reads) {
            return;
        }
        for span in self.validated_reads.iter() {
            self.state.reads.insert(span.start, span.end);
        }
    }

    /// Writes these keys and all buffered ones as intents before returning.
    pub async fn write_through(
        &mut self,
        writes: impl IntoIterator<Item = (Bytes, Option<Bytes>)> + Send,
    ) -> Result<(), TxnError> {
        self.ensure_open()?;
        for (key, value) in writes {
            match value {
                Some(value) => self.put(key, value)?,
                None => self.delete(key)?,
            }
        }
        let sent = self.flush().await;
        self.settle(sent)
    }

    /// Those of the keys that were written since [`TxnHandle::pin`].
    #[kv::boxed]
    pub async fn written_since_pin(&mut self, keys: &[Bytes]) -> Result<BTreeSet<Bytes>, TxnError> {
        keys.iter().try_for_each(|key| self.ready(key))?;
        if !self.flushed {
            return Ok(self.since_pin(keys, Vec::new()));
        }
        self.set_visible_sequence(None);
        self.select_snapshot();
        let read = self.read_keys(keys, None, None).await;
        let own = self.settle(read)?.own;
        Ok(self.since_pin(keys, own))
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

    async fn flush(&mut self) -> Result<(), TxnError> {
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

impl Txn {
    /// Charges the writes that the gateway keeps to `budget` (FLUSH-3).
    pub fn set_buffer_budget(&mut self, budget: Arc<dyn BufferBudget>) {
        self.grant = BufferGrant::of(budget);
    }

    /// Like [`TxnHandle::make_room`], but flushes regardless of size.
    pub async fn send_buffered(&mut self) -> Result<(), TxnError> {
        self.ensure_open()?;
        self.send_all_buffered().await
    }
}
