//! Splits a range into two with the same replicas.
//!
//! No data moves. The right range starts its own log and inherits the lease, GC threshold and
//! closed timestamp, so it can serve immediately. Only span entries that cross the split key are
//! rewritten ([`crate::range::spans`]).

use std::sync::Arc;

use bytes::Bytes;

use super::{Kind, SideEffects};
use crate::clock::Timestamp;
use crate::engine::{EngineBatch, EngineError};
use crate::keys::{self, Space};
use crate::range::descriptor::RangeDescriptor;
use crate::range::rejection::Rejection;
use crate::range::state::RangeState;

/// Divides a range in two.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Split {
    /// The left side: same id, generation one higher.
    #[prost(message, required, tag = "1")]
    pub left: RangeDescriptor,
    /// The right side: a fresh id, same generation as the new left side.
    #[prost(message, required, tag = "2")]
    pub right: RangeDescriptor,
}

impl Kind for Split {
    type Body = Split;

    fn span(split: &Split) -> Option<(Bytes, Bytes)> {
        Some((split.right.start.clone(), split.right.start.clone()))
    }

    fn check(Split { left, right }: &Split, state: &RangeState) -> Result<(), Rejection> {
        let old = &state.descriptor;
        let divides = left.range_id == old.range_id
            && left.start == old.start
            && left.end == right.start
            && right.end == old.end
            && left.start < left.end
            && right.start < right.end
            // Rejects a split that was computed before another split or membership change.
            && left.generation == old.generation + 1
            && right.generation == left.generation;
        // A pending merge relies on the current bounds (MERGE-1).
        state.ensure_apart()?;
        if divides { Ok(()) } else { Err(Rejection::Bounds) }
    }

    fn apply(
        split: Split,
        state: &mut RangeState,
        batch: &mut EngineBatch,
    ) -> Result<SideEffects, EngineError> {
        let gc_threshold = Timestamp::from_raw(state.applied.gc_threshold);
        let mut right = RangeState::initial(split.right, state.lease.clone(), gc_threshold);
        // Both sides continue from this command's closed timestamp.
        right.applied.closed_ts = state.applied.closed_ts;
        right.applied.write_bound = state.applied.write_bound;
        // Counting would scan the range during apply. Each side takes half until its leaseholder
        // recounts.
        let size = state.applied.size;
        right.applied.size = size.half();
        state.applied.size = size - size.half();
        right.applied.is_counted = false;
        state.applied.is_counted = false;
        right.save(batch);
        let RangeDescriptor { start, end, .. } = &right.descriptor;
        right.spans = Arc::new(state.spans.within(start, end));
        for entry in right.spans.under(start) {
            let place = keys::engine_key(Space::Erased, start, &entry.suffix);
            batch.put(place, entry.stored());
        }
        state.spans = Arc::new(state.spans.within(&split.left.start, &split.left.end));
        if state.segments.cut_bounds(&split.left.end) {
            state.segments.save(split.left.id(), batch);
        }
        state.descriptor = split.left;
        state.save_descriptor(batch);
        Ok(SideEffects { created: Some(Box::new(right)), ..SideEffects::default() })
    }
}
