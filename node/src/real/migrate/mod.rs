//! Offline conversion of a stopped cluster from store format 1.
//!
//! Format 1 differs from later formats only in the encoding of table keys. Converting a key needs
//! its table's descriptor, which is in another range, so a replica cannot be converted on its own.
//! The migration instead recovers the cluster's committed state from a majority of its stores
//! (`source`, `committed`) and writes it as the initial state of a new cluster (`target`).
//!
//! Opening an engine or a log modifies its files, so all work happens on copies in a staging
//! directory (`real::staging`). One rename publishes the result.

mod committed;
mod source;
mod target;

use std::io;
use std::path::{Path, PathBuf};

use kv::engine::EngineError;
use kv::log::LogError;
use sql::error::SqlError;

use crate::real::setup::SetupError;
use crate::real::staging::{Staging, find_stores};
use committed::CommittedState;
use source::OldStore;

/// Why a migration failed. The old stores are unchanged, and no new store exists.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// The given directories cannot be used.
    #[error("{0}")]
    Refused(String),
    /// A failure that concerns one directory.
    #[error("{}: {}", .0.display(), .1)]
    In(PathBuf, Box<MigrateError>),
    /// A descriptor or row cannot be converted.
    #[error("cannot convert {}: {}", .0, .1)]
    Convert(String, String),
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

impl MigrateError {
    fn within(self, directory: &Path) -> Self {
        MigrateError::In(directory.to_owned(), Box::new(self))
    }

    fn convert(what: String, error: &SqlError) -> Self {
        MigrateError::Convert(what, error.message.clone())
    }
}

type Result<T> = std::result::Result<T, MigrateError>;

fn refuse<T>(reason: impl Into<String>) -> Result<T> {
    Err(MigrateError::Refused(reason.into()))
}

/// What a migration did.
#[derive(Debug, Default)]
pub struct Report {
    /// Raft log entries that the old engines had not applied.
    pub replayed_entries: u64,
    /// Intents of committed transactions, which were kept.
    pub committed_intents: u64,
    /// Intents of other transactions, which were discarded.
    pub discarded_intents: u64,
    /// Tables written.
    pub tables: u64,
    /// Rows written.
    pub rows: u64,
    /// Each new store, with the RPC address of its node.
    pub stores: Vec<(PathBuf, String)>,
}

/// Converts a cluster. Each of `old` is a store or a directory of stores.
///
/// If `old` is the store of a single-node cluster, `new` becomes a store. Otherwise `new` receives
/// one store per node, named as `meridian demo` names them.
#[kv::boxed]
pub async fn migrate(old: &[PathBuf], new: &Path) -> Result<Report> {
    let mut paths = Vec::new();
    for path in old {
        paths.extend(find_stores(path).map_err(|error| MigrateError::Io(error).within(path))?);
    }
    let staging = Staging::create(new, old, "migration")
        .map_err(|error| MigrateError::Io(error).within(new))?;
    let mut stores = Vec::new();
    for (index, path) in paths.iter().enumerate() {
        let store = OldStore::open(path, &staging.scratch(&format!("old{index}")));
        stores.push(store.map_err(|error| error.within(path))?);
    }
    let membership = source::majority_membership(&stores)?;

    let mut report = Report::default();
    let state = CommittedState::recover(&stores, &mut report)?;
    let engine = staging.scratch("engine");
    let cluster_id = target::write_engine(&engine, &state, &membership, &mut report).await?;
    drop(state);

    let is_single_store = membership.members.len() == 1 && paths == old;
    let place = |root: &Path, node: kv::ids::NodeId| match is_single_store {
        true => root.to_owned(),
        false => root.join(node.to_string()),
    };
    for (node, member) in &membership.members {
        report.stores.push((place(new, *node), member.address.to_string()));
    }
    let output = staging.output();
    target::write_stores(&engine, cluster_id, membership, |node| place(&output, node)).await?;
    staging.publish().map_err(|error| MigrateError::Io(error).within(new))?;
    Ok(report)
}
