//! Distinguishes a torn tail from corruption, which raft-engine 0.4.2 does not do.
//!
//! Its recovery checks every footer, but only the *last* batch's entries in each file, assuming
//! that pages reach the disk in order. A power loss can zero a page of one unsynced batch while a
//! later one is intact. Such a log opens and fails on a later read. Repair therefore runs first:
//!
//! - RAFT-ENGINE-REPAIR-1. If a queue's valid batches end before its synced position
//!   (`raft_engine_synced`), the log is corrupt. Opening fails, and no file is changed.
//! - RAFT-ENGINE-REPAIR-2. Otherwise each queue's newest file is truncated at its first invalid
//!   batch, and the tail is saved. A tail without a recognisable batch is dropped silently: it
//!   holds zeros or a recycled file's old contents.
//! - RAFT-ENGINE-REPAIR-3. Older files were synced before their successors were created, and are
//!   left alone. Corruption there fails recovery or the read of the entry.
//! - RAFT-ENGINE-REPAIR-4. Nothing is modified while another process holds the log's lock.
//! - RAFT-ENGINE-REPAIR-5. The remainder of each queue's newest file is made durable before use,
//!   even if the previous process's syncs failed.
//!
//! raft-engine ignores the files before a gap in their numbers. A power loss during a purge can leave
//! such a gap, so it is no error by itself. If a needed file is gone, the log does not fit the engine,
//! and [`missing_files`] explains why.
//!
//! The format (numbers big endian, checksums CRC-32 little endian):
//!
//! ```text
//! file   = 53 bytes of magic, version u64, version 2: alignment u64, batch*
//! batch  = length << 8 | compression u64, offset of the footer u64, entries, footer
//! entries = nothing, or bytes and their checksum
//! footer = items, their checksum (version 2: xor the low 32 bits of the file's number)
//! ```

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the real log's files are this module's subject"
)]

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Buf;

use super::LogError;
use super::raft_engine_synced::{Position, Queue, Synced};
use crate::engine::no_room;
use crate::pinned::shown;
use crate::torn::{cut, lock, rewrite_and_sync};

const MAGIC: &[u8] = b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5";
const BATCH_HEADER: usize = 16;
const CHECKSUM: usize = 4;

/// Examines the newest files of the log in `dir`, and cuts their torn tails.
pub(super) fn repair(dir: &Path) -> Result<(), LogError> {
    let _lock = lock(&dir.join("LOCK"))?;
    let mut files = Vec::new();
    for queue in [Queue::Append, Queue::Rewrite] {
        let synced = Synced::read(dir, queue).unwrap_or_default();
        let newest = list(dir, queue)?.pop_last();
        if newest.as_ref().map_or(0, |(file, _)| *file) < synced.file {
            let file = synced.file;
            let dir = shown(dir);
            return Err(LogError::Corrupt(format!("log file {file} is missing from {dir}")));
        }
        let Some((file, path)) = newest else { continue };
        let bytes = fs::read(&path)?;
        let (valid, is_torn) = examine(&bytes, file as u32).unwrap_or_default();
        if (Position { file, offset: valid as u64 }) < synced {
            return Err(LogError::Corrupt(format!(
                "{} is invalid from byte {valid}, but was synced through byte {}",
                shown(&path),
                synced.offset
            )));
        }
        let durable = if file == synced.file { synced.offset as usize } else { 0 };
        files.push((path, bytes, valid, is_torn, durable));
    }
    for (path, bytes, valid, is_torn, durable) in files {
        // raft-engine itself resets a file without a valid header.
        let valid = if valid == 0 { bytes.len() } else { valid };
        if is_torn {
            cut(&path, &bytes, valid)?;
        } else if valid < bytes.len() {
            fs::File::options().write(true).open(&path)?.set_len(valid as u64)?;
        }
        rewrite_and_sync(&path, &bytes[..valid], durable)?;
    }
    Ok(())
}

/// Returns a queue's files by number.
fn list(dir: &Path, queue: Queue) -> io::Result<BTreeMap<u64, PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        entries => entries?,
    };
    let mut files = BTreeMap::new();
    for entry in entries {
        let path = entry?.path();
        let id = Queue::of(&path).filter(|(of, _)| *of == queue);
        files.extend(id.map(|(_, number)| (number, path)));
    }
    Ok(files)
}

/// Names the first missing file of each gap in the log in `dir`, for an error message.
pub fn missing_files(dir: &Path) -> Vec<String> {
    let mut missing = Vec::new();
    for queue in [Queue::Append, Queue::Rewrite] {
        let files = list(dir, queue).unwrap_or_default();
        for ((number, path), next) in files.iter().zip(files.keys().skip(1)) {
            if number + 1 < *next {
                let name = path.with_file_name(format!("{:016}", number + 1));
                let name = name.with_extension(path.extension().unwrap_or_default());
                missing.push(format!("{} is missing", shown(&name)));
            }
        }
    }
    missing
}

/// The length of a file's valid prefix, and whether the tail has a recognisable batch. `None` if
/// the file header is invalid.
pub(super) fn examine(bytes: &[u8], signature: u32) -> Option<(usize, bool)> {
    let mut rest = bytes.strip_prefix(MAGIC)?;
    let signature = match rest.try_get_u64().ok()? {
        1 => 0,
        // An alignment is never asked for; with one there would be padding between the batches.
        2 if rest.try_get_u64().ok()? == 0 => signature,
        _ => return None,
    };
    while let Some([entries, footer, next]) = split_batch(rest) {
        let has_footer = is_whole(footer, signature);
        if !has_footer || !(entries.is_empty() || is_whole(entries, 0)) {
            let continues =
                split_batch(next).is_some_and(|[_, footer, _]| is_whole(footer, signature));
            return Some((bytes.len() - rest.len(), has_footer || continues));
        }
        rest = next;
    }
    Some((bytes.len() - rest.len(), false))
}

/// The entries and footer of the first batch, and the bytes after it.
fn split_batch(bytes: &[u8]) -> Option<[&[u8]; 3]> {
    let mut header = bytes;
    let word = header.try_get_u64().ok()?;
    let length = (word >> 8) as usize;
    let compression = word as u8;
    let footer = header.try_get_u64().ok()? as usize;
    // raft-engine supports only uncompressed (0) and LZ4 (1).
    if compression > 1 {
        return None;
    }
    Some([bytes.get(BATCH_HEADER..footer)?, bytes.get(footer..length)?, bytes.get(length..)?])
}

/// True iff the bytes end with their checksum.
fn is_whole(bytes: &[u8], signature: u32) -> bool {
    match bytes.len().checked_sub(CHECKSUM).filter(|len| *len > 0).map(|len| bytes.split_at(len)) {
        Some((data, mut sum)) => crc32fast::hash(data) == sum.get_u32_le() ^ signature,
        None => false,
    }
}

impl From<io::Error> for LogError {
    fn from(error: io::Error) -> Self {
        no_room(&error).map_or_else(|| LogError::Io(error.to_string()), LogError::Full)
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    /// Readable contents need not be durable, so repair must rewrite them (RAFT-ENGINE-REPAIR-5).
    #[test]
    fn the_newest_file_of_each_kind_is_written_again() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str| dir.path().join(name);
        let names = ["1.raftlog", "2.raftlog", "1.rewrite", "2.rewrite"];
        for name in names {
            fs::write(file(name), name).unwrap();
            let file = fs::File::options().write(true).open(file(name)).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        }
        repair(dir.path()).unwrap();
        let is_written = |name: &str| {
            fs::metadata(file(name)).unwrap().modified().unwrap() != SystemTime::UNIX_EPOCH
        };
        assert_eq!(names.map(is_written), [false, true, false, true]);
        assert!(names.iter().all(|name| fs::read(file(name)).unwrap() == name.as_bytes()));
    }
}
