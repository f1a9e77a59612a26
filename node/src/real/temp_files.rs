//! The temporary files of SQL statements, in a directory of the store.
//!
//! A file is open only during a read or a write, so any number of files fit the reserve of
//! `real::files`. Reads and writes block the statement's thread. Nothing is synced.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use kv::engine::DiskSpace;
use kv::pinned::PinnedPath;
use sql::temp::{RawFile, TempSpace, TempStorage};

/// The default quota for a node's temporary files.
pub const DEFAULT_QUOTA: u64 = 32 << 30;
/// The most temporary files that are open at once.
const OPEN_FILES: usize = 8;

/// Deletes the temporary files of an earlier process, and returns the space for new ones. The
/// caller must hold the store's lock.
pub fn open(store: &PinnedPath, quota: u64) -> TempSpace {
    let path = store.join("sql-temp");
    if let Err(error) = fs::remove_dir_all(&path)
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!("cannot delete the temporary files in {}: {error}", path.display());
    }
    TempSpace::new(
        Directory { path, created: AtomicUsize::new(0), slots: Default::default() },
        quota,
    )
}

struct Directory {
    path: PinnedPath,
    created: AtomicUsize,
    /// A file holds one of these locks while it is open.
    slots: [Arc<Mutex<()>>; OPEN_FILES],
}

impl TempStorage for Directory {
    fn create(&self) -> io::Result<Box<dyn RawFile>> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        let number = self.created.fetch_add(1, Ordering::Relaxed);
        let path = self.path.join(number.to_string());
        let slot = &self.slots[number % OPEN_FILES];
        let _open = slot.lock().unwrap_or_else(PoisonError::into_inner);
        File::create(&path)?;
        Ok(Box::new(DiskFile { path, slot: Arc::clone(slot) }))
    }
}

struct DiskFile {
    path: PinnedPath,
    slot: Arc<Mutex<()>>,
}

impl RawFile for DiskFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let disk = fs2::statvfs(&self.path)?;
        let space = DiskSpace { free: disk.available_space(), total: disk.total_space() };
        if !has_room(space, bytes.len() as u64) {
            let text = "the remaining disk space is reserved for the store";
            return Err(io::Error::new(ErrorKind::StorageFull, text));
        }
        let _open = self.slot.lock().unwrap_or_else(PoisonError::into_inner);
        File::options().append(true).open(&self.path)?.write_all(bytes)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let _open = self.slot.lock().unwrap_or_else(PoisonError::into_inner);
        File::open(&self.path)?.read_exact_at(buffer, offset)
    }
}

impl Drop for DiskFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!("cannot delete the temporary file {}: {error}", self.path.display());
        }
    }
}

/// True if a write leaves the store's reserve, and half as much again for concurrent row writes.
fn has_room(space: DiskSpace, bytes: u64) -> bool {
    // Some file systems have no size.
    space.total == 0 || space.free >= bytes + space.reserve() * 3 / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_files_leave_the_disk_reserve() {
        let space = DiskSpace { free: 1_537 << 20, total: 1 << 40 };
        assert!(has_room(space, 1 << 20));
        assert!(!has_room(space, 2 << 20));
    }
}
