//! The storage engine: an ordered byte map that holds *applied* state.
//!
//! Every implementation guarantees:
//!
//! - I1. [`Engine::apply`] is atomic, including across crashes.
//! - I2. Batches become durable in order. A crash keeps all batches before the last completed
//!   [`Engine::sync`] and a prefix of the rest.
//! - I3. A snapshot is immutable and shows exactly the batches applied before it.
//!
//! Durability requires `sync`; the Raft log replays lost batches. All data is in one fjall
//! keyspace, prefixed by a space byte (`docs/internals/storage-format.md`), because independently
//! flushed keyspaces would violate I2.

mod batch;
mod bulk;
pub mod fjall;
mod fjall_compactor;
mod fjall_hot;
mod fjall_ingest;
mod fjall_journal;
mod fjall_pressure;
mod fjall_reclaim;
mod fjall_repair;
mod fjall_rows;
mod fjall_spans;
mod read_pool;
mod run;

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

pub use batch::{EngineBatch, EngineOp};
pub use bulk::BulkOp;
pub use read_pool::ReadPool;
pub use run::{Run, RunBuilder};

/// Maximum key length, enforced by both engines because fjall's journal silently truncates lengths
/// to 16 bits. Callers must check it before replicating a batch.
pub const MAX_KEY_LEN: usize = u16::MAX as usize;

/// A fatal engine error. The node stops.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EngineError {
    /// There is no room left on the disk.
    #[error("storage engine failed: {0}")]
    Full(String),
    /// Reading or writing failed.
    #[error("storage engine failed: {0}")]
    Io(String),
    /// Stored data is corrupt.
    #[error("storage engine is damaged: {0}")]
    Corrupt(String),
}

/// Describes a disk-full, quota or file size error. Uses the error kind, because libraries replace
/// the OS message.
pub(crate) fn no_room(error: &io::Error) -> Option<String> {
    let words = match error.kind() {
        io::ErrorKind::StorageFull => "No space left on device",
        io::ErrorKind::QuotaExceeded => "Disk quota exceeded",
        io::ErrorKind::FileTooLarge => "File too large",
        _ => return None,
    };
    let told = error.to_string();
    Some(if told.contains(words) { told } else { format!("{words} ({told})") })
}

impl From<io::Error> for EngineError {
    fn from(error: io::Error) -> Self {
        no_room(&error).map_or_else(|| EngineError::Io(error.to_string()), EngineError::Full)
    }
}

/// How full a disk is, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Space available to this process.
    pub free: u64,
    /// Total capacity.
    pub total: u64,
}

/// The size and shape of the engine's tree, for metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct EngineStats {
    /// Table files.
    pub tables: u64,
    /// Their size on disk.
    pub table_bytes: u64,
    /// Overlapping runs in level 0. Each adds to the cost of a read.
    pub level0_runs: u64,
    /// Full memtables that await a flush.
    pub sealed_memtables: u64,
    /// Bytes in the block cache.
    pub cache_bytes: u64,
}

/// Entries of a scan, in key order.
pub type EngineIter<'a> = Box<dyn Iterator<Item = Result<(Bytes, Bytes), EngineError>> + Send + 'a>;

/// An unchanging view of the whole engine.
pub trait EngineSnapshot: Send + Sync {
    /// The value under `key`, if there is one.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;
    /// Calls `found` for each key that has a value, in the order of `keys`.
    fn get_each(&self, keys: &[&[u8]], found: &mut FoundValue<'_>) -> Result<(), EngineError> {
        for (at, key) in keys.iter().enumerate() {
            if let Some(value) = self.get(key)? {
                found(at, &value)?;
            }
        }
        Ok(())
    }
    /// Entries with keys in `range`, ascending. Lazy: taking one entry reads about one entry.
    fn scan(&self, range: Range<Bytes>) -> EngineIter<'_>;
    /// Entries with keys in `range`, descending. Lazy.
    fn scan_reverse(&self, range: Range<Bytes>) -> EngineIter<'_>;
    /// Calls `visit` for each entry in `range` until it breaks. Avoids copies and reference
    /// counting in large scans.
    fn visit(
        &self,
        range: Range<Bytes>,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), EngineError> {
        let entries = if reverse { self.scan_reverse(range) } else { self.scan(range) };
        for entry in entries {
            let (key, value) = entry?;
            if visit(&key, &value)?.is_break() {
                break;
            }
        }
        Ok(())
    }
}

/// Takes the position of a requested key, and its value.
pub type FoundValue<'a> = dyn FnMut(usize, &[u8]) -> Result<(), EngineError> + 'a;

/// Takes a key and its value, and says whether it wants to see more.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, EngineError> + 'a;

/// An ordered, snapshot-readable store with durability points. Shared by all ranges of a node.
pub trait Engine: Send + Sync {
    /// Returns a future to await if the engine cannot accept a batch now. A real engine blocks
    /// instead.
    fn backlog(&self) -> Option<BoxFuture<'_, ()>> {
        None
    }
    /// Applies a batch atomically and makes it visible. Each key has one writing task. May stall on
    /// compactions, so lease and election work must never wait for it.
    fn apply(&self, batch: EngineBatch) -> Result<(), EngineError>;
    /// Returns true while bulk writers should wait for compactions to catch up.
    fn is_congested(&self) -> bool {
        false
    }

    /// A view of all batches applied so far.
    fn snapshot(&self) -> Arc<dyn EngineSnapshot>;
    /// Makes durable all batches that were applied before the call.
    fn sync(&self) -> BoxFuture<'_, Result<(), EngineError>>;
    /// Describes the tree, if the engine has one. May block.
    fn stats(&self) -> EngineStats {
        EngineStats::default()
    }
    /// How full the disk is that the engine lies on, if that is known. May block.
    fn space(&self) -> Option<DiskSpace>;
    /// Runs one blocking step of space reclamation, starting over if `begins`. Returns false when
    /// done.
    fn reclaim(&self, _begins: bool) -> Result<bool, EngineError> {
        Ok(false)
    }
}
