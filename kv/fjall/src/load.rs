//! Writes the batches of [`kv::engine::Engine::load`] to table files on a thread of their own.
//!
//! Every few ingestions cause a compaction of all of level 1, so a load is cheap only in large ones.
//! Other writers wait just while such an ingestion is added to the tree. The rules of `ingest` apply.

#![expect(clippy::disallowed_methods, reason = "the real engine has real threads")]

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use fjall::Keyspace;
use kv::engine::{EngineBatch, EngineError, EngineOp};
use xxhash_rust::xxh3::xxh3_64;

use crate::error::failure;
use crate::ingest::SENTINEL;

/// The weight at which an ingestion ends, if the tree has room for it.
const FULL_WEIGHT: usize = 128 << 20;
/// Batches that may wait for the thread.
const QUEUED_MAX: usize = 4;

/// One ingestion. If it is dropped unfinished, the next start deletes its files.
pub(crate) struct Load {
    /// Sending `None` finishes the ingestion.
    batches: Option<SyncSender<Option<EngineBatch>>>,
    thread: Option<JoinHandle<Result<(), EngineError>>>,
    /// The hashes of the keys, for the row cache.
    pub(crate) hashes: Vec<u64>,
    weight: usize,
}

impl Load {
    pub(crate) fn begin(space: &Keyspace) -> Result<Load, EngineError> {
        let (space, (batches, queued)) = (space.clone(), sync_channel(QUEUED_MAX));
        let thread =
            thread::Builder::new().name("load".into()).spawn(move || write(&space, queued))?;
        Ok(Load { batches: Some(batches), thread: Some(thread), hashes: Vec::new(), weight: 0 })
    }

    pub(crate) fn push(&mut self, mut batch: EngineBatch) -> Result<(), EngineError> {
        batch.mark_bulk_load();
        self.weight += batch.bulk_weight().unwrap_or(0);
        self.hashes.extend(batch.ops().iter().map(|op| xxh3_64(op.key())));
        // The thread ends early only after an error.
        if self.send(Some(batch)) { Ok(()) } else { self.join() }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.weight >= FULL_WEIGHT
    }

    /// Adds the tables to the tree. The caller excludes other writers.
    pub(crate) fn finish(mut self) -> Result<(), EngineError> {
        self.send(None);
        self.join()
    }

    fn send(&self, batch: Option<EngineBatch>) -> bool {
        self.batches.as_ref().is_some_and(|batches| batches.send(batch).is_ok())
    }

    fn join(&mut self) -> Result<(), EngineError> {
        self.batches = None;
        let result = self.thread.take().and_then(|thread| thread.join().ok());
        result.unwrap_or_else(|| Err(EngineError::Io("the thread of a load has failed".into())))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        // The thread keeps the store's files open.
        let _ = self.join();
    }
}

fn write(space: &Keyspace, queued: Receiver<Option<EngineBatch>>) -> Result<(), EngineError> {
    let mut tables = space.tree.ingestion().map_err(failure)?;
    let mut last = Bytes::from_static(SENTINEL);
    tables.write(SENTINEL, &b""[..]).map_err(failure)?;
    for batch in queued {
        let Some(batch) = batch else { return tables.finish().map_err(failure) };
        for op in batch.ops() {
            match op {
                EngineOp::Put(key, value) if *key > last => {
                    tables.write(&key[..], &value[..]).map_err(failure)?;
                    last = key.clone();
                }
                _ => return Err(EngineError::Io("a load must write ascending keys".into())),
            }
        }
    }
    Ok(())
}
