//! The rules that every implementation of the log applies to one group's writes.

use raft::eraftpb::HardState;

use super::{GroupState, GroupWrite, INITIAL_INDEX, INITIAL_TERM, LogError};
use crate::ids::RangeId;

/// The state of a group of which nothing was written yet.
pub fn initial() -> GroupState {
    GroupState {
        hard_state: HardState::default(),
        truncated: (INITIAL_INDEX, INITIAL_TERM),
        last_index: INITIAL_INDEX,
        durable_applied: 0,
        replica_floor: 0,
    }
}

/// Returns the state that survives a group's removal, if any.
pub fn removed(state: Option<&GroupState>, write: &GroupWrite) -> Option<GroupState> {
    let before = state.map_or(0, |state| state.replica_floor);
    let replica_floor = write.replica_floor.unwrap_or(before);
    (replica_floor > 0).then(|| GroupState { replica_floor, ..initial() })
}

/// Refuses a write that breaks a rule of the interface, given the state before it.
pub fn check(
    range: RangeId,
    state: Option<&GroupState>,
    write: &GroupWrite,
) -> Result<(), LogError> {
    let refuse = |reason| Err(LogError::Refused { range, reason });
    let floor = state.map_or(0, |state| state.replica_floor);
    if write.replica_floor.is_some_and(|to| to < floor) {
        return refuse("the replica ID floor must not decrease");
    }
    if write.remove {
        let alone = write.entries.is_empty()
            && write.reset.is_none()
            && write.hard_state.is_none()
            && write.durable_applied.is_none()
            && write.truncate_to.is_none();
        return if alone { Ok(()) } else { refuse("a removal with other changes") };
    }
    let state = state.cloned().unwrap_or_else(initial);
    let (truncated, mut last) = match write.reset {
        Some((index, _)) => (index, index),
        None => (state.truncated.0, state.last_index),
    };
    if let Some(first) = write.entries.first() {
        if first.index <= truncated {
            return refuse("an entry below the truncation point");
        }
        if first.index > last + 1 {
            return refuse("a hole before the first entry");
        }
        if (first.index..).zip(&write.entries).any(|(index, entry)| entry.index != index) {
            return refuse("entries that are not contiguous");
        }
        last = write.entries[write.entries.len() - 1].index;
    }
    match write.truncate_to {
        Some(to) if to > last => refuse("a truncation beyond the last entry"),
        // Truncate only durable entries (LOG-4). Those covered by a snapshot are always durable.
        Some(to)
            if to > truncated && to > write.durable_applied.unwrap_or(state.durable_applied) =>
        {
            refuse("a truncation beyond the durable applied index")
        }
        _ => Ok(()),
    }
}
