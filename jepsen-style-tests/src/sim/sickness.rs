//! Faults that leave a node answering, but slow or full. Their harm is latency, which no history
//! shows, so dedicated tests inflict them and the seeds do not.

use std::sync::Arc;
use std::time::Duration;

use kv::ids::NodeId;
use kv_sim::disk::SyncLatency;
use tokio::task::JoinHandle;

use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::settings;
use crate::world::LinkProfile;

/// What ails a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sickness {
    /// The disk has this many free bytes.
    Full(u64),
    /// The node runs for only the last tenth of each period.
    Paused(Duration),
    /// Each sync takes this long.
    SlowDisk(Duration),
    /// Each message to or from the node takes this long.
    SlowNetwork(Duration),
    /// Compactions are so far behind that a writer must keep to this many bytes per second.
    Backlog(u64),
}

/// A sickness in force.
pub struct Inflicted {
    node: NodeId,
    sickness: Sickness,
    pauses: Option<JoinHandle<()>>,
}

impl Sickness {
    /// Makes a running node sick. Call this within a `LocalSet`.
    pub fn inflict(self, cluster: &Cluster, node: NodeId) -> Inflicted {
        let mut pauses = None;
        match self {
            Sickness::Full(free) => cluster.disk(node).set_free(Some(free)),
            Sickness::Backlog(rate) => cluster.disk(node).set_write_rate(Some(rate)),
            Sickness::Paused(period) => {
                let (_, scope) = cluster.node(node).expect("the node runs");
                pauses = Some(tokio::task::spawn_local(async move {
                    loop {
                        scope.pause();
                        tokio::time::sleep(period * 9 / 10).await;
                        scope.resume();
                        tokio::time::sleep(period / 10).await;
                    }
                }));
            }
            Sickness::SlowDisk(time) => set_sync_time(cluster, node, time..time * 11 / 10),
            Sickness::SlowNetwork(base) => {
                set_links(cluster, node, LinkProfile { base, ..LinkProfile::LAN });
            }
        }
        Inflicted { node, sickness: self, pauses }
    }
}

impl Inflicted {
    /// Ends the sickness.
    pub fn heal(self, cluster: &Cluster) {
        let Inflicted { node, sickness, pauses } = self;
        match sickness {
            Sickness::Full(_) => cluster.disk(node).set_free(None),
            Sickness::Backlog(_) => cluster.disk(node).set_write_rate(None),
            Sickness::Paused(_) => {
                pauses.iter().for_each(JoinHandle::abort);
                cluster.node(node).iter().for_each(|(_, scope)| scope.resume());
            }
            Sickness::SlowDisk(_) => {
                set_sync_time(cluster, node, settings::sync_latency(cluster.seed, node));
            }
            Sickness::SlowNetwork(_) => set_links(cluster, node, LinkProfile::LAN),
        }
    }
}

fn set_sync_time(cluster: &Cluster, node: NodeId, range: std::ops::Range<Duration>) {
    let time = Arc::new(cluster.time(node));
    let rng = Arc::new(SeedRng::stream(cluster.seed, "sick disk", node.0));
    cluster.disk(node).set_latency(Some(SyncLatency { time, rng, range }));
}

fn set_links(cluster: &Cluster, node: NodeId, profile: LinkProfile) {
    for other in cluster.ids().into_iter().filter(|other| *other != node) {
        cluster.network.set_profile(node, other, profile);
        cluster.network.set_profile(other, node, profile);
    }
}
