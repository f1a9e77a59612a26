//! Keeps the tree's latest set of memtables and tables for the views.
//!
//! lsm-tree hands that out only under its exclusive lock. A compaction shares the lock while it chooses
//! and opens its tables, so a view that took it for each batch would make all requests wait.
//!
//! - FJALL-STATE-1. An outdated state stays until a background thread releases it. Freeing a full
//!   memtable or deleting a compaction's inputs takes long. The last owner would otherwise be a request,
//!   or the tree's history, which is trimmed under the lock that all requests need.

use std::ops::{Bound, Range};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use fjall::{AbstractTree, Database, Keyspace};
use lsm_tree::{InternalValue, MemtableId, SeqNo, Slice, Table, Tree};

use crate::reclaim::delete_obsolete;

pub(crate) type Bounds = (Bound<Slice>, Bound<Slice>);
pub(crate) type Entries =
    Box<dyn DoubleEndedIterator<Item = lsm_tree::Result<InternalValue>> + Send>;
/// Returns the tables of each sorted run that overlap a span, the last one first.
type Runs = dyn Fn(&Range<Bytes>) -> Vec<Vec<Table>> + Send + Sync;
/// Returns a key's newest entry in the tables below a sequence number, given its hash for the filters.
type Lookup = dyn Fn(&[u8], u64, SeqNo) -> lsm_tree::Result<Option<InternalValue>> + Send + Sync;
/// The numbers of the version and of the active memtable. Each new state raises one of them.
type Identity = (u64, MemtableId);

/// Closures, because lsm-tree exports neither the type of a state nor that of its version.
pub(crate) struct State {
    /// Reads the entries below a sequence number.
    pub(crate) entries: Box<dyn Fn(Bounds, SeqNo) -> Entries + Send + Sync>,
    pub(crate) runs: Box<Runs>,
    pub(crate) lookup: Box<Lookup>,
}

impl State {
    fn latest(space: &Keyspace) -> State {
        let all = space.tree.get_version_history_lock().latest_version();
        let version = space.tree.current_version();
        let same = version.clone();
        State {
            entries: Box::new(move |bounds, seqno| {
                Box::new(Tree::create_internal_range::<Slice, _>(all.clone(), &bounds, seqno, None))
            }),
            runs: Box::new(move |span| {
                let runs = version.iter_levels().flat_map(|level| level.iter());
                runs.map(|run| overlapping(run, span)).filter(|tables| !tables.is_empty()).collect()
            }),
            lookup: Box::new(move |key, hash, seqno| {
                let runs = same.iter_levels().flat_map(|it| it.iter());
                let mut tables = runs.filter_map(|run| run.get_for_key(key));
                tables.find_map(|table| table.get(key, seqno, hash).transpose()).transpose()
            }),
        }
    }
}

fn overlapping(run: &[Table], span: &Range<Bytes>) -> Vec<Table> {
    let run = &run[run.partition_point(|it| it.metadata.key_range.max()[..] < span.start[..])..];
    let run = &run[..run.partition_point(|it| it.metadata.key_range.min()[..] < span.end[..])];
    run.iter().rev().cloned().collect()
}

#[derive(Default)]
pub(crate) struct LatestState(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    latest: Option<(Identity, Arc<State>)>,
    /// They stay here until no view uses them (FJALL-STATE-1).
    outdated: Vec<Arc<State>>,
}

fn identity(space: &Keyspace) -> Identity {
    (space.tree.current_version().id(), space.tree.active_memtable().id())
}

impl LatestState {
    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.0.lock().expect("lock poisoned")
    }

    pub(crate) fn get(&self, space: &Keyspace) -> Arc<State> {
        // The state is read second, so it is never older than the identity that it is kept under.
        let now = identity(space);
        if let Some((_, state)) = self.kept().latest.as_ref().filter(|(kept, _)| *kept == now) {
            return state.clone();
        }
        let state = Arc::new(State::latest(space));
        let Kept { latest, outdated } = &mut *self.kept();
        outdated.extend(latest.replace((now, state.clone())).map(|(_, replaced)| replaced));
        state
    }

    /// Frees the memtables and deletes the tables that only outdated states own. This takes long.
    pub(crate) fn release(&self, db: &Database, space: &Keyspace) -> fjall::Result<()> {
        let now = identity(space);
        let unused: Vec<_> = {
            let Kept { latest, outdated } = &mut *self.kept();
            outdated.extend(latest.take_if(|(kept, _)| *kept != now).map(|(_, state)| state));
            outdated.extract_if(.., |state| Arc::strong_count(state) == 1).collect()
        };
        // The tree's history goes first, so that it is not the last owner (FJALL-STATE-1).
        let trimmed = delete_obsolete(db, space);
        drop(unused);
        trimmed
    }
}

#[cfg(test)]
mod tests {
    use fjall::KeyspaceCreateOptions;

    use super::*;
    use crate::compactor::idle_strategy;

    #[test]
    fn neither_the_history_nor_a_view_frees_a_flushed_memtable() {
        let dir = tempfile::tempdir().unwrap();
        let db = Database::builder(dir.path()).open().unwrap();
        let options = || KeyspaceCreateOptions::default().compaction_strategy(idle_strategy());
        let (space, states) = (db.keyspace("test", options).unwrap(), LatestState::default());
        for is_viewed in [false, true] {
            space.insert("key", "value").unwrap();
            let memtable = Arc::downgrade(&space.tree.active_memtable());
            let view = is_viewed.then_some(states.get(&space));
            space.tree.flush_active_memtable(0).unwrap();
            states.get(&space);
            delete_obsolete(&db, &space).unwrap();
            if is_viewed {
                states.release(&db, &space).unwrap();
            }
            drop(view);
            assert_eq!(memtable.strong_count(), 1);
            states.release(&db, &space).unwrap();
            assert_eq!(memtable.strong_count(), 0);
        }
    }
}
