//! Splits off a range ahead of a bulk load and moves it while it is still cheap to move.

use std::cmp::Reverse;
use std::time::Duration;

use bytes::Bytes;

use super::{PAUSE_MAX, Router};
use crate::api::{Protocol, ResolvedZoneConfig, SendError};
use crate::ids::NodeId;
use crate::node_status::{Condition, NodeInfo};
use crate::range::members::ReplicaTarget;
use crate::rpc::NodesRequest;

/// How long the new range is protected from automatic merges.
const KEPT: Duration = Duration::from_secs(60);
/// A new range refuses a lease transfer until it has a leader and its followers have answered.
const TRANSFER_ATTEMPTS: usize = 3;
/// Reported replica counts lag behind a load. They are equal within this number and a tenth.
const COUNT_SLACK: u64 = 3;

/// Splits at `key`, then moves at most one replica and the lease of the right side.
pub(super) async fn split_and_scatter<P: Protocol>(
    router: &Router<P>,
    key: Bytes,
    zone: &ResolvedZoneConfig,
) -> Result<(), SendError> {
    let env = router.env();
    let now_ms = env.clock.now().wall_ms();
    let mut sides = router.split_until(key, Some(now_ms + KEPT.as_millis() as u64)).await?;
    let Some(mut range) = sides.pop() else { return Ok(()) };
    let request = NodesRequest { with_reports: true, ..NodesRequest::default() };
    let mut nodes = router.nodes(request).await?.infos(now_ms);
    nodes.retain(|node| node.condition == Condition::Live && node.stays());
    nodes.retain(|node| !node.is_full && !node.is_slow);
    if nodes.len() < 2 {
        return Ok(());
    }
    // The reported counts lag behind a load, so ties must not always go to the same node.
    let first = env.rng.below(nodes.len() as u64) as usize;
    nodes.rotate_left(first);
    let mut places: Vec<_> = range.replicas.iter().map(ReplicaTarget::of).collect();
    let planned = choose_move(&places, &nodes);
    if let Some((from, to)) = planned {
        for place in places.iter_mut().filter(|place| place.node_id == from) {
            *place =
                ReplicaTarget { follows: place.follows, ..ReplicaTarget::first_of(NodeId(to)) };
        }
        range = router.move_replicas(range.start.clone(), places).await?;
    }
    nodes.retain(|node| range.voters().any(|voter| voter.node_id == node.id));
    // Successive ranges gain different nodes, so this also spreads their leases.
    let is_old = |node: &NodeInfo| planned.is_none_or(|(_, to)| to != node.id);
    let target =
        nodes.iter().min_by_key(|node| (zone.rank(&node.place()), is_old(node), node.leases));
    let Some(target) = target.map(|node| NodeId(node.id)) else { return Ok(()) };
    for _ in 1..TRANSFER_ATTEMPTS {
        match router.give_lease(&range, target).await {
            Err(SendError::Invalid(_)) => env.clock.sleep(PAUSE_MAX).await,
            result => return result,
        }
    }
    router.give_lease(&range, target).await
}

/// Returns a node that gives up its replica and one that gets it. `places` has the oldest replica
/// first. Both nodes have the same locality, which preserves the range's constraints and diversity.
fn choose_move(places: &[ReplicaTarget], nodes: &[NodeInfo]) -> Option<(u64, u64)> {
    let age = |node: &NodeInfo| places.iter().position(|place| place.node_id == node.id);
    let (members, others): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| age(node).is_some());
    // Repairing a range with an unhealthy member is the placement planner's task.
    let newest = places.last().filter(|_| members.len() == places.len())?.node_id;
    let pairs = members.iter().flat_map(|from| others.iter().map(move |to| (*from, *to)));
    let excess = |from: &NodeInfo, to: &NodeInfo| {
        from.replicas.saturating_sub(to.replicas + to.replicas / 10 + COUNT_SLACK)
    };
    // Among equal nodes, the oldest replica goes to the node after the newest. Each range of a load
    // is split off the previous one, so the ranges rotate through all nodes.
    let best = pairs
        .filter(|(from, to)| from.locality == to.locality && excess(to, from) == 0)
        .min_by_key(|(from, to)| (Reverse(excess(from, to)), age(from), to.id < newest, to.id));
    best.map(|(from, to)| (from.id, to.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(replicas: &[u64]) -> Vec<NodeInfo> {
        let node = |(id, replicas): (u64, &u64)| NodeInfo {
            id,
            address: String::new(),
            condition: Condition::Live,
            is_leaving: false,
            is_full: false,
            is_slow: false,
            replicas: *replicas,
            leases: 0,
            bytes: 0,
            spare_bytes: 0,
            build: String::new(),
            locality: String::new(),
        };
        (1..).zip(replicas).map(node).collect()
    }

    fn places() -> Vec<ReplicaTarget> {
        [1, 2, 3].map(|node| ReplicaTarget::first_of(NodeId(node))).into()
    }

    #[test]
    fn successive_ranges_rotate_through_nodes_of_similar_counts() {
        let (nodes, mut places, mut gained) = (nodes(&[18, 19, 17, 18, 20, 18]), places(), [0; 6]);
        for _ in 0..6 {
            let (from, to) = choose_move(&places, &nodes).unwrap();
            places.retain(|place| place.node_id != from);
            places.push(ReplicaTarget::first_of(NodeId(to)));
            places.iter().for_each(|place| gained[place.node_id as usize - 1] += 1);
        }
        assert_eq!(gained, [3; 6]);
    }

    #[test]
    fn clearly_unequal_counts_decide() {
        assert_eq!(choose_move(&places(), &nodes(&[18, 30, 18, 18, 2])), Some((2, 5)));
        assert_eq!(choose_move(&places(), &nodes(&[2, 2, 2, 30])), None);
        assert_eq!(choose_move(&places(), &nodes(&[9, 9, 9])), None);
    }
}
