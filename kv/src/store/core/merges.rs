//! Ranges that are no more, as the core sees them: their groups end at once, and their logs when the engine is durable without them. The
//! rules are those of `range::merge`.

use std::sync::Arc;

use super::Core;
use crate::ids::{RangeId, ReplicaId};
use crate::mutant::Mutant;
use crate::range::descriptor::RangeDescriptor;
use crate::store::credit::Applying;
use crate::store::shared::Published;

/// Leftovers that are looked at for one answer.
const LEFTOVERS_MAX: usize = 16;

impl Core {
    /// These ranges' keys are others' now; so many of their entries have come to nothing. By M6 of `range::merge`
    /// the logs of `ended` can go.
    pub(super) fn end_merged(
        &mut self,
        taken: Vec<RangeId>,
        skipped: Applying,
        ended: Vec<(RangeId, ReplicaId)>,
    ) {
        self.applying.remove(skipped);
        for range in taken {
            // Whoever waits for a proposal hears that nobody knows.
            self.let_go(range);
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

    /// A store opens with notes of ranges that are no more.
    pub(crate) fn end_logs(&mut self, ended: Vec<(RangeId, ReplicaId)>) {
        self.end_merged(Vec::new(), Applying::default(), ended);
    }

    /// Whoever has the lease of a range says that it is this now. What is here of ranges that this proves to be no more ends, by
    /// M8 of `range::merge`.
    pub(super) fn end_superseded(&mut self, now: &RangeDescriptor) {
        let mut here = self.shared.overlapping(&now.start, &now.end, LEFTOVERS_MAX);
        here.retain(|old| now.supersedes(old));
        // One that is being installed is not shown, and may yet take what is behind it.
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
                // It may have to make the right side of a split first: U6 of `core::uninitialised`. Who asked asks again.
                if !replica.group.is_applied() || replica.applying != 0 {
                    continue;
                }
                self.let_go(range);
            }
            tracing::info!(%range, by = %now.id(), "what is left of a range that was merged away goes");
            self.leaving.forget(range);
            self.leaving.ending.push((range, old.next_id()));
            self.active.insert(range);
        }
    }
}
