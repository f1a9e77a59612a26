//! Empties the journal when an engine closes, so that the next start has nothing to replay.
//!
//! fjall replaces a journal only at 64 MB. A checkpoint leaves the same files as that replacement
//! does, and in the same order: tables with every batch, an empty successor, and no old journal.
//! A crash between two steps therefore loses nothing.

#![expect(clippy::disallowed_methods, reason = "the real engine has real files and threads")]

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use fjall::{Database, Keyspace, PersistMode};
use kv::engine::EngineError;

use crate::error::failure;
use crate::repair::journals;

/// A smaller journal is replayed within milliseconds, which is not worth a table.
const JOURNAL_BYTES_MIN: u64 = 1 << 20;
/// After this time, the engine closes with its journal.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(1);

/// Returns whether the journals are large enough for a checkpoint.
pub(crate) fn is_due(dir: &Path) -> bool {
    let files = journals(dir).into_iter().flatten().flat_map(|(_, path)| path.metadata());
    // The files are sparse.
    files.map(|file| file.blocks() * 512).sum::<u64>() >= JOURNAL_BYTES_MIN
}

/// Flushes the memtable and replaces the journal. The database must never be written again,
/// because fjall keeps the deleted file open.
pub(crate) fn write(dir: &Path, db: &Database, space: &Keyspace) -> Result<(), EngineError> {
    space.rotate_memtable().map_err(failure)?;
    let begun = Instant::now();
    // fjall deletes the sealed journals after the flush.
    while space.sealed_memtable_count() > 0 || db.journal_count() > 1 {
        // This fails if the flush has failed.
        db.persist(PersistMode::Buffer).map_err(failure)?;
        if begun.elapsed() > FLUSH_TIMEOUT {
            return Ok(());
        }
        std::thread::sleep(POLL);
    }
    // A journal with a successor must be complete (FJALL-REPAIR-2).
    db.persist(PersistMode::SyncAll).map_err(failure)?;
    let old = journals(dir)?;
    let Some((newest, _)) = old.last() else { return Ok(()) };
    File::create_new(dir.join(format!("{}.jnl", newest + 1)))?.sync_all()?;
    File::open(dir)?.sync_all()?;
    for (_, path) in &old {
        fs::remove_file(path)?;
    }
    Ok(File::open(dir)?.sync_all()?)
}
