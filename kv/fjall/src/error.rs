//! Classifies the errors of fjall and lsm-tree.

use fjall::{Error, LsmError};
use kv::engine::EngineError;

pub(crate) fn failure(error: impl Into<Error>) -> EngineError {
    match error.into() {
        Error::Io(error) | Error::Storage(LsmError::Io(error)) => error.into(),
        error @ (Error::Poisoned | Error::KeyspaceDeleted | Error::Locked) => {
            EngineError::Io(format!("{error:?}"))
        }
        // Checksums, headers, tags, compression: the bytes are not those that were written.
        other => EngineError::Corrupt(format!("{other:?}")),
    }
}
