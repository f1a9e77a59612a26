//! The migration's working directory, a hidden sibling of its destination.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::{Result, refuse};

/// Removed on drop. If the process is killed, the next migration to the same place clears it.
pub(super) struct Staging {
    directory: PathBuf,
    destination: PathBuf,
    _lock: File,
}

impl Staging {
    /// Checks that `new` is absent or empty and lies outside all of `old`.
    pub(super) fn create(new: &Path, old: &[PathBuf]) -> Result<Staging> {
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
        hidden.push(".meridian-migration");
        let directory = parent.join(hidden);
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        if directory.is_symlink() {
            return refuse(format!("{} is a symbolic link", directory.display()));
        }
        let lock = File::open(&directory)?;
        if lock.try_lock().is_err() {
            return refuse("another migration is writing to this destination");
        }
        for leftover in fs::read_dir(&directory)? {
            fs::remove_dir_all(leftover?.path())?;
        }
        let staging = Staging { directory, destination, _lock: lock };
        DirBuilder::new().mode(0o700).create(staging.output())?;
        Ok(staging)
    }

    /// Returns the path for a temporary directory.
    pub(super) fn scratch(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Returns the directory that becomes the destination.
    pub(super) fn output(&self) -> PathBuf {
        self.scratch("output")
    }

    /// Makes the output durable and renames it to the destination.
    pub(super) fn publish(&self) -> Result<()> {
        sync_tree(&self.output())?;
        fs::rename(self.output(), &self.destination)?;
        Ok(File::open(self.destination.join(".."))?.sync_all()?)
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
pub(super) fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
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
