//! A member's setup service, for operators and joining nodes.

use std::sync::{Arc, PoisonError, RwLock};

use kv::clock::Clock;
use kv::env::RpcError;
use kv::ids::NodeId;
use kv::rpc::{
    NodesAnswer, NodesRequest, RangeErrorReason, RequestBody, ResponseBody, RpcRequest, RpcResponse,
};
use kv::store::StoreHandle;
use tonic::{Request, Response, Status};

use super::Membership;
use super::access::Access;
use super::proto::setup_server::SetupServer;
use super::proto::{InitReply, InitRequest, PeerStamp, ProbeReply, ProbeRequest};
use super::service::{SetupHandler, SetupService};
use crate::inbound::InboundSlot;
use crate::pki::NodeTls;
use crate::real::binary::Binary;

/// The node's current view of the membership.
pub(crate) type SharedMembership = Arc<RwLock<Option<Membership>>>;

/// Sends a request to the local node.
pub(crate) type RequestHandler = Arc<
    dyn Fn(RpcRequest) -> futures::future::BoxFuture<'static, Result<RpcResponse, RpcError>>
        + Send
        + Sync,
>;

/// Answers for a member.
#[derive(Clone)]
pub(crate) struct MemberSetup {
    pub(crate) node_id: NodeId,
    pub(crate) clock: Clock,
    /// The version of the protocol between nodes.
    pub(crate) protocol: u32,
    pub(crate) slot: InboundSlot,
    pub(crate) known: SharedMembership,
    pub(crate) ask: RequestHandler,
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

/// The setup service of a member.
pub(crate) type MemberService = SetupServer<SetupService<MemberSetup>>;

impl MemberSetup {
    /// Wraps the handler in the checks of `access`.
    pub(crate) fn into_service(self, access: Access, tls: Option<Arc<NodeTls>>) -> MemberService {
        SetupServer::new(SetupService { handler: self, access, tls })
    }
}
