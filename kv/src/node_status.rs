//! Node status for SHOW CLUSTER and `meridian node status`.

use std::fmt::Display;
use std::time::Duration;

use crate::ids::NodeId;
use crate::placement::Locality;
use crate::range::nodes::{DiskStatus, MembershipStatus, NodeDescriptor, Nodes};
use crate::rpc::{NodeReport, NodesAnswer};

/// Items that a message lists before it abbreviates.
const LISTED_MAX: usize = 9;

/// A node's liveness status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The node is responding.
    Live,
    /// The node is responding, but takes no leases until restarted.
    Draining,
    /// It has just stopped answering.
    Suspect,
    /// The node has been silent for this long.
    Silent(Duration),
    /// It was removed.
    Gone,
}

/// A node's status for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeInfo {
    /// The node ID.
    pub id: u64,
    /// Where it listens for other nodes.
    pub address: String,
    /// Liveness status.
    pub condition: Condition,
    /// It is being decommissioned.
    pub is_leaving: bool,
    /// The node last reported a nearly full disk.
    pub is_full: bool,
    /// The node answers, but is much slower than the others.
    pub is_slow: bool,
    /// Number of established replicas, or of all remaining ones while decommissioning.
    pub replicas: u64,
    /// Last reported lease count.
    pub leases: u64,
    /// Last reported bytes of versions.
    pub bytes: u64,
    /// Last reported free space above the disk's reserve, or zero if it is unknown.
    pub spare_bytes: u64,
    /// The version of its build.
    pub build: String,
    /// The locality, such as `region=eu,zone=a`. Empty if unset.
    pub locality: String,
}

impl NodeInfo {
    /// Returns true unless the node is decommissioning or removed.
    pub fn stays(&self) -> bool {
        self.condition != Condition::Gone && !self.is_leaving
    }

    /// Returns the parsed locality.
    pub fn place(&self) -> Locality {
        Locality::known(&self.locality)
    }

    /// Formats the status.
    pub fn status(&self) -> String {
        let condition = match self.condition {
            Condition::Live => "live".to_owned(),
            Condition::Draining => "draining".to_owned(),
            Condition::Suspect => "suspect".to_owned(),
            Condition::Silent(silence) => format!("silent for {} s", silence.as_secs()),
            Condition::Gone => return "decommissioned".to_owned(),
        };
        let full = if self.is_full { ", disk full" } else { "" };
        let slow = if self.is_slow { ", slow" } else { "" };
        let leaving = if self.is_leaving { ", leaving" } else { "" };
        format!("{condition}{slow}{full}{leaving}")
    }
}

impl NodesAnswer {
    /// The nodes as they are at `now_ms` of the Unix epoch.
    pub fn infos(self, now_ms: u64) -> Vec<NodeInfo> {
        let NodesAnswer { nodes, reports, suspects, .. } = self;
        let info = |node: NodeDescriptor| {
            let report = reports.iter().find(|report| report.node_id == node.node_id);
            let NodeReport { replicas, leases, bytes, spare_bytes, is_draining, .. } =
                report.cloned().unwrap_or_default();
            let condition = match (node.membership_status(), node.silence(now_ms)) {
                (MembershipStatus::Removed, _) => Condition::Gone,
                (_, Some(silence)) => Condition::Silent(silence),
                _ if suspects.contains(&node.node_id) => Condition::Suspect,
                _ if is_draining => Condition::Draining,
                _ => Condition::Live,
            };
            let is_leaving = node.membership_status() == MembershipStatus::Leaving;
            let is_full = node.room() != DiskStatus::Enough;
            let is_slow = node.is_slow && node.silent_since_ms == 0;
            let NodeDescriptor { node_id: id, address, build, locality, .. } = node;
            NodeInfo {
                id,
                address,
                condition,
                is_leaving,
                is_full,
                is_slow,
                replicas,
                leases,
                bytes,
                spare_bytes,
                build,
                locality,
            }
        };
        nodes.into_iter().map(info).collect()
    }
}

/// A list for a message, abbreviated if it is long.
pub(crate) fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    let mut items = items.into_iter().fuse();
    let first: Vec<_> = items.by_ref().take(LISTED_MAX).map(|item| item.to_string()).collect();
    match items.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// A list of nodes for a message, each with its address if that is known.
pub(crate) fn with_addresses(known: &Nodes, nodes: impl IntoIterator<Item = NodeId>) -> String {
    list(nodes.into_iter().map(|id| match known.get(id) {
        Some(node) if !node.address.is_empty() => format!("{id} at {}", node.address),
        _ => id.to_string(),
    }))
}
