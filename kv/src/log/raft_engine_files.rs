//! Wraps raft-engine's files to write zeros ahead of small appends and to record each sync
//! (`raft_engine_synced`).
//!
//! raft-engine preallocates with `fallocate`. The first write to such a block changes file extents,
//! so `fdatasync` also writes metadata and takes up to twice as long. Pre-zeroing avoids that, as
//! in PostgreSQL's WAL.
//!
//! - RAFT-ENGINE-FILES-1. Zeros are written only to preallocated space after all data. It already
//!   reads as zeros, so recovery is unaffected.
//! - RAFT-ENGINE-FILES-2. A sync empties the drive's cache. raft-engine's `fsync` does not on macOS,
//!   so the standard library syncs there, with `F_FULLFSYNC`.

use std::fs::File;
use std::io::{Error, ErrorKind, Result, Seek, SeekFrom, Write};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use raft_engine::env::{DefaultFileSystem, FileSystem, Handle, Permission, WriteExt};

use super::raft_engine_synced::{Position, Queue, Synced};

/// Zeros are written per page. Larger writes create larger page cache units, which slow each sync.
const PAGE: usize = 4 << 10;
/// Bytes zeroed at a time. One sync pays for them.
const AHEAD_BYTES: usize = 256 << 10;
/// A larger append gains less than it costs to write its bytes twice.
const SMALL_BYTES: usize = 32 << 10;

/// The file system passed to raft-engine.
#[derive(Default)]
pub(super) struct Files {
    /// Set once recovery has finished.
    pub(super) synced: Arc<OnceLock<Synced>>,
    failed: Arc<DiskFailure>,
}

#[derive(Default)]
struct DiskFailure {
    /// The first error that raft-engine cannot recover from.
    first: OnceLock<(ErrorKind, String)>,
    /// The log is being dropped, so nothing depends on further syncs.
    is_closing: AtomicBool,
    #[cfg(test)]
    refuses_syncs: AtomicBool,
    #[cfg(test)]
    refuses_next_write: AtomicBool,
}

impl DiskFailure {
    fn error(&self) -> Option<Error> {
        self.first.get().map(|(kind, text)| Error::new(*kind, text.as_str()))
    }
}

/// Returns the I/O error that a panic's message reports, if any. The message is the only source:
/// raft-engine syncs directories without its [`FileSystem`].
fn error_in_panic(message: &str) -> Option<(ErrorKind, String)> {
    let cause = message.split_once("`Err` value: ").map_or(message, |(_, cause)| cause);
    let is_io =
        ["Io(", "Os {", "TryAgain(", "failed to reseek"].iter().any(|it| cause.starts_with(it));
    let kind = if cause.starts_with("TryAgain(") {
        // raft-engine asks for another try only after it has run out of space.
        ErrorKind::StorageFull
    } else {
        let full = [ErrorKind::StorageFull, ErrorKind::QuotaExceeded, ErrorKind::FileTooLarge];
        let named = full.into_iter().find(|kind| cause.contains(&format!("{kind:?}")));
        named.unwrap_or(ErrorKind::Other)
    };
    is_io.then(|| (kind, format!("the disk refused a file operation: {cause}")))
}

impl Files {
    /// Runs a write of the log, and turns raft-engine's panic after an I/O error into that error.
    /// All later writes fail too, because the kernel may have dropped the unsynced pages. `write`
    /// must take no lock, which the panic would poison.
    pub(super) fn guard<T>(&self, write: impl FnOnce() -> T) -> Result<T> {
        self.check()?;
        catch_unwind(AssertUnwindSafe(write)).map_err(|panic| {
            if let Some(error) = panic.downcast_ref::<String>().and_then(|it| error_in_panic(it)) {
                self.failed.first.get_or_init(|| error);
            }
            self.failed.error().unwrap_or_else(|| resume_unwind(panic))
        })
    }

    /// Fails all later writes after a refused append. raft-engine could go on, but without its records.
    pub(super) fn stop(&self, error: &raft_engine::Error) {
        let kind = match error {
            raft_engine::Error::Io(error) => error.kind(),
            raft_engine::Error::TryAgain(_) => ErrorKind::StorageFull,
            _ => ErrorKind::Other,
        };
        self.failed.first.get_or_init(|| (kind, format!("the disk refused a write: {error}")));
    }

    /// Fails if an I/O error has stopped the log.
    pub(super) fn check(&self) -> Result<()> {
        self.failed.error().map_or(Ok(()), Err)
    }

    #[cfg(test)]
    pub(super) fn refuse_next_write(&self) {
        self.failed.refuses_next_write.store(true, Ordering::Relaxed);
    }

    /// Announces that raft-engine is about to close its files.
    pub(super) fn close(&self) {
        self.failed.is_closing.store(true, Ordering::Release);
    }

    #[expect(clippy::disallowed_methods, reason = "the real log has real files")]
    fn wrap(
        &self,
        path: &Path,
        file: <DefaultFileSystem as FileSystem>::Handle,
    ) -> Result<LogFile> {
        let full_sync = cfg!(target_vendor = "apple").then(|| File::open(path)).transpose()?;
        let file = Arc::new(file);
        let synced = self.synced.clone();
        let failed = self.failed.clone();
        Ok(LogFile {
            file,
            full_sync,
            id: Queue::of(path),
            written: AtomicU64::new(0),
            synced,
            failed,
        })
    }
}

/// An open file of the log.
pub(super) struct LogFile {
    file: Arc<<DefaultFileSystem as FileSystem>::Handle>,
    /// The same file, where raft-engine's sync is too weak (RAFT-ENGINE-FILES-2).
    full_sync: Option<File>,
    id: Option<(Queue, u64)>,
    /// The end of the last complete batch that this process wrote; zero if there is none.
    written: AtomicU64,
    synced: Arc<OnceLock<Synced>>,
    failed: Arc<DiskFailure>,
}

impl Handle for LogFile {
    fn truncate(&self, offset: usize) -> Result<()> {
        self.file.truncate(offset)
    }

    fn file_size(&self) -> Result<usize> {
        self.file.file_size()
    }

    fn sync(&self) -> Result<()> {
        // raft-engine syncs when it is dropped, also by a panic, and an error there would panic
        // outside `Files::guard`. No acknowledged write depends on that sync.
        let is_closing = self.failed.is_closing.load(Ordering::Acquire) || std::thread::panicking();
        match self.sync_and_record() {
            Err(error) if is_closing => {
                tracing::warn!(%error, "the Raft log was closed without a final sync");
                Ok(())
            }
            result => result,
        }
    }
}

impl LogFile {
    fn sync_file(&self) -> Result<()> {
        #[cfg(test)]
        if self.failed.refuses_syncs.load(Ordering::Relaxed) {
            return Err(Error::other("injected"));
        }
        self.full_sync.as_ref().map_or_else(|| self.file.sync(), File::sync_data)
    }

    fn sync_and_record(&self) -> Result<()> {
        // A second attempt could succeed without the dropped pages, and record them as synced.
        if let Some(error) = self.failed.error() {
            return Err(error);
        }
        let offset = self.written.load(Ordering::Acquire);
        self.sync_file().inspect_err(|error| {
            self.failed.first.get_or_init(|| (error.kind(), "the disk refused a sync".into()));
        })?;
        if let (Some((queue, file)), Some(synced), 1..) = (self.id, self.synced.get(), offset) {
            synced.record(queue, Position { file, offset });
        }
        Ok(())
    }
}

/// Appends to a log file.
pub(super) struct Appender {
    file: <DefaultFileSystem as FileSystem>::Writer,
    handle: Arc<LogFile>,
    /// Start and end of the preallocated, unwritten region.
    fresh: (usize, usize),
}

impl Write for Appender {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        #[cfg(test)]
        if self.handle.failed.refuses_next_write.swap(false, Ordering::Relaxed) {
            return Err(Error::other("injected"));
        }
        let start = self.file.stream_position()?;
        let end = start as usize + bytes.len();
        if end > self.fresh.0 {
            self.fresh.0 = end;
            if bytes.len() <= SMALL_BYTES {
                let zeroed = self.zero((end + AHEAD_BYTES).next_multiple_of(PAGE));
                self.file.seek(SeekFrom::Start(start))?;
                zeroed?;
            }
        }
        self.file.write_all(bytes)?;
        // The file header does not count: raft-engine syncs it before the file's name.
        if start > 0 {
            self.handle.written.store(end as u64, Ordering::Release);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> Result<()> {
        self.file.flush()
    }
}

impl Appender {
    fn zero(&mut self, until: usize) -> Result<()> {
        let at = &mut self.fresh.0;
        let until = until.min(self.fresh.1);
        self.file.seek(SeekFrom::Start(*at as u64))?;
        while *at < until {
            let bytes = (PAGE - *at % PAGE).min(until - *at);
            self.file.write_all(&[0; PAGE][..bytes])?;
            *at += bytes;
        }
        Ok(())
    }
}

impl Seek for Appender {
    fn seek(&mut self, to: SeekFrom) -> Result<u64> {
        self.file.seek(to)
    }
}

impl WriteExt for Appender {
    fn truncate(&mut self, offset: usize) -> Result<()> {
        self.fresh = (offset, offset);
        self.file.truncate(offset)
    }

    fn allocate(&mut self, offset: usize, size: usize) -> Result<()> {
        // No commit waits for the rewrite queue, and an idle log should be small.
        if matches!(self.handle.id, Some((Queue::Rewrite, _))) {
            return Ok(());
        }
        self.file.allocate(offset, size)?;
        self.fresh = (offset, offset + size);
        Ok(())
    }
}

impl FileSystem for Files {
    type Handle = LogFile;
    type Reader = <DefaultFileSystem as FileSystem>::Reader;
    type Writer = Appender;

    fn create<P: AsRef<Path>>(&self, path: P) -> Result<Self::Handle> {
        self.wrap(path.as_ref(), DefaultFileSystem.create(&path)?)
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> Result<Self::Handle> {
        self.wrap(path.as_ref(), DefaultFileSystem.open(&path, permission)?)
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> Result<()> {
        DefaultFileSystem.delete(path)
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> Result<()> {
        DefaultFileSystem.rename(from, to)
    }

    fn new_reader(&self, handle: Arc<Self::Handle>) -> Result<Self::Reader> {
        DefaultFileSystem.new_reader(handle.file.clone())
    }

    fn new_writer(&self, handle: Arc<Self::Handle>) -> Result<Appender> {
        Ok(Appender {
            file: DefaultFileSystem.new_writer(handle.file.clone())?,
            handle,
            fresh: (0, 0),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use raft_engine::{Config, Engine, LogBatch};

    use super::*;

    /// Returns the error for a write that unwraps `result`, or `None` if the panic goes on.
    fn reported(result: std::result::Result<(), impl Debug>) -> Option<ErrorKind> {
        let files = Files::default();
        let outcome = catch_unwind(AssertUnwindSafe(|| files.guard(|| result.unwrap())));
        assert_eq!(files.check().is_err(), outcome.is_ok());
        outcome.ok().map(|result| result.unwrap_err().kind())
    }

    #[test]
    fn a_first_failed_sync_while_closing_neither_panics_nor_counts() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config { dir: dir.path().to_str().unwrap().to_owned(), ..Config::default() };
        let files = Arc::new(Files::default());
        let engine = Engine::open_with_file_system(config.clone(), files.clone()).unwrap();
        files.synced.get_or_init(|| Synced::open(dir.path()).unwrap());
        for (key, sync) in [(b"a", true), (b"b", false)] {
            let mut batch = LogBatch::default();
            batch.put(1, key.to_vec(), vec![7]).unwrap();
            engine.write(&mut batch, sync).unwrap();
        }
        let synced = || Synced::read(dir.path(), Queue::Append).unwrap().offset;
        let before = synced();
        files.failed.refuses_syncs.store(true, Ordering::Relaxed);
        files.close();
        drop(engine);
        assert!(files.check().is_err());
        assert_eq!(synced(), before);
        assert_eq!(Engine::open(config).unwrap().get(1, b"a"), Some(vec![7]));
    }

    #[test]
    fn only_a_panic_over_an_io_error_blames_the_disk() {
        assert_eq!(reported(Err(Error::from_raw_os_error(5))), Some(ErrorKind::Other));
        for kind in [ErrorKind::StorageFull, ErrorKind::QuotaExceeded] {
            let error = raft_engine::Error::Io(Error::new(kind, "pwrite"));
            assert_eq!(reported(Err(error)), Some(kind));
        }
        assert_eq!(reported(Err(raft_engine::Error::InvalidArgument("Io(".into()))), None);
    }
}
