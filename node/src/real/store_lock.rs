//! Gives a store's directory to one node at a time, and tells others how to reach that node.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

/// The file in which the lock's holder may publish its URL. It means nothing without the lock.
pub const URL_FILE: &str = "meridian.url";

/// An exclusive lock on a store's directory. It precedes the locks of the engine and the log, and
/// so also covers a new store's identity.
#[derive(Debug)]
pub(super) struct StoreLock {
    directory: File,
    url: PathBuf,
}

impl StoreLock {
    /// Returns `None` if the store is in use.
    pub(super) fn acquire(store: &Path) -> io::Result<Option<StoreLock>> {
        let directory = File::open(store)?;
        // NFS cannot lock a directory. The engine's lock still protects the data there.
        if let Err(TryLockError::WouldBlock) = directory.try_lock() {
            return Ok(None);
        }
        // The address of a killed node may belong to another server by now.
        let url = store.join(URL_FILE);
        let _ = fs::remove_file(&url);
        Ok(Some(StoreLock { directory, url }))
    }
}

impl Drop for StoreLock {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.url);
        // Closing would leave the lock with a forked child.
        let _ = self.directory.unlock();
    }
}
