//! Opens a stopped node's store for inspection.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv::engine::EngineError;
pub use kv::ids::RangeId;
pub use kv::inspect::{InspectError, StoreView};
use kv::log::LogError;
use kv::log::raft_engine::{RaftEngineLog, RaftEngineOptions};
use kv::pinned::PinnedPath;
use kv_fjall::{FjallEngine, FjallOptions};
pub use txn::mvcc::describe;

use crate::real::store_lock::pin_part;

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
    /// A directory cannot be opened.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Opens a store. Torn writes are truncated, as at node startup.
pub fn open(directory: &Path) -> Result<StoreView, ViewError> {
    if !directory.join("data").is_dir() || !directory.join("log").is_dir() {
        return Err(ViewError::Missing(directory.to_owned()));
    }
    let store = PinnedPath::from(directory.to_owned()).pin()?;
    let engine = FjallEngine::open_pinned(pin_part(&store, "data")?, &FjallOptions::default())?;
    let options = RaftEngineOptions::for_path(directory);
    let log = RaftEngineLog::open_pinned(pin_part(&store, "log")?, &options)?;
    Ok(StoreView::new(Arc::new(engine), Arc::new(log)))
}
