//! A state of the tree that owns its memtables and tables.
//!
//! fjall's snapshots find their state in a history that is trimmed only from its oldest end. One long
//! scan would thus keep every memtable that is written meanwhile. The engine opens none of them, so
//! the history may always be trimmed to the present.
//!
//! - FJALL-VIEW-1. A view is captured while no batch is applied. Flushes and compactions then change
//!   where entries lie, but not which of them count.

use std::collections::VecDeque;
use std::ops::{Bound, Range};
use std::sync::{Arc, Weak};

use fjall::{AbstractTree, Keyspace};
use lsm_tree::{Memtable, MemtableId, SeqNo, Slice};
use smallvec::smallvec;

use crate::scan::{Memtables, Sources};
use crate::state::{Entries, LatestState, State};
use crate::unflushed::UnflushedKeys;

/// More memtables than fjall lets wait for a flush, and the active one.
const MEMTABLES_KNOWN: usize = 8;

/// The latest memtables that were active at a capture. lsm-tree gives no access to a sealed one.
#[derive(Default)]
pub(crate) struct KnownMemtables(VecDeque<(MemtableId, Weak<Memtable>)>);

impl KnownMemtables {
    /// Returns the active memtable and the sealed ones, newest first, unless one of those is unknown.
    fn unflushed(&mut self, space: &Keyspace) -> Option<Memtables> {
        let tree = &space.tree;
        loop {
            let active = tree.active_memtable();
            if self.0.front().is_none_or(|(id, _)| *id != active.id()) {
                self.0.truncate(MEMTABLES_KNOWN - 1);
                self.0.push_front((active.id(), Arc::downgrade(&active)));
            }
            let sealed = tree.sealed_memtable_count();
            if sealed == 0 {
                return Some(smallvec![active]);
            }
            // After a rotation the count would reach a flushed memtable, whose entries an ingestion
            // may have replaced.
            if tree.active_memtable().id() == active.id() {
                let at = |age: usize| {
                    let (id, memtable) = self.0.get(age)?;
                    memtable.upgrade().filter(|_| *id + age as u64 == active.id())
                };
                return (0..=sealed).map(at).collect();
            }
        }
    }
}

pub(crate) struct View {
    /// `None` while a memtable that no capture has seen awaits its flush, as after a restart.
    pub(crate) sources: Option<Sources>,
    state: Arc<State>,
    seqno: SeqNo,
}

impl View {
    /// Captures the entries below `seqno`, which is the visible sequence number (FJALL-VIEW-1).
    pub(crate) fn capture(
        space: &Keyspace,
        seqno: SeqNo,
        known: &mut KnownMemtables,
        latest: &LatestState,
    ) -> View {
        // The tables are read second, so they have any memtable that a flush has removed meanwhile.
        let memtables = known.unflushed(space);
        let state = latest.get(space);
        let sources = memtables.and_then(|it| Sources::capture(space, it, state.clone(), seqno));
        View { sources, state, seqno }
    }

    pub(crate) fn get(
        &self,
        key: &[u8],
        unflushed: Option<&UnflushedKeys>,
    ) -> lsm_tree::Result<Option<Slice>> {
        let found = match &self.sources {
            Some(sources) => {
                sources.newest(key, unflushed)?.filter(|entry| !entry.key.is_tombstone())
            }
            None => {
                let only = Bound::Included(Slice::from(key));
                (self.state.entries)((only.clone(), only), self.seqno).next().transpose()?
            }
        };
        Ok(found.map(|entry| entry.value))
    }

    pub(crate) fn range(&self, span: Range<&[u8]>) -> Entries {
        let bounds = (Bound::Included(span.start.into()), Bound::Excluded(span.end.into()));
        (self.state.entries)(bounds, self.seqno)
    }
}
