//! File handling for the commands that build new stores from copies of stopped ones.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

pub(crate) const IDENTITY_FILE: &str = "meridian.store";

fn refuse<T>(reason: impl Into<String>) -> io::Result<T> {
    Err(io::Error::other(reason.into()))
}

/// Returns `path` if it is a store, and otherwise the stores directly inside it.
pub(crate) fn find_stores(path: &Path) -> io::Result<Vec<PathBuf>> {
    let is_store =
        |path: &Path| [IDENTITY_FILE, "data/keyspaces"].iter().any(|it| path.join(it).exists());
    if is_store(path) {
        return Ok(vec![path.to_owned()]);
    }
    let mut stores = Vec::new();
    for entry in fs::read_dir(path)? {
        stores.extend(Some(entry?.path()).filter(|path| is_store(path)));
    }
    stores.sort();
    if stores.is_empty() { refuse("the directory holds no store") } else { Ok(stores) }
}

/// Takes fjall's lock on a store, which keeps its node from starting.
pub(crate) fn lock_store(path: &Path) -> io::Result<File> {
    if !path.join("data").is_dir() {
        return refuse("the store has no data directory");
    }
    let lock = File::open(path.join("data/lock"))?;
    match lock.try_lock_shared() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => refuse("the store is in use: stop its node"),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// A hidden working directory beside the destination, removed on drop. If the process is killed,
/// the next run with the same destination clears it.
pub(crate) struct Staging {
    directory: PathBuf,
    destination: PathBuf,
    _lock: File,
}

impl Staging {
    /// Checks that `new` is absent or empty and lies outside all of `old`.
    pub(crate) fn create(new: &Path, old: &[PathBuf], task: &str) -> io::Result<Staging> {
        let new = new.canonicalize().or_else(|_| std::path::absolute(new))?;
        let parent = new.parent().and_then(|parent| parent.canonicalize().ok());
        let (Some(parent), Some(name)) = (parent, new.file_name()) else {
            return refuse("the parent directory does not exist");
        };
        let destination = parent.join(name);
        for old in old {
            if destination.starts_with(old.canonicalize()?) {
                return refuse(format!("the destination must be outside {}", old.display()));
            }
        }
        if let Ok(found) = destination.symlink_metadata() {
            if !found.is_dir() || fs::read_dir(&destination)?.next().is_some() {
                return refuse("the destination exists and is not an empty directory");
            }
            if found.dev() != parent.metadata()?.dev() {
                return refuse("the destination is a mount point: name a directory inside it");
            }
        }
        let mut hidden = OsString::from(".");
        hidden.push(name);
        hidden.push(format!(".meridian-{task}"));
        let directory = parent.join(hidden);
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        if directory.is_symlink() {
            return refuse(format!("{} is a symbolic link", directory.display()));
        }
        if old.iter().any(|old| old.canonicalize().is_ok_and(|old| old.starts_with(&directory))) {
            return refuse(format!("move the given stores out of {}", directory.display()));
        }
        let lock = File::open(&directory)?;
        if lock.try_lock().is_err() {
            return refuse(format!("another {task} is writing to this destination"));
        }
        for leftover in fs::read_dir(&directory)? {
            fs::remove_dir_all(leftover?.path())?;
        }
        let staging = Staging { directory, destination, _lock: lock };
        DirBuilder::new().mode(0o700).create(staging.output())?;
        Ok(staging)
    }

    /// Returns the path for a temporary directory.
    pub(crate) fn scratch(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Returns the directory that becomes the destination.
    pub(crate) fn output(&self) -> PathBuf {
        self.scratch("output")
    }

    /// Makes the output durable and renames it to the destination.
    pub(crate) fn publish(&self) -> io::Result<()> {
        sync_tree(&self.output())?;
        fs::rename(self.output(), &self.destination)?;
        File::open(self.destination.join(".."))?.sync_all()
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.directory) {
            tracing::warn!(%error, directory = ?self.directory, "cannot remove temporary files");
        }
    }
}

/// Copies a file or directory. The copy is writable even if the original is not.
pub(crate) fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return io::copy(&mut File::open(from)?, &mut File::create(to)?).map(drop);
    }
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        copy_tree(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}

fn sync_tree(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            sync_tree(&entry?.path())?;
        }
    }
    File::open(path)?.sync_all()
}
