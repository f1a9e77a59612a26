//! Chooses the cluster version at which an existing store starts.

use kv::ids::NodeId;
use kv::version::{ClusterVersion, UnsupportedVersion};

use super::verify::query_peers;
use super::{Membership, SetupError};
use crate::pki::Connector;
use crate::real::binary::Binary;

/// Returns the version to which the store of `node` is raised. Changes nothing.
///
/// # Errors
///
/// Refuses a rolling upgrade from a version that this binary does not run at. A peer that does not
/// answer now is refused when it opens a link (VERSION-5).
pub(crate) async fn starting_version(
    node: NodeId,
    membership: &Membership,
    tls: Option<&Connector>,
) -> Result<ClusterVersion, SetupError> {
    let supported = Binary::current().supported;
    let mut peers = membership.addresses();
    peers.remove(&node);
    if peers.is_empty() {
        // No other binary can take part, so there is nothing to wait for.
        return Ok(supported.newest());
    }
    if membership.version >= supported.oldest() {
        return Ok(membership.version);
    }
    // A peer with this binary has been raised, so only an earlier one reports a lower version.
    let replies = query_peers(peers.into_values().collect(), membership.cluster_id, tls).await;
    let Some((reply, theirs)) = replies.iter().find(|(_, it)| it.version < supported.oldest())
    else {
        return Ok(supported.oldest());
    };
    let why = UnsupportedVersion::BinaryTooNew { version: theirs.version, supported };
    Err(SetupError::Refused(format!(
        "{} still runs build {}, so this store is left unchanged: {why}",
        NodeId(reply.node_id),
        reply.build.escape_debug()
    )))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::{Arc, RwLock};

    use kv::clock::Clock;
    use sql::auth::audit::AuditLog;
    use tokio::net::TcpListener;

    use super::super::listener::SetupListener;
    use super::super::service::SetupService;
    use super::super::{Access, MAX_OFFSET, MemberSetup};
    use super::*;
    use crate::inbound::InboundSlot;
    use crate::real::{PROTOCOL, RealTime};
    use crate::rpc::Address;

    /// Starts n1 of two nodes at version `own`, while n2 runs at `peer` or is down.
    async fn start(own: u32, peer: Option<u32>) -> Result<u32, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let first = Address::Ip(([127, 0, 0, 1], 1).into());
        let members = BTreeMap::from([(first, 11), (listener.local_addr().unwrap().into(), 12)]);
        let at = |version| Membership {
            version: ClusterVersion(version),
            ..Membership::number(7, members.clone())
        };
        let serve = async {
            let Some(version) = peer else {
                drop(listener);
                return std::future::pending().await;
            };
            let handler = MemberSetup {
                node_id: NodeId(2),
                clock: Clock::new(Arc::new(RealTime::new()), MAX_OFFSET),
                protocol: PROTOCOL,
                slot: InboundSlot::default(),
                known: Arc::new(RwLock::new(Some(at(version)))),
                ask: Arc::new(|_| unreachable!("a probe asks the node nothing")),
            };
            let access = Access::waiting(AuditLog::default());
            let server = SetupListener::new(None);
            server.serve(listener, SetupService { handler, access, tls: None }).await
        };
        let membership = at(own);
        tokio::select! {
            biased;
            never = serve => match never {},
            result = starting_version(NodeId(1), &membership, None) => {
                result.map(|version| version.0).map_err(|why| why.to_string())
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_old_store_is_raised_unless_a_peer_runs_at_an_old_version() {
        let (oldest, newest) = (ClusterVersion::OLDEST.0, ClusterVersion::NEWEST.0);
        for old in 1..oldest {
            let refusal = start(old, Some(old)).await.unwrap_err();
            assert!(refusal.starts_with("n2 still runs build"), "{refusal}");
            assert!(refusal.contains(&format!("at version {old}")), "{refusal}");
            assert!(refusal.contains("stop every node"), "{refusal}");
            assert_eq!(start(old, None).await, Ok(oldest));
            assert_eq!(start(old, Some(oldest)).await, Ok(oldest));
        }
        // The links refuse a peer that was left behind. It must not keep this node down.
        assert_eq!(start(oldest, Some(oldest - 1)).await, Ok(oldest));
        assert_eq!(start(newest, None).await, Ok(newest));
    }
}
