//! Cluster versions: what each store has recorded, and when a version may become active.

use std::collections::BTreeMap;

use kv::engine::{EngineBatch, EngineOp};
use kv::ids::NodeId;
use kv::keys::Space;
use kv::range::bootstrap::StoreIdent;
use kv::range::nodes::{MembershipStatus, Nodes};
use kv::version::StoreVersions;
use prost::Message;

use super::Check;

/// The model of the cluster's versions.
#[derive(Default)]
pub(super) struct Upgrades {
    /// The version with which the cluster began, or the latest that the meta range has applied.
    active: u32,
    nodes: BTreeMap<NodeId, NodeState>,
}

/// One node's versions, across restarts.
#[derive(Default)]
struct NodeState {
    /// The required version in the engine, and the one that is known to be durable.
    written: u32,
    durable: u32,
    /// The newest version whose gates the node has opened.
    active: u32,
}

/// The required version that `batch` writes to the store's identity, if any.
pub(super) fn required_version(batch: &EngineBatch) -> Option<u32> {
    batch.ops().iter().find_map(|op| match op {
        EngineOp::Put(key, value) if key.strip_prefix(&[Space::Store as u8])? == b"ident" => {
            Some(StoreIdent::decode(&value[1..]).ok()?.required_version)
        }
        _ => None,
    })
}

impl Upgrades {
    /// Checks a process that has opened its store.
    pub(super) fn started(&mut self, node: NodeId, versions: StoreVersions) -> Check {
        if self.active == 0 {
            self.active = versions.active;
        }
        require!(
            versions.supported.newest().0 >= self.active,
            "VERSION-2",
            "a binary that supports {} runs at cluster version {}",
            versions.supported,
            self.active
        );
        let state = self.nodes.entry(node).or_default();
        state.durable = state.written;
        self.activated(node, versions.active)
    }

    /// Notes an engine write. Returns true if it raises the store's required version.
    pub(super) fn write(&mut self, node: NodeId, required: u32) -> bool {
        let before = std::mem::replace(&mut self.nodes.entry(node).or_default().written, required);
        before != 0 && required > before
    }

    /// The required version that an engine sync would make durable if it started now.
    pub(super) fn written(&self, node: NodeId) -> u32 {
        self.nodes.get(&node).map_or(0, |state| state.written)
    }

    pub(super) fn synced(&mut self, node: NodeId, required: u32) {
        let state = self.nodes.entry(node).or_default();
        state.durable = state.durable.max(required);
    }

    /// Checks an applied node registry. Returns true if it activates a new version.
    pub(super) fn applied(&mut self, registry: &Nodes) -> Result<bool, String> {
        let version = registry.iter().map(|node| node.cluster_version).max().unwrap_or(0);
        if version <= self.active {
            return Ok(false);
        }
        for node in registry.iter() {
            let durable = self.nodes.get(&node.id()).map_or(0, |state| state.durable);
            require!(
                durable >= version || node.membership_status() == MembershipStatus::Removed,
                "VERSION-1",
                "version {version} is active, but the store of {} does not durably require it",
                node.id()
            );
        }
        self.active = version;
        Ok(true)
    }

    /// Checks a node that opens the gates up to `version`.
    pub(super) fn activated(&mut self, node: NodeId, version: u32) -> Check {
        let before = std::mem::replace(&mut self.nodes.entry(node).or_default().active, version);
        require!(
            version <= self.active,
            "VERSION-1",
            "the node uses version {version} in a cluster at version {}",
            self.active
        );
        require!(
            version >= before,
            "VERSION-3",
            "the active version fell from {before} to {version}"
        );
        Ok(())
    }
}
