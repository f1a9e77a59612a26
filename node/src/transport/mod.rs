//! The production transport: frames on long-lived gRPC streams.
//!
//! A node opens five TCP connections to each peer: two Raft links, a link for calls, one for
//! snapshots, and a control link for urgent calls such as store liveness. Large messages therefore
//! never delay heartbeats or leases. Only ordinary calls and snapshots are served on the threads
//! that run statements. The peer dials back the same way; the two directions share nothing.
//!
//! ```text
//!   send_raft ─┬▶ appends ─▶ writer ══ link ══▶ server ─▶ Inbound::raft
//!              └▶ the rest ▶ writer ══ link ══▶ server ─▶ Inbound::raft
//!   call ─▶ table, writer ═══════════ link ══▶ server ─▶ task: Inbound::serve
//!             ▲                     ◀══ replies ══ writer ◀────────┘
//! ```
//!
//! The handshake exchanges the cluster ID, both node IDs, maximum clock offset, address and clock
//! reading. Either side rejects a mismatch. A peer rejected for its clock or for a local disk stall
//! still receives a clock reading. Later frames also carry one.
//!
//! Each link is one tonic stream on its own connection, because streams that share a connection
//! also share its socket buffers and packet losses. The same port serves setup and administration.
//!
//! - TRANSPORT-1. Raft messages on one link arrive in order. A failed link drops its queue: Raft
//!   retransmits, and stale messages are useless.
//! - TRANSPORT-2. `NotSent` means that no part of the request was passed to tonic, or that the
//!   receiver reported not executing it. Every other failure is `Unknown`.
//! - TRANSPORT-3. Every queue is bounded. Per peer: 64 MiB of appends and 4 MiB of other Raft
//!   messages. Per call link: 4,096 calls in flight, 64 MiB of requests and 64 MiB of unsent
//!   replies. Being served: 16,384 requests or 256 MiB, and as many urgent ones.
//! - TRANSPORT-4. Calls to a silent peer fail ([`crate::liveness`]), and new ones fail immediately.
//!   The same holds for a peer with a stalled disk, which closes and refuses call links until it
//!   recovers.
//! - TRANSPORT-5. Stopping the scope stops the links, the listener and all accepted connections.
//! - TRANSPORT-6. With TLS, each end checks that the other's certificate names the cluster and the
//!   node ID of the link before it uses or reveals any state. Without TLS, peers are not
//!   authenticated.
//! - TRANSPORT-7. A removed node cannot open a link, and its open links are closed.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the simulator has a transport of its own"
)]

mod calls;
mod delay;
pub mod dialer;
mod frame;
mod link;
mod loopback;
pub mod proto;
mod raft;
mod routes;
mod server;
mod wire;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use futures::future::BoxFuture;
use kv::clock::Clock;
use kv::env::{Rng, RpcError, TaskScope, Transport};
use kv::failure::{Failure, FailureKind};
use kv::ids::NodeId;
use kv::rpc::{RaftMessage, RpcRequest, RpcResponse};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot, watch};

pub use self::frame::LinkError;
use self::loopback::{Loopback, loopback};
use self::proto::Purpose;
use crate::inbound::{ClockGate, Inbound, InboundSlot};
use crate::pki::NodeTls;
use crate::real::files::FileBudget;
use crate::rpc::Address;
use crate::scope::ScopeHandle;
use crate::setup::{Access, Membership, SharedMembership};

/// The identity of a cluster; drawn when it is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterId(pub u128);

/// Returns the time to add to a round trip between two nodes. Only the demo has one.
pub type LinkDelay = fn(NodeId, NodeId) -> std::time::Duration;

/// Initial transport settings.
#[derive(Clone, Debug)]
pub struct TransportConfig {
    /// Only nodes of the same cluster talk to each other.
    pub cluster_id: ClusterId,
    /// This node's ID.
    pub node_id: NodeId,
    /// Where the other nodes listen, as far as is known; see [`RealTransport::set_address`].
    pub addresses: BTreeMap<NodeId, Address>,
    /// This node's advertised address.
    pub address: Option<Address>,
    /// The membership served to joining nodes.
    pub membership: Option<Membership>,
    /// The runtime that serves requests. Defaults to the links' runtime.
    pub work: Option<Handle>,
    /// The limit on connections in their handshake, and on administrative connections.
    pub side_connections: usize,
    /// The node's certificates. `None` disables TLS.
    pub tls: Option<Arc<NodeTls>>,
    /// Slows the links that this node dials.
    pub link_delay: Option<LinkDelay>,
}

impl TransportConfig {
    /// A configuration with an empty address book.
    pub fn new(cluster_id: ClusterId, node_id: NodeId) -> Self {
        let addresses = BTreeMap::new();
        let address = None;
        let membership = None;
        let work = None;
        let side_connections = FileBudget::default().side_connections;
        TransportConfig {
            cluster_id,
            node_id,
            addresses,
            address,
            membership,
            work,
            side_connections,
            tls: None,
            link_delay: None,
        }
    }
}

/// Transport counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransportStats {
    /// Outgoing Raft messages dropped: no room, no link, peer unknown, or too large.
    pub raft_dropped: u64,
    /// Links refused because the hello did not fit.
    pub handshakes_refused: u64,
    /// Frames refused because of their sender's clock.
    pub clock_refused: u64,
    /// Links that this node dialled and that were accepted.
    pub links_opened: u64,
    /// Keepalives sent on all links.
    pub keepalives_sent: u64,
}

/// One node's end of the network.
pub struct RealTransport {
    /// The state that [`dialer::dial`] needs to open a link.
    pub shared: Arc<Shared>,
    peers: RwLock<BTreeMap<NodeId, Peer>>,
    /// Raft messages to this node.
    loopback: Loopback,
}

/// State shared by the transport's tasks.
pub struct Shared {
    cluster_id: ClusterId,
    node_id: NodeId,
    gate: ClockGate,
    rng: Arc<dyn Rng>,
    scope: ScopeHandle,
    /// The same scope on the runtime that serves requests.
    work: ScopeHandle,
    /// The handler of incoming messages.
    pub slot: InboundSlot,
    side_connections: usize,
    address: Option<Address>,
    tls: Option<Arc<NodeTls>>,
    link_delay: Option<LinkDelay>,
    /// Nodes that were removed from the cluster.
    revoked: RwLock<BTreeSet<NodeId>>,
    /// Whether a peer has reported that this node was removed.
    is_removed: AtomicBool,
    known: SharedMembership,
    advertised: AdvertisedAddresses,
    raft_dropped: AtomicU64,
    handshakes_refused: AtomicU64,
    links_opened: AtomicU64,
    keepalives_sent: AtomicU64,
}

/// Addresses that peers advertised in their handshakes.
#[derive(Default)]
struct AdvertisedAddresses {
    last: Mutex<BTreeMap<NodeId, Address>>,
    news: Notify,
}

struct Peer {
    address: watch::Sender<Address>,
    raft: raft::RaftLinks,
    calls: calls::CallLink,
    /// Large background calls: snapshots.
    bulk: calls::CallLink,
    /// Urgent calls: see [`RpcRequest::is_urgent`].
    control: calls::CallLink,
}

impl RealTransport {
    /// A transport which dials the known peers at once. It listens after [`RealTransport::listen`]
    /// and delivers after [`RealTransport::register`].
    pub fn new(
        config: TransportConfig,
        clock: Clock,
        rng: Arc<dyn Rng>,
        scope: ScopeHandle,
    ) -> Arc<Self> {
        let shared = Arc::new(Shared {
            cluster_id: config.cluster_id,
            node_id: config.node_id,
            gate: ClockGate::new(clock),
            rng,
            work: config.work.map_or(scope.clone(), |work| scope.on(work)),
            scope,
            slot: InboundSlot::default(),
            side_connections: config.side_connections,
            address: config.address,
            tls: config.tls,
            link_delay: config.link_delay,
            revoked: RwLock::default(),
            is_removed: AtomicBool::new(false),
            known: Arc::new(RwLock::new(config.membership)),
            advertised: AdvertisedAddresses::default(),
            raft_dropped: AtomicU64::new(0),
            handshakes_refused: AtomicU64::new(0),
            links_opened: AtomicU64::new(0),
            keepalives_sent: AtomicU64::new(0),
        });
        let (loopback, own) = loopback();
        shared.scope.spawn("transport.loopback", Box::pin(own.run(shared.clone())));
        let transport = Arc::new(RealTransport { shared, peers: RwLock::default(), loopback });
        for (node, address) in config.addresses {
            transport.set_address(node, address);
        }
        transport
    }

    /// From now on messages to this node go to `inbound`, until the scope stops.
    pub fn register(&self, inbound: Arc<dyn Inbound>) {
        self.shared.slot.register(inbound);
    }

    /// Accepts connections of peers, until the scope stops. Returns the address that it listens on.
    pub fn listen(&self, listener: TcpListener, access: Access) -> io::Result<SocketAddr> {
        let address = listener.local_addr()?;
        let serve = server::serve(self.shared.clone(), listener, access);
        self.shared.scope.spawn("transport.listen", Box::pin(serve));
        Ok(address)
    }

    /// Sets a peer's address, closing connections to its old one.
    pub fn set_address(&self, node: NodeId, address: Address) {
        if node == self.shared.node_id || self.shared.is_revoked(node) {
            return;
        }
        let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(peer) = peers.get(&node) {
            peer.address.send_if_modified(|old| std::mem::replace(old, address) != address);
            return;
        }
        let (sender, _) = watch::channel(address);
        let dialer =
            |purpose| dialer::Dialer::new(self.shared.clone(), node, purpose, sender.subscribe());
        let scope = &self.shared.scope;
        let raft = raft::RaftLinks::new();
        for lane in raft.lanes() {
            scope.spawn("transport.raft", Box::pin(dialer(Purpose::Raft).run(lane)));
        }
        let calls = calls::CallLink::default();
        let bulk = calls::CallLink::default();
        // Run on the sessions' runtime to avoid a thread switch per call.
        self.shared
            .work
            .spawn("transport.calls", Box::pin(dialer(Purpose::Calls).run(calls.clone())));
        scope.spawn("transport.bulk", Box::pin(dialer(Purpose::Bulk).run(bulk.clone())));
        let control = calls::CallLink::default();
        scope.spawn("transport.control", Box::pin(dialer(Purpose::Control).run(control.clone())));
        peers.insert(node, Peer { address: sender, raft, calls, bulk, control });
    }

    /// Waits for a peer to advertise a new address, then returns all advertised addresses.
    pub async fn advertised(&self) -> BTreeMap<NodeId, Address> {
        self.shared.advertised.news.notified().await;
        self.shared.advertised.last.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets the membership served to joining nodes.
    pub fn set_membership(&self, membership: Membership) {
        *self.shared.known.write().unwrap_or_else(PoisonError::into_inner) = Some(membership);
    }

    /// Closes and refuses the links of a node that was removed from the cluster (TRANSPORT-7).
    pub fn revoke(&self, node: NodeId) {
        self.shared.revoked.write().unwrap_or_else(PoisonError::into_inner).insert(node);
        self.shared.advertised.last.lock().unwrap_or_else(PoisonError::into_inner).remove(&node);
        self.remove(node);
    }

    /// Returns a failure once a peer has refused this node as removed. Without links, the node
    /// cannot learn that from the meta range.
    pub fn failure(&self) -> Option<Failure> {
        let failure = || Failure::new(FailureKind::Removed, wire::removed(self.shared.node_id));
        self.shared.is_removed.load(Ordering::Relaxed).then(failure)
    }

    /// Returns whether the address of any other node is known.
    pub(crate) fn has_peers(&self) -> bool {
        !self.peers.read().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    /// Stops dialling a node.
    pub fn remove(&self, node: NodeId) {
        self.peers.write().unwrap_or_else(PoisonError::into_inner).remove(&node);
    }

    /// Counters.
    pub fn stats(&self) -> TransportStats {
        TransportStats {
            raft_dropped: self.shared.raft_dropped.load(Ordering::Relaxed),
            handshakes_refused: self.shared.handshakes_refused.load(Ordering::Relaxed),
            clock_refused: self.shared.gate.refused(),
            links_opened: self.shared.links_opened.load(Ordering::Relaxed),
            keepalives_sent: self.shared.keepalives_sent.load(Ordering::Relaxed),
        }
    }
}

impl Transport for RealTransport {
    fn send_raft(&self, to: NodeId, messages: Vec<RaftMessage>) {
        let count = messages.len();
        let sent = if to == self.shared.node_id {
            messages
                .into_iter()
                .filter_map(|message| self.loopback.send(message).then_some(()))
                .count()
        } else {
            let peers = self.peers.read().unwrap_or_else(PoisonError::into_inner);
            match peers.get(&to) {
                Some(peer) => count - peer.raft.send(&self.shared, to, messages),
                None => 0,
            }
        };
        self.shared.count_raft_dropped(count - sent);
    }

    fn call(
        &self,
        to: NodeId,
        request: RpcRequest,
    ) -> BoxFuture<'static, Result<RpcResponse, RpcError>> {
        if to == self.shared.node_id {
            return self.shared.call_self(request);
        }
        match self.peers.read().unwrap_or_else(PoisonError::into_inner).get(&to) {
            Some(peer) if request.is_urgent() => {
                Box::pin(peer.control.call(&self.shared, to, request))
            }
            Some(peer) if request.is_bulk() => Box::pin(peer.bulk.call(&self.shared, to, request)),
            Some(peer) => Box::pin(peer.calls.call(&self.shared, to, request)),
            None => Box::pin(async { Err(RpcError::NotSent) }),
        }
    }
}

impl Shared {
    fn clock(&self) -> &Clock {
        self.gate.clock()
    }

    fn is_revoked(&self, node: NodeId) -> bool {
        self.revoked.read().unwrap_or_else(PoisonError::into_inner).contains(&node)
    }

    /// The scope in which this node dials links of one kind.
    fn scope_for(&self, purpose: Purpose) -> &ScopeHandle {
        if purpose == Purpose::Calls { &self.work } else { &self.scope }
    }

    /// See [`Inbound::stalled`].
    fn stalled(&self) -> BoxFuture<'static, ()> {
        self.slot
            .get()
            .map_or_else(|| Box::pin(std::future::pending()) as _, |inbound| inbound.stalled())
    }

    fn count_raft_dropped(&self, count: usize) {
        self.raft_dropped.fetch_add(count as u64, Ordering::Relaxed);
    }

    /// Records a peer's advertised address.
    fn record_address(&self, peer: NodeId, address: Address) {
        let mut last = self.advertised.last.lock().unwrap_or_else(PoisonError::into_inner);
        if last.insert(peer, address) != Some(address) {
            self.advertised.news.notify_one();
        }
    }

    /// Serves a request locally, in the node's scope.
    fn call_self(
        self: &Arc<Self>,
        request: RpcRequest,
    ) -> BoxFuture<'static, Result<RpcResponse, RpcError>> {
        let Some(inbound) = self.slot.get() else {
            return Box::pin(async { Err(RpcError::NotSent) });
        };
        let shared = self.clone();
        Box::pin(async move {
            let (sender, answer) = oneshot::channel();
            let node = shared.node_id;
            let scope = if request.is_urgent() { &shared.scope } else { &shared.work };
            let serve = async move {
                // The caller may be gone.
                let _ = sender.send(inbound.serve(node, request).await);
            };
            scope.spawn("rpc.serve", Box::pin(serve));
            answer.await.map_err(|_| RpcError::Unknown)
        })
    }
}
