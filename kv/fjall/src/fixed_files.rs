//! The files that fjall writes only while it opens a store: its version and its options. They take
//! a few kilobytes, so a copy in memory serves both to verify and to repair them.

#![expect(clippy::disallowed_methods, reason = "the real engine's files are this module's subject")]

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use kv::pinned::shown;

use crate::manifest::{OPTIONS_KEYSPACE, read_if_present};

/// The files as they were when the store was opened.
pub(crate) struct FixedFiles(Vec<(PathBuf, Vec<u8>)>);

impl FixedFiles {
    /// Reads the files of the store that has just been opened in `dir`.
    pub(crate) fn read(dir: &Path) -> io::Result<FixedFiles> {
        let mut files = Vec::new();
        let mut paths = vec![dir.join("version"), dir.join(OPTIONS_KEYSPACE)];
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                for entry in fs::read_dir(path)? {
                    paths.push(entry?.path());
                }
            } else if let Some(bytes) = read_if_present(&path)? {
                files.push((path, bytes));
            }
        }
        Ok(FixedFiles(files))
    }

    /// Restores the files that have changed, and describes the last of them.
    pub(crate) fn repair(&self) -> io::Result<Option<String>> {
        let mut damage = None;
        for (path, bytes) in &self.0 {
            // fjall deletes replaced files of its options only when their last reader has ended.
            if read_if_present(path)?.is_some_and(|found| found != *bytes) {
                // In place, because fjall keeps its tables open.
                let mut file = File::options().write(true).open(path)?;
                file.write_all(bytes)?;
                file.set_len(bytes.len() as u64)?;
                file.sync_all()?;
                damage = Some(format!("{} was damaged, and is restored", shown(path)));
            }
        }
        Ok(damage)
    }
}
