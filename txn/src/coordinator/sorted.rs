//! Writes that a caller has sorted. They bypass the buffer and go in flight at once
//! ([`super::pipeline`]), under one sequence number.
//!
//! - SORTED-1. The buffer is sent first, so it never hides a later write.
//! - SORTED-2. An insert that its run has not written is *unconfirmed*. [`crate::db::bulk::confirm_inserts`]
//!   locks and reads its key, and then either writes it or reports it as a duplicate. A transaction
//!   cannot commit with an unconfirmed insert.
//! - SORTED-3. The writes that the gateway still has afterwards, in flight or buffered, count against
//!   the budget (FLUSH-3). The transaction may stay idle with them.

use std::sync::Arc;

use bytes::Bytes;
use kv::keys::successor;

use super::error::TxnError;
use super::pipeline::Inserts;
use super::row_lock::RowLock;
use super::runs::clusters;
use super::{Flush, TxnHandle};
use crate::api::{MAX_VALUE_BYTES, Put};

/// Unconfirmed inserts that are locked and read together.
const CONFIRMED_KEYS: usize = 1_000;

/// An insert whose key has a value.
pub struct TakenKey {
    /// Its position among the entries of [`crate::db::bulk::insert_sorted`].
    pub position: usize,
    /// The key.
    pub key: Bytes,
    /// The value that was not written.
    pub value: Bytes,
}

impl TxnHandle {
    async fn confirm_each_insert(&mut self) -> Result<Vec<TakenKey>, TxnError> {
        let mut taken = Vec::new();
        if self.inserts.is_some() {
            self.await_pipelined_writes().await?;
        }
        let Some(Inserts { puts, mut unconfirmed }) = self.inserts.as_deref().cloned() else {
            return Ok(taken);
        };
        unconfirmed.retain(|put| !self.state.is_undone(put.sequence));
        for chunk in unconfirmed.chunks(CONFIRMED_KEYS) {
            let keys: Vec<Bytes> = chunk.iter().map(|put| put.key.clone()).collect();
            self.set_visible_sequence(None);
            let read = self.read_keys(&keys, Some(RowLock::UPDATE), None).await?;
            for (put, found) in chunk.iter().zip(read.values) {
                // An unanswered delivery of the run may have written the key. It is written again,
                // because only a response reveals the intent's timestamp.
                let is_own = read.own.binary_search(&(put.key.clone(), put.sequence)).is_ok();
                if found.is_none() || is_own {
                    self.buffer.put(put.key.clone(), put.value.clone())?;
                } else {
                    let position = puts.partition_point(|other| other.key < put.key);
                    let value = put.value.clone().unwrap_or_default();
                    taken.push(TakenKey { position, key: put.key.clone(), value });
                }
                let (keys, bytes) = self.room();
                if self.buffer.exceeds(keys, bytes) {
                    self.confirm_all().await?;
                    self.pipeline_buffer().await?;
                }
            }
        }
        // Clear this last, so that the commit fails if this future does or is dropped.
        self.inserts = None;
        Ok(taken)
    }

    /// Validates and numbers the writes, and waits until they may be sent. Returns `None` if there
    /// are none.
    async fn prepare_sorted(
        &mut self,
        writes: Vec<(Bytes, Option<Bytes>)>,
    ) -> Result<Option<Arc<[Put]>>, TxnError> {
        self.ensure_writes()?;
        for (key, value) in &writes {
            super::check_key(key)?;
            if let Some(value) = value.as_ref().filter(|value| value.len() > MAX_VALUE_BYTES) {
                return Err(TxnError::RowTooLarge { bytes: value.len() });
            }
        }
        if !writes.is_sorted_by(|a, b| a.0 < b.0)
            || writes.iter().any(|(key, _)| self.buffer.is_withheld(key))
        {
            return Err(TxnError::Invalid("sorted writes are out of order or withheld".into()));
        }
        let Some((first, _)) = writes.first() else { return Ok(None) };
        self.ready(first)?;
        self.confirm_all().await?;
        self.pipeline_buffer().await?;
        self.await_pipelined_writes().await?;
        let sequence = self.buffer.number_sent_writes()?;
        self.requests.note_write();
        self.hold(first);
        self.flushed = true;
        self.state.meta.sequence = sequence;
        self.state.meta.keep = self.buffer.kept();
        let put = |(key, value)| Put { key, value, sequence, lock: None };
        let mut puts: Vec<Put> = writes.into_iter().map(put).collect();
        // A span across two indexes would cover the rest of the first, and end its pushed-down scan.
        let batch = self.sender.config.batch_requests.max(1);
        for puts in clusters(&puts).flat_map(|puts| puts.chunks(batch)) {
            self.cover_span(&puts[0].key, &successor(&puts[puts.len() - 1].key));
        }
        self.locks.attach(&mut puts);
        Ok(Some(puts.into()))
    }
}

/// Returns whether this many writes are enough for sorted runs, and the cluster accepts those.
pub fn sends_runs(txn: &TxnHandle, writes: usize) -> bool {
    txn.sender.sends_runs(writes)
}

/// Writes these keys and all buffered ones as intents before returning. A missing value deletes.
pub async fn write_through(
    txn: &mut TxnHandle,
    writes: impl IntoIterator<Item = (Bytes, Option<Bytes>)> + Send,
) -> Result<(), TxnError> {
    for (key, value) in writes {
        match value {
            Some(value) => txn.put(key, value)?,
            None => txn.delete(key)?,
        }
    }
    txn.flush(Flush::Complete).await
}

/// Returns the threshold of [`Flush::IfFull`] in keys and bytes.
pub fn flush_threshold(txn: &TxnHandle) -> (usize, usize) {
    txn.room()
}

/// Returns whether `keys` more writes totalling `bytes` are certain to fit in the buffer.
pub fn has_room(txn: &TxnHandle, keys: usize, bytes: usize) -> bool {
    txn.buffer.has_room(keys, bytes)
}

/// Sends writes in the background. Their keys must strictly ascend, and a missing value
/// deletes. An error may come from an earlier flush.
#[kv::boxed]
pub async fn write_sorted(
    txn: &mut TxnHandle,
    writes: Vec<(Bytes, Option<Bytes>)>,
) -> Result<(), TxnError> {
    txn.buffer.has_deleted |= writes.iter().any(|(_, value)| value.is_none());
    let puts = txn.prepare_sorted(writes).await;
    if let Some(puts) = txn.settle(puts)? {
        txn.send_in_background(puts, false);
    }
    txn.flush(Flush::IfFull).await
}

/// Like [`crate::db::bulk::write_sorted`], but writes only the keys that have no value.
/// [`crate::db::bulk::confirm_inserts`] must follow before the next such call, and before any of the keys is
/// read or written.
#[kv::boxed]
pub async fn insert_sorted(
    txn: &mut TxnHandle,
    entries: Vec<(Bytes, Bytes)>,
) -> Result<(), TxnError> {
    txn.ensure_inserts_confirmed()?;
    let writes = entries.into_iter().map(|(key, value)| (key, Some(value))).collect();
    let puts = txn.prepare_sorted(writes).await;
    let Some(puts) = txn.settle(puts)? else { return Ok(()) };
    let mut unconfirmed = Vec::new();
    match txn.sender.sends_runs(puts.len()) {
        true => txn.send_in_background(puts.clone(), true),
        false => unconfirmed = puts.to_vec(),
    }
    txn.inserts = Some(Box::new(Inserts { puts, unconfirmed }));
    Ok(())
}

/// Completes the last [`crate::db::bulk::insert_sorted`], and returns its duplicates in key order
/// (SORTED-2).
#[kv::boxed]
pub async fn confirm_inserts(txn: &mut TxnHandle) -> Result<Vec<TakenKey>, TxnError> {
    txn.ensure_open()?;
    let taken = txn.confirm_each_insert().await;
    let taken = txn.settle(taken)?;
    txn.flush(Flush::IfFull).await?;
    Ok(taken)
}
