//! The storage engine: an ordered byte map that holds *applied* state.
//!
//! Every implementation guarantees:
//!
//! - KV-ENGINE-1. [`Engine::apply`] is atomic, including across crashes.
//! - KV-ENGINE-2. Batches become durable in order. A crash keeps all batches before the last
//!   completed [`Engine::sync`] and a prefix of the rest.
//! - KV-ENGINE-3. A snapshot is immutable and shows exactly the batches applied before it.
//! - KV-ENGINE-4. A read of a damaged block fails. [`Engine::check_file`] discards such a block
//!   only after the record of its span is durable, since reads of that span may then return any
//!   earlier state.
//!
//! Durability requires `sync`; the Raft log replays lost batches. All data is in one fjall
//! keyspace, prefixed by a space byte (`docs/internals/storage-format.md`), because independently
//! flushed keyspaces would violate KV-ENGINE-2.

mod batch;
mod bulk;
mod cache_budget;
mod change_run;
mod copy;
mod run;

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

pub use batch::{EngineBatch, EngineOp, check_key};
pub use bulk::{BulkOp, Group};
pub use cache_budget::CacheBudget;
pub use change_run::{ChangeRun, ChangeRunBuilder};
pub use copy::{CopySource, FailedCopy};
pub use run::{Run, RunBuilder, common_prefix};

/// Maximum key length, enforced by both engines because fjall's journal silently truncates lengths
/// to 16 bits. Callers must check it before replicating a batch.
pub const MAX_KEY_LEN: usize = u16::MAX as usize;

/// An engine error. The node stops unless the error [is confined](EngineError::is_confined).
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
    /// A read met a damaged block, or raced with its removal. It can be repeated after
    /// [`Engine::check_file`].
    #[error("storage engine is damaged: {0}")]
    Unreadable(String),
    /// A read reached this engine key, in a span whose entries the store has lost.
    #[error("storage engine is damaged: the entries at \"{}\" are lost", .0.escape_ascii())]
    Lost(Bytes),
}

impl EngineError {
    /// Returns true if only the failed read is affected, so that the store can go on.
    pub fn is_confined(&self) -> bool {
        matches!(self, EngineError::Unreadable(_) | EngineError::Lost(_))
    }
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
    let message = error.to_string();
    Some(if message.contains(words) { message } else { format!("{words} ({message})") })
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

/// Selects the file for [`Engine::check_file`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileChoice {
    /// A file in which a read or a compaction may have met damage.
    Suspect,
    /// The file with the highest number below this one. Later files have higher numbers.
    Below(u64),
}

/// The result of checking one file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileCheck {
    /// The file's number.
    pub number: u64,
    /// Its size.
    pub bytes: u64,
    /// A description of its damage, if it had any.
    pub damage: Option<String>,
    /// Some of the damage could be neither corrected nor discarded.
    pub is_unrepaired: bool,
}

/// Takes the spans that an engine is about to lose, and returns the batch that records them.
pub type RecordLoss<'a> = dyn FnMut(&[Range<Bytes>]) -> Result<EngineBatch, EngineError> + 'a;

/// A read that may be repeated on another snapshot.
pub type RepeatableRead<'a> = dyn FnMut(&dyn EngineSnapshot) -> Result<(), EngineError> + 'a;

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
    /// Returns a future to await first if a batch may have to wait now. A real engine's is ready,
    /// and its [`Engine::apply`] blocks instead. This call must not block.
    fn backlog(&self) -> Option<BoxFuture<'_, ()>> {
        None
    }
    /// Applies a batch atomically and makes it visible. Each key has one writing task. May stall on
    /// compactions, so lease and election work must never wait for it.
    fn apply(&self, batch: EngineBatch) -> Result<(), EngineError>;
    /// Adds new values in the keyed spaces to the engine's one load, whose keys ascend. Nothing else
    /// may use those keys until the call with `is_last`. Each batch takes effect as by
    /// [`Engine::apply`], at some time between its own call and the return of that one.
    fn load(&self, batch: EngineBatch, _is_last: bool) -> Result<(), EngineError> {
        self.apply(batch)
    }
    /// Returns true while bulk writers should wait for compactions to catch up.
    fn is_congested(&self) -> bool {
        false
    }
    /// Returns the bytes per second that a writer must keep to, if compactions are so far behind that
    /// [`Engine::apply`] would soon stall. It must not block.
    fn write_rate(&self) -> Option<u64> {
        None
    }
    /// Returns a number that changes whenever a bulk load has advanced, or a compaction that writes
    /// may wait for, and at no other time. It tells a long batch from a blocked one, so it must not
    /// block.
    fn progress(&self) -> u64 {
        0
    }

    /// Returns true while a compaction may block writes and syncs for long although the disk works. It
    /// must not block.
    fn may_pause(&self) -> bool {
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
    /// Verifies one file and makes it readable again: corrects what can be reconstructed, and
    /// discards other damaged blocks (KV-ENGINE-4). Returns `None` if there is no such file.
    /// Blocks.
    fn check_file(
        &self,
        _choice: FileChoice,
        _record: &mut RecordLoss<'_>,
    ) -> Result<Option<FileCheck>, EngineError> {
        Ok(None)
    }
    /// Runs `read` on the stored entries, including what remains in lost spans. For a caller that
    /// deletes or replaces them and cannot give up, so a store repairs files until it succeeds.
    fn read_through(&self, read: &mut RepeatableRead<'_>) -> Result<(), EngineError> {
        read(&*self.snapshot())
    }
}
