//! The ranges with a replica on this store, each as of its last applied command.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::clock::Timestamp;
use crate::ids::{RangeId, ReplicaId};
use crate::keys;
use crate::range::command::Command;
use crate::range::descriptor::RangeDescriptor;
use crate::range::lease::{Holder, Lease};
use crate::range::load::Load;
use crate::range::merge::Merging;
use crate::range::size::Size;
use crate::range::spans::SpanEntries;
use crate::range::state::RangeState;
use crate::range::tracker::Tracker;

/// A range's applied state and current leader.
#[derive(Clone, Debug)]
pub struct Published {
    /// The bounds and members.
    pub descriptor: Arc<RangeDescriptor>,
    /// The latest applied lease.
    pub lease: Option<Lease>,
    pub(crate) spans: Arc<SpanEntries>,
    /// In-flight evaluations. The same tracker is kept for the store's lifetime.
    pub tracker: Arc<Tracker>,
    /// Request statistics.
    pub(crate) load: Arc<Load>,
    /// The index of the last applied entry.
    pub applied_index: u64,
    pub(crate) applied_term: u64,
    /// The lease index of the last applied command.
    pub lease_index: u64,
    /// The closed timestamp as of the last applied command.
    pub(crate) closed_ts: Timestamp,
    pub(crate) write_bound: Option<Timestamp>,
    pub(crate) size: Size,
    pub(crate) is_counted: bool,
    pub(crate) merging: Option<Merging>,
    pub(crate) leader: Option<ReplicaId>,
}

impl Published {
    /// Returns true if the range is frozen for a merge (MERGE-3).
    pub(crate) fn is_frozen(&self) -> bool {
        matches!(self.merging, Some(Merging::Frozen(_)))
    }

    /// Returns true if the logged expiration covers any extension by store liveness.
    pub(crate) fn is_plain(&self) -> bool {
        self.lease.as_ref().map(Lease::expiration_ts) >= Some(self.tracker.lasts())
    }

    /// Returns the lease's end, including a local extension by store liveness.
    pub(crate) fn lease_end(&self) -> Timestamp {
        let end = self.lease.as_ref().map_or(Timestamp::ZERO, Lease::expiration_ts);
        end.max(self.tracker.lasts())
    }

    /// Returns true if a batch currently passes the checks of [`crate::range::machine`]. The core
    /// ensures the lease index and closed timestamp checks. `span` holds the lowest and highest
    /// keys.
    pub(crate) fn admits(&self, command: &Command, span: &Option<(Bytes, Bytes)>) -> bool {
        let is_current = |lease: &Lease| lease.sequence == command.lease_sequence;
        let is_inside = |(first, last): &(Bytes, Bytes)| {
            self.descriptor.contains_key(first) && self.descriptor.contains_key(last)
        };
        !self.is_frozen()
            && self.lease.as_ref().is_some_and(is_current)
            && span.as_ref().is_some_and(is_inside)
            && Timestamp::from_raw(command.write_ts) > self.tracker.gc_threshold()
    }
}

/// Maximum trackers kept for unpublished ranges, some of which never return.
const ASIDE_MAX: usize = 1_024;

/// A key's zero-padded head, the length of that, and its other bytes. It sorts as the key does.
/// Every request searches the table, and most comparisons then follow no pointer.
type EndKey = (u128, usize, SmallVec<[u8; 24]>);

fn end_key(key: &[u8]) -> EndKey {
    let mut head = [0; size_of::<u128>()];
    let (first, rest) = key.split_at(key.len().min(head.len()));
    head[..first.len()].copy_from_slice(first);
    (u128::from_be_bytes(head), first.len(), SmallVec::from_slice(rest))
}

/// The local replicas. Readers lock only for a lookup and copy no state.
#[derive(Default)]
pub(crate) struct Table {
    ranges: BTreeMap<RangeId, Arc<Published>>,
    /// Range IDs by end key.
    ends: BTreeMap<EndKey, RangeId>,
    /// Trackers of unpublished ranges, as during a snapshot. Preserves closed timestamps and
    /// revocations.
    aside: BTreeMap<RangeId, Arc<Tracker>>,
    /// The number of each range's last change, and the other way round. They count from one.
    changes: BTreeMap<RangeId, u64>,
    changed: BTreeMap<u64, RangeId>,
    last_change: u64,
    /// Bytes of versions in all of them.
    bytes: u64,
    /// How many of their leases name each holder: a node, and its incarnation.
    leases: BTreeMap<(u64, u64), u64>,
    /// Counters for `store::stats`.
    pub(crate) entries_applied: u64,
    pub(crate) leader_changes: u64,
    pub(crate) lease_changes: u64,
}

impl Table {
    /// How many ranges there are.
    pub(crate) fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Bytes of versions in all ranges.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Counts the ranges whose latest lease, even if expired, belongs to `holder`.
    pub(crate) fn leases_of(&self, holder: Holder) -> u64 {
        self.leases.get(&(holder.node.0, holder.incarnation)).copied().unwrap_or(0)
    }

    /// Returns a counter that increases with each published change.
    pub(crate) fn last_change(&self) -> u64 {
        self.last_change
    }

    /// The ranges that have changed since [`Table::last_change`] was this; with zero, all.
    pub(crate) fn changed_since(&self, change: u64) -> impl Iterator<Item = RangeId> {
        self.changed.range(change + 1..).map(|(_, range)| *range)
    }

    /// All ranges count as changed.
    pub(super) fn note_all_changed(&mut self) {
        let all: Vec<RangeId> = self.ranges.keys().copied().collect();
        all.into_iter().for_each(|range| self.note_change(range));
    }

    fn note_change(&mut self, range: RangeId) {
        self.last_change += 1;
        if let Some(before) = self.changes.insert(range, self.last_change) {
            self.changed.remove(&before);
        }
        self.changed.insert(self.last_change, range);
    }

    /// Updates the totals when `new` replaces `old`.
    fn count(&mut self, old: Option<&Published>, new: Option<&Published>) {
        let bytes = |shown: Option<&Published>| shown.map_or(0, |shown| shown.size.total());
        self.bytes = self.bytes.wrapping_sub(bytes(old)).wrapping_add(bytes(new));
        let holder = |shown: Option<&Published>| {
            shown?.lease.as_ref().map(|lease| (lease.node_id, lease.incarnation))
        };
        if let Some((old, new)) = old.zip(new) {
            self.entries_applied += new.applied_index.saturating_sub(old.applied_index);
        }
        let old = holder(old);
        let new = holder(new);
        if old != new {
            self.lease_changes += u64::from(old.is_some() && new.is_some());
            old.into_iter().for_each(|old| *self.leases.entry(old).or_insert(1) -= 1);
            new.into_iter().for_each(|new| *self.leases.entry(new).or_default() += 1);
            self.leases.retain(|_, count| *count > 0);
        }
    }

    /// The ranges by id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (RangeId, &Arc<Published>)> {
        self.ranges.iter().map(|(range, published)| (*range, published))
    }

    /// Iterates by ID, starting at `range`.
    pub(crate) fn from(&self, range: RangeId) -> impl Iterator<Item = (RangeId, &Arc<Published>)> {
        self.ranges.range(range..).map(|(range, published)| (*range, published))
    }

    pub(crate) fn get(&self, range: RangeId) -> Option<&Arc<Published>> {
        self.ranges.get(&range)
    }

    /// The ranges with keys in the half-open span, by their keys.
    pub(super) fn overlapping(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl Iterator<Item = &Arc<Published>> {
        self.ends
            .range((Bound::Excluded(end_key(start)), Bound::Unbounded))
            .filter_map(|(_, range)| self.ranges.get(range))
            .take_while(move |published| published.descriptor.start < end)
    }

    /// The range that has a key.
    pub(crate) fn covering(&self, key: &[u8]) -> Option<&Arc<Published>> {
        let after = (Bound::Excluded(end_key(key)), Bound::Unbounded);
        let (_, range) = self.ends.range(after).next()?;
        self.ranges.get(range).filter(|shown| shown.descriptor.contains_key(key))
    }

    /// All ranges, by their keys.
    pub(crate) fn by_key(&self) -> impl Iterator<Item = &Arc<Published>> {
        self.ends.values().filter_map(|range| self.ranges.get(range))
    }

    /// The range that ends at a key.
    pub(crate) fn ending_at(&self, key: &[u8]) -> Option<&Arc<Published>> {
        self.ranges.get(self.ends.get(&end_key(key))?)
    }

    /// The range that begins at a key.
    pub(crate) fn beginning_at(&self, key: &[u8]) -> Option<&Arc<Published>> {
        let found = self.overlapping(key, &keys::successor(key)).next();
        found.filter(|shown| shown.descriptor.start == key)
    }

    /// Publishes a range's leader.
    pub(super) fn publish_leader(&mut self, range: RangeId, leader: Option<ReplicaId>) {
        if let Some(published) = self.ranges.get_mut(&range)
            && published.leader != leader
        {
            Arc::make_mut(published).leader = leader;
            self.leader_changes += u64::from(leader.is_some());
        }
    }

    /// Unpublishes a range.
    pub(super) fn remove(&mut self, range: RangeId) {
        let Some(old) = self.ranges.remove(&range) else { return };
        self.count(Some(&old), None);
        if let Some(change) = self.changes.remove(&range) {
            self.changed.remove(&change);
        }
        if self.ends.get(&end_key(&old.descriptor.end)) == Some(&range) {
            self.ends.remove(&end_key(&old.descriptor.end));
        }
        self.aside.insert(range, old.tracker.clone());
        if self.aside.len() > ASIDE_MAX {
            self.aside.pop_first();
        }
    }

    /// Publishes a range's state, keeping its known leader.
    pub(super) fn publish(&mut self, state: &RangeState) -> Arc<Published> {
        let range = state.descriptor.id();
        self.note_change(range);
        let old = self.ranges.get(&range);
        let leader = old.and_then(|old| old.leader);
        let load = old.map(|old| old.load.clone()).unwrap_or_default();
        let tracker = old.map(|old| old.tracker.clone());
        let tracker = tracker.or_else(|| self.aside.remove(&range)).unwrap_or_default();
        tracker.learn(Timestamp::from_raw(state.applied.closed_ts));
        tracker.raise_gc_threshold(Timestamp::from_raw(state.applied.gc_threshold));
        let descriptor = match old {
            Some(old) if *old.descriptor == state.descriptor => old.descriptor.clone(),
            old => {
                // After a split, the old end key already maps to the right range.
                if let Some(old) = old
                    && self.ends.get(&end_key(&old.descriptor.end)) == Some(&range)
                {
                    self.ends.remove(&end_key(&old.descriptor.end));
                }
                self.ends.insert(end_key(&state.descriptor.end), range);
                Arc::new(state.descriptor.clone())
            }
        };
        let published = Published {
            descriptor,
            tracker,
            load,
            lease: state.lease.clone(),
            spans: state.spans().clone(),
            applied_index: state.applied.index,
            applied_term: state.applied.term,
            lease_index: state.applied.lease_index,
            closed_ts: Timestamp::from_raw(state.applied.closed_ts),
            write_bound: state.applied.write_bound.map(Timestamp::from_raw),
            size: state.applied.size,
            is_counted: state.applied.is_counted,
            merging: state.applied.merging.clone(),
            leader,
        };
        let published = Arc::new(published);
        let old = self.ranges.insert(range, published.clone());
        self.count(old.as_deref(), Some(&published));
        published
    }
}

#[cfg(test)]
mod tests {
    use super::end_key;

    #[test]
    fn end_keys_sort_as_their_bytes() {
        let mut keys = vec![Vec::new()];
        for length in [0, 1, 14, 15, 16, 17] {
            for (fill, last) in [(0, 0), (0, 1), (1, 0), (255, 0), (255, 255)] {
                keys.push([vec![fill; length], vec![last]].concat());
            }
        }
        for (a, b) in keys.iter().flat_map(|a| keys.iter().map(move |b| (a, b))) {
            assert_eq!(end_key(a).cmp(&end_key(b)), a.cmp(b), "{a:?} {b:?}");
        }
    }
}
