//! Seeds in which the cluster places its replicas itself: in half of them it begins with one node. Others join, some are told to
//! leave and to stay again, one is lost for good, and whoever is down for long is replaced, while clients work and all other faults
//! happen. At the end the spare nodes are told to leave, and everything has to find its way home by itself.

use std::sync::atomic::Ordering;

use kv::env::{Rng, TaskScope};
use kv::ids::NodeId;
use kv::range::nodes::Standing;
use kv::rpc::{NodeStanding, NodeWish, NodesRequest};

use crate::nemesis::FaultKind;
use crate::sim::cluster::Cluster;
use crate::sim::settings::{ALL, NODES};

/// The node that is lost for good, if one is.
const LOST: NodeId = ALL[4];
/// Of so many looks one changes whether somebody is to leave.
const LOOKS: u64 = 20;

/// Faults of these seeds. A clock beyond the offset is noticed by those with whom ranges are shared: not by a node that has none
/// yet, or none any more.
pub(super) fn faults() -> Vec<FaultKind> {
    FaultKind::ALL.into_iter().filter(|kind| *kind != FaultKind::ClockBeyond).collect()
}

impl Cluster {
    /// A node loses its power and its disk for good, if it is time for that.
    pub(super) async fn lose_when_due(&self) {
        let due = self.growth.as_ref().and_then(|growth| growth.lost_at);
        if due.is_some_and(|due| self.age() >= due) && self.lose(LOST) {
            self.crash(LOST).await;
        }
    }

    /// Now and then another node is told to leave, or to stay.
    pub(super) fn unsettle(&self) {
        if self.moves.below(LOOKS) == 0 {
            let standing =
                if self.moves.below(2) == 0 { Standing::Leaving } else { Standing::Member };
            self.tell(*self.moves.pick(&ALL), standing);
        }
    }

    /// Whoever was there at the beginning is to stay, and the others are to leave.
    pub(super) fn call_home(&self) {
        let Some((node, _)) = NODES.iter().find_map(|id| self.node(*id)) else { return };
        let known = node.store().nodes();
        for id in ALL {
            let wanted = if NODES.contains(&id) { Standing::Member } else { Standing::Leaving };
            if known.get(id).is_some_and(|node| node.standing() != wanted) {
                return self.tell(id, wanted);
            }
        }
    }

    /// Says through some node that runs whether another one stays, unless somebody is saying so.
    fn tell(&self, node: NodeId, standing: Standing) {
        let Some((gateway, scope)) = self.node(*self.moves.pick(&NODES)) else { return };
        if self.is_moving.swap(true, Ordering::SeqCst) {
            return;
        }
        let busy = self.busy();
        let change = NodeStanding { node_id: node.0, standing: standing as i32 };
        let request =
            NodesRequest { wish: Some(NodeWish::Stand(change)), ..NodesRequest::default() };
        let router = gateway.router().clone();
        let work = async move {
            // Who is not known yet, or nobody to write it down: the next time.
            let _ = router.nodes(request).await;
            drop(busy);
        };
        scope.spawn("stand", Box::pin(work));
    }
}
