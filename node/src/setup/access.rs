//! Authorizes and audits requests to the setup service.

use std::sync::Arc;

use kv::ids::NodeId;
use kv::range::nodes::MembershipStatus;
use kv::report::Reports;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Status};

use super::credentials::{check_token, use_token};
use crate::audit::{AuditEvent, AuditLog, Source};
use crate::auth::{Authenticator, MAX_TOKEN_BYTES};
use crate::node::Node;
use crate::pki::{Connector, NodeTls, Peer, ROOT};
use crate::real::revocation::Revocations;
use crate::rpc::Caller;

/// The metadata keys of an operator's login.
const USER: &str = "meridian-user-bin";
const PASSWORD: &str = "meridian-password-bin";
/// The metadata key of the nonce of a single-use token.
const NONCE: &str = "meridian-claim-bin";
/// A longer user name is ignored.
const MAX_NAME_BYTES: usize = 1_024;

/// What a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Right {
    /// Read a node's identity and its list of members.
    Probe,
    /// Register a new node.
    Join,
    /// Pass an operator's `init` to the node that creates the cluster.
    Forward,
    /// Fetch the CA.
    Enroll,
    /// Run an admin command that changes nothing.
    Inspect,
    /// Run any other admin command.
    Administer,
}

impl Right {
    fn is_held_by(self, peer: &Peer) -> bool {
        match peer {
            Peer::Token(None) => true,
            Peer::Token(Some(_)) => matches!(self, Right::Probe | Right::Join | Right::Enroll),
            Peer::Client(role) => role == ROOT && self != Right::Enroll,
            Peer::Joining | Peer::UnboundNode => {
                matches!(self, Right::Probe | Right::Join | Right::Forward)
            }
            Peer::Node { .. } => self == Right::Probe,
            Peer::Anonymous => false,
        }
    }
}

/// A request, as the audit log describes it.
pub(super) struct Action {
    pub(super) right: Right,
    pub(super) command: &'static str,
    pub(super) target: Option<String>,
}

impl Action {
    pub(super) fn new(right: Right, command: &'static str) -> Action {
        Action { right, command, target: None }
    }

    pub(super) fn on(self, target: impl ToString) -> Action {
        Action { target: Some(target.to_string()), ..self }
    }
}

/// Access control for the setup service. The default keeps no log and accepts no logins.
#[derive(Clone, Default)]
pub struct Access {
    audit: AuditLog,
    member: Option<Arc<(Authenticator, Node)>>,
    /// Set on a member of a secure cluster.
    pub(super) revocations: Option<Revocations>,
    /// A member's reports, for debug bundles and drains.
    pub(super) reports: Option<Reports>,
}

impl Access {
    /// For a node that is not a member yet.
    pub fn waiting(audit: AuditLog) -> Access {
        Access { audit, ..Access::default() }
    }

    /// For a running member.
    pub fn member(node: &Node) -> Access {
        let authenticator = Authenticator::new(node.db().clone(), node.env().clone());
        let member = Some(Arc::new((authenticator, node.clone())));
        let reports = Some(node.db().reports().clone());
        Access { audit: node.audit().clone(), member, revocations: None, reports }
    }

    /// Makes a member refuse the credentials that its cluster has revoked.
    pub(crate) fn with_revocations(self, tls: Option<&NodeTls>) -> Access {
        let both = self.node().zip(tls);
        let revocations = both
            .map(|(node, tls)| Revocations { db: node.db().clone(), list: tls.revoked().clone() });
        Access { revocations, ..self }
    }

    /// The node, if it is a member.
    pub(super) fn node(&self) -> Option<&Node> {
        self.member.as_deref().map(|(_, node)| node)
    }

    /// Runs `serve` if the caller has the action's right. Audits denials, and all requests other
    /// than queries.
    pub(super) async fn guard<T, R, F: Future<Output = Result<R, Status>>>(
        &self,
        action: Action,
        request: Request<T>,
        serve: impl FnOnce(Request<T>) -> F,
    ) -> Result<R, Status> {
        let Some(caller) = request.extensions().get::<Caller>().cloned() else {
            return Err(Status::internal("the request has no caller"));
        };
        let login = login_in(request.metadata()).filter(|_| caller.peer == Some(Peer::Anonymous));
        let mut event = AuditEvent::new("admin").with("command", action.command);
        event = match (&login, &caller.peer) {
            (Some((user, _)), _) => event.with("user", user).with("credential", "password"),
            (None, Some(Peer::Client(user))) => {
                event.with("user", user).with("credential", "certificate")
            }
            (None, Some(peer)) => event.with("credential", peer),
            (None, None) => event,
        };
        if let Some(Peer::Token(Some(id))) = &caller.peer {
            event = event.with("token", id.as_str());
        }
        if let Some(serial) = &caller.serial {
            event = event.with("serial", serial);
        }
        if let Some(target) = &action.target {
            event = event.with("target", target);
        }
        let event = Some(event.with("client", caller.address));
        let mut entry = Entry { log: &self.audit, event };
        let nonce = text_in(request.metadata(), NONCE, MAX_NAME_BYTES);
        let result = match Box::pin(self.authorize(&action, &caller, login, nonce)).await {
            Ok(()) => {
                entry.event.take_if(|_| matches!(action.right, Right::Probe | Right::Inspect));
                serve(request).await
            }
            Err(denied) => {
                // Anyone can cause denials. The node's clock starts at zero once it is a member.
                let now = self.node().map(|node| node.env().clock.monotonic()).unwrap_or_default();
                entry.event.take_if(|_| !self.audit.admits_failure(Source::AdminCalls, now));
                Err(denied)
            }
        };
        if let Some(event) = entry.event.take() {
            let event = event.outcome(&result.as_ref().map_err(Status::message));
            if result.is_ok() { self.audit.record_change(event) } else { self.audit.record(event) }
        }
        result
    }

    async fn authorize(
        &self,
        action: &Action,
        caller: &Caller,
        login: Option<(String, String)>,
        nonce: Option<String>,
    ) -> Result<(), Status> {
        let Some(mut peer) = caller.peer.clone() else { return Ok(()) };
        if let Some(revocations) = &self.revocations {
            // Probes are frequent, and nodes need them most when there is no quorum.
            if action.right != Right::Probe && action.right.is_held_by(&peer) {
                revocations.current().await;
            }
            if caller.serial.as_ref().is_some_and(|one| revocations.list.has_certificate(one)) {
                return Err(Status::permission_denied("the certificate has been revoked"));
            }
        }
        if let Some((user, password)) = login {
            let Some((authenticator, _)) = self.member.as_deref() else {
                return Err(Status::permission_denied("logins work only after meridian init"));
            };
            let checked = authenticator.check_operator(&user, &password, caller.address.ip());
            Box::pin(checked).await.map_err(|why| {
                Status::permission_denied(format!("cannot log in as a superuser: {why}"))
            })?;
            peer = Peer::Client(ROOT.to_owned());
        }
        match &peer {
            Peer::Token(Some(id)) => check_token(self.revocations.as_ref(), id)?,
            Peer::Node { node_id, .. } => self.check_not_removed(*node_id)?,
            _ => {}
        }
        if !action.right.is_held_by(&peer) {
            let command = action.command;
            let why = format!("permission denied for \"{command}\" to {peer}");
            return Err(Status::permission_denied(why));
        }
        match (&peer, &self.revocations) {
            (Peer::Token(Some(id)), known) if id.is_single_use && action.right != Right::Probe => {
                let waiting = || Status::unavailable("the node is not a member of a cluster yet");
                use_token(known.as_ref().ok_or_else(waiting)?, id, nonce).await
            }
            _ => Ok(()),
        }
    }

    pub(super) fn check_not_removed(&self, node: NodeId) -> Result<(), Status> {
        let Some(member) = self.node() else { return Ok(()) };
        match member.store().nodes().get(node).map(|known| known.membership_status()) {
            Some(MembershipStatus::Removed) => Err(Status::permission_denied(format!(
                "{node} was decommissioned: start it with an empty store to join as a new node"
            ))),
            _ => Ok(()),
        }
    }
}

/// Records a request that is cancelled, because it may still have taken effect.
struct Entry<'a> {
    log: &'a AuditLog,
    event: Option<AuditEvent>,
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        if let Some(event) = self.event.take() {
            self.log.record(event.with("outcome", "unknown"));
        }
    }
}

/// Wraps a message with the connector's login or nonce, if it has one.
pub(super) fn with_login<T>(message: T, tls: Option<&Connector>) -> Request<T> {
    let mut request = Request::new(message);
    let login = tls.and_then(Connector::login).cloned().into_iter();
    let login = login.flat_map(|(user, password)| [(USER, user), (PASSWORD, password)]);
    for (key, text) in login.chain(tls.and_then(Connector::nonce).map(|nonce| (NONCE, nonce))) {
        let mut value = MetadataValue::from_bytes(text.as_bytes());
        value.set_sensitive(true);
        request.metadata_mut().insert_bin(key, value);
    }
    request
}

fn text_in(metadata: &MetadataMap, key: &'static str, max_bytes: usize) -> Option<String> {
    let bytes = metadata.get_bin(key)?.to_bytes().ok()?;
    String::from_utf8(bytes.to_vec()).ok().filter(|text| text.len() <= max_bytes)
}

fn login_in(metadata: &MetadataMap) -> Option<(String, String)> {
    text_in(metadata, USER, MAX_NAME_BYTES).zip(text_in(metadata, PASSWORD, MAX_TOKEN_BYTES))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::Right::*;
    use super::*;
    use crate::pki::TokenId;

    #[test]
    fn each_credential_grants_only_its_rights() {
        let granted = |peer: Peer| {
            let caller =
                Caller { address: ([127, 0, 0, 1], 1).into(), peer: Some(peer), serial: None };
            let mut rights = vec![Probe, Join, Forward, Enroll, Inspect, Administer];
            rights.retain(|&right| {
                let (access, mut request) = (Access::default(), Request::new(()));
                request.extensions_mut().insert(caller.clone());
                let call = access.guard(Action::new(right, "test"), request, |_| async { Ok(()) });
                call.now_or_never().unwrap().is_ok()
            });
            rights
        };
        assert_eq!(granted(Peer::Anonymous), []);
        assert_eq!(granted(Peer::Client("app".into())), []);
        let token = |id| Peer::Token(Some(TokenId::parse(id).unwrap()));
        assert_eq!(granted(token("1-00000000")), []);
        assert_eq!(granted(token("ffffffffff-00000000")), [Probe, Join, Enroll]);
        // Only a member can tell whether a single-use token has been used.
        assert_eq!(granted(token("ffffffffff-0000000000000000")), [Probe]);
        assert_eq!(granted(Peer::node(1, 1)), [Probe]);
        assert_eq!(granted(Peer::UnboundNode), [Probe, Join, Forward]);
        assert_eq!(granted(Peer::Client(ROOT.into())), [Probe, Join, Forward, Inspect, Administer]);
    }
}
