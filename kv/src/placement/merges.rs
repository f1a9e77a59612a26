//! Which neighbours are small enough to merge (SERVICE-MERGES-1 and SERVICE-MERGES-3).
//!
//! A merge first brings both leases and all replicas together. Balancing by count must not
//! separate them meanwhile.

use super::{RangeView, ZoneConfigMap};
use crate::ids::RangeId;
use crate::range::bootstrap::{FIRST_DATA_RANGE, META_RANGE, SYSTEM_RANGE};
use crate::range::descriptor::RangeDescriptor;

/// The initial ranges never merge leftwards, which keeps meta, system and data keys separate.
pub(crate) const INITIAL_RANGES: [RangeId; 3] = [META_RANGE, SYSTEM_RANGE, FIRST_DATA_RANGE];
/// Ranges merge if their combined size is at most the size limit divided by this.
const SMALL: u64 = 4;
/// Up to this many ranges, the initial ones serve most statements, which is faster from one node.
const FEW_RANGES: usize = 8;

/// Returns true if two neighbours with `bytes` together merge once they are idle.
pub(crate) fn are_small(
    (left, right): (&RangeDescriptor, &RangeDescriptor),
    bytes: u64,
    rules: &ZoneConfigMap,
    now_ms: u64,
) -> bool {
    right.kept_until_ms <= now_ms
        && !INITIAL_RANGES.contains(&right.id())
        && left.id() != META_RANGE
        && bytes <= rules.of(&left.start).range_bytes_max / SMALL
        // A range that crossed a zone boundary would be split again.
        && rules.border(&left.start, &right.end).is_none()
}

/// Sets [`RangeView::stays_with_neighbours`] for ranges in key order. A pair with more than
/// `requests_max` requests a second does not merge.
pub(crate) fn mark_neighbours(
    views: &mut [RangeView<'_>],
    rules: &ZoneConfigMap,
    requests_max: u64,
    now_ms: u64,
) {
    let are_few = views.len() <= FEW_RANGES;
    for view in views.iter_mut() {
        view.stays_with_neighbours = are_few && INITIAL_RANGES.contains(&view.range.id());
    }
    for at in 1..views.len() {
        let left = &views[at - 1];
        let right = &views[at];
        let requests = left.stats.rates.requests.saturating_add(right.stats.rates.requests);
        let bytes = left.stats.bytes.saturating_add(right.stats.bytes);
        // A leaseholder sees only neighbours of which it has a replica.
        let is_seen = right.range.replicas.iter().any(|it| Some(it.node()) == left.stats.holder);
        if is_seen
            && requests <= requests_max
            && are_small((left.range, right.range), bytes, rules, now_ms)
        {
            views[at - 1].stays_with_neighbours = true;
            views[at].stays_with_neighbours = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{NodeId, ReplicaId};
    use crate::placement::{RangeStats, Usage};
    use crate::range::descriptor::Replica;

    /// Returns the IDs of the marked ranges. Each range has a size, a rate and a permanent start.
    fn marked(shapes: &[(u64, u64, bool)]) -> Vec<u64> {
        let rules = ZoneConfigMap::default();
        let range = |(id, (.., is_kept)): (u8, &(u64, u64, bool))| RangeDescriptor {
            range_id: id.into(),
            start: vec![id].into(),
            end: vec![id + 1].into(),
            replicas: vec![Replica::voter(ReplicaId(1), NodeId(1))],
            kept_until_ms: if *is_kept { u64::MAX } else { 0 },
            ..RangeDescriptor::default()
        };
        let ranges: Vec<RangeDescriptor> = (1..).zip(shapes).map(range).collect();
        let mut views = Vec::new();
        for (range, &(bytes, requests, _)) in ranges.iter().zip(shapes) {
            let rates = Usage { requests, ..Usage::default() };
            let stats = RangeStats { holder: Some(NodeId(1)), bytes, rates, is_provisional: false };
            let terms = rules.of(&range.start);
            views.push(RangeView {
                range,
                terms,
                stats,
                table: None,
                stays_with_neighbours: false,
            });
        }
        mark_neighbours(&mut views, &rules, 100, 0);
        views.iter().filter(|it| it.stays_with_neighbours).map(|it| it.range.range_id).collect()
    }

    #[test]
    fn only_ranges_about_to_merge_and_those_of_a_small_cluster_stay_together() {
        let (small, kept) = ((1, 0, false), (1, 0, true));
        let (large, busy) = ((1 << 40, 0, false), (1, 101, false));
        assert_eq!(marked(&[small, small, small, kept]), [1, 2, 3]);
        assert_eq!(marked(&[small, small, small, kept, small, large, small, busy, kept]), [4, 5]);
    }
}
