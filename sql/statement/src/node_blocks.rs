//! The blocks of sequence values that a node's sessions share under `sequence_node_cache`.
//!
//! Other nodes' reservations do not void a block. `setval` and ALTER SEQUENCE do, which shows as a
//! different mark of the stored state (SEQUENCE-2).
//!
//! - NODE-BLOCKS-1. A value is issued only within [`TRUSTED`] of the start of a request that found
//!   the block's mark, or to the caller who made that request.
//! - NODE-BLOCKS-2. That trust ends at once with a `setval` on this node, or with a new descriptor
//!   version.
//! - NODE-BLOCKS-3. A block that is reserved ahead (`block_upkeep`) follows only the reservation
//!   for which it was requested. It has the same mark, so NODE-BLOCKS-1 covers it, and the node's
//!   values stay in order.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sql_catalog::descriptor::database::QualifiedTableId;
use sql_catalog::descriptor::sequence::{Block, Mark, SequenceDescriptor};
use sql_catalog_store::nearby::KEEP_WARM;

/// How long a block is issued without a read. Another node's `setval` applies after this.
pub(crate) const TRUSTED: Duration = Duration::from_secs(1);
/// The number of blocks at which a node abandons them all.
const MAX_BLOCKS: usize = 50_000;
/// A sequence has at least this many blocks, so that idle nodes cannot exhaust a short one.
const MIN_BLOCKS: u64 = 1_024;
/// The setting's default in a database with regions.
const REGIONAL_DEFAULT: u64 = 1_000;
/// The most blocks that a node checks in the background. Statements check the others.
const MAX_WATCHED: usize = 256;

/// Returns the largest block that leaves a sequence [`MIN_BLOCKS`].
pub(crate) fn fair_share(definition: &SequenceDescriptor) -> u64 {
    definition.max.abs_diff(definition.min) / definition.increment.unsigned_abs() / MIN_BLOCKS
}

/// Returns the setting's default for a sequence in a database with regions.
pub(crate) fn regional_default(definition: &SequenceDescriptor) -> u64 {
    // An idle node's block would repeat values within a later cycle, and a short sequence needs all.
    if definition.cycle || fair_share(definition) < 2 { 0 } else { REGIONAL_DEFAULT }
}

/// Returns the size of a node's block under a value of the setting.
pub(crate) fn size(definition: &SequenceDescriptor, setting: u64) -> u64 {
    setting.min(fair_share(definition)).max(definition.cache.unsigned_abs())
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
    /// The sequence's stamp after the last reservation that a statement made.
    stamp: u64,
    /// The values that follow `values` (NODE-BLOCKS-3).
    ahead: Block,
    /// They have been requested. If that fails, a statement makes the next reservation.
    has_asked: bool,
}

impl NodeBlock {
    fn next_value(&mut self) -> Option<i64> {
        if self.values.is_empty() && !self.ahead.is_empty() {
            self.values = self.ahead;
            self.ahead = Block::EMPTY;
            self.has_asked = false;
        }
        self.values.next()
    }
}

/// The background work that a use of a block has made due.
#[derive(Default)]
pub(crate) struct Upkeep {
    /// Start a task that checks the mark while [`NodeBlocks::next_check`] asks for it.
    pub(crate) must_watch: bool,
    /// Reserve the values that follow the block with this mark and stamp.
    pub(crate) extend: Option<(Mark, u64)>,
}

#[derive(Default)]
struct State {
    blocks: BTreeMap<QualifiedTableId, NodeBlock>,
    /// The number of `setval` calls on this node.
    resets: u64,
    /// The last use of each sequence whose block a task checks.
    watched: BTreeMap<QualifiedTableId, Duration>,
}

/// A node's blocks.
#[derive(Default)]
pub(crate) struct NodeBlocks(Mutex<State>);

impl NodeBlocks {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Issues a value without a request, if the block is trusted (NODE-BLOCKS-1, NODE-BLOCKS-2).
    pub(crate) fn issue(&self, id: QualifiedTableId, version: u64, now: Duration) -> Option<i64> {
        let State { blocks, resets, .. } = &mut *self.state();
        let block = blocks.get_mut(&id)?;
        let checked = block.checked;
        let is_trusted =
            now < checked.at + TRUSTED && (checked.resets, checked.version) == (*resets, version);
        if is_trusted { block.next_value() } else { None }
    }

    pub(crate) fn has_values(&self, id: QualifiedTableId) -> bool {
        self.state()
            .blocks
            .get(&id)
            .is_some_and(|it| !(it.values.is_empty() && it.ahead.is_empty()))
    }

    pub(crate) fn begin_check(&self, version: u64, now: Duration) -> Check {
        Check { at: now, resets: self.state().resets, version }
    }

    /// Trusts the block again and issues a value, if a read after `check` found its mark.
    pub(crate) fn confirm(
        &self,
        id: QualifiedTableId,
        check: Check,
        is_current: impl FnOnce(Mark) -> bool,
    ) -> Option<i64> {
        let mut state = self.state();
        let block = state.blocks.get_mut(&id).filter(|block| is_current(block.mark))?;
        block.checked = check;
        block.next_value()
    }

    /// Replaces the block with the rest of a reservation that began after `check`.
    pub(crate) fn refill(
        &self,
        id: QualifiedTableId,
        check: Check,
        mark: Mark,
        stamp: u64,
        values: Block,
    ) {
        let blocks = &mut self.state().blocks;
        if blocks.len() >= MAX_BLOCKS {
            blocks.clear();
        }
        let ahead = Block::EMPTY;
        blocks
            .insert(id, NodeBlock { values, mark, checked: check, stamp, ahead, has_asked: false });
    }

    /// Records a use of a block that is maintained in the background, and extended once it has fewer
    /// than `low` values. The caller must start the returned work.
    pub(crate) fn note_use(&self, id: QualifiedTableId, low: u64, now: Duration) -> Upkeep {
        let State { blocks, watched, .. } = &mut *self.state();
        let Some(block) = blocks.get_mut(&id) else { return Upkeep::default() };
        let has_room = watched.len() < MAX_WATCHED || watched.contains_key(&id);
        let must_ask = block.values.remaining() < low && !block.has_asked;
        block.has_asked |= must_ask;
        Upkeep {
            must_watch: has_room && watched.insert(id, now).is_none(),
            extend: must_ask.then_some((block.mark, block.stamp)),
        }
    }

    /// Returns whether the node still has the block with this mark and stamp.
    pub(crate) fn is_current(&self, id: QualifiedTableId, block: (Mark, u64)) -> bool {
        self.state().blocks.get(&id).is_some_and(|it| (it.mark, it.stamp) == block)
    }

    /// Adds values that were reserved ahead, unless the block has been replaced (NODE-BLOCKS-3).
    pub(crate) fn extend(&self, id: QualifiedTableId, after: (Mark, u64), values: Block) {
        let mut state = self.state();
        if let Some(block) = state.blocks.get_mut(&id).filter(|it| (it.mark, it.stamp) == after) {
            block.ahead = values;
        }
    }

    /// Begins a background check. Returns `None`, which ends the task, if the block is gone or idle.
    pub(crate) fn next_check(&self, id: QualifiedTableId, now: Duration) -> Option<Check> {
        let State { blocks, resets, watched } = &mut *self.state();
        let is_warm = watched.get(&id).is_some_and(|used| now < *used + KEEP_WARM);
        let Some(block) = blocks.get(&id).filter(|_| is_warm) else {
            watched.remove(&id);
            return None;
        };
        Some(Check { at: now, resets: *resets, version: block.checked.version })
    }

    /// Applies the mark that a background read after `check` has found (NODE-BLOCKS-1).
    pub(crate) fn finish_check(&self, id: QualifiedTableId, check: Check, stored: Option<Mark>) {
        let mut state = self.state();
        // A statement may have checked or replaced the block meanwhile.
        if let Some(block) = state.blocks.get_mut(&id)
            && stored == Some(block.mark)
            && block.checked.version == check.version
            && block.checked.at <= check.at
        {
            block.checked = check;
        }
    }

    /// Ends the trust in all blocks after a `setval`, including checks that are under way
    /// (NODE-BLOCKS-2).
    pub(crate) fn note_reset(&self) {
        self.state().resets += 1;
    }
}
