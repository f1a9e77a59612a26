//! The store's file `watermark`, for `kv::clock::watermark`.
//!
//! ```text
//! file = version u8, has had a peer u8, timestamp u64, boot ID, CRC-32 of these u32   (big endian)
//! ```
//!
//! The timestamp is overwritten in place and not synced, so it counts only during the boot that
//! wrote it. A file that is missing or unreadable makes the next start wait, and is harmless.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};

use kv::clock::{Timestamp, WatermarkStore};
use kv::pinned::PinnedPath;

use super::machine;

const NAME: &str = "watermark";
const VERSION: u8 = 1;

/// The open file of a store that has never had a peer.
pub(crate) struct WatermarkFile {
    path: PinnedPath,
    file: File,
    /// Empty if the system has none.
    boot_id: Vec<u8>,
    found: Option<Timestamp>,
    is_deleted: AtomicBool,
}

impl WatermarkFile {
    /// Returns `None` if the store has had a peer. The caller must hold the store's lock.
    pub(crate) fn open(store: &PinnedPath) -> io::Result<Option<Self>> {
        Self::open_during(store, machine::boot_id().unwrap_or_default())
    }

    fn open_during(store: &PinnedPath, boot_id: Vec<u8>) -> io::Result<Option<Self>> {
        let path = store.join(NAME);
        let file = match File::options().write(true).create(true).truncate(false).open(&path) {
            // A full disk must not prevent the start.
            Err(_) if !path.try_exists()? => return Ok(None),
            file => file?,
        };
        let bytes = fs::read(&path)?;
        let found = match decode(&bytes) {
            Some((true, ..)) => return Ok(None),
            Some((_, ts, id)) if id == boot_id && !id.is_empty() => Some(ts),
            _ => None,
        };
        if found.is_none() && !bytes.is_empty() {
            // The volume may return to the machine that wrote this value, which would trust it.
            file.set_len(0)?;
            file.sync_all()?;
        }
        Ok(Some(WatermarkFile { path, file, boot_id, found, is_deleted: AtomicBool::new(false) }))
    }

    fn write(&self, is_retired: bool, ts: Timestamp) -> io::Result<()> {
        if self.is_deleted.load(Ordering::Relaxed) {
            return Ok(());
        }
        let head = [VERSION, u8::from(is_retired)];
        let mut bytes = [&head[..], &ts.raw().to_be_bytes(), &self.boot_id].concat();
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        let mut written = self.file.write_all_at(&bytes, 0);
        if is_retired {
            let directory = self.path.with_file_name(".");
            written = written.and_then(|()| self.file.sync_all());
            written = written.and_then(|()| File::open(directory)?.sync_all());
        }
        if let Err(error) = written {
            tracing::warn!(%error, "cannot write the watermark: the next start may be slower");
            fs::remove_file(&self.path)?;
            self.is_deleted.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl WatermarkStore for WatermarkFile {
    fn load(&self) -> Option<Timestamp> {
        self.found
    }

    fn save(&self, watermark: Timestamp) -> io::Result<()> {
        self.write(false, watermark)
    }

    fn retire(&self) -> io::Result<()> {
        self.write(true, Timestamp::ZERO)
    }
}

fn decode(bytes: &[u8]) -> Option<(bool, Timestamp, &[u8])> {
    let (body, checksum) = bytes.split_last_chunk()?;
    let [VERSION, is_retired, rest @ ..] = body else { return None };
    let (ts, boot_id) = rest.split_first_chunk()?;
    let fields = (*is_retired != 0, Timestamp::from_raw(u64::from_be_bytes(*ts)), boot_id);
    (crc32fast::hash(body) == u32::from_be_bytes(*checksum)).then_some(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watermark_counts_only_undamaged_during_its_boot_and_before_a_peer() {
        let store = tempfile::tempdir().unwrap();
        let path = PinnedPath::from(store.path().to_owned());
        let open = |boot: &str| WatermarkFile::open_during(&path, boot.into()).unwrap();
        let ts = Timestamp::from_raw(7);
        for (writer, reader, found) in [("a", "a", Some(ts)), ("a", "b", None), ("", "", None)] {
            open(writer).unwrap().save(ts).unwrap();
            assert_eq!(open(reader).unwrap().load(), found);
            assert_eq!(open(writer).unwrap().load(), found);
        }
        for offset in 0..15 {
            let damaged = open("a").unwrap();
            damaged.save(ts).unwrap();
            let byte = fs::read(&damaged.path).unwrap()[offset];
            damaged.file.write_all_at(&[byte ^ 1], offset as u64).unwrap();
            assert_eq!(open("a").unwrap().load(), None, "byte {offset}");
        }
        open("a").unwrap().retire().unwrap();
        assert!(open("a").is_none() && open("b").is_none());
    }
}
