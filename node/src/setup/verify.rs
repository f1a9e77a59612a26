//! Asks the peers whether a store is current, before its node starts.
//!
//! Every link repeats this check (`kv::lineage`), but with one peer only. Asking all of them first
//! keeps a lagging peer from accepting a copy that the others would refuse.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use kv::failure::{Failure, FailureKind};
use kv::ids::NodeId;
use kv::lineage::{Lineage, Stamp};

use super::Membership;
use super::client::probe;
use super::proto::ProbeReply;
use crate::pki::Connector;
use crate::rpc::Address;

/// How long the start waits for a peer that neither answers nor refuses the connection.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Fails if `node` is already running elsewhere, or if a peer has seen a later state of its store.
pub(crate) async fn verify_store(
    node: NodeId,
    membership: &Membership,
    lineage: &Lineage,
    tls: Option<&Connector>,
) -> Result<(), Failure> {
    let mut peers = membership.addresses();
    let own = peers.remove(&node);
    let replies = query_peers(peers.into_values().collect(), membership.cluster_id, tls).await;
    let known_at = replies.iter().filter_map(|(_, theirs)| Some(theirs.get(node)?.address));
    let elsewhere = known_at.filter(|address| Some(*address) != own).collect();
    for (reply, theirs) in query_peers(elsewhere, membership.cluster_id, tls).await {
        if let Some(original) = theirs.get(node).filter(|_| reply.node_id == node.0) {
            let what =
                format!("the store is a clone: {node} is already running at {}", original.address);
            return Err(Failure::new(FailureKind::Outdated, what));
        }
    }
    for (reply, _) in replies {
        if let Some(seen) = reply.stamps.iter().find(|seen| seen.node_id == node.0) {
            let seen = Stamp { run: seen.run, progress: seen.progress, ..Stamp::default() };
            lineage.verify(NodeId(reply.node_id), &seen)?;
        }
    }
    Ok(())
}

/// The replies from those addresses where a member of the cluster answers in time.
pub(super) async fn query_peers(
    addresses: BTreeSet<Address>,
    cluster_id: u64,
    tls: Option<&Connector>,
) -> Vec<(ProbeReply, Membership)> {
    let ask_one = |address| async move {
        let mut reply = tokio::time::timeout(TIMEOUT, probe(address, tls)).await.ok()?.ok()?;
        let theirs = Membership::from_proto(reply.membership.take()?)?;
        (theirs.cluster_id == cluster_id).then_some((reply, theirs))
    };
    join_all(addresses.into_iter().map(ask_one)).await.into_iter().flatten().collect()
}
