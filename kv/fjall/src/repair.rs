//! Verifies a store before fjall opens it, and truncates a journal tail that a power loss has torn.
//!
//! Journals are preallocated, so a power loss can leave an unsynced page zeroed while later pages
//! are intact. fjall 3.1.13 ends recovery at a torn header, but fails to open on a torn value
//! (`JournalRecovery(ChecksumMismatch)`), making synced data inaccessible too. Repair therefore
//! runs first:
//!
//! - FJALL-REPAIR-1. The newest non-empty journal is truncated to its prefix of valid batches, with
//!   a warning. Its most recently removed tail is saved as `<journal>.torn`.
//! - FJALL-REPAIR-2. Older journals were synced before their successors were created, so non-zero
//!   bytes after their valid prefix are corruption, and opening fails. fjall would silently skip to
//!   the next journal. (A briefly full disk can leave a partial batch in the last sealed journal,
//!   but then no data follows it.)
//! - FJALL-REPAIR-3. Nothing is modified while another process holds the store's lock.
//! - FJALL-REPAIR-4. The remainder of the newest journal is made durable before use, even if the
//!   previous process's syncs failed.
//! - FJALL-REPAIR-5. fjall's checksum omits a batch's sequence number, and recovery skips or
//!   reorders a batch whose number is wrong. Numbers must therefore ascend, and where that leaves
//!   room for a wrong one, the next batch repeats it under [`LINK_KEY`] (`links`). Batches of
//!   earlier releases have no link. A wrong number in the last batch either drops it, like a torn
//!   tail, or repeats it, which changes nothing.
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
use kv::engine::EngineError;
use kv::keys::Space;
use kv::pinned::shown;
use kv::torn::{cut, end_of_data, lock, read_sparse, rewrite_and_sync};
use xxhash_rust::xxh3::xxh3_64;

use crate::error::failure;
use crate::{manifest, table};

const TRAILER: &[u8] = b"FJL\x03";
/// See FJALL-REPAIR-5. The value is empty in a store's first batch.
pub(crate) const LINK_KEY: &[u8] = &[Space::Store as u8, b'~', b'j'];
/// No store reaches this sequence number, and fjall panics on one twice as high.
pub(crate) const SEQUENCE_MAX: u64 = 1 << 62;

/// The result of scanning a journal.
#[derive(Debug, PartialEq, Eq)]
struct JournalScan {
    /// Length of the prefix of valid batches.
    valid: usize,
    /// Non-zero bytes follow that prefix.
    torn: bool,
}

/// A valid batch.
pub(crate) struct Batch<'a> {
    pub(crate) sequence: u64,
    pub(crate) link: Option<u64>,
    items: &'a [u8],
}

impl<'a> Batch<'a> {
    pub(crate) fn items(&self) -> impl Iterator<Item = Item<'a>> {
        let mut rest = self.items;
        std::iter::from_fn(move || item(&mut rest)).filter(|item| !item.key.is_empty())
    }
}

/// A write in a batch.
#[derive(Default)]
pub(crate) struct Item<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) stored: &'a [u8],
    pub(crate) is_deletion: bool,
    /// Set if the stored value is compressed with LZ4.
    pub(crate) uncompressed_len: Option<usize>,
}

/// Follows the sequence numbers through a store's journals (FJALL-REPAIR-5).
#[derive(Default)]
struct Chain {
    /// The sequence number of the last batch.
    last: Option<u64>,
    /// The number of the last journal.
    journal: Option<u64>,
}

/// Checks the files in `dir`, if any, and truncates the newest journal if it is torn. Returns the
/// sequence number of the last batch.
pub(crate) fn repair(dir: &Path) -> Result<Option<u64>, EngineError> {
    let mut journals = journals(dir)?;
    if journals.is_empty() {
        return Ok(None);
    }
    let _lock = lock(&dir.join("lock"))?;
    manifest::verify(dir)?;
    let mut newest = None;
    while newest.is_none()
        && let Some((number, path)) = journals.pop()
    {
        let bytes = read_sparse(&path)?;
        newest = (end_of_data(&bytes) > 0).then_some((number, path, bytes));
    }
    let mut chain = Chain::default();
    for (number, path) in journals {
        let bytes = read_sparse(&path)?;
        let examined = chain.examine(number, &path, &bytes)?;
        if examined.torn {
            return Err(damaged(&path, examined.valid));
        }
    }
    if let Some((number, path, bytes)) = newest {
        let examined = chain.examine(number, &path, &bytes)?;
        if examined.torn {
            cut(&path, &bytes, examined.valid)?;
        }
        rewrite_and_sync(&path, &bytes[..examined.valid], 0)?;
    }
    for keyspace in manifest::keyspaces(dir)? {
        table::rewrite_damaged(&keyspace, false)?;
    }
    manifest::make_worker_idle(dir).map_err(failure)?;
    Ok(chain.last)
}

/// Rewrites the tables that keep fjall from opening the store.
pub(crate) fn repair_tables(dir: &Path) -> Result<(), EngineError> {
    let _lock = lock(&dir.join("lock"))?;
    let keyspaces = manifest::keyspaces(dir)?;
    keyspaces.iter().try_for_each(|keyspace| table::rewrite_damaged(keyspace, true))
}

/// Checks the journals of an open store, which has written out its batches through `written`.
pub(crate) fn verify(dir: &Path, written: Option<u64>) -> Result<(), EngineError> {
    let mut chain = Chain::default();
    for (number, path) in journals(dir)? {
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            bytes => bytes?,
        };
        let examined = chain.examine(number, &path, &bytes)?;
        // Later batches may be half written.
        if examined.torn && chain.last < written {
            return Err(damaged(&path, examined.valid));
        }
    }
    Ok(())
}

fn damaged(journal: &Path, offset: usize) -> EngineError {
    EngineError::Corrupt(format!("journal {} is damaged at byte {offset}", shown(journal)))
}

/// The journals of the store, oldest first.
pub(crate) fn journals(dir: &Path) -> Result<Vec<(u64, PathBuf)>, EngineError> {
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

impl Chain {
    /// Scans the next journal. Fails if a sequence number is wrong.
    fn examine(
        &mut self,
        number: u64,
        path: &Path,
        bytes: &[u8],
    ) -> Result<JournalScan, EngineError> {
        // A crash may have undone the deletion of an old journal, but not of its successor.
        let mut is_adjacent = self.journal.replace(number).is_some_and(|last| last + 1 == number);
        let mut rest = bytes;
        while let Some((Batch { sequence, link, .. }, behind)) = batch(rest) {
            let is_linked = !is_adjacent || link.zip(self.last).is_none_or(|(to, last)| to == last);
            if !is_linked || self.last >= Some(sequence) || sequence > SEQUENCE_MAX {
                return Err(damaged(path, bytes.len() - rest.len()));
            }
            self.last = Some(sequence);
            is_adjacent = true;
            rest = behind;
        }
        Ok(JournalScan { valid: bytes.len() - rest.len(), torn: end_of_data(rest) > 0 })
    }
}

/// Reads one valid batch and returns the remaining bytes.
pub(crate) fn batch(mut rest: &[u8]) -> Option<(Batch<'_>, &[u8])> {
    if rest.try_get_u8().ok()? != 1 {
        return None;
    }
    let count = rest.try_get_u32_le().ok()?;
    let sequence = rest.try_get_u64_le().ok()?;
    let mut link = None;
    let items = rest;
    for _ in 0..count {
        let Item { key, stored, .. } = item(&mut rest)?;
        if key == LINK_KEY {
            link = stored.try_into().ok().map(u64::from_le_bytes);
        }
    }
    let batch = Batch { sequence, link, items: &items[..items.len() - rest.len()] };
    let checksum = xxh3_64(batch.items);
    let ended = rest.try_get_u8().ok()? == 3 && rest.try_get_u64_le().ok()? == checksum;
    rest.strip_prefix(TRAILER).filter(|_| ended).map(|rest| (batch, rest))
}

/// Takes one well-formed item.
fn item<'a>(rest: &mut &'a [u8]) -> Option<Item<'a>> {
    match rest.try_get_u8().ok()? {
        2 => {
            let is_deletion = rest.try_get_u8().ok()? != 0;
            let is_compressed = rest.try_get_u8().ok()? != 0;
            let _keyspace = rest.try_get_u64_le().ok()?;
            let key = rest.try_get_u16_le().ok()?;
            let value = rest.try_get_u32_le().ok()?;
            let stored = rest.try_get_u32_le().ok()?;
            Some(Item {
                key: rest.split_off(..usize::from(key))?,
                stored: rest.split_off(..stored as usize)?,
                is_deletion,
                uncompressed_len: is_compressed.then_some(value as usize),
            })
        }
        4 => {
            let _keyspace = rest.try_get_u64_le().ok()?;
            Some(Item::default())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    /// Readable contents need not be durable, so repair must rewrite them (FJALL-REPAIR-4).
    #[test]
    fn the_newest_journal_with_a_batch_is_written_again() {
        let dir = tempfile::tempdir().unwrap();
        let batch = |sequence: u64| {
            let checksum = xxh3_64(&[]).to_le_bytes();
            [&[1, 0, 0, 0, 0][..], &sequence.to_le_bytes(), &[3], &checksum, TRAILER].concat()
        };
        let journals = [("1.jnl", &batch(0)[..]), ("2.jnl", &batch(1)), ("3.jnl", &[0; 100])];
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
