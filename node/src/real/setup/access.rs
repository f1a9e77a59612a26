//! Authorizes and audits requests to the setup service.

use std::sync::Arc;

use kv::ids::NodeId;
use kv::range::nodes::MembershipStatus;
use kv::report::Reports;
use kv::store::StoreHandle;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Status};

use crate::audit::{AuditEvent, AuditLog};
use crate::auth::Authenticator;
use crate::node::Node;
use crate::real::pki::{Connector, Peer, ROOT, format_time, unix_now};
use crate::real::rpc::Caller;

/// The metadata keys of an operator's login.
const USER: &str = "meridian-user-bin";
const PASSWORD: &str = "meridian-password-bin";
/// A longer user name or password is ignored.
const LOGIN_BYTES_MAX: usize = 1_024;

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
            Peer::Token { expires: None } => true,
            Peer::Token { .. } => matches!(self, Right::Probe | Right::Join | Right::Enroll),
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
    member: Option<Arc<(Authenticator, StoreHandle)>>,
    /// A member's reports, for debug bundles.
    pub(super) reports: Option<Reports>,
}

impl Access {
    /// For a node that is not a member yet.
    pub fn waiting(audit: AuditLog) -> Access {
        Access { audit, member: None, reports: None }
    }

    /// For a running member.
    pub fn member(node: &Node) -> Access {
        let authenticator = Authenticator::new(node.db().clone(), node.env().clone());
        let member = Some(Arc::new((authenticator, node.store().clone())));
        Access { audit: node.audit().clone(), member, reports: Some(node.db().reports().clone()) }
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
        if let Some(target) = &action.target {
            event = event.with("target", target);
        }
        let event = Some(event.with("client", caller.address));
        let mut entry = Entry { log: &self.audit, event };
        let result = match self.authorize(&action, &caller, login).await {
            Ok(()) => {
                entry.event.take_if(|_| matches!(action.right, Right::Probe | Right::Inspect));
                serve(request).await
            }
            Err(denied) => Err(denied),
        };
        if let Some(event) = entry.event.take() {
            self.audit.record(event.outcome(&result.as_ref().map_err(Status::message)));
        }
        result
    }

    async fn authorize(
        &self,
        action: &Action,
        caller: &Caller,
        login: Option<(String, String)>,
    ) -> Result<(), Status> {
        let Some(mut peer) = caller.peer.clone() else { return Ok(()) };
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
        match peer {
            Peer::Token { expires: Some(expires) } if expires < unix_now() => {
                return Err(Status::permission_denied(format!(
                    "the join token expired at {}: create another with \"meridian node token\"",
                    format_time(expires)
                )));
            }
            Peer::Node { node_id, .. } => self.check_not_removed(node_id)?,
            _ => {}
        }
        if action.right.is_held_by(&peer) {
            return Ok(());
        }
        let command = action.command;
        Err(Status::permission_denied(format!("permission denied for \"{command}\" to {peer}")))
    }

    pub(super) fn check_not_removed(&self, node: NodeId) -> Result<(), Status> {
        let Some((_, store)) = self.member.as_deref() else { return Ok(()) };
        match store.nodes().get(node).map(|known| known.membership_status()) {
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

/// Wraps a message with the connector's login, if it has one.
pub(super) fn with_login<T>(message: T, tls: Option<&Connector>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some((user, password)) = tls.and_then(Connector::login) {
        for (key, text) in [(USER, user), (PASSWORD, password)] {
            let mut value = MetadataValue::from_bytes(text.as_bytes());
            value.set_sensitive(true);
            request.metadata_mut().insert_bin(key, value);
        }
    }
    request
}

fn login_in(metadata: &MetadataMap) -> Option<(String, String)> {
    let text = |key: &'static str| {
        let bytes = metadata.get_bin(key)?.to_bytes().ok()?;
        String::from_utf8(bytes.to_vec()).ok().filter(|text| text.len() <= LOGIN_BYTES_MAX)
    };
    text(USER).zip(text(PASSWORD))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::Right::*;
    use super::*;

    #[test]
    fn each_credential_grants_only_its_rights() {
        let granted = |peer: Peer| {
            let caller = Caller { address: ([127, 0, 0, 1], 1).into(), peer: Some(peer) };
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
        assert_eq!(granted(Peer::Token { expires: Some(1) }), []);
        assert_eq!(granted(Peer::Token { expires: Some(u64::MAX) }), [Probe, Join, Enroll]);
        assert_eq!(granted(Peer::node(1, 1)), [Probe]);
        assert_eq!(granted(Peer::UnboundNode), [Probe, Join, Forward]);
        assert_eq!(granted(Peer::Client(ROOT.into())), [Probe, Join, Forward, Inspect, Administer]);
    }
}
