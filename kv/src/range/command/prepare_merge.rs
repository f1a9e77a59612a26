//! The range is to take its right neighbour: it changes neither bounds nor members until that is done, or given up.

use super::{Kind, SideEffects};
use crate::engine::{EngineBatch, EngineError};
use crate::range::merge::{Merging, Takes};
use crate::range::rejection::Rejection;
use crate::range::state::RangeState;

/// By M1 of `range::merge`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PrepareMerge {
    /// What is taken, and under which lease it is to be frozen.
    #[prost(message, required, tag = "1")]
    pub takes: Takes,
    /// Of this range's descriptor: all of its members have said that they are there.
    #[prost(uint64, tag = "2")]
    pub generation: u64,
}

impl Kind for PrepareMerge {
    type Body = PrepareMerge;

    fn check(body: &PrepareMerge, state: &RangeState) -> Result<(), Rejection> {
        state.ensure_apart()?;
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
