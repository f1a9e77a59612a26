//! Commits a merge: the range takes over its right neighbour's keys.
//!
//! Each store has both replicas, and the apply loop combines them ([`RangeState::absorb`]).

use super::{Kind, SideEffects, SubsumedRange};
use crate::engine::{EngineBatch, EngineError};
use crate::range::merge::Merging;
use crate::range::rejection::Rejection;
use crate::range::state::{RangeState, damaged};

/// Commits a merge (MERGE-4 to MERGE-7).
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct CommitMerge {
    /// The neighbour, which is frozen.
    #[prost(uint64, tag = "1")]
    pub right_id: u64,
    /// The lease index that all of its replicas have applied.
    #[prost(uint64, tag = "2")]
    pub lease_index: u64,
    /// Earliest start of the merged lease: after all writes to the right range.
    #[prost(fixed64, tag = "3")]
    pub lease_start: u64,
    /// End of the right range's lease. The merged lease ends no earlier.
    #[prost(fixed64, tag = "4")]
    pub lease_end: u64,
    /// The right range's closed timestamp. The left range closes it before proposing.
    #[prost(fixed64, tag = "5")]
    pub closed_ts: u64,
}

impl Kind for CommitMerge {
    type Body = CommitMerge;

    fn check(body: &CommitMerge, state: &RangeState) -> Result<(), Rejection> {
        // The merge may have been rolled back or committed already (MERGE-4).
        match &state.applied.merging {
            Some(Merging::Takes(takes)) if takes.right.range_id == body.right_id => Ok(()),
            _ => Err(Rejection::Merging),
        }
    }

    fn apply(
        body: CommitMerge,
        state: &mut RangeState,
        batch: &mut EngineBatch,
    ) -> Result<SideEffects, EngineError> {
        let range = state.descriptor.id();
        let (Some(Merging::Takes(takes)), Some(lease)) =
            (state.applied.merging.take(), &mut state.lease)
        else {
            return Err(damaged("a merge without a neighbour or a lease", range));
        };
        // The right range's reads and closed timestamp must stay valid under the merged lease
        // (MERGE-5).
        lease.start = lease.start.max(body.lease_start);
        lease.expiration = lease.expiration.max(body.lease_end);
        state.applied.closed_ts = state.applied.closed_ts.max(body.closed_ts);
        state.keep_spans_within(batch);
        let old = &mut state.descriptor;
        // A generation above both lets caches and stores recognize that the right range is gone
        // (MERGE-7).
        old.generation = old.generation.max(takes.right.generation) + 1;
        old.end = takes.right.end.clone();
        state.save_descriptor(batch);
        state.save_lease(batch);
        let taken = SubsumedRange { right: takes.right, lease_index: body.lease_index };
        Ok(SideEffects { taken: Some(Box::new(taken)), ..SideEffects::default() })
    }
}
