//! Changes the members of the range, by one step.

use super::{Kind, SideEffects};
use crate::engine::{EngineBatch, EngineError};
use crate::ids::ReplicaId;
use crate::range::descriptor::RangeDescriptor;
use crate::range::rejection::Rejection;
use crate::range::state::RangeState;

/// The body is the range's next descriptor.
pub(super) enum ChangeReplicas {}

impl Kind for ChangeReplicas {
    type Body = RangeDescriptor;

    const CHANGES_MEMBERS: bool = true;

    /// Checks that the step is legal and keeps the leaseholder (MEMBERS-1 to MEMBERS-3).
    fn check(next: &RangeDescriptor, state: &RangeState) -> Result<(), Rejection> {
        state.ensure_apart()?;
        let holder = state.lease.as_ref().map(|lease| ReplicaId(lease.replica_id));
        let stays = holder.is_some_and(|holder| next.may_lead(holder));
        if stays && state.descriptor.may_become(next) { Ok(()) } else { Err(Rejection::Members) }
    }

    fn apply(
        next: RangeDescriptor,
        state: &mut RangeState,
        batch: &mut EngineBatch,
    ) -> Result<SideEffects, EngineError> {
        state.descriptor = next;
        state.save_descriptor(batch);
        Ok(SideEffects { members: true, ..SideEffects::default() })
    }
}
