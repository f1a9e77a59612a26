//! Messages about cluster versions: see `service::upgrade`.

use crate::version::{ClusterVersion, StoreVersions};

/// Asks a node to raise the versions in its store, durably. The default request only reads them.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct VersionRequest {
    /// A version that is active in the cluster.
    #[prost(uint32, tag = "1")]
    pub active: u32,
    /// From now on, the store must refuse binaries that do not support this version.
    #[prost(uint32, tag = "2")]
    pub required: u32,
}

/// The progress of an upgrade.
#[derive(Clone, PartialEq, prost::Message)]
pub struct UpgradeStatus {
    /// The cluster's active version.
    #[prost(uint32, tag = "1")]
    pub active: u32,
    /// Every node that has not been removed, in ID order.
    #[prost(message, repeated, tag = "2")]
    pub nodes: Vec<NodeUpgrade>,
}

/// One node's progress in an upgrade.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NodeUpgrade {
    /// The node ID.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// The last reported RPC address.
    #[prost(string, tag = "2")]
    pub address: String,
    /// The last reported build.
    #[prost(string, tag = "3")]
    pub build: String,
    /// The node's answer, or `None` if it is unreachable.
    #[prost(message, optional, tag = "4")]
    pub versions: Option<StoreVersions>,
}

impl UpgradeStatus {
    /// The version after the active one, if any reachable node supports it.
    pub fn target(&self) -> Option<ClusterVersion> {
        let next = ClusterVersion::from_field(self.active).next();
        let mut answers = self.nodes.iter().filter_map(|node| node.versions);
        answers.any(|versions| versions.supported.newest() >= next).then_some(next)
    }

    /// Describes each node that prevents the activation of `target`, with the remedy.
    pub fn obstacles(&self, target: ClusterVersion) -> Vec<String> {
        let describe = |node: &NodeUpgrade| {
            let problem = match node.versions.map(|versions| versions.supported) {
                None => "does not answer: start it, or decommission it".to_owned(),
                Some(supported) if supported.newest() < target => {
                    format!("supports only version {supported}: restart it with the new binary")
                }
                Some(_) => return None,
            };
            let at = if node.address.is_empty() { "" } else { " at " };
            Some(format!("n{}{at}{} {problem}", node.node_id, node.address))
        };
        self.nodes.iter().filter_map(describe).collect()
    }
}
