//! The start of a connection: negotiates the version, authenticates and opens the session.

use sql::error::{SqlError, SqlState};
use sql::session::TxnStatus;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::OwnedSemaphorePermit;

use super::login::{Arrival, Attempt, authenticate, timed_out};
use super::{End, Server, violation};
use crate::pg::cancel::{KEY_BYTES, LONG_KEY_BYTES, Registration};
use crate::pg::codec::backend;
use crate::pg::codec::startup::{MAX_MINOR, StartupPacket, decode};
use crate::pg::session::{PgSession, SessionFactory, Startup};
use crate::pg::wire::Wire;

type AdmittedSession<S> = (S, Registration, OwnedSemaphorePermit);

impl<F: SessionFactory> Server<F> {
    /// Everything up to the first ReadyForQuery. `None` if the client did not want a session.
    pub(super) async fn welcome<T>(
        &self,
        wire: &mut Wire<T>,
        arrival: &Arrival,
        attempt: &mut Attempt,
    ) -> Result<Option<AdmittedSession<F::Session>>, End>
    where
        T: AsyncRead + AsyncWrite + Unpin + Send,
    {
        let Some((minor, parameters)) = self.first_packet(wire).await? else { return Ok(None) };
        let unknown: Vec<&str> = parameters
            .iter()
            .map(|(name, _)| name.as_str())
            .filter(|name| name.starts_with("_pq_."))
            .collect();
        let agreed = if minor >= MAX_MINOR { MAX_MINOR } else { 0 };
        if agreed != minor || !unknown.is_empty() {
            backend::negotiate_protocol_version(&mut wire.writer.out, agreed, &unknown);
        }
        let mut startup = read_parameters(&parameters).map_err(End::Fatal)?;
        attempt.note("user", &startup.user);
        attempt.note("database", startup.database_name());
        if startup.is_replication {
            attempt.note("replication", "database");
        }
        if self.cancels.is_closing() {
            // On this code, libpq tries the next host of its list.
            let error =
                SqlError::new(SqlState::CANNOT_CONNECT_NOW, "the database system is shutting down");
            return Err(End::Fatal(error.detail("The node is draining its clients.")));
        }
        let clock = &self.clock;
        let limit = self.limits.startup;
        if let Some(authenticator) = &self.authenticator {
            authenticate(authenticator, wire, arrival, &startup, attempt, (clock, limit)).await?;
        }
        let ordinary = self.sessions.clone().try_acquire_owned();
        startup.has_reserved_slot = ordinary.is_err();
        let Ok(permit) = ordinary.or_else(|_| self.reserved.clone().try_acquire_owned()) else {
            return Err(End::Fatal(Startup::too_many_clients()));
        };
        let key_bytes = if agreed >= 2 { LONG_KEY_BYTES } else { KEY_BYTES };
        let registration = self.cancels.register(key_bytes);
        startup.number = registration.pid;
        let opened = clock.timeout(limit, self.factory.open(startup)).await;
        let session = opened.unwrap_or_else(|| Err(timed_out())).map_err(End::Fatal)?;
        let out = &mut wire.writer.out;
        backend::authentication_ok(out);
        for (name, value) in session.parameters() {
            backend::parameter_status(out, &name, &value);
        }
        backend::backend_key_data(out, registration.pid, &registration.key);
        backend::ready_for_query(out, TxnStatus::Idle);
        wire.writer.flush().await;
        Ok(Some((session, registration, permit)))
    }

    /// The packet that asks for a session, after any that ask for encryption.
    async fn first_packet<T>(
        &self,
        wire: &mut Wire<T>,
    ) -> Result<Option<(u16, Vec<(String, String)>)>, End>
    where
        T: AsyncRead + AsyncWrite + Unpin + Send,
    {
        let mut asked_ssl = false;
        let mut asked_gssenc = false;
        loop {
            let Some(body) = wire.reader.startup().await? else { return Ok(None) };
            match decode(body).map_err(End::Fatal)? {
                StartupPacket::Ssl if !asked_ssl => asked_ssl = true,
                StartupPacket::GssEnc if !asked_gssenc => asked_gssenc = true,
                StartupPacket::Ssl | StartupPacket::GssEnc => {
                    return Err(End::Fatal(violation("duplicate encryption request")));
                }
                StartupPacket::Cancel { pid, key } => {
                    self.cancels.route(pid, &key).await;
                    return Ok(None);
                }
                StartupPacket::Session { minor, parameters } => {
                    return Ok(Some((minor, parameters)));
                }
            }
            // Decline encryption with a single unframed byte.
            wire.writer.out.extend_from_slice(b"N");
            wire.writer.flush().await;
        }
    }
}

fn read_parameters(parameters: &[(String, String)]) -> Result<Startup, SqlError> {
    let mut startup = Startup::default();
    let mut settings = Vec::new();
    for (name, value) in parameters {
        match name.as_str() {
            "user" => startup.user.clone_from(value),
            "database" => startup.database = Some(value.clone()).filter(|name| !name.is_empty()),
            "options" => startup.settings.extend(read_options(value)?),
            "replication" => startup.is_replication = is_logical(value)?,
            name if name.starts_with("_pq_.") => {}
            name => settings.push((name.to_owned(), value.clone())),
        }
    }
    startup.settings.append(&mut settings);
    if startup.user.is_empty() {
        let what = "no PostgreSQL user name specified in startup packet";
        return Err(SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, what));
    }
    Ok(startup)
}

/// Reads the parameter `replication`.
fn is_logical(value: &str) -> Result<bool, SqlError> {
    match value.to_ascii_lowercase().as_str() {
        "database" => Ok(true),
        "false" | "off" | "no" | "0" => Ok(false),
        _ => Err(SqlError::unsupported("physical replication")
            .hint("For logical replication, connect with replication=database.")),
    }
}

/// Parses `options`: `-c name=value` or `--name=value`. A backslash escapes the next character.
fn read_options(options: &str) -> Result<Vec<(String, String)>, SqlError> {
    let mut words = split_words(options).into_iter();
    let mut settings = Vec::new();
    while let Some(word) = words.next() {
        let setting = match word.strip_prefix("--").or_else(|| word.strip_prefix("-c")) {
            Some("") => words.next(),
            Some(rest) => Some(rest.to_owned()),
            None => None,
        };
        let pair = setting.as_deref().and_then(|setting| setting.split_once('='));
        let Some((name, value)) = pair else {
            let what = format!("invalid command-line argument for server process: {word}");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, what));
        };
        settings.push((name.replace('-', "_"), value.to_owned()));
    }
    Ok(settings)
}

fn split_words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut within = false;
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        if char.is_ascii_whitespace() {
            if std::mem::take(&mut within) {
                words.push(std::mem::take(&mut word));
            }
            continue;
        }
        within = true;
        let literal = if char == '\\' { chars.next() } else { Some(char) };
        word.extend(literal);
    }
    if within {
        words.push(word);
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_a_command_line() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let options = r"-c search_path=a\ b --statement-timeout=5  -cx=\\y";
        assert_eq!(
            read_options(options),
            Ok(vec![pair("search_path", "a b"), pair("statement_timeout", "5"), pair("x", r"\y")])
        );
        for bad in ["-c", "-c x", "x=y", "--x"] {
            assert!(read_options(bad).is_err(), "{bad}");
        }
    }
}
