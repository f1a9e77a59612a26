//! A member's setup service, for operators and joining nodes.

use std::convert::Infallible;
use std::sync::{Arc, PoisonError, RwLock};
use std::task::{Context, Poll};

use kv::clock::Clock;
use kv::env::RpcError;
use kv::ids::NodeId;
use kv::rpc::{
    NodesAnswer, NodesRequest, RangeErrorReason, RequestBody, ResponseBody, RpcRequest, RpcResponse,
};
use kv::store::StoreHandle;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::{Request, Response, Status};

use super::Membership;
use super::access::Access;
use super::proto::setup_server::{SERVICE_NAME, SetupServer};
use super::proto::{InitReply, InitRequest, PeerStamp, ProbeReply, ProbeRequest};
use super::service::{SetupHandler, SetupService};
use crate::inbound::InboundSlot;
use crate::real::binary::Binary;
use crate::real::pki::NodeTls;

/// The node's current view of the membership.
pub(in crate::real) type SharedMembership = Arc<RwLock<Option<Membership>>>;

/// Sends a request to the local node.
pub(in crate::real) type RequestHandler = Arc<
    dyn Fn(RpcRequest) -> futures::future::BoxFuture<'static, Result<RpcResponse, RpcError>>
        + Send
        + Sync,
>;

/// Answers for a member.
#[derive(Clone)]
pub(in crate::real) struct MemberSetup {
    pub(in crate::real) node_id: NodeId,
    pub(in crate::real) clock: Clock,
    /// The version of the protocol between nodes.
    pub(in crate::real) protocol: u32,
    pub(in crate::real) slot: InboundSlot,
    pub(in crate::real) known: SharedMembership,
    pub(in crate::real) ask: RequestHandler,
}

#[tonic::async_trait]
impl SetupHandler for MemberSetup {
    async fn init(&self, _: Request<InitRequest>) -> Result<Response<InitReply>, Status> {
        Err(super::founders::exists())
    }

    async fn probe(&self, _: Request<ProbeRequest>) -> Result<Response<ProbeReply>, Status> {
        let known = self.known.read().unwrap_or_else(PoisonError::into_inner);
        let seen = self.slot.with_store(StoreHandle::peer_stamps).into_iter().flatten();
        let stamps = seen.map(|(node, seen)| PeerStamp {
            node_id: node.0,
            run: seen.run,
            progress: seen.progress,
        });
        Ok(Response::new(ProbeReply {
            stamps: stamps.collect(),
            membership: known.as_ref().map(|known| known.advertised().to_proto()),
            serving: self.slot.get().is_some(),
            node_id: self.node_id.0,
            clock_ms: self.clock.now_us() / 1_000,
            protocol: self.protocol,
            build: Binary::current().build.clone(),
            ..ProbeReply::default()
        }))
    }

    async fn nodes(&self, request: Request<NodesRequest>) -> Result<Response<NodesAnswer>, Status> {
        let body = Some(RequestBody::Nodes(request.into_inner()));
        let answer = (self.ask)(RpcRequest { body }).await;
        match answer.map(|answer| answer.body) {
            Ok(Some(ResponseBody::Nodes(answer))) => Ok(Response::new(answer)),
            Ok(Some(ResponseBody::Refused(refusal))) => {
                Err(match refusal.reason == RangeErrorReason::Invalid as i32 {
                    true => Status::failed_precondition(refusal.message),
                    false => Status::unavailable(refusal.message),
                })
            }
            Ok(_) => Err(Status::internal("unexpected response to a nodes request")),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }
}

/// Serves the setup service over HTTP/2. Nodes with a protocol version below 8 open their links
/// here and get a version error.
#[derive(Clone)]
pub(in crate::real) struct VersionedSetup {
    setup: SetupServer<SetupService<MemberSetup>>,
    protocol: u32,
}

impl VersionedSetup {
    pub(in crate::real) fn new(
        handler: MemberSetup,
        access: Access,
        tls: Option<Arc<NodeTls>>,
    ) -> Self {
        VersionedSetup {
            protocol: handler.protocol,
            setup: SetupServer::new(SetupService { handler, access, tls }),
        }
    }
}

impl Service<http::Request<Body>> for VersionedSetup {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<http::Response<Body>, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let path = request.uri().path().strip_prefix('/');
        let service = path.and_then(|path| path.split_once('/')).map(|(service, _)| service);
        if service == Some(SERVICE_NAME) {
            return self.setup.call(request);
        }
        let why = format!("protocol version {}, and none before 8", self.protocol);
        Box::pin(async { Ok(Status::failed_precondition(why).into_http()) })
    }
}
