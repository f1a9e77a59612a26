//! Routes the gRPC requests of one accepted connection.

use std::convert::Infallible;
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::BoxStream;
use hyper::body::Incoming;
use tokio::sync::mpsc;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::{Request, Response, Status, Streaming};

use super::frame::{FrameReader, MAX_CHUNK_BYTES};
use super::proto::Chunk;
use super::proto::peer_server::{Peer, PeerServer};
use super::writer::FrameWriter;
use crate::scope::driver::Driver;
use crate::setup::MemberService;

const LINK_PATH: &str = "/meridian.node.v1.Peer/Link";
/// Limit on queued reply bytes. At the limit, replies wait and the link stops reading requests.
const MAX_REPLY_BYTES: usize = 64 << 20;

/// A request that arrived on a connection. The first one determines the connection's kind.
pub(super) enum Arrival {
    /// A peer opened a link, whose handshake is still unread.
    Link(FrameReader, Arc<FrameWriter>),
    /// An operator or a joining node called the setup service.
    Setup,
}

/// The services of one connection.
#[derive(Clone)]
pub(super) struct Routes {
    pub(super) setup: MemberService,
    pub(super) driver: Driver,
    pub(super) arrivals: mpsc::Sender<Arrival>,
}

impl Routes {
    pub(super) fn route(
        &self,
        request: http::Request<Incoming>,
    ) -> BoxFuture<http::Response<Body>, Infallible> {
        let request = request.map(Body::new);
        if request.uri().path() == LINK_PATH {
            let server = PeerServer::new(self.clone());
            return server.max_decoding_message_size(MAX_CHUNK_BYTES).call(request);
        }
        // If the channel is full, the acceptor is about to see an earlier request.
        let _ = self.arrivals.try_send(Arrival::Setup);
        self.setup.clone().call(request)
    }
}

#[tonic::async_trait]
impl Peer for Routes {
    type LinkStream = BoxStream<'static, Result<Chunk, Status>>;

    async fn link(
        &self,
        request: Request<Streaming<Chunk>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let (writer, chunks) = FrameWriter::new(self.driver.clone(), MAX_REPLY_BYTES);
        let link = Arrival::Link(FrameReader::new(request.into_inner()), writer);
        match self.arrivals.try_send(link) {
            Ok(()) => Ok(Response::new(chunks.map(Ok).boxed())),
            Err(_) => Err(Status::failed_precondition("a link needs its own connection")),
        }
    }
}
