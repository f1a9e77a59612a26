//! The RPC listener: separates peer links from HTTP/2, validates handshakes, delivers Raft messages
//! and serves requests.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::FutureExt;
use kv::env::TaskScope;
use kv::ids::NodeId;
use kv::rpc::{MAX_MESSAGE_BYTES, RpcResponse};
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;

use super::Shared;
use super::frame::{FrameReader, HELLO_BYTES_MAX, LinkError, encode};
use super::link::Link;
use super::wire::GREETING;
use super::wire::proto::{Call, Frame, Opened, Opening, Outcome, Purpose, Reply};
use super::writer::FrameWriter;
use crate::real::PROTOCOL;
use crate::real::guard::{self, Guarded};
use crate::real::setup::{MemberSetup, VersionedSetup};
use crate::scope::ScopeHandle;

/// Permits for requests from all peers. A request takes one per started 16 KiB and is rejected if
/// too few remain, which bounds memory at 256 MiB.
const PLACES: usize = 16_384;
const PLACE_BYTES: usize = 16 << 10;
/// Backlog of HTTP/2 connections.
const QUESTIONS_MAX: usize = 16;
/// Limit on queued reply bytes. At the limit, replies wait and the link stops reading requests.
const REPLY_BYTES_MAX: usize = 64 << 20;
/// Queue limit for links that send only keepalives.
const SIGN_BYTES_MAX: usize = 4 << 10;

/// Accepts connections until the scope stops.
pub(super) async fn serve(shared: Arc<Shared>, listener: TcpListener) {
    let (questions, incoming) = mpsc::channel(QUESTIONS_MAX);
    shared.scope.spawn("transport.setup", Box::pin(answer_questions(shared.clone(), incoming)));
    let permits = |count| Arc::new(Semaphore::new(count));
    // Connections beyond these wait to be accepted.
    let greetings = permits(shared.side_connections);
    let door = Acceptor {
        ordinary: Executor { scope: shared.work.clone(), places: permits(PLACES) },
        urgent: Executor { scope: shared.scope.clone(), places: permits(PLACES) },
        admin_connections: permits(shared.side_connections),
        shared,
        questions,
    };
    loop {
        let Ok(permit) = greetings.clone().acquire_owned().await else { return };
        let io = guard::accept(&listener).await;
        let (scope, door) = (door.shared.scope.clone(), door.clone());
        let greet = async move {
            if let Err(why) = door.greet(io).await {
                tracing::debug!(%why, "connection ended");
            }
            drop(permit);
        };
        scope.spawn("transport.greet", Box::pin(greet));
    }
}

/// Serves HTTP/2 requests from operators and joining nodes.
async fn answer_questions(shared: Arc<Shared>, incoming: mpsc::Receiver<Guarded>) {
    let setup = MemberSetup {
        node_id: shared.node_id,
        clock: shared.clock().clone(),
        protocol: PROTOCOL,
        slot: shared.slot.clone(),
        known: shared.known.clone(),
        ask: Arc::new(move |request| shared.call_self(request)),
    };
    let incoming = futures::StreamExt::map(ReceiverStream::new(incoming), Ok::<_, std::io::Error>);
    let served = Server::builder().serve_with_incoming(VersionedSetup::new(setup), incoming).await;
    if let Err(error) = served {
        tracing::error!(%error, "administrative RPC server stopped");
    }
}

/// The threads and the capacity for one class of requests.
#[derive(Clone)]
struct Executor {
    scope: ScopeHandle,
    places: Arc<Semaphore>,
}

/// State for handling accepted connections.
#[derive(Clone)]
struct Acceptor {
    shared: Arc<Shared>,
    ordinary: Executor,
    urgent: Executor,
    admin_connections: Arc<Semaphore>,
    questions: mpsc::Sender<Guarded>,
}

impl Acceptor {
    /// Identifies a connection's protocol and purpose, and starts its handler.
    async fn greet(self, mut io: TcpStream) -> Result<(), LinkError> {
        let shared = &self.shared;
        let mut first = [0; GREETING.len()];
        shared.handshake(io.read_exact(&mut first)).await?;
        if first != GREETING {
            let first = Bytes::copy_from_slice(&first);
            // Waiting for a permit here would keep peers from connecting.
            let Ok(permit) = self.admin_connections.clone().try_acquire_owned() else {
                return Err(LinkError::Down("too many administrative connections".into()));
            };
            let question = Guarded::new(io, first, shared.scope.clone(), permit);
            // Fails only at shutdown.
            let _ = self.questions.send(question).await;
            return Ok(());
        }
        let mut connection = FrameReader::new(io);
        let opening: Opening = shared.handshake(connection.next(HELLO_BYTES_MAX)).await?;
        let purpose = opening.purpose();
        let (opened, admitted) = match self.admit(opening) {
            Ok(peer) => {
                let (header, hello) = (shared.header(peer), shared.hello(peer));
                (Opened { header, hello, ..Opened::default() }, Ok(peer))
            }
            Err((peer, why)) => (shared.refusal(peer, &why), Err(why)),
        };
        shared.handshake(connection.io().write_all(&encode(&opened))).await?;
        let peer = admitted?;
        match purpose {
            Purpose::Calls => self.clone().serve_calls(self.ordinary, peer, connection),
            Purpose::Control => self.clone().serve_calls(self.urgent, peer, connection),
            _ => self.take_raft(peer, connection),
        }
        Ok(())
    }

    /// Validates a handshake and returns the peer's ID. A rejection includes the ID if known.
    fn admit(&self, opening: Opening) -> Result<NodeId, (Option<NodeId>, LinkError)> {
        let shared = &self.shared;
        let purpose = opening.purpose();
        let admitted = shared
            .identify(opening.header, opening.hello)
            .map_err(|why| (None, why))
            .and_then(|(peer, header, hello)| {
                let refuse = |why| (Some(peer), why);
                shared.check_store(peer, &hello).map_err(refuse)?;
                shared.check_clock(peer, &header).map_err(refuse)?;
                if let Ok(address) = hello.address.parse() {
                    shared.hear_address(peer, address);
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
            tracing::warn!(%why, "link refused");
        });
        let peer = admitted?;
        if purpose != Purpose::Raft && shared.stalled().now_or_never().is_some() {
            return Err((Some(peer), LinkError::Down("disk stalled".into())));
        }
        Ok(peer)
    }

    /// Delivers a peer's Raft messages from now on.
    fn take_raft(self, peer: NodeId, connection: FrameReader<TcpStream>) {
        let shared = self.shared;
        let scope = shared.scope.clone();
        let take = async move {
            let mut link = Link::new(shared.clone(), peer, connection, SIGN_BYTES_MAX);
            let deliver = |frame: Frame, admitted| {
                if admitted
                    && !frame.messages.is_empty()
                    && let Some(inbound) = shared.slot.get()
                {
                    inbound.raft(peer, frame.messages);
                }
            };
            let why = link.run(false, deliver).await;
            tracing::debug!(%peer, %why, "Raft link ended");
        };
        scope.spawn("transport.raft.take", Box::pin(take));
    }

    /// Serves a peer's requests. The connection moves to the executor's threads, so that
    /// individual requests need not change threads.
    fn serve_calls(self, executor: Executor, peer: NodeId, connection: FrameReader<TcpStream>) {
        let scope = executor.scope.clone();
        let serve = async move {
            let moved = connection.move_here();
            let Ok(connection) = moved.inspect_err(|error| tracing::warn!(%error, "link lost"))
            else {
                return;
            };
            let mut link = Link::new(self.shared.clone(), peer, connection, REPLY_BYTES_MAX);
            let frame_writer = link.frame_writer().clone();
            // A disk stall may block the handlers. Closing the link fails all pending calls.
            let stalled = self.shared.stalled();
            let take = |frame: Frame, admitted| {
                frame
                    .calls
                    .into_iter()
                    .for_each(|call| self.take(&executor, peer, call, admitted, &frame_writer));
            };
            let why = tokio::select! {
                biased;
                why = link.run(true, take) => why,
                () = stalled => LinkError::Down("disk stalled".into()),
            };
            tracing::debug!(%peer, %why, "call link ended");
        };
        scope.spawn("transport.calls.serve", Box::pin(serve));
    }

    /// Begins to serve a request.
    fn take(
        &self,
        executor: &Executor,
        peer: NodeId,
        call: Call,
        admitted: bool,
        frame_writer: &Arc<FrameWriter>,
    ) {
        let Call { id, request } = call;
        let inbound = self.shared.slot.get().filter(|_| admitted);
        let places = request.as_ref().map_or(0, |request| request.encoded_len() / PLACE_BYTES) + 1;
        let permit = u32::try_from(places)
            .ok()
            .and_then(|places| executor.places.clone().try_acquire_many_owned(places).ok());
        let (shared, frame_writer) = (self.shared.clone(), frame_writer.clone());
        let serve = async move {
            let mut reply = Reply { id, outcome: Outcome::Refused.into(), response: None };
            // Hold the permit until the reply is queued.
            let mut _served = None;
            if let (Some(inbound), Some(permit), Some(request)) = (inbound, permit, request) {
                _served = Some(permit);
                reply = answer(id, inbound.serve(peer, request).await);
            }
            let (header, replies) = (shared.header(peer), vec![reply]);
            let frame = encode(&Frame { header, replies, ..Frame::default() });
            // If the link has closed, the caller detects that itself.
            frame_writer.send_when_there_is_room(frame).await;
        };
        executor.scope.spawn("rpc.serve", Box::pin(serve));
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
