//! Spreads a cluster's ranges over its nodes.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use kv::env::Rng;
use kv::ids::NodeId;
use kv::range::bootstrap::DATA_PREFIX;
use kv::range::descriptor::RangeDescriptor;
use kv::range::members::ReplicaTarget;
use node::node::Router;
use tokio::time::{Instant, sleep};

use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;

/// Limit on the spreading of all ranges.
const TIMEOUT: Duration = Duration::from_secs(300);
const RETRY: Duration = Duration::from_millis(100);
const MOVES_AT_ONCE: usize = 64;
/// Placement has settled when no replica or lease has moved for this long.
const CALM: Duration = Duration::from_secs(6);

/// Gives the leases of consecutive data ranges to consecutive nodes, and as many replicas to each.
/// The followers vary, so that a node has as many neighbours as after automatic placement.
pub(crate) async fn spread(cluster: &Cluster, rng: &SeedRng) -> anyhow::Result<()> {
    let nodes = cluster.ids();
    let size = nodes.len() as u64;
    if size == 1 {
        return Ok(());
    }
    let (gateway, _) = cluster.node(nodes[0]).context("the first node is down")?;
    let mut ranges = gateway.store().descriptors();
    ranges.retain(|range| range.start.as_ref() > [DATA_PREFIX].as_slice());
    ranges.sort_by(|one, other| one.start.cmp(&other.start));
    let mut moves = Vec::new();
    for round in ranges.chunks(nodes.len()) {
        let mut offsets = vec![0];
        while size >= 3 && offsets.len() < 3 {
            let offset = rng.below(size);
            if !offsets.contains(&offset) {
                offsets.push(offset);
            }
        }
        for (first, range) in (0..).zip(round) {
            let members = offsets.iter().map(|offset| NodeId(1 + (first + offset) % size));
            moves.push(place(gateway.router(), range, members.collect()));
        }
    }
    stream::iter(moves).buffered(MOVES_AT_ONCE).try_collect().await
}

/// Moves a range to `members`, and its lease to the first of them.
async fn place(
    router: &Router,
    range: &RangeDescriptor,
    members: Vec<NodeId>,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    let places: Vec<_> = members.iter().copied().map(ReplicaTarget::first_of).collect();
    loop {
        let attempt = async {
            let moved = router.move_replicas(range.start.clone(), places.clone()).await?;
            router.report(moved.clone()).await?;
            router.give_lease(&moved, members[0]).await
        };
        // A new replica refuses the lease until it has caught up.
        let Err(error) = attempt.await else { return Ok(()) };
        ensure!(Instant::now() < deadline, "{} does not move: {error}", range.id());
        sleep(RETRY).await;
    }
}

/// Waits until automatic placement has given replicas to all running nodes, and has settled.
pub(super) async fn settle(cluster: &Cluster) -> anyhow::Result<()> {
    let (deadline, mut before) = (Instant::now() + TIMEOUT, Vec::new());
    loop {
        let nodes = cluster.ids().into_iter().filter_map(|id| cluster.node(id));
        let now: Vec<_> = nodes
            .map(|(node, _)| (node.store().descriptors(), node.store().held_ranges()))
            .collect();
        if now == before && now.iter().all(|(ranges, _)| !ranges.is_empty()) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the replicas do not settle");
        before = now;
        sleep(CALM).await;
    }
}
