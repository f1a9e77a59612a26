//! The log's files: raft-engine's own, with zeros written ahead of small appends.
//!
//! raft-engine reserves room by `fallocate`. The first write to each such block changes the file's extents, so its `fdatasync` writes
//! metadata too, and takes up to twice as long. Zeros that were written before leave it the data alone, as in PostgreSQL's WAL.
//!
//! - Z1. Zeros go only into reserved room behind all that was written, which reads as zeros anyway: no crash can tell the difference.

use std::io::{Result, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;

use raft_engine::env::{DefaultFileSystem, FileSystem, Permission, WriteExt};

/// Zeros are written page by page: a larger write makes the kernel cache them in larger pieces, which each sync then goes through.
const PAGE: usize = 4 << 10;
/// So many bytes at a time. A single sync waits for them.
const AHEAD_BYTES: usize = 256 << 10;
/// A larger append gains less than it costs to write its bytes twice.
const SMALL_BYTES: usize = 32 << 10;

/// See the module.
pub(super) struct Files;

/// Appends to one of them.
pub(super) struct Appender {
    file: <DefaultFileSystem as FileSystem>::Writer,
    /// What was reserved and never written: from where, and up to where.
    fresh: (usize, usize),
}

impl Write for Appender {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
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
        self.file.write(bytes)
    }

    fn flush(&mut self) -> Result<()> {
        self.file.flush()
    }
}

impl Appender {
    fn zero(&mut self, until: usize) -> Result<()> {
        let (at, until) = (&mut self.fresh.0, until.min(self.fresh.1));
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
        self.file.allocate(offset, size)?;
        self.fresh = (offset, offset + size);
        Ok(())
    }
}

impl FileSystem for Files {
    type Handle = <DefaultFileSystem as FileSystem>::Handle;
    type Reader = <DefaultFileSystem as FileSystem>::Reader;
    type Writer = Appender;

    fn create<P: AsRef<Path>>(&self, path: P) -> Result<Self::Handle> {
        DefaultFileSystem.create(path)
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> Result<Self::Handle> {
        DefaultFileSystem.open(path, permission)
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> Result<()> {
        DefaultFileSystem.delete(path)
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> Result<()> {
        DefaultFileSystem.rename(from, to)
    }

    fn new_reader(&self, handle: Arc<Self::Handle>) -> Result<Self::Reader> {
        DefaultFileSystem.new_reader(handle)
    }

    fn new_writer(&self, handle: Arc<Self::Handle>) -> Result<Appender> {
        Ok(Appender { file: DefaultFileSystem.new_writer(handle)?, fresh: (0, 0) })
    }
}
