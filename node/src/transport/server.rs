//! The RPC listener: validates handshakes, delivers Raft messages and serves requests.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt;
use futures::future::BoxFuture;
use kv::env::TaskScope;
use kv::ids::NodeId;
use kv::rpc::{MAX_MESSAGE_BYTES, RpcResponse};
use prost::Message;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};

use super::Shared;
use super::frame::{LinkError, encode};
use super::link::Link;
use super::proto::{Call, Frame, Opened, Opening, Outcome, Purpose, Reply};
use super::raft::Deliveries;
use super::routes::{Arrival, Routes};
use super::wire::removed;
use super::writer::FrameWriter;
use crate::real::PROTOCOL;
use crate::real::guard::{self, MAX_IDLE};
use crate::rpc::{Caller, Connection};
use crate::scope::{ScopeHandle, after_poll};
use crate::setup::{Access, MemberService, MemberSetup};

/// Permits for requests from all peers. A request takes one per started 16 KiB and is rejected if
/// too few remain, which bounds memory at 256 MiB.
const PLACES: usize = 16_384;
const PLACE_BYTES: usize = 16 << 10;

/// Accepts connections until the scope stops.
pub(super) async fn serve(shared: Arc<Shared>, listener: TcpListener, access: Access) {
    let permits = |count| Arc::new(Semaphore::new(count));
    // Connections beyond these wait to be accepted.
    let greetings = permits(shared.side_connections);
    let acceptor = Acceptor {
        ordinary: Executor { scope: shared.work.clone(), places: permits(PLACES) },
        urgent: Executor { scope: shared.scope.clone(), places: permits(PLACES) },
        admin_connections: permits(shared.side_connections),
        setup: setup_service(shared.clone(), access),
        shared,
    };
    loop {
        let Ok(permit) = greetings.clone().acquire_owned().await else { return };
        let io = guard::accept(&listener).await;
        let scope = acceptor.shared.scope.clone();
        let acceptor = acceptor.clone();
        let greet = async move {
            if let Err(why) = acceptor.greet(io).await {
                tracing::debug!(%why, "connection ended");
            }
            drop(permit);
        };
        scope.spawn("transport.greet", Box::pin(greet));
    }
}

/// The service for operators and joining nodes.
fn setup_service(shared: Arc<Shared>, access: Access) -> MemberService {
    let tls = shared.tls.clone();
    let setup = MemberSetup {
        node_id: shared.node_id,
        clock: shared.clock().clone(),
        protocol: PROTOCOL,
        slot: shared.slot.clone(),
        known: shared.known.clone(),
        ask: Arc::new(move |request| shared.call_self(request)),
    };
    setup.into_service(access.with_revocations(tls.as_deref()), tls)
}

/// The threads and the capacity for one class of requests.
#[derive(Clone)]
struct Executor {
    scope: ScopeHandle,
    places: Arc<Semaphore>,
}

impl Executor {
    /// Serves the requests of one frame. Those that need not wait share a task, and a write.
    fn spawn(&self, mut requests: Vec<BoxFuture<'static, ()>>) {
        let Some(last) = requests.pop() else { return };
        let scope = self.scope.clone();
        let serve = async move {
            for mut request in requests {
                if request.as_mut().now_or_never().is_none() {
                    scope.spawn("rpc.serve", request);
                }
            }
            last.await;
        };
        self.scope.spawn("rpc.serve", Box::pin(serve));
    }
}

/// State for handling accepted connections.
#[derive(Clone)]
struct Acceptor {
    shared: Arc<Shared>,
    ordinary: Executor,
    urgent: Executor,
    admin_connections: Arc<Semaphore>,
    setup: MemberService,
}

impl Acceptor {
    /// Waits for a connection's first request and starts its handler.
    async fn greet(self, io: TcpStream) -> Result<(), LinkError> {
        let connection = Connection::default();
        let (sender, mut arrivals) = mpsc::channel(1);
        let routes =
            Routes { setup: self.setup.clone(), driver: connection.driver(), arrivals: sender };
        let tls = self.shared.tls.as_deref();
        let caller = connection.serve(io, tls, move |request| routes.route(request)).await?;
        match self.shared.handshake(connection.during(arrivals.recv())).await? {
            Some(Arrival::Link(reader, writer)) => {
                let serial = caller.serial.clone();
                self.open(Link { connection, reader, writer, serial }, &caller).await
            }
            Some(Arrival::Setup) => self.serve_setup(connection, arrivals),
            None => Ok(()),
        }
    }

    /// Serves an operator or a joining node until the connection closes or becomes idle.
    fn serve_setup(
        &self,
        connection: Connection,
        mut arrivals: mpsc::Receiver<Arrival>,
    ) -> Result<(), LinkError> {
        // Waiting for a permit here would keep peers from connecting.
        let Ok(permit) = self.admin_connections.clone().try_acquire_owned() else {
            return Err(LinkError::Down("too many administrative connections".into()));
        };
        let serve = async move {
            while let Ok(Ok(Some(Arrival::Setup))) =
                tokio::time::timeout(MAX_IDLE, connection.during(arrivals.recv())).await
            {
            }
            drop(permit);
        };
        self.shared.scope.spawn("transport.setup", Box::pin(serve));
        Ok(())
    }

    /// Reads a link's handshake, then refuses the link or starts its task.
    async fn open(self, mut link: Link, caller: &Caller) -> Result<(), LinkError> {
        let opening: Opening = self.shared.handshake(link.handshake()).await?;
        let purpose = opening.purpose();
        let peer = match self.admit(opening, caller) {
            Ok(peer) => peer,
            Err((peer, why)) => {
                let _ = link.writer.send(encode(&self.shared.refusal(peer, &why)));
                // The dialer closes the connection when it has read the refusal.
                let closed = link.connection.during(std::future::pending::<()>());
                let _ = self.shared.handshake(closed).await;
                return Err(why);
            }
        };
        let executor = match purpose {
            Purpose::Calls | Purpose::Bulk => self.ordinary.clone(),
            _ => self.urgent.clone(),
        };
        let scope = executor.scope.clone();
        // The link moves to the executor's threads, so that requests need not change threads.
        let serve = async move {
            link.start(&executor.scope);
            let header = self.shared.header(peer);
            let hello = self.shared.hello(peer);
            let _ = link.writer.send(encode(&Opened { header, hello, ..Opened::default() }));
            let why = match purpose {
                Purpose::Raft => self.deliver_raft(peer, link).await,
                _ => self.serve_calls(&executor, peer, purpose, link).await,
            };
            tracing::debug!(%peer, ?purpose, %why, "link closed");
        };
        scope.spawn("transport.link", Box::pin(serve));
        Ok(())
    }

    /// Validates a handshake and returns the peer's ID. A rejection includes the ID if known.
    fn admit(
        &self,
        opening: Opening,
        caller: &Caller,
    ) -> Result<NodeId, (Option<NodeId>, LinkError)> {
        let shared = &self.shared;
        let purpose = opening.purpose();
        let claimed = NodeId(opening.header.map_or(0, |header| header.from));
        let admitted = shared
            .check_certificate(caller.peer.as_ref(), claimed)
            .and_then(|()| shared.check_not_revoked(caller.serial.as_ref()))
            .and_then(|()| shared.identify(opening.header, opening.hello))
            .map_err(|why| (None, why))
            .and_then(|(peer, header, hello)| {
                let refuse = |why| (Some(peer), why);
                if shared.is_revoked(peer) {
                    return Err(refuse(LinkError::Refused(removed(peer))));
                }
                shared.check_store(peer, &hello).map_err(refuse)?;
                shared.check_clock(peer, &header).map_err(refuse)?;
                if let Ok(address) = hello.address.parse() {
                    shared.record_address(peer, address);
                }
                match purpose {
                    Purpose::Unknown => {
                        Err(refuse(LinkError::Refused("unknown link purpose".into())))
                    }
                    _ => Ok(peer),
                }
            });
        let admitted = admitted.inspect_err(|(_, why)| {
            shared.handshakes_refused.fetch_add(1, Ordering::Relaxed);
            let from = caller.address;
            match why {
                LinkError::Refused(why) => tracing::warn!(%from, ?why, "link refused"),
                // A message on another link overtook this handshake, which is common at startup.
                LinkError::Down(why) => tracing::info!(%from, ?why, "link must be retried"),
            }
        });
        let peer = admitted?;
        if purpose != Purpose::Raft && shared.stalled().now_or_never().is_some() {
            return Err((Some(peer), LinkError::Down("disk stalled".into())));
        }
        Ok(peer)
    }

    /// Delivers a peer's Raft messages until the link closes.
    async fn deliver_raft(&self, peer: NodeId, mut link: Link) -> LinkError {
        let deliveries = Deliveries::new(self.shared.slot.clone(), peer);
        let deliver = |frame: Frame, admitted| {
            if admitted && !frame.messages.is_empty() {
                deliveries.push(frame.messages);
            }
        };
        link.run(&self.shared, peer, Purpose::Raft, false, &|| false, deliver).await
    }

    /// Serves a peer's requests until the link closes.
    async fn serve_calls(
        &self,
        executor: &Executor,
        peer: NodeId,
        purpose: Purpose,
        mut link: Link,
    ) -> LinkError {
        let writer = link.writer.clone();
        // Each request that is being served holds a reference.
        let serving = (purpose == Purpose::Calls).then(Arc::<()>::default);
        let take = |frame: Frame, admitted| {
            let take = |call| self.take(executor, peer, call, admitted, &writer, serving.clone());
            executor.spawn(frame.calls.into_iter().map(take).collect());
        };
        tokio::select! {
            biased;
            why = link.run(&self.shared, peer, purpose, true, &|| false, take) => why,
            // A disk stall may block the handlers. Closing the link fails all pending calls.
            () = self.shared.stalled() => LinkError::Down("disk stalled".into()),
        }
    }

    /// Returns the work of serving a request. With `serving`, its reply may wait for others.
    fn take(
        &self,
        executor: &Executor,
        peer: NodeId,
        call: Call,
        admitted: bool,
        frame_writer: &Arc<FrameWriter>,
        serving: Option<Arc<()>>,
    ) -> BoxFuture<'static, ()> {
        let Call { id, request } = call;
        let inbound = self.shared.slot.get().filter(|_| admitted);
        let places = request.as_ref().map_or(0, |request| request.encoded_len() / PLACE_BYTES) + 1;
        let permit = u32::try_from(places)
            .ok()
            .and_then(|places| executor.places.clone().try_acquire_many_owned(places).ok());
        let shared = self.shared.clone();
        let frame_writer = frame_writer.clone();
        let serve = async move {
            let mut reply = Reply { id, outcome: Outcome::Refused.into(), response: None };
            // Hold the permit until the reply is queued.
            let mut _served = None;
            if let (Some(inbound), Some(permit), Some(request)) = (inbound, permit, request) {
                _served = Some(permit);
                reply = answer(id, inbound.serve(peer, request).await);
            }
            let header = shared.header(peer);
            let replies = vec![reply];
            let frame = encode(&Frame { header, replies, ..Frame::default() });
            // If the link has closed, the caller detects that itself.
            if frame_writer.queue_when_ready(frame).await {
                let others = serving.map_or(0, |count| Arc::strong_count(&count).saturating_sub(2));
                after_poll::run(move || frame_writer.write_among(others));
            }
        };
        Box::pin(serve)
    }
}

fn answer(id: u64, response: RpcResponse) -> Reply {
    let bytes = response.encoded_len();
    if bytes > MAX_MESSAGE_BYTES {
        tracing::error!(bytes, "response too large");
        return Reply { id, outcome: Outcome::Lost.into(), response: None };
    }
    Reply { id, outcome: Outcome::Answered.into(), response: Some(response) }
}
