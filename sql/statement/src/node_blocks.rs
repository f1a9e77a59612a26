//! The blocks of sequence values that a node's sessions share under `sequence_node_cache`.
//!
//! Other nodes' reservations do not void a block. `setval` and ALTER SEQUENCE do, which shows as a
//! different mark of the stored state (S2 of `sql_schema::sequence`).
//!
//! - C1. A value is issued only within [`TRUSTED`] of the start of a request that found the block's
//!   mark, or to the caller who made that request.
//! - C2. That trust ends at once with a `setval` on this node, or with a new descriptor version.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::sequence::{Block, Mark, SequenceDescriptor};

/// How long a block is issued without a read. Another node's `setval` applies after this.
const TRUSTED: Duration = Duration::from_secs(1);
/// The number of blocks at which a node abandons them all.
const MAX_BLOCKS: usize = 50_000;
/// A sequence has at least this many blocks, so that idle nodes cannot exhaust a short one.
const MIN_BLOCKS: u64 = 1_024;

/// Returns the size of a node's block under a value of the setting.
pub(crate) fn size(definition: &SequenceDescriptor, setting: u64) -> u64 {
    let values = definition.max.abs_diff(definition.min) / definition.increment.unsigned_abs();
    setting.min(values / MIN_BLOCKS).max(definition.cache.unsigned_abs())
}

/// What a call knew before it sent a request.
#[derive(Clone, Copy)]
pub(crate) struct Check {
    at: Duration,
    resets: u64,
    /// The version of the sequence's descriptor.
    version: u64,
}

struct NodeBlock {
    values: Block,
    mark: Mark,
    checked: Check,
}

#[derive(Default)]
struct State {
    blocks: BTreeMap<TableId, NodeBlock>,
    /// The number of `setval` calls on this node.
    resets: u64,
}

/// A node's blocks.
#[derive(Default)]
pub(crate) struct NodeBlocks(Mutex<State>);

impl NodeBlocks {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Issues a value without a request, if the block is trusted (C1, C2).
    pub(crate) fn issue(&self, id: TableId, version: u64, now: Duration) -> Option<i64> {
        let State { blocks, resets } = &mut *self.state();
        let NodeBlock { values, checked, .. } = blocks.get_mut(&id)?;
        let is_trusted =
            now < checked.at + TRUSTED && (checked.resets, checked.version) == (*resets, version);
        if is_trusted { values.next() } else { None }
    }

    pub(crate) fn has_values(&self, id: TableId) -> bool {
        self.state().blocks.get(&id).is_some_and(|block| !block.values.is_empty())
    }

    pub(crate) fn begin_check(&self, version: u64, now: Duration) -> Check {
        Check { at: now, resets: self.state().resets, version }
    }

    /// Trusts the block again and issues a value, if a read after `check` found its mark.
    pub(crate) fn confirm(
        &self,
        id: TableId,
        check: Check,
        is_current: impl FnOnce(Mark) -> bool,
    ) -> Option<i64> {
        let mut state = self.state();
        let block = state.blocks.get_mut(&id).filter(|block| is_current(block.mark))?;
        block.checked = check;
        block.values.next()
    }

    /// Replaces the block with the rest of a reservation that began after `check`.
    pub(crate) fn refill(&self, id: TableId, check: Check, mark: Mark, values: Block) {
        let blocks = &mut self.state().blocks;
        if blocks.len() >= MAX_BLOCKS {
            blocks.clear();
        }
        blocks.insert(id, NodeBlock { values, mark, checked: check });
    }

    /// Ends the trust in all blocks after a `setval`, including checks that are under way (C2).
    pub(crate) fn note_reset(&self) {
        self.state().resets += 1;
    }
}
