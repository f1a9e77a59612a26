//! Joins an existing cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kv::clock::TimeSource;
use kv::ids::NodeId;
use kv::rpc::{NodeOperation, NodeReport, NodesRequest};
use kv::version::ClusterVersion;
use tonic::Code;

use super::client::{WRONG_PORT, nodes, probe};
use super::proto::ProbeReply;
use super::{MAX_OFFSET, Member, Membership, SetupError};
use crate::pki::Connector;
use crate::real::binary::Binary;
use crate::real::{PROTOCOL, RealTime};
use crate::rpc::Address;

/// Interval between join attempts.
const POLL_PAUSE: Duration = Duration::from_millis(200);
/// How often the warning about an unreachable address is repeated.
const WARN_PAUSE: Duration = Duration::from_secs(30);
/// Timeout for probing peers at restart.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// Polls peers until one admits this store or lists it as a founder. Returns the node ID and
/// membership.
///
/// # Errors
///
/// Returns [`SetupError::Refused`] if retrying cannot help.
pub(super) async fn enter(
    own: Address,
    store_id: u64,
    join: &BTreeSet<Address>,
    tls: Option<&Connector>,
) -> Result<(NodeId, Membership), SetupError> {
    let peers: Vec<Address> = join.iter().copied().filter(|peer| *peer != own).collect();
    let mut warned: BTreeMap<Address, (Code, Instant)> = BTreeMap::new();
    let mut aliases = 0;
    let binary = Binary::current();
    loop {
        let others = peers.len() - std::mem::take(&mut aliases);
        let mut refusals = 0;
        for &peer in &peers {
            let time = RealTime::new();
            let before_ms = time.wall_ms();
            let mut reply = match probe(peer, tls).await {
                Ok(reply) => reply,
                Err(why) => {
                    let problem = format!("cannot reach --join address {peer}: {}", why.message());
                    // An unreachable node may yet start, but a wrong port or token stays wrong.
                    refusals +=
                        usize::from(matches!(why.code(), WRONG_PORT | Code::PermissionDenied));
                    if refusals == others.max(1) {
                        return Err(SetupError::Refused(problem));
                    }
                    let last = warned.get(&peer).filter(|(code, _)| *code == why.code());
                    if last.is_none_or(|(_, at)| at.elapsed() >= WARN_PAUSE) {
                        tracing::warn!("{problem}; still trying");
                        warned.insert(peer, (why.code(), Instant::now()));
                    }
                    continue;
                }
            };
            // Another name of this node. It stays in the list, as it may also stand for others.
            aliases += usize::from(reply.store_id == store_id);
            let Some(known) = reply.membership.take().and_then(Membership::from_proto) else {
                continue;
            };
            if let Some(founder) = known.founder(store_id) {
                binary.supported.check(known.version)?;
                return Ok((founder, known));
            }
            check(peer, &reply, before_ms..=time.wall_ms())?;
            let newcomer = NodeReport {
                identity: store_id,
                address: own.to_string(),
                build: binary.build.clone(),
                supported: Some(binary.supported),
                ..NodeReport::default()
            };
            let operation = Some(NodeOperation::Join(newcomer));
            match nodes(peer, NodesRequest { operation, ..NodesRequest::default() }, tls).await {
                Ok(answer) => {
                    let mut membership = known;
                    for node in &answer.nodes {
                        let version = ClusterVersion::from_field(node.cluster_version);
                        membership.version = membership.version.max(version);
                        if let Ok(address) = node.address.parse() {
                            membership.record_address(node.id(), address);
                        }
                    }
                    let id = NodeId(answer.joined_as);
                    membership.joined.insert(id, Member::at(own, store_id));
                    return Ok((id, membership));
                }
                Err(why)
                    if matches!(why.code(), Code::FailedPrecondition | Code::PermissionDenied) =>
                {
                    return Err(SetupError::Refused(why.message().to_owned()));
                }
                // The peer has no quorum or is not ready.
                Err(why) => tracing::info!(%peer, why = why.message(), "cannot join yet"),
            }
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

/// Checks protocol version and clock offset, since peers would reject a mismatched member.
fn check(
    peer: Address,
    reply: &ProbeReply,
    asked_ms: std::ops::RangeInclusive<u64>,
) -> Result<(), SetupError> {
    if reply.protocol != PROTOCOL {
        let what = format!(
            "the node at {peer} is of build {} and speaks protocol {}, this one is of build {} \
             and speaks {PROTOCOL}: start this node with their build",
            reply.build,
            reply.protocol,
            Binary::current().build
        );
        return Err(SetupError::Refused(what));
    }
    let offset_ms = MAX_OFFSET.as_millis() as u64;
    let first = asked_ms.start() - offset_ms;
    let last = asked_ms.end() + offset_ms;
    if !(first..=last).contains(&reply.clock_ms) {
        let off = reply.clock_ms.abs_diff(*asked_ms.end());
        let what = format!(
            "the clocks here and at {peer} are {off} ms apart, and {offset_ms} ms are allowed: \
             synchronize them (NTP, chrony) and start the node again"
        );
        return Err(SetupError::Refused(what));
    }
    Ok(())
}

/// Probes the `join` addresses at restart to learn their node IDs and verify the cluster ID.
pub(crate) async fn probe_peers(
    own: Address,
    join: BTreeSet<Address>,
    membership: &mut Membership,
    tls: Option<&Connector>,
) -> Result<(), SetupError> {
    let peers = join.into_iter().filter(|peer| *peer != own);
    let ask = |peer: Address| async move {
        let reply = tokio::time::timeout(PROBE_TIMEOUT, probe(peer, tls)).await;
        if let Ok(Err(why)) = &reply {
            tracing::warn!("cannot reach --join address {peer}: {}", why.message());
        }
        (peer, reply.ok().and_then(Result::ok))
    };
    for (peer, reply) in futures::future::join_all(peers.map(ask)).await {
        let Some(reply) = reply else { continue };
        let Some(theirs) = reply.membership.and_then(Membership::from_proto) else { continue };
        if theirs.cluster_id != membership.cluster_id {
            return Err(SetupError::Refused(format!(
                "this store belongs to the cluster {:016x}, and the node at {peer} to the cluster \
                 {:016x}: to join that one, start with an empty store",
                membership.cluster_id, theirs.cluster_id
            )));
        }
        if reply.node_id != 0 {
            let node = NodeId(reply.node_id);
            membership.record_address(node, dial_address(node, peer, &theirs));
        }
    }
    Ok(())
}

/// Fetches the membership from `address`, if a member of this cluster answers.
pub(crate) async fn members_by(
    address: Address,
    cluster_id: u64,
    tls: Option<&Connector>,
) -> Option<Membership> {
    let reply = probe(address, tls).await.ok()?;
    let theirs = reply.membership.and_then(Membership::from_proto)?;
    (theirs.cluster_id == cluster_id).then_some(theirs)
}

/// Returns the ID and dial address of the node at `address`, if it is a member of this cluster.
pub(crate) async fn identify_peer(
    address: Address,
    cluster_id: u64,
    tls: Option<&Connector>,
) -> Option<(NodeId, Address)> {
    let reply = probe(address, tls).await.ok()?;
    let theirs = reply.membership.and_then(Membership::from_proto)?;
    let node = NodeId(reply.node_id);
    let is_member = theirs.cluster_id == cluster_id && node.0 != 0;
    is_member.then(|| (node, dial_address(node, address, &theirs)))
}

/// Chooses the address for a node that answered at a `--join` address. Where host names are
/// involved, the advertised address wins: the listed name may stand for several nodes, and
/// switching between two spellings would close the links.
fn dial_address(node: NodeId, listed: Address, theirs: &Membership) -> Address {
    match (listed, theirs.get(node).map_or(listed, |member| member.advertised)) {
        (Address::Ip(_), Address::Ip(_)) => listed,
        (_, Address::Ip(advertised)) if advertised.ip().is_unspecified() => listed,
        (_, advertised) => advertised,
    }
}
