//! Seeds with automatic rebalancing; half start with one node. Under load and faults, nodes join,
//! are decommissioned and recommissioned, one is lost permanently, and long-dead ones are replaced.
//! Finally the spare nodes are decommissioned, and all replicas must return unaided.

use std::sync::atomic::Ordering;

use kv::env::{Rng, TaskScope};
use kv::ids::NodeId;
use kv::range::nodes::MembershipStatus;
use kv::rpc::{MembershipChange, NodeOperation, NodesRequest};

use crate::nemesis::FaultKind;
use crate::sim::cluster::Cluster;
use crate::sim::settings::{ALL, NODES};

/// The node that is lost for good, if one is.
const LOST: NodeId = ALL[4];
/// One in this many polls changes a node's membership status.
const LOOKS: u64 = 20;

/// Returns all faults but `ClockBeyond`, which a node without ranges cannot detect, and `BadBlock`,
/// which may hit a range's only replica.
pub(super) fn faults() -> Vec<FaultKind> {
    let is_possible = |kind: &_| !matches!(kind, FaultKind::ClockBeyond | FaultKind::BadBlock);
    FaultKind::ALL.into_iter().filter(is_possible).collect()
}

impl Cluster {
    /// A node loses its power and its disk for good, if it is time for that.
    pub(super) async fn lose_when_due(&self) {
        let due = self.growth.as_ref().and_then(|growth| growth.lost_at);
        if due.is_some_and(|due| self.age() >= due) && self.lose(LOST) {
            self.crash(LOST).await;
        }
    }

    /// Occasionally decommissions or recommissions a random node.
    pub(super) fn change_membership(&self) {
        if self.moves.below(LOOKS) == 0 {
            let membership_status = if self.moves.below(2) == 0 {
                MembershipStatus::Leaving
            } else {
                MembershipStatus::Member
            };
            self.set_status(*self.moves.pick(&ALL), membership_status);
        }
    }

    /// Recommissions the original nodes and decommissions the spare ones.
    pub(super) fn restore_membership(&self) {
        let Some((node, _)) = NODES.iter().find_map(|id| self.node(*id)) else { return };
        let known = node.store().nodes();
        for id in ALL {
            let wanted = if NODES.contains(&id) {
                MembershipStatus::Member
            } else {
                MembershipStatus::Leaving
            };
            if known.get(id).is_some_and(|node| node.membership_status() != wanted) {
                return self.set_status(id, wanted);
            }
        }
    }

    /// Sets a node's membership status, unless another change is in progress.
    fn set_status(&self, node: NodeId, membership_status: MembershipStatus) {
        let Some((gateway, scope)) = self.node(*self.moves.pick(&NODES)) else { return };
        if self.is_moving.swap(true, Ordering::SeqCst) {
            return;
        }
        let busy = self.busy();
        let change =
            MembershipChange { node_id: node.0, membership_status: membership_status as i32 };
        let request = NodesRequest {
            operation: Some(NodeOperation::Stand(change)),
            ..NodesRequest::default()
        };
        let router = gateway.router().clone();
        let work = async move {
            // May fail if the node is unknown or the range is unavailable. A later call retries.
            let _ = router.nodes(request).await;
            drop(busy);
        };
        scope.spawn("stand", Box::pin(work));
    }
}
