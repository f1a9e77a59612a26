//! Follow-the-workload: moves a lease to the node that sends most of the range's requests.
//!
//! A statement whose gateway is the leaseholder needs no other node before commit, which halves its
//! latency and work.
//!
//! - FOLLOW-WORKLOAD-1. A lease moves only to a dominant requester, and stays while gateways share
//!   the range.
//! - FOLLOW-WORKLOAD-2. A move requires two consecutive intervals, which also limits its frequency.
//! - FOLLOW-WORKLOAD-3. A lease never moves to a node with a worse lease preference. See
//!   `placement::leases`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::env::Env;
use crate::ids::{NodeId, RangeId};
use crate::placement::ZoneConfigMap;
use crate::store::StoreConfig;
use crate::store::handle::StoreHandle;
use crate::store::shared::TopRequester;

/// Minimum lead in requests per interval for a transfer.
const REQUESTS_MIN: u64 = 200;
/// Consecutive intervals for which one node must dominate.
const INTERVALS: u32 = 2;

/// Per-range state kept between intervals.
#[derive(Clone, Copy, Debug, Default)]
struct RangeHistory {
    /// Total requests from all nodes at the last check.
    begun: u64,
    node: Option<NodeId>,
    intervals: u32,
}

impl RangeHistory {
    /// Returns whether to transfer to `favourite`, given the cumulative request count `begun`.
    fn look(&mut self, favourite: TopRequester, begun: u64) -> bool {
        let asked = begun.saturating_sub(std::mem::replace(&mut self.begun, begun));
        let is_most = favourite.lead >= REQUESTS_MIN && favourite.lead >= asked / 4 * 3;
        if !is_most || self.node != Some(favourite.node) {
            self.node = is_most.then_some(favourite.node);
            self.intervals = 0;
        }
        self.intervals += u32::from(is_most);
        self.intervals >= INTERVALS
    }
}

/// Transfers leases to dominant requesters until the store stops.
pub(crate) async fn follow_loop(env: Env, handle: StoreHandle, config: StoreConfig) {
    let shared = handle.shared();
    let mut seen: BTreeMap<RangeId, RangeHistory> = BTreeMap::new();
    while shared.failure.get().is_none() {
        env.clock.pace(config.follow_interval).await;
        let demand = shared.take_demand();
        seen.retain(|range, _| demand.0.contains_key(range));
        for (range, favourite) in demand.0 {
            let Some(published) = shared.published(range) else { continue };
            let begun = published.tracker.begun();
            let moves = seen.entry(range).or_default().look(favourite, begun);
            let rank = |node| shared.rank(&published.descriptor, node);
            let is_liked = || rank(favourite.node) <= rank(env.node_id);
            let is_busy = shared.draining.load(Ordering::SeqCst) || shared.is_streaming(range);
            let is_balanced = |rules: Arc<ZoneConfigMap>| {
                rules.ignores_clients(&published.descriptor.start, env.regions.are_several())
            };
            if !moves || is_busy || !is_liked() || shared.zone_configs().is_some_and(is_balanced) {
                continue;
            }
            seen.remove(&range);
            match handle.transfer_lease_to(range, Some(favourite.node)).await {
                Ok(to) => tracing::info!(%range, %to, "lease moved to follow the workload"),
                Err(why) => tracing::debug!(%range, %why, "lease transfer failed"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::shared::Demand;

    const RANGE: RangeId = RangeId(3);

    fn favourite(asked: &[(u64, u64)]) -> TopRequester {
        let mut demand = Demand::default();
        let most = asked.iter().map(|(_, times)| *times).max().unwrap();
        for turn in 0..most {
            for (node, _) in asked.iter().filter(|(_, times)| turn < *times) {
                demand.note(RANGE, NodeId(*node));
            }
        }
        demand.0[&RANGE]
    }

    #[test]
    fn top_requester_is_found_without_overstating_its_lead() {
        assert_eq!(favourite(&[(2, 900)]), TopRequester { node: NodeId(2), lead: 900 });
        let found = favourite(&[(2, 900), (3, 100)]);
        assert_eq!((found.node, found.lead), (NodeId(2), 800));
        assert!(favourite(&[(2, 500), (3, 500), (4, 500)]).lead < REQUESTS_MIN * 3);
    }

    #[test]
    fn a_lease_moves_after_two_intervals_of_most_requests_and_not_for_a_shared_range() {
        let most = TopRequester { node: NodeId(2), lead: 900 };
        let mut seen = RangeHistory::default();
        assert!(!seen.look(most, 1_000));
        assert!(seen.look(most, 2_000));
        let mut seen = RangeHistory::default();
        assert!(!seen.look(most, 1_000));
        assert!(!seen.look(TopRequester { node: NodeId(3), lead: 900 }, 2_000), "another one");
        assert!(!seen.look(most, 3_000));
        assert!(!seen.look(most, 5_000), "the own node asks as often");
        assert!(!seen.look(most, 6_000));
        assert!(seen.look(most, 7_000));
        assert!(
            !seen.look(TopRequester { lead: REQUESTS_MIN - 1, ..most }, 7_010),
            "hardly anybody"
        );
    }
}
