//! Corrects the recorded range size after the leaseholder has scanned the range.

use super::{Kind, SideEffects};
use crate::engine::{EngineBatch, EngineError};
use crate::range::rejection::Rejection;
use crate::range::segments::Segments;
use crate::range::size::Size;
use crate::range::state::RangeState;

/// The measured size minus the recorded size at one applied index. Later writes affect neither.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Recount {
    /// The difference.
    #[prost(message, required, tag = "1")]
    pub difference: Size,
    /// Descriptor generation at the scan. The correction is invalid for other bounds.
    #[prost(uint64, tag = "2")]
    pub generation: u64,
    /// False in log entries of stores up to format 9, which leave the range uncounted.
    #[prost(bool, tag = "3")]
    pub includes_intents: bool,
    /// Replaces the stored segments.
    #[prost(message, optional, tag = "4")]
    pub segments: Option<Segments>,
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
        batch: &mut EngineBatch,
    ) -> Result<SideEffects, EngineError> {
        state.applied.size += recount.difference;
        state.applied.is_counted = recount.includes_intents;
        if let Some(mut segments) = recount.segments {
            segments.inherit_bounds(&state.segments, state.applied.write_bound);
            segments.save(state.descriptor.id(), batch);
            state.segments = segments;
        }
        Ok(SideEffects::default())
    }
}
