//! Removes the batches that tables already hold from the journals, before fjall replays them.
//!
//! fjall keeps up to four times as much journal as it has not flushed. It skips the flushed entries
//! only after a system call and a lookup for each, which is most of the time of a start after a crash.
//!
//! - FJALL-TRIM-1. Only batches that recovery would skip are removed, and only once the list of
//!   tables is durable. The last of them stays, so that its successor's number is still bounded from
//!   below (FJALL-REPAIR-5).
//! - FJALL-TRIM-2. The journals always hold a suffix of the batches: each step is durable before the
//!   next, from the oldest journal on.

#![expect(clippy::disallowed_methods, reason = "the real engine's files are this module's subject")]

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use kv::engine::EngineError;
use kv::torn::{lock, read_sparse};
use lsm_tree::{AbstractTree, Config, SeqNo, SequenceNumberCounter};

use crate::manifest::{self, OPTIONS_KEYSPACE};
use crate::repair::{batch, journals};

/// Fewer bytes are replayed in less time than the tables take to open once more.
const BYTES_MIN: u64 = 4 << 20;

/// Trims the journals of a store that `repair` has verified.
pub(crate) fn trim_journals(dir: &Path) -> Result<(), EngineError> {
    let journals = journals(dir)?;
    // The files are sparse.
    let files = journals.iter().flat_map(|(_, path)| path.metadata());
    if files.map(|file| file.blocks() * 512).sum::<u64>() < BYTES_MIN {
        return Ok(());
    }
    let _lock = lock(&dir.join("lock"))?;
    let Some(flushed) = last_flushed(dir)? else { return Ok(()) };
    for (at, (_, path)) in journals.iter().enumerate().rev() {
        let bytes = read_sparse(path)?;
        let Some(kept) = from_last_flushed(&bytes, flushed) else { continue };
        for (_, older) in &journals[..at] {
            fs::remove_file(older)?;
            File::open(dir)?.sync_all()?;
        }
        if (bytes.len() - kept.len()) as u64 >= BYTES_MIN {
            replace(dir, path, kept)?;
        }
        break;
    }
    Ok(())
}

/// Returns the sequence number up to which recovery skips batches.
fn last_flushed(dir: &Path) -> Result<Option<SeqNo>, EngineError> {
    let mut keyspaces = manifest::keyspaces(dir)?;
    keyspaces.retain(|keyspace| !keyspace.ends_with(OPTIONS_KEYSPACE));
    let [keyspace] = &keyspaces[..] else { return Ok(None) };
    // The last process may have ended before it synced the rename of the manifest.
    File::open(keyspace)?.sync_all()?;
    let counter = SequenceNumberCounter::default;
    // fjall will meet the same error, and the engine then repairs or reports it.
    let tree = Config::new(keyspace, counter(), counter()).open().ok();
    Ok(tree.and_then(|tree| tree.get_highest_persisted_seqno()))
}

/// Returns a journal's batches from the last flushed one on, if it has a flushed one.
fn from_last_flushed(mut rest: &[u8], flushed: SeqNo) -> Option<&[u8]> {
    let mut kept = None;
    while let Some((next, behind)) = batch(rest) {
        if next.sequence <= flushed {
            kept = Some(rest);
        }
        rest = behind;
    }
    kept.map(|kept| &kept[..kept.len() - rest.len()])
}

fn replace(dir: &Path, journal: &Path, bytes: &[u8]) -> Result<(), EngineError> {
    let copy = dir.join("trimmed");
    let written = File::create(&copy).and_then(|mut file| {
        file.write_all(bytes)?;
        file.sync_all()
    });
    if let Err(error) = written {
        // A full disk must not prevent the start.
        tracing::warn!(%error, "cannot shorten the journal");
        let _ = fs::remove_file(&copy);
        return Ok(());
    }
    fs::rename(copy, journal)?;
    Ok(File::open(dir)?.sync_all()?)
}
