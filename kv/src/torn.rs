//! Truncates torn file tails after a power loss, for the on-disk engine and log.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the files of the two real stores are repaired before they are opened"
)]

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;

/// Locks a store's lock file, if it exists, so that active writes are not mistaken for a torn tail.
pub(crate) fn lock(path: &Path) -> io::Result<Option<File>> {
    match OpenOptions::new().read(true).write(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
        Ok(file) => match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(error) => {
                Err(io::Error::other(format!("the store of {} is in use: {error}", path.display())))
            }
        },
    }
}

/// Durably truncates a file containing `bytes` to length `valid`. First syncs the tail to a `.torn`
/// file, replacing any earlier one.
pub(crate) fn cut(path: &Path, bytes: &[u8], valid: usize) -> io::Result<()> {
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
        file = %path.display(),
        copy = %copy.display(),
        valid,
        cut = end - valid,
        "truncated a torn tail of unsynced records, as expected after a power loss"
    );
    Ok(())
}

/// Rewrites and syncs a file whose contents may be only in the page cache. After a failed sync,
/// Linux marks such pages clean, so another sync alone would not write them.
pub(crate) fn rewrite_and_sync(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).open(path)?;
    file.write_all(&bytes[..end_of_data(bytes)])?;
    file.sync_all()?;
    match path.parent() {
        Some(dir) => File::open(dir)?.sync_all(),
        None => Ok(()),
    }
}

/// Length without the zeros at the end. By blocks, since the files are mostly pre-allocated zeros.
pub(crate) fn end_of_data(bytes: &[u8]) -> usize {
    const ZEROS: [u8; 4096] = [0; 4096];
    let block = bytes.chunks(ZEROS.len()).rposition(|block| block != &ZEROS[..block.len()]);
    let Some(start) = block.map(|block| block * ZEROS.len()) else { return 0 };
    let block = &bytes[start..bytes.len().min(start + ZEROS.len())];
    start + block.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1)
}
