//! An upper bound for the timestamps of each range's versions. A run of writes above it, or a
//! refresh or a feed from above it, need not read them.
//!
//! - NEWEST-1. No version of a range that this node leases is above the bound. A batch raises the
//!   bound before it is proposed, while it holds its latches. A new lease, a split or a merge
//!   raises it before the range is served.
//!
//! Ranges share a fixed number of slots, which can only make a bound higher.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kv::api::{Eval, RangeEvent, WriteBatch};
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::keys::Space;
use kv::range::bulk::Bulk;

use crate::mvcc::Version;

/// The size of a table that ranges share.
pub(super) const SLOTS: usize = 1_024;

/// Returns a range's place in such a table.
pub(super) fn slot_of(range: RangeId) -> usize {
    (range.0 % SLOTS as u64) as usize
}

/// Returns the timestamp of an encoded version, or the highest one if it is malformed.
pub(super) fn ts_of(stored: &Bytes) -> Timestamp {
    Version::peek(stored).map_or(Timestamp::MAX, |(ts, _)| ts)
}

/// The bounds of this node's ranges.
pub(super) struct NewestVersions(Box<[AtomicU64]>);

impl Default for NewestVersions {
    fn default() -> Self {
        NewestVersions((0..SLOTS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl NewestVersions {
    fn slot(&self, range: RangeId) -> &AtomicU64 {
        &self.0[slot_of(range)]
    }

    pub(super) fn raise(&self, range: RangeId, ts: u64) {
        self.slot(range).fetch_max(ts, Ordering::SeqCst);
    }

    /// Returns the bound for the keys that an evaluation has latched.
    pub(super) fn bound(&self, eval: &Eval) -> Timestamp {
        self.of(eval.descriptor.id())
    }

    fn of(&self, range: RangeId) -> Timestamp {
        Timestamp::from_raw(self.slot(range).load(Ordering::SeqCst))
    }

    /// Covers the versions of a batch that is about to be proposed.
    pub(super) fn note(&self, range: RangeId, batch: &WriteBatch) {
        let newest = batch.ops.iter().filter(|op| op.space == Space::Data as u32);
        let ingested = match &batch.bulk {
            Some(Bulk::Ingest(ingested)) => Some(&ingested.value_prefix),
            _ => None,
        };
        let stored = newest.filter_map(|op| op.value.as_ref()).chain(ingested);
        if let Some(ts) = stored.map(ts_of).max() {
            self.raise(range, ts.raw());
        }
    }

    /// Covers the versions that a range takes over.
    pub(super) fn follow(&self, event: &RangeEvent) {
        let (from, to) = match event {
            RangeEvent::LeaseAcquired { descriptor, lease, summary, .. } => {
                // Writes stay below their lease's expiration. A takeover starts after it. A transfer
                // starts at the old holder's clock, which versions may be ahead of, and keeps it.
                let ts = if summary.is_some() { lease.expiration_ts() } else { lease.start_ts() };
                return self.raise(descriptor.id(), ts.raw());
            }
            RangeEvent::Split { left, right } => (left.id(), right.id()),
            RangeEvent::Merged { merged, right, served_until } => {
                // Another node has served the right range.
                self.raise(merged.id(), served_until.unwrap_or_default().raw());
                (right.id(), merged.id())
            }
            RangeEvent::LeaseLost { .. } | RangeEvent::Installed { .. } => return,
        };
        self.raise(to, self.of(from).raw());
    }
}

#[cfg(test)]
mod tests {
    use kv::api::ReadSummary;
    use kv::range::descriptor::RangeDescriptor;
    use kv::range::lease::Lease;

    use super::*;

    #[test]
    fn a_bound_covers_earlier_leases_and_follows_the_keys() {
        let range = |range_id| RangeDescriptor { range_id, ..RangeDescriptor::default() };
        let newest = NewestVersions::default();
        let after = |event, range| {
            newest.follow(&event);
            newest.of(RangeId(range)).raw()
        };
        let acquired = |id, summary| {
            let lease = Lease { start: 10, expiration: 20, ..Lease::default() };
            let previous_start = Timestamp::ZERO;
            RangeEvent::LeaseAcquired {
                descriptor: range(id),
                lease,
                summary,
                previous_start,
                previous_holder: 0,
            }
        };
        assert_eq!(after(acquired(1, None), 1), 10);
        assert_eq!(after(acquired(2, Some(ReadSummary(Bytes::new()))), 2), 20);
        assert_eq!(after(RangeEvent::Split { left: range(2), right: range(3) }, 3), 20);
        let merged =
            |served_until| RangeEvent::Merged { merged: range(1), right: range(3), served_until };
        assert_eq!(after(merged(None), 1), 20);
        assert_eq!(after(merged(Some(Timestamp::from_raw(30))), 1), 30);
    }
}
