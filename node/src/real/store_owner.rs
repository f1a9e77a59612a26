//! Keeps a store usable by its owner after root has opened it.
//!
//! Root's new files would be private to root, so they are given to the owner. Refusing the store
//! instead would stop containers that run as root on another user's volume, and a node inside
//! another program cannot change its user.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use kv::pinned::{PinnedPath, identity};
use nix::errno::Errno;
use nix::unistd::{AccessFlags, access, geteuid};

/// How the names of a store's own entries begin. Its directory may have others.
const ENTRIES: [&str; 8] =
    ["audit.log", "certs", "data", "log", "meridian.", "revoked", "sql-temp", "watermark"];
/// The engine's tables are this far below the store, in `data/keyspaces/N/tables`.
const DEPTH_MAX: usize = 4;
/// File systems take modification times from a coarse clock.
const CLOCK_STEP: Duration = Duration::from_secs(2);

/// The owner of a store that root has open. Dropping this calls [`Owner::return_files`].
#[derive(Debug)]
pub(crate) struct Owner {
    store: PinnedPath,
    user: u32,
    group: u32,
    opened: SystemTime,
}

impl Owner {
    /// Returns `None` unless this process is root's, and another user has created the store.
    pub(crate) fn of(store: &PinnedPath) -> Option<Owner> {
        // The engine's lock comes first because it is never replaced. The directory proves
        // nothing: root may create a store of its own in another user's directory.
        let mut files = ["data/lock", "meridian.store"].into_iter();
        let found = files.find_map(|name| store.join(name).symlink_metadata().ok())?;
        (geteuid().is_root() && found.uid() != 0).then(|| Owner {
            store: store.clone(),
            user: found.uid(),
            group: found.gid(),
            opened: SystemTime::now() - CLOCK_STEP,
        })
    }

    /// Gives the owner the files that root has written since it opened the store.
    pub(crate) fn return_files(&self) {
        self.return_within(&self.store, 0);
    }

    fn return_within(&self, directory: &PinnedPath, depth: usize) {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let name = entry.file_name();
            if depth == 0 && !ENTRIES.iter().any(|own| name.to_string_lossy().starts_with(own)) {
                continue;
            }
            // The node may have deleted the file, and some file systems have no owners.
            let _ = self.return_entry(&directory.join(name), depth);
        }
    }

    /// The owner can replace any entry by a link at any time. A change therefore goes through a
    /// descriptor, which must be of the file that was examined.
    fn return_entry(&self, path: &PinnedPath, depth: usize) -> io::Result<()> {
        let listed = path.symlink_metadata()?;
        if listed.is_file() {
            if self.is_new(&listed) && listed.nlink() == 1 {
                self.give(&File::open(path)?, &listed)?;
            }
        } else if depth < DEPTH_MAX && (listed.is_dir() || depth == 0) {
            // The log or the engine may be a link to the owner's directory on another disk.
            let directory = path.pin()?;
            let Some(descriptor) = directory.descriptor() else { return Ok(()) };
            if self.is_new(&listed) {
                self.give(descriptor, &listed)?;
            }
            if descriptor.metadata()?.uid() == self.user {
                self.return_within(&directory, depth + 1);
            }
        }
        Ok(())
    }

    fn is_new(&self, file: &Metadata) -> bool {
        file.uid() == 0 && file.modified().is_ok_and(|at| at >= self.opened)
    }

    fn give(&self, file: &File, listed: &Metadata) -> io::Result<()> {
        match identity(&file.metadata()?) == identity(listed) {
            true => fchown(file, Some(self.user), Some(self.group)),
            false => Ok(()),
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.return_files();
    }
}

/// Returns a file that a node needs and this user may not read or write. The storage libraries
/// report such a file without its name.
pub(crate) fn find_denied(store: &Path) -> Option<PathBuf> {
    ["data", "log", "watermark"].iter().find_map(|name| first_denied(store.join(name), 0))
}

fn first_denied(path: PathBuf, depth: usize) -> Option<PathBuf> {
    if access(&path, AccessFlags::R_OK | AccessFlags::W_OK) == Err(Errno::EACCES) {
        return Some(path);
    }
    let entries = fs::read_dir(path).ok().filter(|_| depth < DEPTH_MAX)?;
    entries.flatten().find_map(|entry| first_denied(entry.path(), depth + 1))
}
