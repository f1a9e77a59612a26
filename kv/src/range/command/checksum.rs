//! Makes each replica keep an engine snapshot at this entry for a consistency check
//! (`store::consistency`).

use super::{Kind, SideEffects};
use crate::engine::{EngineBatch, EngineError};
use crate::range::state::RangeState;

/// Starts a consistency check. Returns the entry's index to the proposer.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Checksum {}

impl Kind for Checksum {
    type Body = Checksum;

    fn apply(
        _: Checksum,
        state: &mut RangeState,
        _: &mut EngineBatch,
    ) -> Result<SideEffects, EngineError> {
        let value = state.applied.index;
        Ok(SideEffects { is_compared: true, value, ..SideEffects::default() })
    }
}
