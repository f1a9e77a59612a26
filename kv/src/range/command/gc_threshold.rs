//! Raises the GC threshold, at or below which writes are rejected. It never decreases.

use super::{Kind, SideEffects};
use crate::engine::{EngineBatch, EngineError};
use crate::range::state::RangeState;

/// The body is the timestamp.
pub(super) enum SetGcThreshold {}

impl Kind for SetGcThreshold {
    type Body = u64;

    fn apply(
        gc_threshold: u64,
        state: &mut RangeState,
        _: &mut EngineBatch,
    ) -> Result<SideEffects, EngineError> {
        state.applied.gc_threshold = state.applied.gc_threshold.max(gc_threshold);
        Ok(SideEffects::default())
    }
}
