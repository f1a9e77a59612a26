//! Paths that stay with an open directory when its name passes to another one.
//!
//! fjall and raft-engine open, rename and delete their files by path, also on threads of their own.
//! No check of a name can keep them out of a directory that takes the store's place just after it.
//! They therefore get a path that names the open directory itself: `/proc/self/fd/N` on Linux, and
//! `/.vol/DEVICE/INODE` on macOS. A directory that has neither is refused.
//!
//! The kernel of macOS replaces that prefix by the directory's present name in each call, and keeps the
//! rest of the path. `/.vol/DEVICE` alone names nothing, so no code may canonicalize a pinned path or
//! open its parent.
//!
//! - PINNED-1. Whatever uses such a path owns a [`PinnedPath`] until its last use. The number of a
//!   closed descriptor may pass to another store's directory.

#![expect(clippy::disallowed_methods, reason = "the real engine and log have real directories")]

use std::any::Any;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::ops::Deref;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path, PathBuf};
use std::sync::Arc;

/// The directory with a link for each of the process's descriptors.
const DESCRIPTORS: &str = "/proc/self/fd";
/// The directory through which macOS finds a file by its device and inode numbers.
const VOLUMES: &str = "/.vol";

/// A pinned directory is no longer where it was opened.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the directory {} was moved, replaced or deleted while it was in use", .0.display())]
pub struct Moved(PathBuf);

/// A path with two forms: a name for people, and the target of [`Deref`] for file operations. They
/// are equal in a path that was converted from a [`PathBuf`], until [`PinnedPath::pin`].
#[derive(Clone, Debug)]
pub struct PinnedPath(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    name: PathBuf,
    /// Dropped before `_owner`, so that it can still use the path.
    _guard: Option<Box<dyn Any + Send + Sync>>,
    directory: Option<Arc<OpenDirectory>>,
    /// The path whose descriptor this one leads through.
    _owner: Option<PinnedPath>,
}

#[derive(Debug)]
struct OpenDirectory {
    file: File,
    identity: (u64, u64),
    absolute_name: PathBuf,
}

/// Returns the device and inode numbers, which no other file has while this one is open.
pub fn identity(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

impl From<PathBuf> for PinnedPath {
    fn from(name: PathBuf) -> Self {
        let path = name.clone();
        PinnedPath(Arc::new(Inner { path, name, _guard: None, directory: None, _owner: None }))
    }
}

impl PinnedPath {
    /// Opens the directory at this path, and returns a path that stays with it.
    pub fn pin(&self) -> io::Result<PinnedPath> {
        // The trailing dot refuses anything but a directory. Opening a pipe would block.
        let file = File::open(self.0.path.join("."))?;
        let own = identity(&file.metadata()?);
        let path = match cfg!(target_os = "macos") {
            true => Path::new(VOLUMES).join(format!("{}/{}", own.0, own.1)),
            false => Path::new(DESCRIPTORS).join(file.as_raw_fd().to_string()),
        };
        if !path.join(".").metadata().is_ok_and(|found| identity(&found) == own) {
            let why = format!(
                "{} does not lead to the open directory: mount /proc on Linux, or use an APFS \
                 volume on macOS",
                path.display()
            );
            return Err(io::Error::new(ErrorKind::Unsupported, why));
        }
        let name = self.0.name.clone();
        let directory =
            OpenDirectory { file, identity: own, absolute_name: path::absolute(&name)? };
        let directory = Some(Arc::new(directory));
        Ok(PinnedPath(Arc::new(Inner { path, name, _guard: None, directory, _owner: None })))
    }

    /// Returns the same path, which drops `guard` after its last use.
    pub fn with_guard(self, guard: impl Any + Send + Sync) -> PinnedPath {
        PinnedPath(Arc::new(Inner {
            path: self.0.path.clone(),
            name: self.0.name.clone(),
            _guard: Some(Box::new(guard)),
            directory: self.0.directory.clone(),
            _owner: Some(self),
        }))
    }

    /// Returns the path of an entry in this directory.
    pub fn join(&self, entry: impl AsRef<Path>) -> PinnedPath {
        self.entry(entry.as_ref(), self.0.name.join(entry.as_ref()))
    }

    fn entry(&self, entry: &Path, name: PathBuf) -> PinnedPath {
        PinnedPath(Arc::new(Inner {
            path: self.0.path.join(entry),
            name,
            _guard: None,
            directory: None,
            _owner: Some(self.clone()),
        }))
    }

    /// Converts a name, which then leads through this directory if it lies inside it.
    pub fn locate(&self, name: &Path) -> PinnedPath {
        let inside = self.0.directory.as_ref().and_then(|directory| {
            let absolute = path::absolute(name).ok()?;
            let entry = absolute.strip_prefix(&directory.absolute_name).ok()?;
            Some(self.entry(entry, name.to_owned()))
        });
        inside.unwrap_or_else(|| name.to_owned().into())
    }

    /// Returns the path as the user gave it.
    pub fn name(&self) -> &Path {
        &self.0.name
    }

    /// Displays the name.
    pub fn display(&self) -> path::Display<'_> {
        self.0.name.display()
    }

    /// Returns the descriptor, if this path is the result of [`PinnedPath::pin`].
    pub fn descriptor(&self) -> Option<&File> {
        self.0.directory.as_ref().map(|directory| &directory.file)
    }

    /// Fails if the name of a pinned directory no longer leads to it. Costs one `stat`.
    pub fn check(&self) -> Result<(), Moved> {
        let Some(directory) = &self.0.directory else { return Ok(()) };
        let is_moved = match directory.absolute_name.metadata().map(|found| identity(&found)) {
            // Some network and overlay file systems renumber an open directory.
            Ok(found) => {
                found != directory.identity
                    && !directory.file.metadata().is_ok_and(|own| identity(&own) == found)
            }
            // Other errors, such as a parent that has become unreadable, do not show a move.
            Err(error) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
        };
        if is_moved { Err(Moved(directory.absolute_name.clone())) } else { Ok(()) }
    }
}

impl Deref for PinnedPath {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.0.path
    }
}

impl AsRef<Path> for PinnedPath {
    fn as_ref(&self) -> &Path {
        self
    }
}

/// Returns a path for a message. A descriptor in it is replaced by its directory's present name.
pub fn shown(path: &Path) -> String {
    let resolved = path.strip_prefix(DESCRIPTORS).ok().and_then(|rest| {
        let mut parts = rest.iter();
        let mut resolved = fs::read_link(Path::new(DESCRIPTORS).join(parts.next()?)).ok()?;
        resolved.extend(parts);
        Some(resolved)
    });
    resolved.as_deref().unwrap_or(path).display().to_string()
}
