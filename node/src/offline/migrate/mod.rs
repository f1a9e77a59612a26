//! Offline conversion of a stopped cluster from store format 1.
//!
//! Format 1 differs from later formats only in the encoding of table keys. Converting a key needs
//! its table's descriptor, which is in another range, so a replica cannot be converted on its own.
//! The migration instead recovers the cluster's committed state from a majority of its stores
//! (`source`, `committed`) and writes it as the initial state of a new cluster (`target`).
//!
//! Opening an engine or a log modifies its files, so all work happens on copies in a staging
//! directory (`offline::staging`). One rename publishes the result.

mod committed;
mod source;
mod target;

use std::path::{Path, PathBuf};

use crate::offline::rebuild_error::{Result, within};
use crate::offline::staging::{Staging, find_stores};
use committed::CommittedState;
use source::OldStore;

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
        paths.extend(find_stores(path).map_err(within(path))?);
    }
    let staging = Staging::create(new, old, "migration").map_err(within(new))?;
    let mut stores = Vec::new();
    for (index, path) in paths.iter().enumerate() {
        let store = OldStore::open(path, &staging.scratch(&format!("old{index}")));
        stores.push(store.map_err(within(path))?);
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
    staging.publish().map_err(within(new))?;
    Ok(report)
}
