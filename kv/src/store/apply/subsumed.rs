//! Removes replicas subsumed by a merge or a snapshot (MERGE-6 to MERGE-8).

use super::{Applier, Pass};
use crate::api::RangeEvent;
use crate::engine::{EngineBatch, EngineError};
use crate::ids::{RangeId, ReplicaId};
use crate::mutant::Mutant;
use crate::range::command::SubsumedRange;
use crate::range::descriptor::RangeDescriptor;
use crate::range::state::RangeState;
use crate::store::backpressure::Applying;
use crate::store::merge_tombstone;
use crate::store::shared::Shared;

/// A subsumed range and its lowest unused replica ID.
pub(super) type SubsumedReplica = (RangeId, ReplicaId);

/// Tells the core to drop the groups now, and their logs after the next engine sync.
pub(super) fn notify_subsumed(shared: &Shared, ended: Vec<SubsumedReplica>) {
    if !ended.is_empty() {
        shared.notify(|notices| notices.taken.extend(ended.iter().map(|(range, _)| *range)));
        shared.unsynced(|unsynced| unsynced.ended.extend(ended));
    }
}

impl Applier {
    /// Absorbs the right range of a merge.
    ///
    /// # Errors
    /// [`EngineError::Corrupt`] if its replica is missing or behind. The store must stop.
    pub(super) fn take_keys(
        &mut self,
        range: RangeId,
        taken: SubsumedRange,
        pass: &mut Pass,
    ) -> Result<(SubsumedReplica, Option<RangeEvent>), EngineError> {
        let id = taken.right.id();
        let lacks_nothing = |right: &RangeState| right.applied.lease_index >= taken.lease_index;
        let is_checked = !self.env.mutation(Mutant::MergeWithoutAll);
        let right = self.states.remove(&id).filter(|right| lacks_nothing(right) || !is_checked);
        let (Some(right), Some(state)) = (right, self.states.get_mut(&range)) else {
            return Err(EngineError::Corrupt(format!("{range} cannot merge incomplete {id}")));
        };
        // Unpublish the right range before the next batch deletes its state.
        self.shared.hide(id);
        pass.touched.retain(|range| *range != id);
        state.absorb(&right, &mut pass.batch);
        let ended = (id, self.end(&right.descriptor, &mut pass.batch));
        let state = &self.states[&range];
        let is_served_here =
            |state: &RangeState| state.lease.as_ref().is_some_and(|l| l.is_held_by(self.holder));
        let event = match (is_served_here(state), is_served_here(&right)) {
            (true, was_served_here) => {
                let end = right.lease.as_ref().map(|lease| lease.expiration_ts());
                Some(RangeEvent::Merged {
                    merged: state.descriptor.clone(),
                    right: right.descriptor,
                    served_until: end.filter(|_| !was_served_here),
                })
            }
            (false, true) => Some(RangeEvent::LeaseLost { descriptor: right.descriptor }),
            (false, false) => None,
        };
        Ok((ended, event))
    }

    fn end(&mut self, old: &RangeDescriptor, batch: &mut EngineBatch) -> ReplicaId {
        self.gone.insert(old.id());
        merge_tombstone::note(old, batch)
    }

    /// Releases the apply budget of a subsumed range's task.
    pub(super) fn skip(&self, bytes: usize) {
        self.shared.notify(|notices| notices.skipped.merge(Applying { bytes, tasks: 1 }));
    }

    /// Returns the local ranges that the snapshot supersedes and no local neighbour can still
    /// absorb.
    pub(super) fn superseded_by(&self, new: &RangeDescriptor) -> Vec<RangeId> {
        let all = || self.states.values().map(|state| &state.descriptor);
        let others = || all().filter(|left| left.id() != new.id() && !new.supersedes(left));
        let old = all().filter(|old| new.supersedes(old) && !old.is_awaited(new, others()));
        old.map(RangeDescriptor::id).collect()
    }

    /// Unpublishes a superseded range. The caller must record it in the installation record.
    pub(super) fn unpublish_superseded(&mut self, range: RangeId) -> Option<RangeDescriptor> {
        let RangeState { descriptor, lease, .. } = self.states.remove(&range)?;
        self.shared.hide(range);
        self.gone.insert(range);
        if lease.is_some_and(|lease| lease.is_held_by(self.holder)) {
            self.observer.on_event(&RangeEvent::LeaseLost { descriptor: descriptor.clone() });
        }
        Some(descriptor)
    }
}
