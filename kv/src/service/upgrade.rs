//! Finalizes an upgrade. The meta range's leaseholder raises the cluster version by one:
//!
//! 1. It asks every node which versions it supports. A refusal here has changed nothing.
//! 2. Every node durably records that its store requires the new version. Without this step, a
//!    node could return to the previous binary just after it answered.
//! 3. It activates the version in the node registry, unless a node has joined since step 2. Joins
//!    and activations are registry changes, so one log orders them (RANGE-NODES-2).
//! 4. It tells every node. A node that misses this reads the version from the registry.
//!
//! Every step is idempotent, so the operator repeats an interrupted finalization.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;

use super::{Service, invalid};
use crate::api::Protocol;
use crate::ids::NodeId;
use crate::mutant::Mutant;
use crate::range::descriptor::Replica;
use crate::range::nodes::{MembershipStatus, NodeDescriptor, Nodes};
use crate::rpc::{
    NodeUpgrade, RangeError, RequestBody, ResponseBody, UpgradeStatus, VersionRequest,
};
use crate::version::ClusterVersion;

/// A node that takes longer to answer counts as unreachable. Three rounds fit in the router's
/// timeout for administrative requests.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

impl<P: Protocol> Service<P> {
    /// The active version. A new cluster's registry is empty, so only the stores have its version.
    pub(super) fn cluster_version(&self, nodes: &Nodes) -> ClusterVersion {
        nodes.version().max(self.router.env().version.active())
    }

    /// Asks every node for its versions.
    pub(super) async fn upgrade_status(&self) -> UpgradeStatus {
        self.ask_members(VersionRequest::default()).await
    }

    /// Activates the next version, if there is one. An error names the nodes that prevent it.
    pub(super) async fn finalize_upgrade(&self) -> Result<UpgradeStatus, RangeError> {
        let status = self.upgrade_status().await;
        let mut active = status.active;
        if let Some(target) = status.target() {
            self.check_ready(&status, target)?;
            let prepared = self.ask_members(VersionRequest { active, required: target.0 }).await;
            self.check_ready(&prepared, target)?;
            self.activate(&prepared, target).await?;
            active = target.0;
        }
        Ok(self.ask_members(VersionRequest { active, required: active }).await)
    }

    /// Activates the registry's version on this node, if that is newer.
    pub(super) async fn adopt_version(&self, nodes: &Nodes) {
        if nodes.version() > self.router.env().version.active() {
            let active = nodes.version().0;
            // An error has already stopped the store.
            let _ = self.store.raise_versions(VersionRequest { active, required: active }).await;
        }
    }

    fn check_ready(
        &self,
        status: &UpgradeStatus,
        target: ClusterVersion,
    ) -> Result<(), RangeError> {
        let obstacles = status.obstacles(target);
        let is_ignored = status.nodes.iter().any(|node| node.versions.is_none())
            && self.router.env().mutation(Mutant::FinalizeSkipsUnreachable);
        if obstacles.is_empty() || is_ignored {
            return Ok(());
        }
        Err(refusal(target, &obstacles.join("; ")))
    }

    /// Records `target` in the registry, provided that `prepared` still covers every node.
    async fn activate(
        &self,
        prepared: &UpgradeStatus,
        target: ClusterVersion,
    ) -> Result<(), RangeError> {
        let env = self.router.env();
        let prepared = prepared.nodes.iter().map(|node| NodeId(node.node_id));
        let prepared: BTreeSet<NodeId> = prepared.collect();
        self.change_nodes(|nodes| {
            if nodes.version() >= target {
                return Ok(None);
            }
            if let Some(joined) = self.members(nodes).difference(&prepared).next()
                && !env.mutation(Mutant::FinalizeIgnoresJoin)
            {
                return Err(refusal(target, &format!("{joined} has just joined: try again")));
            }
            let own = nodes.get(env.node_id).cloned().unwrap_or_default();
            Ok(Some(NodeDescriptor { node_id: env.node_id.0, cluster_version: target.0, ..own }))
        })
        .await
    }

    /// All nodes that have not been removed. A founder may hold replicas before it is registered.
    fn members(&self, nodes: &Nodes) -> BTreeSet<NodeId> {
        let directory = self.store.shared().directory();
        let holders = directory.from(&[]).flat_map(|range| &range.replicas).map(Replica::node);
        let stays = |node: &NodeDescriptor| node.membership_status() != MembershipStatus::Removed;
        let all = holders.chain(nodes.iter().map(NodeDescriptor::id));
        all.filter(|id| nodes.get(*id).is_none_or(stays)).collect()
    }

    /// Sends `request` to all members at once.
    async fn ask_members(&self, request: VersionRequest) -> UpgradeStatus {
        let registry = self.store.nodes();
        let mut calls = Vec::new();
        for id in self.members(&registry) {
            let NodeDescriptor { address, build, .. } =
                registry.get(id).cloned().unwrap_or_default();
            calls.push(async move {
                let call = Box::pin(self.router.ask_node(id, RequestBody::Version(request)));
                let versions = match self.store.clock().timeout(ANSWER_TIMEOUT, call).await {
                    Some(Ok(ResponseBody::Version(versions))) => Some(versions),
                    _ => None,
                };
                NodeUpgrade { node_id: id.0, address, build, versions }
            });
        }
        let nodes = join_all(calls).await;
        UpgradeStatus { active: self.cluster_version(&self.store.nodes()).0, nodes }
    }
}

fn refusal(target: ClusterVersion, reason: &str) -> RangeError {
    invalid(&format!("cannot activate cluster version {target}: {reason}"))
}
