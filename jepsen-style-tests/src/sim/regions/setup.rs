//! Waits until a cluster in several regions is ready.

use std::time::Duration;

use anyhow::ensure;
use kv::api::Ranges;
use kv::ids::NodeId;
use kv::placement::Locality;
use kv::range::descriptor::RangeDescriptor;
use tokio::time::{Instant, sleep};

use crate::sim::cluster::Cluster;
use crate::sim::wan;

const TIMEOUT: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(250);
/// Time for a zone configuration to reach the planner, and for its first move.
const CALM: Duration = Duration::from_secs(3);
/// After this long without a move, the planner cannot satisfy the configurations.
const STUCK: Duration = Duration::from_secs(20);

/// Waits until every running node knows all nodes.
pub async fn await_members(cluster: &Cluster) -> anyhow::Result<()> {
    let (ids, deadline) = (cluster.ids(), Instant::now() + TIMEOUT);
    let knows_all = |id: &NodeId| {
        cluster.node(*id).is_none_or(|(node, _)| node.store().nodes().iter().count() == ids.len())
    };
    while !ids.iter().all(knows_all) {
        ensure!(Instant::now() < deadline, "the nodes do not register");
        sleep(POLL).await;
    }
    Ok(())
}

/// Lists the ranges that have a leaseholder, with that node, in key order.
pub fn leases(cluster: &Cluster) -> Vec<(NodeId, RangeDescriptor)> {
    let mut all = Vec::new();
    for id in cluster.ids() {
        let held = cluster.node(id).map(|(node, _)| node.store().held_ranges());
        all.extend(held.into_iter().flatten().map(|range| (id, range)));
    }
    all.sort_by(|(_, one), (_, other)| one.start.cmp(&other.start));
    all
}

/// Returns true if a range has the bounds, replica counts and lease that its zone asks for.
fn conforms(cluster: &Cluster, holder: NodeId, range: &RangeDescriptor) -> bool {
    let zones = cluster.node(holder).and_then(|(node, _)| node.store().zone_configs());
    zones.is_some_and(|zones| {
        let zone = zones.of(&range.start);
        zones.border(&range.start, &range.end).is_none()
            && range.replicas.len() == zone.replicas
            && range.voters().count() == zone.votes()
            && wan::locality(holder).parse::<Locality>().is_ok_and(|at| zone.rank(&at) == 0)
    })
}

/// Waits until replicas and leases have stopped moving.
pub async fn await_placement(cluster: &Cluster) -> anyhow::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    let (mut before, mut since) = (Vec::new(), Instant::now());
    loop {
        let now = leases(cluster);
        let is_done = now.iter().all(|(holder, range)| conforms(cluster, *holder, range));
        if now != before {
            (before, since) = (now, Instant::now());
        }
        if since.elapsed() >= if is_done { CALM } else { STUCK } {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "placement does not settle: {before:?}");
        sleep(POLL).await;
    }
}
