//! Opens a stopped node's store for inspection.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv::engine::EngineError;
pub use kv::ids::RangeId;
pub use kv::inspect::{InspectError, StoreView};
use kv::log::LogError;
use kv::log::raft_engine::RaftEngineLog;
use kv_fjall::FjallEngine;
pub use txn::mvcc::describe;

/// An error opening a store for inspection.
#[derive(Debug, thiserror::Error)]
pub enum ViewError {
    /// The directory holds no store.
    #[error("{} holds no store", .0.display())]
    Missing(PathBuf),
    /// The engine cannot be opened, for example because its node is running.
    #[error("{0} (a running node locks its store)")]
    Engine(#[from] EngineError),
    /// The Raft log cannot be opened.
    #[error(transparent)]
    Log(#[from] LogError),
}

/// Opens a store. Torn writes are truncated, as at node startup.
pub fn open(directory: &Path) -> Result<StoreView, ViewError> {
    let (data, log) = (directory.join("data"), directory.join("log"));
    if !data.is_dir() || !log.is_dir() {
        return Err(ViewError::Missing(directory.to_owned()));
    }
    let engine = Arc::new(FjallEngine::open(data)?);
    Ok(StoreView::new(engine, Arc::new(RaftEngineLog::open(log)?)))
}
