//! Nothing is applied any more: the range's left neighbour takes it.

use super::{Kind, SideEffects};
use crate::engine::{EngineBatch, EngineError};
use crate::range::merge::{Frozen, Merging};
use crate::range::rejection::Rejection;
use crate::range::state::RangeState;

/// By M2 and M3 of `range::merge`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Freeze {
    /// Who takes it, and what all of its replicas have applied.
    #[prost(message, required, tag = "1")]
    pub frozen: Frozen,
    /// Of the range's descriptor, as the neighbour has named it.
    #[prost(uint64, tag = "2")]
    pub generation: u64,
}

impl Kind for Freeze {
    type Body = Freeze;

    fn check(body: &Freeze, state: &RangeState) -> Result<(), Rejection> {
        state.ensure_apart()?;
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
