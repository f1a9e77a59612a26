//! Opens copies of format 1 stores and replays their Raft logs.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv::engine::{Engine, EngineBatch, EngineError, EngineSnapshot};
use kv::ids::{NodeId, RangeId};
use kv::log::raft_engine::RaftEngineLog;
use kv::log::{INITIAL_INDEX, INITIAL_TERM, LogError, RaftLog};
use kv::range::bootstrap::{IdentError, read_ident};
use kv::range::state::RangeState;
use kv_fjall::FjallEngine;

use super::Report;
use crate::offline::rebuild_error::{Result, refuse, within};
use crate::offline::staging::{IDENTITY_FILE, copy_tree, lock_store};
use crate::real::os_rng;
use crate::setup::{Membership, StoreFile, StoreState};

/// Bytes of log entries applied in one batch.
const REPLAY_BYTES: u64 = 4 << 20;

/// A working copy of one node's store.
pub(super) struct OldStore {
    path: PathBuf,
    node: NodeId,
    membership: Membership,
    engine: FjallEngine,
    log: RaftEngineLog,
    /// fjall's lock on the original, which keeps its node from starting.
    _lock: File,
}

impl OldStore {
    /// Locks the store at `path`, copies it to `copy` and opens the copy.
    pub(super) fn open(path: &Path, copy: &Path) -> Result<OldStore> {
        if let Some(part) = ["data", "log"].into_iter().find(|part| !path.join(part).is_dir()) {
            return refuse(format!("the store has no {part} directory"));
        }
        let lock = lock_store(path)?;
        for part in ["data", "log", IDENTITY_FILE] {
            copy_tree(&path.join(part), &copy.join(part))?;
        }
        let engine = FjallEngine::open(copy.join("data"))?;
        match read_ident(&engine) {
            Err(IdentError::Format { found: 1 }) => {}
            Err(error) => return refuse(error.to_string()),
            Ok(None) => return refuse("the store holds no data"),
            Ok(Some(_)) => return refuse("the store needs no migration: start a node on it"),
        }
        let (node, membership) = match StoreFile::open(copy, &*os_rng()?)?.state().clone() {
            StoreState::Member(node, known) | StoreState::Founded(node, known) => (node, known),
            StoreState::Waiting => return refuse("the store belongs to no cluster"),
        };
        let log = RaftEngineLog::open(copy.join("log"))?;
        Ok(OldStore { path: path.to_owned(), node, membership, engine, log, _lock: lock })
    }

    /// Loads a replica and checks that its engine and log fit together.
    fn replica(&self, range: RangeId) -> Result<Replica<'_>> {
        let states = RangeState::load_all(&*self.engine.snapshot())?;
        let Some(state) = states.into_iter().find(|state| state.descriptor.id() == range) else {
            return Err(EngineError::Corrupt(format!("{range} is missing")).into());
        };
        let (last, durable) = match self.log.state(range)? {
            Some(log) => {
                ((self.log.term(range, log.last_index)?, log.last_index), log.durable_applied)
            }
            None => ((INITIAL_TERM, INITIAL_INDEX), 0),
        };
        let applied = state.applied.index;
        if applied < durable {
            let what = format!("{range} was durable through {durable} but holds only {applied}");
            return Err(EngineError::Corrupt(what).into());
        }
        if last.1 < applied {
            let what = format!("{range} ends at entry {}, but {applied} was applied", last.1);
            return Err(LogError::Corrupt(what).into());
        }
        Ok(Replica { store: self, state, last })
    }
}

struct Replica<'a> {
    store: &'a OldStore,
    state: RangeState,
    /// Term and index of the last log entry.
    last: (u64, u64),
}

impl Replica<'_> {
    /// Applies the rest of the log. Commands of format 1 are a subset of the current ones.
    fn replay(&mut self, report: &mut Report) -> Result<()> {
        let range = self.state.descriptor.id();
        let end = self.last.1 + 1;
        while self.state.applied.index + 1 < end {
            let mut batch = EngineBatch::default();
            let next = self.state.applied.index + 1;
            for entry in self.store.log.entries(range, next, end, REPLAY_BYTES)? {
                // A rejected command has no effect, and its proposer acknowledged nothing.
                let _outcome = self.state.apply(&entry, &mut batch, &|_| false)?;
                report.replayed_entries += 1;
            }
            self.store.engine.apply(batch)?;
        }
        if self.state.descriptor.generation != 1 {
            return refuse(format!("{range} was split, which no released format 1 binary does"));
        }
        Ok(())
    }
}

/// Checks that the stores are a majority of one cluster, and returns its membership.
pub(super) fn majority_membership(stores: &[OldStore]) -> Result<Membership> {
    let Some(first) = stores.first() else { return refuse("no store was given") };
    for (index, store) in stores.iter().enumerate() {
        for other in &stores[..index] {
            let both = format!("{} and {}", other.path.display(), store.path.display());
            if other.membership.cluster_id != store.membership.cluster_id {
                return refuse(format!("{both} belong to different clusters"));
            }
            if other.node == store.node {
                return refuse(format!("{both} are both stores of {}", store.node));
            }
        }
    }
    let nodes = first.membership.members.len();
    if stores.len() <= nodes / 2 {
        return refuse(format!(
            "the cluster has {nodes} nodes, and a minority of its stores can lack acknowledged \
             writes. Stop all nodes and give at least {} stores: meridian migrate-store OLD1 OLD2 \
             ... NEW",
            nodes / 2 + 1
        ));
    }
    Ok(first.membership.clone())
}

/// Returns an engine snapshot that holds the final state of `range`.
///
/// The replica with the most up-to-date log of a majority could win a Raft election, so its log
/// has every committed entry. As that leader would, this commits the entire log.
pub(super) fn recover_range(
    stores: &[OldStore],
    range: RangeId,
    report: &mut Report,
) -> Result<Arc<dyn EngineSnapshot>> {
    let mut replicas = Vec::new();
    for store in stores {
        replicas.push(store.replica(range).map_err(within(&store.path))?);
    }
    let best = replicas.into_iter().max_by_key(|replica| replica.last);
    let mut best = best.expect("a majority is not empty");
    best.replay(report).map_err(within(&best.store.path))?;
    Ok(best.store.engine.snapshot())
}
