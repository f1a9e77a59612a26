//! Reads of a replica that need no range lease. The caller decides whether it is recent enough.

use std::sync::Arc;

use bytes::Bytes;

use crate::api::{RangeSnapshot, ReplicaState, Replicas};
use crate::clock::Timestamp;
use crate::ids::{NodeId, RangeId};
use crate::range::state::RangeState;
use crate::rpc::{RangeError, RangeErrorReason};
use crate::store::handle::StoreHandle;
use crate::store::shared::Published;

impl StoreHandle {
    /// Returns a snapshot for reads from `ts` on, with the applied index that `is_complete` has
    /// accepted. Returns `None` if this replica cannot serve the span.
    pub(super) fn replica_view(
        &self,
        range: RangeId,
        (start, end): (&[u8], &[u8]),
        ts: Timestamp,
        is_complete: impl FnOnce(&Published) -> bool,
    ) -> Result<Option<(RangeSnapshot, u64)>, RangeError> {
        // Read the counter first, so that the recheck below detects a replica that was removed or
        // replaced meanwhile (STORE-SNAPSHOT-7).
        let hidden = self.shared.hidden();
        let has_span = |shown: &Arc<Published>| shown.descriptor.contains_span(start, end);
        let published = self.shared.published(range).filter(has_span);
        let Some(published) = published.filter(|_| self.shared.failure.get().is_none()) else {
            return Ok(None);
        };
        // The leaseholder may have what this replica has lost.
        if self.shared.is_damaged(&published.descriptor) {
            return Ok(None);
        }
        if !is_complete(&published) {
            return Ok(None);
        }
        let view = self.engine.snapshot();
        // Recheck: a split-off span has its own GC threshold, and the replica may have been
        // removed.
        let is_same = self.shared.published(range).is_some_and(|shown| has_span(&shown));
        if !is_same || self.shared.hidden() != hidden {
            return Ok(None);
        }
        let applied = RangeState::applied_in(&*view, range).map_err(|error| {
            self.shared.read_failed(&error);
            self.refuse(range, Some(&published), RangeErrorReason::Unavailable)
        })?;
        if ts.raw() <= applied.gc_threshold {
            return Err(self.refuse(range, Some(&published), RangeErrorReason::BelowFloor));
        }
        let start = Bytes::copy_from_slice(start);
        let end = Bytes::copy_from_slice(end);
        let spans = published.spans.clone();
        // The published bound would miss an intent that was resolved just before the snapshot.
        let bound = applied.write_bound.map(Timestamp::from_raw);
        let snapshot =
            RangeSnapshot::new(view, start, end).with_spans(spans).with_write_bound(range, bound);
        Ok(Some((snapshot, published.applied_index)))
    }
}

impl Replicas for StoreHandle {
    fn state(&self, range: RangeId) -> Option<ReplicaState> {
        let published = self.shared.published(range)?;
        Some(ReplicaState {
            descriptor: published.descriptor.clone(),
            lease_holder: NodeId(published.lease.as_ref()?.node_id),
            applied_index: published.applied_index,
        })
    }

    fn view(
        &self,
        range: RangeId,
        span: (&[u8], &[u8]),
        index: u64,
        oldest: Timestamp,
    ) -> Result<Option<RangeSnapshot>, RangeError> {
        let view = self.replica_view(range, span, oldest, |it| it.applied_index >= index)?;
        Ok(view.map(|(snapshot, _)| snapshot))
    }
}
