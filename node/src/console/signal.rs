//! Cancels a session's statement or ends the session, under the rules of `pg_cancel_backend` and
//! `pg_terminate_backend`.

use std::net::IpAddr;

use axum::http::StatusCode;
use serde_json::Value;
use sql::auth::audit::{AuditEvent, Source};
use sql::catalog::descriptor::roles::Roles;
use sql::monitoring::Request;
use sql::session::overview::{check_may_signal, signal_request};

use super::login::Viewer;
use crate::monitor::Monitor;

/// A status with its message.
type Failure = (StatusCode, String);

/// The body of a request.
pub(super) struct Signal {
    pid: i32,
    /// When the session connected. A process ID can be reused while a page still shows it.
    connected: i64,
    terminates: bool,
}

impl Signal {
    pub(super) fn parse(body: &[u8]) -> Option<Signal> {
        let form: Value = serde_json::from_slice(body).ok()?;
        Some(Signal {
            pid: form["pid"].as_i64()?.try_into().ok()?,
            connected: form["key"].as_str()?.parse().ok()?,
            terminates: form["terminate"].as_bool()?,
        })
    }

    /// Sends the signal, and audits the attempt. `roles` must be current.
    pub(super) async fn send(
        &self,
        monitor: &Monitor,
        viewer: &Viewer,
        roles: &Roles,
        client: IpAddr,
    ) -> Result<(), Failure> {
        let log = monitor.node.audit();
        if log.is_full_for(&viewer.name) {
            let text = "the audit log has not written this user's earlier changes yet";
            return Err((StatusCode::SERVICE_UNAVAILABLE, text.to_owned()));
        }
        let event = AuditEvent::new("console_signal")
            .with("user", &viewer.name)
            .with("client", client)
            .with("command", if self.terminates { "terminate" } else { "cancel" })
            .with("session", self.pid);
        let refused = |failure: Failure| {
            let now = monitor.node.env().clock.monotonic();
            if log.admits_failure(Source::User(viewer.name.clone()), now) {
                log.record(event.clone().with("outcome", "failure").with("reason", &failure.1));
            }
            failure
        };
        let silent =
            || (StatusCode::SERVICE_UNAVAILABLE, "the session's node did not answer".to_owned());
        let ended = || (StatusCode::NOT_FOUND, "the session has already ended".to_owned());
        let sessions = &monitor.engine.monitor;
        let wanted = Request { sessions: true, pid: Some(self.pid), ..Request::default() };
        let found = sessions.gather(wanted).await;
        let Some(target) = found.sessions.iter().find(|it| it.connected == self.connected) else {
            return Err(refused(if found.missing.is_empty() { ended() } else { silent() }));
        };
        if !viewer.authority.is_superuser {
            check_may_signal(&viewer.authority, Some(roles), target.role, self.terminates)
                .map_err(|error| refused((StatusCode::FORBIDDEN, error.message)))?;
        }
        let sent = sessions.gather(signal_request(target, self.terminates)).await;
        let (outcome, result) = match (sent.has_signalled, sent.missing.is_empty()) {
            (true, _) => ("success", Ok(())),
            (false, true) => return Err(refused(ended())),
            // The node may have acted before its answer was lost.
            (false, false) => ("unknown", Err(silent())),
        };
        log.record_change(event.with("target", &target.user).with("outcome", outcome));
        result
    }
}
