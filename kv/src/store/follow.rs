//! Leases go where their ranges are asked for.
//!
//! A statement whose gateway holds the lease of what it reads and writes needs no other node before it commits: that is half of
//! the time, and half of the work. So a holder counts who asks, and when most of a range's requests come from one other node
//! for a while, the lease is handed over to the replica there.
//!
//! - F1. A lease moves only for a share that the next holder has for itself: while gateways share a range it stays.
//! - F2. It moves after two looks in a row, and so no more often than that.
//! - F3. It never goes to a node where the range's rule likes it less. Who decides when: `placement::leases`.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use crate::env::Env;
use crate::ids::{NodeId, RangeId};
use crate::store::StoreConfig;
use crate::store::handle::StoreHandle;
use crate::store::shared::Favourite;

/// Fewer requests of another node in an interval move nothing.
const REQUESTS_MIN: u64 = 200;
/// Intervals in a row in which a node has to be the favourite.
const INTERVALS: u32 = 2;

/// What the loop remembers of a range from one look to the next.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    /// How many requests there had been, of all nodes.
    begun: u64,
    node: Option<NodeId>,
    intervals: u32,
}

impl Seen {
    /// Whether the lease is to move to the favourite, who has such a lead among all requests until now.
    fn look(&mut self, favourite: Favourite, begun: u64) -> bool {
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

/// Hands leases over to those who ask for their ranges, for as long as the store runs.
pub(crate) async fn follow_loop(env: Env, handle: StoreHandle, config: StoreConfig) {
    let shared = handle.shared();
    let mut seen: BTreeMap<RangeId, Seen> = BTreeMap::new();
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
            if !moves || shared.draining.load(Ordering::SeqCst) || !is_liked() {
                continue;
            }
            seen.remove(&range);
            match handle.hand_over_to(range, Some(favourite.node)).await {
                Ok(to) => tracing::info!(%range, %to, "the lease went to where it is asked for"),
                Err(why) => tracing::debug!(%range, %why, "the lease stays"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::shared::Demand;

    const RANGE: RangeId = RangeId(3);

    fn favourite(asked: &[(u64, u64)]) -> Favourite {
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
    fn who_asks_more_often_than_all_others_is_found_with_no_more_than_that_lead() {
        assert_eq!(favourite(&[(2, 900)]), Favourite { node: NodeId(2), lead: 900 });
        let found = favourite(&[(2, 900), (3, 100)]);
        assert_eq!((found.node, found.lead), (NodeId(2), 800));
        assert!(favourite(&[(2, 500), (3, 500), (4, 500)]).lead < REQUESTS_MIN * 3);
    }

    #[test]
    fn a_lease_moves_after_two_intervals_of_most_requests_and_not_for_a_shared_range() {
        let most = Favourite { node: NodeId(2), lead: 900 };
        let mut seen = Seen::default();
        assert!(!seen.look(most, 1_000));
        assert!(seen.look(most, 2_000));
        let mut seen = Seen::default();
        assert!(!seen.look(most, 1_000));
        assert!(!seen.look(Favourite { node: NodeId(3), lead: 900 }, 2_000), "another one");
        assert!(!seen.look(most, 3_000));
        assert!(!seen.look(most, 5_000), "the own node asks as often");
        assert!(!seen.look(most, 6_000));
        assert!(seen.look(most, 7_000));
        assert!(!seen.look(Favourite { lead: REQUESTS_MIN - 1, ..most }, 7_010), "hardly anybody");
    }
}
