//! The mutants that remove a check or a side effect from the state machine.

use crate::engine::{EngineBatch, EngineError};
use crate::ids::ReplicaId;
use crate::mutant::Mutant;
use crate::range::command::{CommandKind, SideEffects};
use crate::range::rejection::Rejection;
use crate::range::state::RangeState;

/// Returns the mutant that accepts a command in spite of `rejection`, if there is one.
pub(super) fn overriding(
    kind: &CommandKind,
    rejection: Rejection,
    state: &RangeState,
) -> Option<Mutant> {
    Some(match (kind, rejection) {
        (CommandKind::Batch(_), Rejection::Bounds) => Mutant::BoundsUnchecked,
        (CommandKind::Lease(change), Rejection::Lease) if change.previous == state.lease => {
            Mutant::LeasesOverlap
        }
        (CommandKind::Lease(_), Rejection::Members) => Mutant::LeaseForNonVoter,
        (CommandKind::Split(_) | CommandKind::ChangeReplicas(_), Rejection::Merging) => {
            Mutant::RangeChangesDuringMerge
        }
        (CommandKind::ChangeReplicas(next), Rejection::Members) => {
            if !next.may_lead(ReplicaId(state.lease.as_ref()?.replica_id)) {
                Mutant::LeaseHolderRemoved
            } else if next.replicas.len() > state.descriptor.replicas.len() {
                Mutant::NewReplicaUnchecked
            } else {
                Mutant::JointConfigurationSkipped
            }
        }
        _ => return None,
    })
}

/// Applies a checked command, with the side effects that the selected mutant leaves.
pub(super) fn apply(
    kind: CommandKind,
    state: &mut RangeState,
    batch: &mut EngineBatch,
    mutation: &impl Fn(Mutant) -> bool,
) -> Result<SideEffects, EngineError> {
    match &kind {
        CommandKind::Split(_) if mutation(Mutant::SplitWithoutLease) => {
            let lease = state.lease.take();
            let effects = kind.apply(state, batch);
            state.lease = lease;
            effects
        }
        CommandKind::Split(_) if mutation(Mutant::SplitForgetsClosed) => {
            let closed = std::mem::take(&mut state.applied.closed_ts);
            let effects = kind.apply(state, batch);
            state.applied.closed_ts = closed;
            effects
        }
        CommandKind::CommitMerge(_) if mutation(Mutant::MergeKeepsGeneration) => {
            let generation = state.descriptor.generation;
            let effects = kind.apply(state, batch);
            state.descriptor.generation = generation;
            state.save_descriptor(batch);
            effects
        }
        CommandKind::ChangeReplicas(_) if mutation(Mutant::MembersUnsaved) => {
            kind.apply(state, &mut EngineBatch::default())
        }
        _ => kind.apply(state, batch),
    }
}
