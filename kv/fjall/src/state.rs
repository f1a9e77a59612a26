//! Keeps the tree's latest set of memtables and tables for the views.
//!
//! lsm-tree hands that out only under its exclusive lock. A compaction shares the lock while it chooses
//! and opens its tables, so a view that took it for each batch would make all requests wait.

use std::ops::{Bound, Range};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use fjall::{AbstractTree, Keyspace};
use lsm_tree::{InternalValue, MemtableId, SeqNo, Slice, Table, Tree};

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
pub(crate) struct LatestState(Mutex<Option<(Identity, Arc<State>)>>);

fn identity(space: &Keyspace) -> Identity {
    (space.tree.current_version().id(), space.tree.active_memtable().id())
}

impl LatestState {
    fn kept(&self) -> MutexGuard<'_, Option<(Identity, Arc<State>)>> {
        self.0.lock().expect("lock poisoned")
    }

    pub(crate) fn get(&self, space: &Keyspace) -> Arc<State> {
        // The state is read second, so it is never older than the identity that it is kept under.
        let now = identity(space);
        if let Some((_, state)) = self.kept().as_ref().filter(|(kept, _)| *kept == now) {
            return state.clone();
        }
        let state = Arc::new(State::latest(space));
        let replaced = self.kept().replace((now, state.clone()));
        drop(replaced);
        state
    }

    /// Releases the memtables and tables that only an outdated state owns.
    pub(crate) fn forget_outdated(&self, space: &Keyspace) {
        let now = identity(space);
        let outdated = self.kept().take_if(|(kept, _)| *kept != now);
        // Freeing a memtable takes long, so that happens without the lock.
        drop(outdated);
    }
}
