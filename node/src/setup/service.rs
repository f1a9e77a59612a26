//! The setup service's entry points. Every call passes through [`Access`].

use std::sync::Arc;
use std::time::Duration;

use kv::ids::NodeId;
use kv::range::nodes::MembershipStatus;
use kv::rpc::{NodeOperation, NodesAnswer, NodesRequest};
use tonic::{Request, Response, Status};

use super::access::{Access, Action, Right};
use super::bundle::collect;
use super::proto::credentials_request::Revoke;
use super::proto::setup_server::Setup;
use super::proto::{
    CredentialsReply, CredentialsRequest, DiagnoseReply, DiagnoseRequest, DiagnosticFile,
    DrainClientsRequest, EnrollReply, EnrollRequest, InitReply, InitRequest, IsolationReply,
    IsolationRequest, ProbeReply, ProbeRequest, TokenReply, TokenRequest,
};
use super::{check, credentials, drain};
use crate::drain::{Progress, Step};
use crate::pki::NodeTls;
use crate::real::isolation;
use crate::real::revocation::Revocations;

type Reply<T> = Result<Response<T>, Status>;

/// The calls that members and waiting nodes answer differently. They arrive authorized.
#[tonic::async_trait]
pub(crate) trait SetupHandler: Send + Sync + 'static {
    async fn init(&self, request: Request<InitRequest>) -> Reply<InitReply>;
    async fn probe(&self, request: Request<ProbeRequest>) -> Reply<ProbeReply>;
    async fn nodes(&self, request: Request<NodesRequest>) -> Reply<NodesAnswer>;
}

pub(crate) struct SetupService<H> {
    pub(super) handler: H,
    pub(super) access: Access,
    pub(super) tls: Option<Arc<NodeTls>>,
}

impl<H> SetupService<H> {
    /// The TLS state and cluster ID, if this node is a member of a secure cluster.
    fn secure_member(&self) -> Result<(&NodeTls, u64), Status> {
        let Some(tls) = self.tls.as_deref() else {
            return Err(Status::failed_precondition(
                "an insecure cluster has no tokens or certificates",
            ));
        };
        Ok((tls, tls.member().ok_or_else(waiting)?.0))
    }

    fn revocations(&self) -> Result<&Revocations, Status> {
        self.secure_member()?;
        self.access.revocations.as_ref().ok_or_else(waiting)
    }
}

#[tonic::async_trait]
impl<H: SetupHandler> Setup for SetupService<H> {
    async fn init(&self, request: Request<InitRequest>) -> Reply<InitReply> {
        let right = if request.get_ref().forwarded { Right::Forward } else { Right::Administer };
        let action = Action::new(right, "init");
        self.access.guard(action, request, |request| self.handler.init(request)).await
    }

    async fn probe(&self, request: Request<ProbeRequest>) -> Reply<ProbeReply> {
        let action = Action::new(Right::Probe, "probe");
        self.access.guard(action, request, |request| self.handler.probe(request)).await
    }

    async fn nodes(&self, request: Request<NodesRequest>) -> Reply<NodesAnswer> {
        let action = action_of(request.get_ref());
        let serve = |request: Request<NodesRequest>| async move {
            let accepted = check::accepted_by(request.get_ref());
            if !accepted.is_empty() {
                let node = self.access.node().ok_or_else(waiting)?;
                Box::pin(check::refuse_if_used(node, accepted)).await?;
            }
            self.handler.nodes(request).await
        };
        self.access.guard(action, request, serve).await
    }

    async fn enroll(&self, request: Request<EnrollRequest>) -> Reply<EnrollReply> {
        let EnrollRequest { cluster_id, node_id } = *request.get_ref();
        let serve = |_| async move {
            let (tls, own_cluster) = self.secure_member()?;
            if cluster_id != own_cluster {
                return Err(Status::permission_denied("the store belongs to another cluster"));
            }
            self.access.check_not_removed(NodeId(node_id))?;
            let (certificates, key) = tls.export_ca().ok_or_else(no_ca_key)?;
            Ok(Response::new(EnrollReply { certificates, key }))
        };
        let action = Action::new(Right::Enroll, "enroll").on(NodeId(node_id));
        self.access.guard(action, request, serve).await
    }

    async fn diagnose(&self, request: Request<DiagnoseRequest>) -> Reply<DiagnoseReply> {
        let node = request.get_ref().node_id.map(NodeId);
        let serve = |_| async move {
            let reports = self.access.reports.as_ref().ok_or_else(waiting)?;
            let files = match node {
                Some(node) => collect(reports, node).await,
                None => Ok(Vec::new()),
            };
            let files = files.map_err(|why| Status::unavailable(why.to_string()))?;
            let files =
                files.into_iter().map(|(name, text)| DiagnosticFile { name, text }).collect();
            let nodes = reports.nodes().into_iter().map(|node| node.0).collect();
            Ok(Response::new(DiagnoseReply { nodes, files }))
        };
        self.access.guard(Action::new(Right::Inspect, "bundle"), request, serve).await
    }

    async fn drain_clients(&self, request: Request<DrainClientsRequest>) -> Reply<Progress> {
        let wanted = *request.get_ref();
        let is_close = wanted.step == Step::Close as i32;
        let command = if is_close { "close-clients" } else { "divert-clients" };
        let action = Action::new(Right::Administer, command).on(NodeId(wanted.node_id));
        let serve = |_| async move {
            let reports = self.access.reports.as_ref().ok_or_else(waiting)?;
            Box::pin(drain::serve(reports, wanted)).await.map(Response::new)
        };
        self.access.guard(action, request, serve).await
    }

    async fn create_token(&self, request: Request<TokenRequest>) -> Reply<TokenReply> {
        let TokenRequest { ttl_seconds, single_use } = *request.get_ref();
        let issued = self.secure_member().and_then(|(tls, _)| {
            let token = tls.create_token(Duration::from_secs(ttl_seconds), single_use);
            token.map_err(|why| Status::failed_precondition(why.to_string()))?.ok_or_else(no_ca_key)
        });
        // The token exists before the caller is authorized only so that the log can name its ID.
        let id = issued.as_ref().ok().and_then(|token| token.issued_id());
        let mut action = Action::new(Right::Administer, "create-token");
        action.target = id.as_ref().map(|id| id.as_str().to_owned());
        let serve = |_| async move {
            let token = issued?.reveal();
            if let Some(id) = &id {
                credentials::add_token(self.revocations()?, id).await?;
            }
            Ok(Response::new(TokenReply { token }))
        };
        self.access.guard(action, request, serve).await
    }

    async fn credentials(&self, request: Request<CredentialsRequest>) -> Reply<CredentialsReply> {
        let revoke = request.get_ref().revoke.clone();
        let action = match &revoke {
            None => Action::new(Right::Inspect, "credentials"),
            Some(Revoke::ListedToken(id) | Revoke::HeldToken(id)) => {
                Action::new(Right::Administer, "revoke-token").on(id)
            }
            Some(Revoke::Certificate(serial)) => {
                Action::new(Right::Administer, "revoke-certificate").on(serial)
            }
        };
        let serve = |_| async move {
            Box::pin(credentials::serve(self.revocations()?, revoke)).await.map(Response::new)
        };
        self.access.guard(action, request, serve).await
    }

    async fn set_isolation(&self, request: Request<IsolationRequest>) -> Reply<IsolationReply> {
        let level = request.get_ref().level.clone();
        let action = Action::new(Right::Administer, "default-isolation").on(&level);
        let serve = |_| async move {
            let node = self.access.node().ok_or_else(waiting)?;
            isolation::initialize(node, Some(&level)).await.map_err(Status::failed_precondition)?;
            Ok(Response::new(IsolationReply {}))
        };
        self.access.guard(action, request, serve).await
    }
}

fn waiting() -> Status {
    Status::unavailable("the node is not a member of a cluster yet")
}

fn no_ca_key() -> Status {
    Status::failed_precondition(
        "it does not have the CA's key: issue certificates with \"meridian cert create-node\"",
    )
}

fn action_of(request: &NodesRequest) -> Action {
    let administer = |command, node| Action::new(Right::Administer, command).on(NodeId(node));
    let Some(operation) = &request.operation else { return Action::new(Right::Inspect, "status") };
    match operation {
        NodeOperation::Join(report) => Action::new(Right::Join, "join").on(&report.address),
        NodeOperation::Report(report) => administer("report", report.node_id),
        NodeOperation::Stand(change) => {
            match MembershipStatus::try_from(change.membership_status) {
                Ok(MembershipStatus::Member) => administer("recommission", change.node_id),
                Ok(MembershipStatus::Leaving) => administer("decommission", change.node_id),
                Ok(MembershipStatus::Removed) => administer("remove", change.node_id),
                Err(_) => administer("set-status", change.node_id),
            }
        }
        NodeOperation::Drain(node) => administer("drain", *node),
        NodeOperation::CheckStore(store) => match check::accepted_by(request) {
            [] => administer("check", store.node_id),
            _ => administer("accept-loss", store.node_id),
        },
        NodeOperation::CheckStop(_) => Action::new(Right::Inspect, "drain"),
        NodeOperation::CheckRemoval(_) => Action::new(Right::Inspect, "decommission"),
        NodeOperation::UpgradeStatus(()) => Action::new(Right::Inspect, "upgrade-status"),
        NodeOperation::FinalizeUpgrade(()) => Action::new(Right::Administer, "finalize-upgrade"),
    }
}
