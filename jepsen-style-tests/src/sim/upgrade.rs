//! Finalizes an upgrade during the workloads, while restarts switch nodes between two binaries.

use std::rc::Rc;
use std::time::Duration;

use kv::env::TaskScope;
use kv::rpc::{NodeOperation, NodesRequest};
use tokio::time::sleep;

use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::settings::ALL;

/// Longest time between two attempts.
const MAX_PAUSE: Duration = Duration::from_secs(4);

/// Tries to finalize at random times, regardless of faults, until the cluster reaches age `end`.
pub(super) async fn keep_finalizing(cluster: Rc<Cluster>, end: Duration) {
    let rng = SeedRng::stream(cluster.seed, "finalize", 0);
    sleep(rng.duration_between(Duration::ZERO, end.saturating_sub(cluster.age()) / 2)).await;
    while cluster.age() + MAX_PAUSE < end {
        sleep(rng.duration_between(Duration::ZERO, MAX_PAUSE)).await;
        let Some((node, scope)) = cluster.node(*rng.pick(&ALL)) else { continue };
        // Unlike real nodes, simulated ones run before they are registered.
        if node.store().nodes().iter().count() < ALL.len() {
            continue;
        }
        let router = node.router().clone();
        let operation = Some(NodeOperation::FinalizeUpgrade(()));
        let finalize = async move {
            // Most attempts are refused. The observer checks the one that succeeds.
            let _ = router.nodes(NodesRequest { operation, ..NodesRequest::default() }).await;
        };
        scope.spawn("finalize", Box::pin(finalize));
    }
}
