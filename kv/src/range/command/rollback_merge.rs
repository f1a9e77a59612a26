//! Aborts a merge whose right range was not frozen and never will be.

use super::{Kind, SideEffects};
use crate::engine::{EngineBatch, EngineError};
use crate::range::merge::Merging;
use crate::range::rejection::Rejection;
use crate::range::state::RangeState;

/// Aborts a prepared merge (MERGE-4).
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct RollbackMerge {
    /// The neighbour.
    #[prost(uint64, tag = "1")]
    pub right_id: u64,
}

impl Kind for RollbackMerge {
    type Body = RollbackMerge;

    fn check(body: &RollbackMerge, state: &RangeState) -> Result<(), Rejection> {
        match &state.applied.merging {
            Some(Merging::Takes(takes)) if takes.right.range_id == body.right_id => Ok(()),
            _ => Err(Rejection::Merging),
        }
    }

    fn apply(
        _: RollbackMerge,
        state: &mut RangeState,
        _: &mut EngineBatch,
    ) -> Result<SideEffects, EngineError> {
        state.applied.merging = None;
        Ok(SideEffects::default())
    }
}
