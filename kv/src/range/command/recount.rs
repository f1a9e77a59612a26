//! The lease holder has gone through the range: it is of another size than was believed.

use super::{Kind, SideEffects};
use crate::engine::{EngineBatch, EngineError};
use crate::range::rejection::Rejection;
use crate::range::size::Size;
use crate::range::state::RangeState;

/// What was found at some applied index, less what was believed there. What has been written since is in neither.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Recount {
    /// The difference.
    #[prost(message, required, tag = "1")]
    pub difference: Size,
    /// Of the descriptor then. Of other bounds nothing is said.
    #[prost(uint64, tag = "2")]
    pub generation: u64,
    /// False in log entries of stores up to format 9, which leave the range uncounted.
    #[prost(bool, tag = "3")]
    pub includes_intents: bool,
}

impl Kind for Recount {
    type Body = Recount;

    fn check(recount: &Recount, state: &RangeState) -> Result<(), Rejection> {
        match recount.generation == state.descriptor.generation {
            true => Ok(()),
            false => Err(Rejection::Bounds),
        }
    }

    fn apply(
        recount: Recount,
        state: &mut RangeState,
        _: &mut EngineBatch,
    ) -> Result<SideEffects, EngineError> {
        state.applied.size += recount.difference;
        state.applied.is_counted = recount.includes_intents;
        Ok(SideEffects::default())
    }
}
