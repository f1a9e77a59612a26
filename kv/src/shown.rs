//! What people are shown of a cluster's nodes, by SHOW CLUSTER and `meridian node status` alike.

use std::fmt::Display;
use std::time::Duration;

use crate::ids::NodeId;
use crate::placement::Locality;
use crate::range::nodes::{NodeDescriptor, Nodes, Room, Standing};
use crate::rpc::{NodeReport, NodesAnswer};

/// Items that a message lists before it abbreviates.
const LISTED_MAX: usize = 9;

/// How a node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// It is heard.
    Live,
    /// It is heard, and serves nothing until it is started again.
    Draining,
    /// It has just stopped answering.
    Suspect,
    /// Nothing was heard of it for so long.
    Silent(Duration),
    /// It was removed.
    Gone,
}

/// A node, for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeInfo {
    /// Its number.
    pub id: u64,
    /// Where it listens for other nodes.
    pub address: String,
    /// How it is.
    pub condition: Condition,
    /// It is being decommissioned.
    pub is_leaving: bool,
    /// Its disk is nearly full, as it said last: its ranges take no more rows.
    pub is_full: bool,
    /// Ranges that have a replica on it which votes; of a node that leaves, whatever is left on it.
    pub replicas: u64,
    /// Ranges that it serves, as it said last.
    pub leases: u64,
    /// Bytes of versions that it holds, as it said last.
    pub bytes: u64,
    /// The version of its build.
    pub build: String,
    /// Where it is: `region=eu,zone=a`. Empty: nobody has said.
    pub locality: String,
}

impl NodeInfo {
    /// It can have replicas, and keeps them.
    pub fn stays(&self) -> bool {
        self.condition != Condition::Gone && !self.is_leaving
    }

    /// Where it is.
    pub fn place(&self) -> Locality {
        Locality::known(&self.locality)
    }

    /// How it is, in words.
    pub fn status(&self) -> String {
        let condition = match self.condition {
            Condition::Live => "live".to_owned(),
            Condition::Draining => "draining".to_owned(),
            Condition::Suspect => "suspect".to_owned(),
            Condition::Silent(silence) => format!("silent for {} s", silence.as_secs()),
            Condition::Gone => return "decommissioned".to_owned(),
        };
        let full = if self.is_full { ", disk full" } else { "" };
        let leaving = if self.is_leaving { ", leaving" } else { "" };
        format!("{condition}{full}{leaving}")
    }
}

impl NodesAnswer {
    /// The nodes as they are at `now_ms` of the Unix epoch.
    pub fn infos(self, now_ms: u64) -> Vec<NodeInfo> {
        let NodesAnswer { nodes, reports, suspects, .. } = self;
        let info = |node: NodeDescriptor| {
            let report = reports.iter().find(|report| report.node_id == node.node_id);
            let NodeReport { replicas, leases, bytes, is_draining, .. } =
                report.cloned().unwrap_or_default();
            let condition = match (node.standing(), node.silence(now_ms)) {
                (Standing::Removed, _) => Condition::Gone,
                (_, Some(silence)) => Condition::Silent(silence),
                _ if suspects.contains(&node.node_id) => Condition::Suspect,
                _ if is_draining => Condition::Draining,
                _ => Condition::Live,
            };
            let is_leaving = node.standing() == Standing::Leaving;
            let is_full = node.room() != Room::Enough;
            let NodeDescriptor { node_id: id, address, build, locality, .. } = node;
            NodeInfo {
                id,
                address,
                condition,
                is_leaving,
                is_full,
                replicas,
                leases,
                bytes,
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
