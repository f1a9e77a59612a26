//! Authenticates a connection and records the attempt.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kv::clock::Clock;
use sql::auth::audit::{AuditEvent, AuditLog, Source};
use sql::auth::rules::{Connection, Method};
use sql::auth::scram::{self, Exchange};
use sql::error::{SqlError, SqlState};
use sql::session::{Addresses, TlsInfo};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{End, violation};
use crate::auth::{Authenticator, Requirement};
use crate::pg::codec::sasl;
use crate::pg::session::Startup;
use crate::pg::wire::Wire;

/// Bytes that are recorded of a name that an unauthenticated client chose.
const NAME_BYTES: usize = 128;

/// What the listener knows about a new connection.
#[derive(Default)]
pub struct Arrival {
    /// The socket's endpoints.
    pub addresses: Option<Addresses>,
    /// The connection is no TCP connection. The rules treat it as an encrypted one from 127.0.0.1.
    pub is_local: bool,
    /// The TLS session, if the connection is encrypted.
    pub tls: Option<Arc<TlsInfo>>,
    /// The `tls-server-end-point` data of the certificate that this connection saw.
    pub channel_binding: Option<Vec<u8>>,
    /// The role in the client's verified certificate.
    pub certified_role: Option<String>,
    /// That certificate's serial number, in hexadecimal.
    pub serial: Option<String>,
    /// That certificate has been revoked.
    pub is_revoked: bool,
    /// Bytes that the listener has already read. Empty if the connection is encrypted.
    pub received: BytesMut,
    /// What TLS has left of the login timeout, on a secure port.
    pub time_left: Option<Duration>,
}

/// The error of a login that took too long.
pub(super) fn timed_out() -> SqlError {
    SqlError::new(SqlState::QUERY_CANCELED, "canceling authentication due to timeout")
}

/// The audit record of a login, filled in as it proceeds.
#[derive(Default)]
pub(super) struct Attempt(Vec<(&'static str, String)>);

impl Attempt {
    pub(super) fn note(&mut self, field: &'static str, value: &str) {
        self.0.push((field, value[..value.floor_char_boundary(NAME_BYTES)].to_owned()));
    }

    /// Returns the value of `system_user` after a login that succeeded.
    pub(super) fn system_user(&self, arrival: &Arrival) -> Option<String> {
        let noted = |name: &str| {
            self.0.iter().find(|(field, _)| *field == name).map(|(_, value)| value.as_str())
        };
        let method = noted("method").filter(|method| *method != Method::Trust.name())?;
        let identity = match method == Method::Cert.name() {
            true => arrival.tls.as_ref()?.client.as_ref()?.subject.as_str(),
            false => noted("user")?,
        };
        Some(format!("{method}:{identity}"))
    }
}

/// Runs the exchange that the rules require, up to but excluding AuthenticationOk. Reading the
/// roles may take `limit`, so that a client of a node without a quorum soon tries another.
pub(super) async fn authenticate<T: AsyncRead + AsyncWrite + Unpin + Send>(
    authenticator: &Authenticator,
    wire: &mut Wire<T>,
    arrival: &Arrival,
    startup: &Startup,
    attempt: &mut Attempt,
    (clock, limit): (&Clock, Duration),
) -> Result<(), End> {
    let connection = Connection {
        role: &startup.user,
        database: startup.database_name(),
        // A socket without a peer address is already closed.
        address: match arrival.is_local {
            true => Ipv4Addr::LOCALHOST.into(),
            false => arrival.addresses.ok_or(End::Gone)?.client.ip(),
        },
        is_encrypted: arrival.tls.is_some() || arrival.is_local,
    };
    arrival.serial.iter().for_each(|serial| attempt.note("serial", serial));
    if arrival.is_revoked {
        attempt.note("reason", "revoked certificate");
        let text = "the client certificate has been revoked";
        return Err(End::Fatal(SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, text)));
    }
    let required = authenticator.requirement(&connection, arrival.certified_role.as_deref());
    let required = clock.timeout(limit, required).await.unwrap_or_else(|| Err(timed_out()));
    let required = required.inspect_err(|error| attempt.note("reason", &error.message));
    let credential = match required.map_err(End::Fatal)? {
        Requirement::Password(credential) => credential,
        Requirement::Jwt => {
            attempt.note("method", Method::Jwt.name());
            sasl::request_cleartext(&mut wire.writer.out);
            let token = sasl::cleartext(&response(wire).await?);
            return authenticator.judge_jwt(&connection, &token).map_err(|refusal| {
                attempt.note("reason", refusal.reason);
                End::Fatal(refusal.error)
            });
        }
        Requirement::Satisfied(method) => {
            attempt.note("method", method.name());
            return Ok(());
        }
    };
    attempt.note("method", Method::Scram.name());
    let binding = arrival.channel_binding.as_deref();
    sasl::offer(&mut wire.writer.out, scram::mechanisms(binding));
    let (mechanism, first) = sasl::initial_response(response(wire).await?).map_err(End::Fatal)?;
    let verifier = credential.verifier.clone();
    let nonce = authenticator.nonce();
    let exchange =
        Exchange::begin(verifier, &mechanism, &first, binding, &nonce).map_err(End::Fatal)?;
    attempt.note("mechanism", &mechanism);
    sasl::challenge(&mut wire.writer.out, exchange.challenge());
    let signature = exchange.finish(&response(wire).await?).map_err(End::Fatal)?;
    if let Err(refusal) = authenticator.judge(&connection, &credential, signature.is_some()) {
        attempt.note("reason", refusal.reason);
        return Err(End::Fatal(refusal.error));
    }
    sasl::outcome(&mut wire.writer.out, &signature.unwrap_or_default());
    Ok(())
}

/// Sends the pending request and reads the client's SASL response or password.
async fn response<T: AsyncRead + AsyncWrite + Unpin + Send>(
    wire: &mut Wire<T>,
) -> Result<Bytes, End> {
    wire.writer.flush().await;
    // Check the tag before reading the body, because other messages may be megabytes long.
    match wire.reader.next_tag().await? {
        Some(b'p') => Ok(wire.reader.frame().await?.ok_or(End::Gone)?.body),
        Some(b'X') | None => Err(End::Gone),
        Some(_) => Err(End::Fatal(violation("expected a SASL response"))),
    }
}

/// Writes logins to the audit log.
#[derive(Default)]
pub(crate) struct LoginAudit {
    log: AuditLog,
}

impl LoginAudit {
    pub(crate) fn new(log: AuditLog) -> Self {
        LoginAudit { log }
    }

    /// Records a login with its session ID or error. Skips a connection that named no role.
    pub(super) fn record(
        &self,
        attempt: Attempt,
        arrival: &Arrival,
        result: Result<u32, &SqlError>,
        clock: &Clock,
    ) {
        if !self.log.is_enabled()
            || attempt.0.is_empty()
            || !self.admits(result.is_err(), clock.monotonic())
        {
            return;
        }
        let mut event = AuditEvent::new("login");
        for (field, value) in attempt.0 {
            event = event.with(field, value);
        }
        if let Some(addresses) = arrival.addresses {
            event = event.with("client", addresses.client);
        }
        event = event.with("tls", arrival.tls.as_ref().map_or("none", |tls| tls.version));
        self.log.record(match result {
            Ok(session) => event.with("session", session).with("outcome", "success"),
            Err(error) => event.with("outcome", "failure").with("sqlstate", error.state.as_str()),
        });
    }

    /// Applies the limit on recorded failures, which anyone can cause.
    pub(crate) fn admits(&self, is_failure: bool, now: Duration) -> bool {
        self.log.report_omitted(now);
        !is_failure || self.log.admits_failure(Source::Logins, now)
    }
}
