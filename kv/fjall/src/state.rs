//! Keeps the tree's latest set of memtables and tables for the views.
//!
//! lsm-tree hands that out only under its exclusive lock. A compaction shares the lock while it chooses
//! and opens its tables, so a view that took it for each batch would make all requests wait.

use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard};

use fjall::{AbstractTree, Keyspace};
use lsm_tree::{InternalValue, MemtableId, SeqNo, Slice, Tree};

pub(crate) type Bounds = (Bound<Slice>, Bound<Slice>);
pub(crate) type Entries =
    Box<dyn DoubleEndedIterator<Item = lsm_tree::Result<InternalValue>> + Send>;
/// Reads the entries below a sequence number. A closure, because lsm-tree does not export the type.
pub(crate) type State = Arc<dyn Fn(Bounds, SeqNo) -> Entries + Send + Sync>;
/// The numbers of the version and of the active memtable. Each new state raises one of them.
type Identity = (u64, MemtableId);

#[derive(Default)]
pub(crate) struct LatestState(Mutex<Option<(Identity, State)>>);

fn identity(space: &Keyspace) -> Identity {
    (space.tree.current_version().id(), space.tree.active_memtable().id())
}

impl LatestState {
    fn kept(&self) -> MutexGuard<'_, Option<(Identity, State)>> {
        self.0.lock().expect("lock poisoned")
    }

    pub(crate) fn get(&self, space: &Keyspace) -> State {
        // The state is read second, so it is never older than the identity that it is kept under.
        let now = identity(space);
        if let Some((_, state)) = self.kept().as_ref().filter(|(kept, _)| *kept == now) {
            return state.clone();
        }
        let latest = space.tree.get_version_history_lock().latest_version();
        let state: State = Arc::new(move |bounds, seqno| {
            Box::new(Tree::create_internal_range::<Slice, _>(latest.clone(), &bounds, seqno, None))
        });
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
