//! The error of the commands that build new stores from stopped ones.

use std::io;
use std::path::{Path, PathBuf};

use kv::engine::EngineError;
use kv::log::LogError;
use kv::store::OpenError;

use crate::setup::SetupError;

/// Why a migration or a recovery failed. The old stores are unchanged, and no new store exists.
#[derive(Debug, thiserror::Error)]
pub enum RebuildError {
    /// The given stores cannot be used as requested.
    #[error("{0}")]
    Refused(String),
    /// A failure that concerns one directory.
    #[error("{}: {}", .0.display(), .1)]
    In(PathBuf, Box<RebuildError>),
    /// A descriptor or row cannot be converted.
    #[error("cannot convert {}: {}", .0, .1)]
    Convert(String, String),
    /// A store's replicas cannot be read.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// An engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A Raft log failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A store's identity file is unusable.
    #[error(transparent)]
    Setup(#[from] SetupError),
    /// A file operation failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub(crate) type Result<T> = std::result::Result<T, RebuildError>;

pub(crate) fn refuse<T>(reason: impl Into<String>) -> Result<T> {
    Err(RebuildError::Refused(reason.into()))
}

pub(crate) fn within<E: Into<RebuildError>>(directory: &Path) -> impl FnOnce(E) -> RebuildError {
    move |error| RebuildError::In(directory.to_owned(), Box::new(error.into()))
}
