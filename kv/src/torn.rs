//! Truncates torn file tails after a power loss, for the on-disk engine and log.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the files of the two real stores are repaired before they are opened"
)]

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::unistd::{Whence, lseek};

use crate::pinned::shown;

/// A child that another thread is spawning shares the locks of a closed store for a moment.
const LOCK_PATIENCE: Duration = Duration::from_millis(500);

/// A locked file.
pub struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing alone would leave the lock with such a child.
        let _ = self.0.unlock();
    }
}

/// Locks a store's lock file, if it exists, so that active writes are not mistaken for a torn tail.
pub fn lock(path: &Path) -> io::Result<Option<Lock>> {
    let file = match OpenOptions::new().read(true).write(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let begun = Instant::now();
    while let Err(error) = file.try_lock() {
        if begun.elapsed() > LOCK_PATIENCE {
            let path = shown(path);
            return Err(io::Error::other(format!("the store of {path} is in use: {error}")));
        }
        std::thread::sleep(LOCK_PATIENCE / 100);
    }
    Ok(Some(Lock(file)))
}

/// Reads a file that nothing writes, without the hole at its end. A new journal is a hole of 64 MiB.
pub fn read_sparse(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let mut end = 0;
    loop {
        let data = lseek(&file, end, Whence::SeekData);
        match data.and_then(|data| lseek(&file, data, Whence::SeekHole)) {
            Ok(hole) if hole > end => end = hole,
            Err(Errno::ENXIO) => break,
            // The file system does not report holes.
            _ => return std::fs::read(path),
        }
    }
    let mut bytes = vec![0; end as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

/// Durably truncates a file containing `bytes` to length `valid`. First syncs the tail to a `.torn`
/// file, replacing any earlier one.
pub fn cut(path: &Path, bytes: &[u8], valid: usize) -> io::Result<()> {
    let end = valid + end_of_data(&bytes[valid..]);
    let copy = path.with_extension("torn");
    let mut kept = File::create(&copy)?;
    kept.write_all(&bytes[valid..end])?;
    kept.sync_all()?;
    let file = OpenOptions::new().write(true).open(path)?;
    file.set_len(valid as u64)?;
    file.sync_all()?;
    if let Some(dir) = path.parent() {
        File::open(dir)?.sync_all()?;
    }
    tracing::warn!(
        file = %shown(path),
        copy = %shown(&copy),
        valid,
        cut = end - valid,
        "truncated a torn tail of unsynced records, as expected after a power loss"
    );
    Ok(())
}

/// Rewrites and syncs a file whose contents may be only in the page cache. After a failed sync,
/// Linux marks such pages clean, so another sync alone would not write them. The first `synced`
/// bytes are known to be durable.
pub fn rewrite_and_sync(path: &Path, bytes: &[u8], synced: usize) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    file.write_all_at(bytes.get(synced..end_of_data(bytes)).unwrap_or_default(), synced as u64)?;
    file.sync_all()?;
    match path.parent() {
        Some(dir) => File::open(dir)?.sync_all(),
        None => Ok(()),
    }
}

/// Length without the zeros at the end. By blocks, since the files are mostly pre-allocated zeros.
pub fn end_of_data(bytes: &[u8]) -> usize {
    const ZEROS: [u8; 4096] = [0; 4096];
    let block = bytes.chunks(ZEROS.len()).rposition(|block| block != &ZEROS[..block.len()]);
    let Some(start) = block.map(|block| block * ZEROS.len()) else { return 0 };
    let block = &bytes[start..bytes.len().min(start + ZEROS.len())];
    start + block.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1)
}
