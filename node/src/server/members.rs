//! Keeps peer addresses up to date in the transport and the store file.
//!
//! Peers advertise their address when they connect, so moved nodes can find each other while the
//! meta range has no quorum. The meta range lists all nodes, so every node learns of new ones.
//!
//! Two nodes that have both moved cannot dial each other, and one may be the leaseholder that would
//! record the other's address. A node therefore asks connected peers about unconnected ones.
//!
//! Meta range entries can be stale after a restart, especially during log replay. They never
//! override an address that the peer advertised to this process or, at startup, one from the store
//! file or the operator. If that address is stale, the peer corrects it by connecting: of any two
//! nodes, one has not moved or has had its new address recorded.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kv::ids::NodeId;
use kv::range::nodes::{MembershipStatus, NodeDescriptor};

use crate::node::Node;
use crate::pki::Connector;
use crate::rpc::Address;
use crate::setup::{Membership, StoreFile, identify_peer, members_by};
use crate::transport::RealTransport;

/// Interval between probes of the `--join` addresses.
const SEEK_PAUSE: Duration = Duration::from_secs(1);

/// Interval between queries about unconnected peers.
const POLL_PAUSE: Duration = Duration::from_secs(1);

/// Tracks addresses until the node's scope stops. `listed_addresses` holds the `--join` addresses.
pub(crate) async fn track_addresses(
    node: Node,
    transport: Arc<RealTransport>,
    file: StoreFile,
    mut membership: Membership,
    mut listed_addresses: BTreeSet<Address>,
    connector: Option<Connector>,
) {
    // The scrub must not keep the store's directory open after this task.
    let file = Arc::new(Mutex::new(file));
    let scrubbed = Arc::downgrade(&file);
    node.store().scrub_with(move || scrubbed.upgrade()?.lock().expect("lock poisoned").repair());
    let tls = connector.as_ref();
    let own = node.env().node_id;
    let mut revision = 0;
    let mut turn = 0;
    let mut advertised_by: BTreeSet<NodeId> = BTreeSet::new();
    loop {
        let before = membership.clone();
        let addresses = membership.addresses();
        let is_missing = |peer: &NodeId| *peer != own && !advertised_by.contains(peer);
        let there = match addresses.keys().any(is_missing) {
            true => advertised_by.iter().filter_map(|peer| addresses.get(peer).copied()).collect(),
            false => Vec::new(),
        };
        tokio::select! {
            biased;
            advertised = transport.advertised() => {
                for (peer, address) in advertised {
                    advertised_by.insert(peer);
                    if membership.record_address(peer, address) {
                        transport.set_address(peer, address);
                    }
                }
            }
            nodes = node.store().nodes_after(revision) => {
                for changed in nodes.since(revision).filter(|changed| changed.id() != own) {
                    let is_old = revision == 0 && membership.get(changed.id()).is_some();
                    let is_known = is_old || advertised_by.contains(&changed.id());
                    take(&mut membership, &transport, changed, is_known);
                }
                revision = nodes.revision();
                membership.version = membership.version.max(nodes.version());
            }
            theirs = poll_membership(&there, turn, membership.cluster_id, tls) => {
                turn += 1;
                for (peer, address) in theirs.addresses() {
                    let is_missing = addresses.contains_key(&peer)
                        && peer != own
                        && !advertised_by.contains(&peer);
                    if is_missing && membership.record_address(peer, address) {
                        transport.set_address(peer, address);
                    }
                }
            }
            (listed, (peer, address)) = seek(&listed_addresses, membership.cluster_id, tls) => {
                listed_addresses.remove(&listed);
                if peer == own {
                    continue;
                }
                advertised_by.insert(peer);
                if membership.record_address(peer, address) {
                    transport.set_address(peer, address);
                }
            }
        }
        if membership == before {
            continue;
        }
        transport.set_membership(membership.clone());
        if let Err(error) = file.lock().expect("lock poisoned").remember(membership.clone()) {
            tracing::warn!(%error, "cannot save peer addresses");
        }
    }
}

/// Polls the addresses in turn until a node returns its membership.
async fn poll_membership(
    there: &[Address],
    turn: usize,
    cluster_id: u64,
    tls: Option<&Connector>,
) -> Membership {
    if there.is_empty() {
        return std::future::pending().await;
    }
    for address in there.iter().cycle().skip(turn % there.len()) {
        tokio::time::sleep(POLL_PAUSE).await;
        if let Some(theirs) = members_by(*address, cluster_id, tls).await {
            return theirs;
        }
    }
    std::future::pending().await
}

/// Waits until a node answers at one of these addresses.
async fn seek(
    listed_addresses: &BTreeSet<Address>,
    cluster_id: u64,
    tls: Option<&Connector>,
) -> (Address, (NodeId, Address)) {
    if listed_addresses.is_empty() {
        return std::future::pending().await;
    }
    loop {
        tokio::time::sleep(SEEK_PAUSE).await;
        for address in listed_addresses {
            if let Some(peer) = identify_peer(*address, cluster_id, tls).await {
                return (*address, peer);
            }
        }
    }
}

/// Applies a changed node descriptor. With `is_known`, the local address takes precedence.
fn take(
    membership: &mut Membership,
    transport: &RealTransport,
    changed: &NodeDescriptor,
    is_known: bool,
) {
    let is_gone = changed.membership_status() == MembershipStatus::Removed;
    // A founder that has never reported (identity 0) keeps its initial address.
    let is_nowhere = changed.address.is_empty() && changed.identity != 0 && !is_known;
    if is_gone {
        transport.revoke(changed.id());
    }
    if is_gone || is_nowhere {
        membership.forget(changed.id());
        transport.remove(changed.id());
    } else if !is_known && let Ok(address) = changed.address.parse() {
        membership.record_address(changed.id(), address);
        if let Some(member) = membership.get(changed.id()) {
            transport.set_address(changed.id(), member.address);
        }
    }
}
