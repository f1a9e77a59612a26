//! The fault [`Fault::RestoreStore`]: a node restarts from an old image of its disk.
//!
//! Only detectable cases are injected (`kv::lineage`): every peer has seen the node get beyond the
//! image, and no range can commit on that node alone.

use std::time::Duration;

use kv::ids::NodeId;
use kv_sim::disk::DiskImage;
use tokio::time::Instant;

use crate::nemesis::{Action, Fault};
use crate::sim::cluster::Cluster;
use crate::sql_client::Servers;

/// The restored node must have stopped after this time: two rounds of keepalives.
const MAX_REFUSAL: Duration = Duration::from_secs(1);

/// The state of the fault. At most one node is restored at a time.
#[derive(Default)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Restore {
    /// No node is affected.
    #[default]
    Idle,
    /// The node still runs on its real disk. The image has made at most `progress`.
    Copied { node: NodeId, image: DiskImage, progress: u64 },
    /// The node was started from the image.
    Restored { node: NodeId, real: DiskImage, since: Instant },
}

impl Restore {
    /// Begins or ends the fault, if `action` says so.
    pub async fn follow(&mut self, cluster: &Cluster, action: &Action) {
        match action {
            Action::Inflict(Fault::RestoreStore(node)) => self.copy(cluster, *node),
            Action::Heal(Fault::RestoreStore(_)) => self.heal(cluster).await,
            _ => {}
        }
    }

    fn copy(&mut self, cluster: &Cluster, node: NodeId) {
        let Some((running, _)) = cluster.node(node) else { return };
        let (store, image) = (running.store(), cluster.disk(node).image());
        let needs_peers = store.descriptors().iter().all(|range| range.voters().count() > 1);
        let announced = store.stamp().progress;
        if needs_peers && announced > 0 && matches!(self, Restore::Idle) {
            // The next stamp may be on the disk already.
            *self = Restore::Copied { node, image, progress: announced + 1 };
        }
    }

    /// Restarts the node from the image, once that is outdated. Called periodically.
    pub async fn advance(&mut self, cluster: &Cluster) {
        *self = match std::mem::take(self) {
            Restore::Copied { node, image, progress } if is_outdated(cluster, node, progress) => {
                cluster.note(&|| format!("{node} restarts from an old image of its disk"));
                cluster.crash(node).await;
                let real = cluster.disk(node).restore(image);
                cluster.set_failing(node, true);
                // This process has forgotten its promises by design.
                let observer = cluster.observer.take();
                cluster.restart(node);
                cluster.observer.replace(observer);
                Restore::Restored { node, real, since: Instant::now() }
            }
            unchanged => unchanged,
        };
    }

    async fn heal(&mut self, cluster: &Cluster) {
        let Restore::Restored { node, real, since } = std::mem::take(self) else { return };
        if cluster.is_running(node) && since.elapsed() > MAX_REFUSAL {
            cluster.report_violation(format!("{node} runs on an outdated store"));
        }
        cluster.crash(node).await;
        cluster.disk(node).restore(real);
        cluster.set_failing(node, false);
        cluster.restart(node);
    }
}

/// Whether all other nodes are running and have seen `node` beyond `progress`.
fn is_outdated(cluster: &Cluster, node: NodeId, progress: u64) -> bool {
    cluster.ids().into_iter().filter(|peer| *peer != node).all(|peer| {
        let stamps = cluster.node(peer).map(|(peer, _)| peer.store().peer_stamps());
        stamps.into_iter().flatten().any(|(of, seen)| of == node && seen.progress > progress)
    })
}
