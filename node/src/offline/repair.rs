//! Repairs of a stopped node's store.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use kv::engine::{Engine, EngineError};
use kv::lineage::Lineage;
use kv::log::raft_engine::RaftEngineLog;
use kv::log::{LogError, RaftLog};
use kv::pinned::PinnedPath;
use kv::store::{LogReset, OpenError};
use kv_fjall::{FjallEngine, FjallOptions};

use crate::real::store_lock::pin_part;

/// Why a store was not repaired.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// The directory has no engine.
    #[error("{} holds no store", .0.display())]
    Missing(PathBuf),
    /// The log needs no repair.
    #[error("the Raft log is intact, and was left unchanged")]
    Intact,
    /// Other replicas rely on what this store has acknowledged.
    #[error(
        "{0} ranges of this store have replicas on other nodes, which rely on its log. Start the \
         node with an empty store instead, and decommission the old node. To reset the log anyway, \
         pass --force: this can lose acknowledged writes unless all other nodes are running and \
         up to date"
    )]
    Replicated(usize),
    /// The store's ranges cannot be read.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The engine failed, or its node is running.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The log failed for a reason other than damage.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A directory cannot be renamed or removed.
    #[error("cannot replace the log directory: {0}")]
    Io(#[from] io::Error),
}

/// Opens the engine, which locks the store, and returns the path for all further changes.
fn open_engine(store: &Path) -> Result<(FjallEngine, PinnedPath), RepairError> {
    if !store.join("data").is_dir() {
        return Err(RepairError::Missing(store.to_owned()));
    }
    let store = PinnedPath::from(store.to_owned()).pin().map_err(EngineError::from)?;
    let data = pin_part(&store, "data").map_err(EngineError::from)?;
    Ok((FjallEngine::open_pinned(data, &FjallOptions::default())?, store))
}

/// Replaces a damaged Raft log by an empty one that starts at the engine's state. Returns the
/// directory that now holds the old log. An interrupted reset can be repeated.
#[kv::boxed]
pub async fn reset_log(store: &Path, force: bool) -> Result<PathBuf, RepairError> {
    // Holds the store's lock until the end.
    let (engine, store) = open_engine(store)?;
    let reset = LogReset::load(&engine)?;
    let current = store.join("log");
    let new = store.join("log.new");
    match RaftEngineLog::open(&current).and_then(|log| reset.verify(&log)) {
        Ok(()) => return Err(RepairError::Intact),
        Err(error @ (LogError::Io(_) | LogError::Full(_))) if !force => return Err(error.into()),
        Err(_) => {}
    }
    if reset.replicated_ranges() > 0 && !force {
        return Err(RepairError::Replicated(reset.replicated_ranges()));
    }
    engine.sync().await?;
    if new.exists() {
        fs::remove_dir_all(&new)?;
    }
    RaftEngineLog::open(&new)?.write(reset.batch(), true).await?;
    let mut names = (1_u64..).map(|number| store.join(format!("log.damaged.{number}")));
    let kept = names.find(|path| !path.exists()).expect("the numbers do not run out");
    fs::rename(&current, &kept)?;
    fs::rename(&new, &current)?;
    File::open(&store)?.sync_all()?;
    Ok(kept.name().to_owned())
}

/// Makes peers accept an outdated store, for a cluster that was restored entirely from snapshots.
#[kv::boxed]
pub async fn accept_outdated(store: &Path) -> Result<(), RepairError> {
    let (engine, _) = open_engine(store)?;
    kv::range::bootstrap::read_ident(&engine).map_err(OpenError::from)?.ok_or(OpenError::Empty)?;
    engine.apply(Lineage::load(&*engine.snapshot())?.override_batch())?;
    Ok(engine.sync().await?)
}
