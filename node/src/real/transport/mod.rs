//! Messages between real nodes: frames over long-lived connections.
//!
//! A node opens five TCP connections to each peer: two Raft links, a link for calls, one for
//! snapshots, and a control link for urgent calls such as lease support. Large messages therefore
//! never delay heartbeats or leases. Only ordinary calls and snapshots are served on the threads
//! that run statements. The peer dials back the same way; the two directions share nothing.
//!
//! ```text
//!   send_raft ─┬▶ appends ─▶ outlet ══ link ══▶ server ─▶ Inbound::raft
//!              └▶ the rest ▶ outlet ══ link ══▶ server ─▶ Inbound::raft
//!   call ─▶ table, outlet ═══════════ link ══▶ server ─▶ task: Inbound::serve
//!             ▲                     ◀══ answers ══ outlet ◀────────┘
//! ```
//!
//! Whoever dials says who they are, and so does the answer: cluster id, both node ids, maximum offset, address, clock. Either
//! side refuses what does not fit; a peer that is refused, for its clock or for the own disk, hears what this clock shows,
//! too. Later frames say what the sender's clock shows with whatever else there is to say.
//!
//! A message takes the shortest way there is ([`outlet`]): who sends it writes it to the socket, and the task that reads it
//! hands it on. HTTP/2 took two more tasks on each side, and their wake-ups (`docs/performance.md`). It is what nodes are asked
//! and administered by, at the same address; the first bytes of a connection tell which it is.
//!
//! - I1. Raft messages of one link arrive in the order of sending. When a link fails, what it had queued is
//!   dropped: Raft repeats what matters, and old messages are worth nothing.
//! - I2. `NotSent` is returned only for a request of which no part was given to a socket, or that the receiver says
//!   it has not executed. After that everything else is `Unknown`.
//! - I3. Every queue is bounded: 64 MiB of appends, 4 MiB of other Raft messages, 4,096 calls in flight and 64 MiB of
//!   requests per peer; 16,384 requests being served, or 256 MiB, and as many urgent ones;
//!   64 MiB of answers per link that wait to be taken.
//! - I4. A peer that says nothing is noticed ([`crate::liveness`]): its calls end, and further ones fail at once. So do those
//!   to a peer whose disk gives no answer: it ends its call links, and takes none, until the disk is back.
//! - I5. When the scope stops, so does everything: links, listener, and the connections that tonic spawns
//!   elsewhere (`guard`).
//!
//! HAZARD: nothing authenticates a peer yet. The cluster id keeps apart clusters by accident, not attackers. TLS has its place
//! between a connection and its two ends ([`frame`] and [`outlet`] take any stream).

mod calls;
mod dialer;
mod frame;
mod link;
mod loopback;
mod outlet;
mod raft;
mod server;
mod wire;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use futures::future::BoxFuture;
use kv::clock::Clock;
use kv::env::{Rng, RpcError, TaskScope, Transport};
use kv::ids::NodeId;
use kv::rpc::{RaftMessage, RpcRequest, RpcResponse};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot, watch};

use self::loopback::{Loopback, loopback};
use self::wire::proto::Purpose;
use crate::inbound::{ClockGate, Inbound, InboundSlot};
use crate::real::files::FileBudget;
use crate::real::setup::{Known, Membership};
use crate::scope::ScopeHandle;

/// The identity of a cluster; drawn when it is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterId(pub u128);

/// What a transport needs to know at the start.
#[derive(Clone, Debug)]
pub struct TransportConfig {
    /// Only nodes of the same cluster talk to each other.
    pub cluster_id: ClusterId,
    /// The own node.
    pub node_id: NodeId,
    /// Where the other nodes listen, as far as is known; see [`RealTransport::set_address`].
    pub addresses: BTreeMap<NodeId, SocketAddr>,
    /// Where the own node listens, as others are told.
    pub address: Option<SocketAddr>,
    /// The members: told to a node that has not heard of them yet.
    pub membership: Option<Membership>,
    /// Where requests are served; none is the runtime of the links.
    pub work: Option<Handle>,
    /// The limit on connections in their handshake, and on administrative connections.
    pub side_connections: usize,
}

impl TransportConfig {
    /// A configuration with an empty address book.
    pub fn new(cluster_id: ClusterId, node_id: NodeId) -> Self {
        let addresses = BTreeMap::new();
        let (address, membership, work) = (None, None, None);
        let side_connections = FileBudget::default().side_connections;
        TransportConfig {
            cluster_id,
            node_id,
            addresses,
            address,
            membership,
            work,
            side_connections,
        }
    }
}

/// What a transport has done so far.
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
}

/// One node's end of the network.
pub struct RealTransport {
    shared: Arc<Shared>,
    peers: RwLock<BTreeMap<NodeId, Peer>>,
    /// Raft messages to the own node.
    loopback: Loopback,
}

/// What every part of a transport uses.
struct Shared {
    cluster_id: ClusterId,
    node_id: NodeId,
    gate: ClockGate,
    rng: Arc<dyn Rng>,
    scope: ScopeHandle,
    /// The same, for requests that are served.
    work: ScopeHandle,
    slot: InboundSlot,
    side_connections: usize,
    address: Option<SocketAddr>,
    known: Known,
    said: Said,
    raft_dropped: AtomicU64,
    handshakes_refused: AtomicU64,
    links_opened: AtomicU64,
}

/// Where peers say that they listen, when they connect.
#[derive(Default)]
struct Said {
    last: Mutex<BTreeMap<NodeId, SocketAddr>>,
    news: Notify,
}

struct Peer {
    address: watch::Sender<SocketAddr>,
    raft: raft::RaftLinks,
    calls: calls::CallLink,
    /// Calls that bring much, and for which nobody waits: snapshots.
    bulk: calls::CallLink,
    /// Urgent calls: see [`RpcRequest::is_urgent`].
    control: calls::CallLink,
}

impl RealTransport {
    /// A transport which dials the known peers at once. It listens after [`RealTransport::listen`] and
    /// delivers after [`RealTransport::register`].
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
            known: Arc::new(RwLock::new(config.membership)),
            said: Said::default(),
            raft_dropped: AtomicU64::new(0),
            handshakes_refused: AtomicU64::new(0),
            links_opened: AtomicU64::new(0),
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
    pub fn listen(&self, listener: TcpListener) -> io::Result<SocketAddr> {
        let address = listener.local_addr()?;
        let serve = server::serve(self.shared.clone(), listener);
        self.shared.scope.spawn("transport.listen", Box::pin(serve));
        Ok(address)
    }

    /// A peer listens here from now on. A connection to another address is given up.
    pub fn set_address(&self, node: NodeId, address: SocketAddr) {
        if node == self.shared.node_id {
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
        let (calls, bulk) = (calls::CallLink::default(), calls::CallLink::default());
        // Beside the sessions: their calls change no thread before the socket.
        self.shared
            .work
            .spawn("transport.calls", Box::pin(dialer(Purpose::Calls).run(calls.clone())));
        scope.spawn("transport.bulk", Box::pin(dialer(Purpose::Calls).run(bulk.clone())));
        let control = calls::CallLink::default();
        scope.spawn("transport.control", Box::pin(dialer(Purpose::Control).run(control.clone())));
        peers.insert(node, Peer { address: sender, raft, calls, bulk, control });
    }

    /// Where the peers that have connected say that they listen, as soon as one says something new.
    pub async fn said(&self) -> BTreeMap<NodeId, SocketAddr> {
        self.shared.said.news.notified().await;
        self.shared.said.last.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// From now on this is told to those who have not heard of the cluster.
    pub fn know(&self, membership: Membership) {
        *self.shared.known.write().unwrap_or_else(PoisonError::into_inner) = Some(membership);
    }

    /// A node has left the cluster for good: its links end.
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

    /// See [`Inbound::stalled`].
    fn stalled(&self) -> BoxFuture<'static, ()> {
        self.slot
            .get()
            .map_or_else(|| Box::pin(std::future::pending()) as _, |inbound| inbound.stalled())
    }

    fn count_raft_dropped(&self, count: usize) {
        self.raft_dropped.fetch_add(count as u64, Ordering::Relaxed);
    }

    /// A peer says where it listens.
    fn hear_address(&self, peer: NodeId, address: SocketAddr) {
        let mut last = self.said.last.lock().unwrap_or_else(PoisonError::into_inner);
        if last.insert(peer, address) != Some(address) {
            self.said.news.notify_one();
        }
    }

    /// The own node answers, in its scope.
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

#[cfg(test)]
mod tests;
