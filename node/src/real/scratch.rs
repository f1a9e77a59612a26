//! Private directories that last as long as their process: in-memory stores, and homes of sockets.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::os_rng;

const PREFIX: &str = "meridian-scratch-";
/// The file that the owning process keeps locked.
const LOCK: &str = "owner.lock";
const SHARED_MEMORY: &str = "/dev/shm";
/// A container's default of 64 MiB would not hold one journal.
const SHARED_MEMORY_MIN: u64 = 1 << 30;

/// A directory that is deleted on drop. If its process is killed, the same user's next one
/// deletes it.
#[derive(Debug)]
pub struct ScratchDir {
    path: PathBuf,
    _lock: File,
}

impl ScratchDir {
    /// Creates a directory in shared memory, or among the temporary files if that is too small.
    pub fn in_memory() -> io::Result<ScratchDir> {
        if fs2::available_space(SHARED_MEMORY).is_ok_and(|free| free >= SHARED_MEMORY_MIN)
            && let Ok(directory) = ScratchDir::within(Path::new(SHARED_MEMORY))
        {
            return Ok(directory);
        }
        tracing::info!("/dev/shm has less than 1 GiB free: the store uses temporary files");
        ScratchDir::within(&std::env::temp_dir())
    }

    pub(crate) fn within(parent: &Path) -> io::Result<ScratchDir> {
        let name = format!("{PREFIX}{:016x}", os_rng()?.next_u64());
        let path = std::path::absolute(parent.join(name))?;
        DirBuilder::new().mode(0o700).create(&path).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot create {}: {error}", path.display()))
        })?;
        // The file gets its name only once it is locked, so that no other process finds it free.
        let lock = File::create_new(path.join("new.lock"))?;
        lock.lock()?;
        fs::rename(path.join("new.lock"), path.join(LOCK))?;
        delete_abandoned(parent, lock.metadata()?.uid());
        Ok(ScratchDir { path, _lock: lock })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path for a store in this directory.
    pub fn store(&self) -> PathBuf {
        self.path.join("store")
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            tracing::warn!(%error, "cannot delete a temporary directory");
        }
    }
}

fn delete_abandoned(parent: &Path, user: u32) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        // An entry's metadata does not follow a symbolic link.
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.metadata().is_ok_and(|found| found.is_dir() && found.uid() == user)
            && File::open(entry.path().join(LOCK)).is_ok_and(|lock| lock.try_lock().is_ok())
        {
            // Another process may be deleting it too.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_directories_whose_owner_has_ended_are_deleted() {
        let parent = tempfile::tempdir().unwrap();
        let create = || ScratchDir::within(parent.path()).unwrap();
        let (live, killed, other) = (create(), create(), parent.path().join("other"));
        killed._lock.unlock().unwrap();
        fs::create_dir(&other).unwrap();
        fs::write(other.join(LOCK), "").unwrap();
        std::os::unix::fs::symlink(&other, parent.path().join(PREFIX)).unwrap();
        let dropped = create().path.clone();
        let paths = [&live.path, &other.join(LOCK), &killed.path, &dropped];
        assert_eq!(paths.map(|path| path.exists()), [true, true, false, false]);
    }
}
