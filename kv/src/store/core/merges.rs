//! Cleans up subsumed ranges: drops their groups immediately, and their logs once the merge is
//! durable in the engine. See `range::merge`.

use std::sync::Arc;

use super::Core;
use crate::ids::{RangeId, ReplicaId};
use crate::mutant::Mutant;
use crate::range::descriptor::RangeDescriptor;
use crate::store::backpressure::Applying;
use crate::store::shared::Published;

/// Maximum leftover replicas examined per descriptor.
const LEFTOVERS_MAX: usize = 16;

impl Core {
    /// Drops the groups of `taken`, releases the budget of `skipped` entries, and schedules
    /// deletion of the logs of `ended` (MERGE-6).
    pub(super) fn end_merged(
        &mut self,
        taken: Vec<RangeId>,
        skipped: Applying,
        ended: Vec<(RangeId, ReplicaId)>,
    ) {
        self.applying.remove(skipped);
        for range in taken {
            // Pending proposals get an unknown outcome.
            self.remove_replica(range);
            self.uninitialised.remove(&range);
            self.late.remove(&range);
            self.resets.remove(&range);
            self.leaving.forget(range);
            self.leaving.merged.insert(range);
            if self.env.mutation(Mutant::MergedLogGoesEarly) {
                self.leaving.ending.push((range, ReplicaId(u64::MAX)));
                self.active.insert(range);
            }
        }
        for (range, heir) in ended {
            self.leaving.merged.remove(&range);
            self.leaving.ending.push((range, heir));
            self.active.insert(range);
        }
    }

    /// Schedules log deletion for merge tombstones found at startup.
    pub(crate) fn end_logs(&mut self, ended: Vec<(RangeId, ReplicaId)>) {
        self.end_merged(Vec::new(), Applying::default(), ended);
    }

    /// Removes replicas that the leaseholder's descriptor `now` proves were merged away
    /// (MERGE-8).
    pub(super) fn end_superseded(&mut self, now: &RangeDescriptor) {
        let mut here = self.shared.overlapping(&now.start, &now.end, LEFTOVERS_MAX);
        here.retain(|old| now.supersedes(old));
        // A replica installing a snapshot is unpublished, and may still absorb its right neighbour.
        if here.is_empty() || self.replicas.values().any(|replica| replica.is_installing) {
            return;
        }
        for old in &here {
            let range = old.id();
            let left = self.shared.table().ending_at(&old.start).cloned();
            let left = left.iter().map(|left: &Arc<Published>| &*left.descriptor);
            let is_needed = old.is_awaited(now, left) || self.leaving.owes_split(range);
            if is_needed || self.has_many_ending() || self.is_ending(range) {
                continue;
            }
            if let Some(replica) = self.replicas.get(&range) {
                // A split may need to apply first (UNINITIALISED-6). The caller retries.
                if !replica.group.is_applied() || replica.applying != 0 {
                    continue;
                }
                self.remove_replica(range);
            }
            tracing::info!(%range, by = %now.id(), "removing leftover replica of a merged range");
            self.leaving.forget(range);
            self.leaving.ending.push((range, old.next_id()));
            self.active.insert(range);
        }
    }
}
