//! Prepares a merge: the left range's bounds and members stay fixed until commit or rollback.

use super::{Kind, SideEffects};
use crate::engine::{EngineBatch, EngineError};
use crate::range::merge::{MergeSource, Merging};
use crate::range::rejection::Rejection;
use crate::range::state::RangeState;

/// Prepares a merge (MERGE-1).
#[derive(Clone, PartialEq, prost::Message)]
pub struct PrepareMerge {
    /// The right range, and the lease under which it must be frozen.
    #[prost(message, required, tag = "1")]
    pub takes: MergeSource,
    /// This range's descriptor generation, whose members have all responded.
    #[prost(uint64, tag = "2")]
    pub generation: u64,
}

impl Kind for PrepareMerge {
    type Body = PrepareMerge;

    fn check(body: &PrepareMerge, state: &RangeState) -> Result<(), Rejection> {
        state.ensure_apart()?;
        // The members have changed since the coordinator checked that all of them respond.
        if body.generation != state.descriptor.generation {
            return Err(Rejection::Bounds);
        }
        state.descriptor.may_take(&body.takes.right)
    }

    fn apply(
        body: PrepareMerge,
        state: &mut RangeState,
        _: &mut EngineBatch,
    ) -> Result<SideEffects, EngineError> {
        state.applied.merging = Some(Merging::Takes(body.takes));
        Ok(SideEffects::default())
    }
}
