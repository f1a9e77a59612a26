//! Truncates a torn journal tail so that fjall can open after a power loss.
//!
//! Journals are preallocated, so a power loss can leave an unsynced page zeroed while later pages
//! are intact. fjall 3.1.13 ends recovery at a torn header, but fails to open on a torn value
//! (`JournalRecovery(ChecksumMismatch)`), making synced data inaccessible too. Repair therefore
//! runs first:
//!
//! - R1. The newest non-empty journal is truncated to its prefix of valid batches, with a warning.
//!   Its most recently removed tail is saved as `<journal>.torn`.
//! - R2. Older journals were synced before their successors were created, so non-zero bytes after
//!   their valid prefix are corruption, and opening fails. fjall would silently skip to the next
//!   journal. (A briefly full disk can leave a partial batch in the last sealed journal, but then
//!   no data follows it.)
//! - R3. Nothing is modified while another process holds the store's lock.
//! - R4. The remainder of the newest journal is made durable before use, even if the previous
//!   process's syncs failed.
//!
//! Synced data lost by a faulty disk looks like a torn tail here. The store detects such loss at
//! startup by comparing with the durable applied index in the Raft log.
//!
//! fjall's journal format (little endian):
//!
//! ```text
//! batch = start item* end
//! start = 1 u8, number of items u32, sequence u64
//! item  = 2 u8, value type u8, compression u8, keyspace u64, key length u16,
//!         value length u32, stored length u32, key, stored value
//! clear = 4 u8, keyspace u64                        (counts as an item)
//! end   = 3 u8, XXH3-64 of all items' bytes u64, "FJL" 3
//! ```

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the real engine's files are this module's subject"
)]

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Buf;
use xxhash_rust::xxh3::xxh3_64;

use super::EngineError;
use crate::torn::{cut, end_of_data, lock, make_certain};

const TRAILER: &[u8] = b"FJL\x03";

/// The result of scanning a journal.
#[derive(Debug, PartialEq, Eq)]
struct JournalScan {
    /// Length of the prefix of valid batches.
    valid: usize,
    /// Non-zero bytes follow that prefix.
    torn: bool,
}

/// Checks the journals in `dir`, if any, and truncates the newest if it is torn.
pub(super) fn repair(dir: &Path) -> Result<(), EngineError> {
    let mut journals = journals(dir)?;
    if journals.is_empty() {
        return Ok(());
    }
    let _lock = lock(&dir.join("lock"))?;
    let (newest, bytes) = loop {
        let Some((_, path)) = journals.pop() else { return Ok(()) };
        let bytes = fs::read(&path)?;
        if end_of_data(&bytes) > 0 {
            break (path, bytes);
        }
    };
    for (_, path) in journals {
        let bytes = fs::read(&path)?;
        let examined = examine(&bytes);
        if examined.torn {
            return Err(EngineError::Corrupt(format!(
                "sealed journal {} is damaged at byte {} of {}",
                path.display(),
                examined.valid,
                bytes.len()
            )));
        }
    }
    let examined = examine(&bytes);
    if examined.torn {
        cut(&newest, &bytes, examined.valid)?;
    }
    Ok(make_certain(&newest, &bytes[..examined.valid])?)
}

/// The journals of the store, oldest first.
pub(super) fn journals(dir: &Path) -> Result<Vec<(u64, PathBuf)>, EngineError> {
    let mut found = Vec::new();
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(found),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        let number =
            path.file_name().and_then(|name| name.to_str()?.strip_suffix(".jnl")?.parse().ok());
        found.extend(number.map(|number: u64| (number, path)));
    }
    found.sort();
    Ok(found)
}

fn examine(bytes: &[u8]) -> JournalScan {
    let mut rest = bytes;
    while let Some(behind) = batch(rest) {
        rest = behind;
    }
    JournalScan { valid: bytes.len() - rest.len(), torn: end_of_data(rest) > 0 }
}

/// Skips one valid batch and returns the remaining bytes.
fn batch(mut rest: &[u8]) -> Option<&[u8]> {
    if rest.try_get_u8().ok()? != 1 {
        return None;
    }
    let count = rest.try_get_u32_le().ok()?;
    let _sequence = rest.try_get_u64_le().ok()?;
    let items = rest;
    for _ in 0..count {
        rest = item(rest)?;
    }
    let checksum = xxh3_64(&items[..items.len() - rest.len()]);
    let ended = rest.try_get_u8().ok()? == 3 && rest.try_get_u64_le().ok()? == checksum;
    rest.strip_prefix(TRAILER).filter(|_| ended)
}

/// Skips one well-formed item and returns the remaining bytes.
fn item(mut rest: &[u8]) -> Option<&[u8]> {
    match rest.try_get_u8().ok()? {
        2 => {
            let _value_type = rest.try_get_u8().ok()?;
            let _compression = rest.try_get_u8().ok()?;
            let _keyspace = rest.try_get_u64_le().ok()?;
            let key = rest.try_get_u16_le().ok()?;
            let _value = rest.try_get_u32_le().ok()?;
            let stored = rest.try_get_u32_le().ok()?;
            rest.get(usize::from(key) + stored as usize..)
        }
        4 => {
            let _keyspace = rest.try_get_u64_le().ok()?;
            Some(rest)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    /// Readable contents need not be durable, so repair must rewrite them (R4).
    #[test]
    fn the_newest_journal_with_a_batch_is_written_again() {
        let dir = tempfile::tempdir().unwrap();
        let mut batch = vec![1];
        batch.extend([0; 12]);
        batch.push(3);
        batch.extend(xxh3_64(&[]).to_le_bytes());
        batch.extend(TRAILER);
        let journals = [("1.jnl", &batch[..]), ("2.jnl", &batch), ("3.jnl", &[0; 100])];
        for (name, bytes) in journals {
            fs::write(dir.path().join(name), bytes).unwrap();
            let file = fs::File::options().write(true).open(dir.path().join(name)).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        }
        repair(dir.path()).unwrap();
        let is_written = journals.map(|(name, _)| {
            let file = fs::metadata(dir.path().join(name)).unwrap();
            file.modified().unwrap() != SystemTime::UNIX_EPOCH
        });
        assert_eq!(is_written, [false, true, false]);
        assert!(
            journals.iter().all(|(name, bytes)| fs::read(dir.path().join(name)).unwrap() == *bytes)
        );
    }
}
