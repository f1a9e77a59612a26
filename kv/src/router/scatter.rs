//! Splits off a range ahead of a bulk load and moves it while it is still cheap to move.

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
    nodes.retain(|node| node.condition == Condition::Live && node.stays() && !node.is_full);
    if nodes.len() < 2 {
        return Ok(());
    }
    // The reported counts lag behind a load, so ties must not always go to the same node.
    let first = env.rng.below(nodes.len() as u64) as usize;
    nodes.rotate_left(first);
    let mut places: Vec<_> = range.replicas.iter().map(ReplicaTarget::of).collect();
    if replace_busiest(&mut places, &nodes) {
        range = router.move_replicas(range.start.clone(), places).await?;
    }
    nodes.retain(|node| range.voters().any(|voter| voter.node_id == node.id));
    let target = nodes.iter().min_by_key(|node| (zone.rank(&node.place()), node.leases));
    let Some(target) = target.map(|node| NodeId(node.id)) else { return Ok(()) };
    for _ in 1..TRANSFER_ATTEMPTS {
        match router.give_lease(&range, target).await {
            Err(SendError::Invalid(_)) => env.clock.sleep(PAUSE_MAX).await,
            result => return result,
        }
    }
    router.give_lease(&range, target).await
}

/// Moves one replica to a node with fewer replicas. Both nodes have the same locality, which
/// preserves the range's constraints and diversity. Returns false if there is no such pair.
fn replace_busiest(places: &mut [ReplicaTarget], nodes: &[NodeInfo]) -> bool {
    let (members, others): (Vec<_>, Vec<_>) =
        nodes.iter().partition(|node| places.iter().any(|place| place.node_id == node.id));
    let pairs = members.iter().flat_map(|from| others.iter().map(move |to| (from, to)));
    let best = pairs
        .filter(|(from, to)| from.locality == to.locality && from.replicas > to.replicas)
        .max_by_key(|(from, to)| from.replicas - to.replicas);
    // Repairing a range with an unhealthy member is the placement planner's task.
    let Some((from, to)) = best.filter(|_| members.len() == places.len()) else { return false };
    for place in places.iter_mut().filter(|place| place.node_id == from.id) {
        *place = ReplicaTarget { follows: place.follows, ..ReplicaTarget::first_of(NodeId(to.id)) };
    }
    true
}
