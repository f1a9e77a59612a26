//! Gives a store's directory to one node at a time, and tells others how to reach that node.
//!
//! - STORE-LOCK-1. A node changes only the directory that it has locked. It reaches every file
//!   through [`StoreLock::store`], which stays with that directory (`kv::pinned`).
//! - STORE-LOCK-2. A node stops when the store's name no longer leads to that directory, and
//!   acknowledges no later write. Its user would look for such a write under the name, and a
//!   deleted directory would not keep it. The log checks after each flush, and an idle node polls.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;

use kv::pinned::PinnedPath;

use super::store_owner::Owner;

/// The file in which the lock's holder may publish its URL. It means nothing without the lock.
pub const URL_FILE: &str = "meridian.url";

/// An exclusive lock on a store's directory. It precedes the locks of the engine and the log, and
/// so also covers a new store's identity.
#[derive(Debug)]
pub(crate) struct StoreLock {
    directory: File,
    store: PinnedPath,
    owner: Option<Owner>,
}

impl StoreLock {
    /// Returns `None` if the store is in use.
    pub(crate) fn acquire(store: &Path) -> io::Result<Option<StoreLock>> {
        let store = PinnedPath::from(store.to_owned()).pin()?;
        let directory = File::open(&store)?;
        // NFS cannot lock a directory. The engine's lock still protects the data there.
        if let Err(TryLockError::WouldBlock) = directory.try_lock() {
            return Ok(None);
        }
        // The address of a killed node may belong to another server by now.
        let _ = fs::remove_file(store.join(URL_FILE));
        Ok(Some(StoreLock { directory, owner: Owner::of(&store), store }))
    }

    /// Returns the locked directory.
    pub(crate) fn store(&self) -> &PinnedPath {
        &self.store
    }

    /// Gives the store's owner any files that this process has created as root.
    pub(crate) fn return_files(&self) {
        if let Some(owner) = &self.owner {
            owner.return_files();
        }
    }
}

impl Drop for StoreLock {
    fn drop(&mut self) {
        let _ = fs::remove_file(self.store.join(URL_FILE));
        // The owner may open the store as soon as it is unlocked.
        self.owner = None;
        // Closing would leave the lock with a forked child.
        let _ = self.directory.unlock();
    }
}

/// Creates the directory of the engine or the log if it is missing, and pins it. Each has its own
/// descriptor, because a user may replace the store's contents instead of the store.
pub(crate) fn pin_part(store: &PinnedPath, name: &str) -> io::Result<PinnedPath> {
    let part = store.join(name);
    let pinned = fs::create_dir_all(&part).and_then(|()| part.pin()).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot open {}: {error}", part.display()))
    })?;
    // The engine writes files when it closes, which can be after the lock's release.
    Ok(pinned.with_guard(Owner::of(store)))
}
