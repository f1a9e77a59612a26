//! The queue of table files in which a read or a compaction may have met a damaged block. fjall's
//! errors do not name the file.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::{Mutex, MutexGuard};

use fjall::{AbstractTree, Keyspace};
use kv::engine::EngineError;
use lsm_tree::{Table, TableId};

use crate::error::failure;

/// The suspect tables of a keyspace.
pub(crate) struct Suspects {
    space: Keyspace,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The likeliest first.
    tables: VecDeque<TableId>,
    /// A compaction has failed, and no damage has been found since.
    is_blocked: bool,
}

impl Suspects {
    pub(crate) fn new(space: &Keyspace) -> Self {
        Suspects { space: space.clone(), state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }

    /// Converts the error of a read from `first` through `last`.
    pub(crate) fn read_failed(
        &self,
        error: fjall::Error,
        first: &[u8],
        last: &[u8],
    ) -> EngineError {
        self.suspect(error, (Bound::Included(first), Bound::Included(last)))
    }

    /// Converts the error of a compaction, which may have read any table.
    pub(crate) fn compaction_failed(&self, error: fjall::Error) -> EngineError {
        let error = self.suspect(error, (Bound::Unbounded, Bound::Unbounded));
        self.state().is_blocked |= error.is_confined();
        error
    }

    fn suspect(&self, error: fjall::Error, keys: (Bound<&[u8]>, Bound<&[u8]>)) -> EngineError {
        let what = match failure(error) {
            EngineError::Corrupt(what) => what,
            other => return other,
        };
        let version = self.space.tree.current_version();
        let overlaps = |table: &&Table| table.metadata.key_range.overlaps_with_bounds(&keys);
        let mut tables: VecDeque<_> =
            version.iter_tables().filter(overlaps).map(Table::id).collect();
        let added: BTreeSet<TableId> = tables.iter().copied().collect();
        let mut state = self.state();
        tables.extend(state.tables.iter().filter(|table| !added.contains(table)));
        state.tables = tables;
        EngineError::Unreadable(what)
    }

    /// Removes and returns the likeliest table that is still in use.
    pub(crate) fn take(&self) -> Option<Table> {
        let version = self.space.tree.current_version();
        let mut state = self.state();
        let mut ids = std::iter::from_fn(|| state.tables.pop_front());
        ids.find_map(|id| version.iter_tables().find(|table| table.id() == id).cloned())
    }

    /// Lets compactions try again after a repair.
    pub(crate) fn repaired(&self) {
        self.state().is_blocked = false;
    }

    /// Returns true while a compaction would only fail again.
    pub(crate) fn blocks_compaction(&self) -> bool {
        let mut state = self.state();
        state.is_blocked &= !state.tables.is_empty();
        state.is_blocked
    }
}
