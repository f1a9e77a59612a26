//! One group's part of the simulated log.

use std::collections::VecDeque;

use kv::log::group::initial;
use kv::log::{GroupState, GroupWrite};
use raft::eraftpb::Entry;

/// A group's state and entries in memory.
#[derive(Clone, Debug)]
pub(crate) struct MemGroup {
    pub(crate) state: GroupState,
    /// Contiguous entries after the truncation point.
    pub(crate) entries: VecDeque<Entry>,
}

impl Default for MemGroup {
    fn default() -> Self {
        Self { state: initial(), entries: VecDeque::new() }
    }
}

impl MemGroup {
    /// Makes the changes of a write that was checked.
    pub(crate) fn apply(&mut self, write: GroupWrite) {
        if let Some(reset) = write.reset {
            self.entries.clear();
            self.state.truncated = reset;
            self.state.last_index = reset.0;
        }
        if let Some(first) = write.entries.first() {
            self.entries.truncate((first.index - self.state.truncated.0 - 1) as usize);
            self.entries.extend(write.entries);
            self.state.last_index = self.state.truncated.0 + self.entries.len() as u64;
        }
        if let Some(hard_state) = write.hard_state {
            self.state.hard_state = hard_state;
        }
        if let Some(durable) = write.durable_applied {
            self.state.durable_applied = durable;
        }
        if let Some(floor) = write.replica_floor {
            self.state.replica_floor = floor;
        }
        while let Some(to) = write.truncate_to
            && self.state.truncated.0 < to
        {
            let entry = self.entries.pop_front().expect("truncations end at the last entry");
            self.state.truncated = (entry.index, entry.term);
        }
    }

    /// The entry at an index, if it is here.
    pub(crate) fn entry(&self, index: u64) -> Option<&Entry> {
        let at = index.checked_sub(self.state.truncated.0 + 1)?;
        self.entries.get(at as usize)
    }
}
