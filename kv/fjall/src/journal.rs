//! Syncs fjall's journal through a separate file descriptor.
//!
//! fjall holds its journal lock during its own fsync, which would make every batch wait for the
//! disk. Syncing the newest journal is enough: fjall syncs a journal before it creates the next.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Mutex;

use kv::engine::EngineError;
use kv::pinned::shown;

use crate::repair::journals;

/// The number and descriptor of the newest journal. The descriptor stays open between syncs,
/// because Linux reports a write-back error to each descriptor that was open when it occurred.
#[derive(Default)]
pub(crate) struct JournalSync(Mutex<Option<(u64, File)>>);

impl JournalSync {
    /// Calls `fsync` on the newest journal in `dir`. The caller has written out fjall's buffer.
    pub(crate) fn sync(
        &self,
        dir: &Path,
        fsync: impl FnOnce(&File) -> io::Result<()>,
    ) -> Result<(), EngineError> {
        let mut open = self.0.lock().expect("lock poisoned");
        let missing = || EngineError::Io(format!("{} has no journal", shown(dir)));
        let (newest, path) = journals(dir)?.pop().ok_or_else(missing)?;
        let file = match open.take() {
            Some((number, file)) if number == newest => file,
            _ => match File::options().write(true).open(path) {
                // fjall has sealed, flushed and deleted it since the directory was listed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                file => file?,
            },
        };
        let (_, file) = open.insert((newest, file));
        Ok(fsync(file)?)
    }
}
