//! Freezes the right range of a merge, so that it applies no further commands.

use super::{Kind, SideEffects};
use crate::engine::{EngineBatch, EngineError};
use crate::range::merge::{Frozen, Merging};
use crate::range::rejection::Rejection;
use crate::range::state::RangeState;

/// Freezes a range for a merge (MERGE-2 and MERGE-3).
#[derive(Clone, PartialEq, prost::Message)]
pub struct Freeze {
    /// The left range, and the lease index that all replicas of this range have applied.
    #[prost(message, required, tag = "1")]
    pub frozen: Frozen,
    /// The descriptor generation that the left range expects.
    #[prost(uint64, tag = "2")]
    pub generation: u64,
}

impl Kind for Freeze {
    type Body = Freeze;

    fn check(body: &Freeze, state: &RangeState) -> Result<(), Rejection> {
        state.ensure_apart()?;
        // A command that applied after the replicas were checked may be missing on some of them,
        // and the merge would then combine different data (MERGE-2).
        let is_as_named = body.generation == state.descriptor.generation
            && body.frozen.lease_index == state.applied.lease_index;
        if is_as_named { Ok(()) } else { Err(Rejection::Bounds) }
    }

    fn apply(
        body: Freeze,
        state: &mut RangeState,
        _: &mut EngineBatch,
    ) -> Result<SideEffects, EngineError> {
        state.applied.merging = Some(Merging::Frozen(body.frozen));
        Ok(SideEffects::default())
    }
}
