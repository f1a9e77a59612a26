//! A PostgreSQL client built on `postgres-protocol`. The shell shows command tags,
//! notices and every error field, which drivers hide.
//!
//! The crate also has the other code that several commands share: the terminal, signals, SQL tokens
//! and the recognition of file formats.
//!
//! The modules are listed in reading order.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a client: it has a socket, files and a clock of its own"
)]

// This comes first, so that its macros apply to all other modules.
#[macro_use]
pub mod terminal;

mod connection_string;
pub mod content;
pub mod pgoutput;
mod prepared;
pub mod signals;
pub mod split;
mod streaming;
pub mod units;

mod config;

mod password;
mod tls;

mod connect;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use bytes::BytesMut;
use fallible_iterator::FallibleIterator;
use postgres_protocol::message::backend::{ErrorFields, Message};
use postgres_protocol::message::frontend::{self, CopyData};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub use config::{Config, Server};
pub use connect::connect;
pub use password::prompt as prompt_password;
pub use prepared::Parameter;

/// How much of a COPY is sent at once.
const COPY_BYTES: usize = 64 << 10;

/// The idle time before a TCP keepalive probe, and between probes.
const KEEPALIVE: Duration = Duration::from_secs(3);

/// The values of a row in text form; `None` is NULL.
pub type Row = Vec<Option<String>>;

/// A column of a result.
#[derive(Clone, PartialEq)]
pub struct Column {
    /// The column name.
    pub name: String,
    /// The oid of its type.
    pub oid: u32,
    /// Its type's modifier, or -1.
    pub modifier: i32,
}

/// One part of a statement's response.
pub enum Event {
    /// Rows with these columns follow.
    Columns(Vec<Column>),
    /// A row; `None` is NULL.
    Row(Row),
    /// The statement completed with this command tag.
    Complete(String),
    /// Data of a COPY TO STDOUT.
    Copy(bytes::Bytes),
    /// A notice or a warning.
    Notice(Report),
}

/// The fields of an error or notice.
#[derive(Debug, Default)]
pub struct Report {
    /// Such as ERROR or NOTICE.
    pub severity: String,
    /// The SQLSTATE.
    pub code: String,
    /// The primary message.
    pub message: String,
    /// Further facts about the problem.
    pub detail: Option<String>,
    /// Advice on the problem.
    pub hint: Option<String>,
    /// The calls or the input line in which the problem occurred.
    pub context: Option<String>,
    /// Position in the statement, in characters starting at 1.
    pub position: Option<usize>,
}

/// Why a statement has no result.
pub enum Failure {
    /// The server returned an error.
    Sql(Box<Report>),
    /// The connection is no longer usable.
    Connection(anyhow::Error),
}

impl<E: Into<anyhow::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        Failure::Connection(error.into())
    }
}

/// A connection.
pub struct Client {
    stream: tls::Stream,
    input: BytesMut,
    /// `None` for a Unix socket.
    address: Option<SocketAddr>,
    /// The server that answered.
    pub server: Server,
    /// The settings of this connection.
    pub config: Arc<Config>,
    /// The password of this login, for further connections.
    pub password: Option<Vec<u8>>,
    key: (i32, i32),
    /// The database name, for the prompt.
    pub database: String,
    /// The server's `server_version`.
    pub version: String,
    /// Transaction status from the last ReadyForQuery.
    pub status: u8,
}

impl Client {
    /// Returns whether the server was reached through the loopback interface or a Unix socket.
    pub fn is_local(&self) -> bool {
        self.address.is_none_or(|address| address.ip().is_loopback())
    }

    /// Returns the settings for another connection to the same server. It never prompts.
    pub fn sibling(&self) -> Config {
        let mut config = Config::clone(&self.config);
        config.servers = vec![self.server.clone()];
        config.known_password = self.password.clone();
        config.may_prompt = false;
        config
    }

    /// Returns the TLS version and cipher suite of an encrypted connection.
    pub fn encryption(&self) -> Option<String> {
        let tls::Stream::Right(stream) = &self.stream else { return None };
        let session = stream.get_ref().1;
        let version = session.protocol_version()?;
        let cipher = session.negotiated_cipher_suite()?;
        Some(format!("{version:?}, {:?}", cipher.suite()))
    }

    /// Makes the connection fail if the server's machine stops answering.
    pub fn enable_keepalive(&self) -> std::io::Result<()> {
        let socket = match &self.stream {
            tls::Stream::Left(tls::Socket::Left(socket)) => socket,
            tls::Stream::Left(tls::Socket::Right(_)) => return Ok(()),
            tls::Stream::Right(stream) => stream.get_ref().0,
        };
        let probes = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
        SockRef::from(socket).set_tcp_keepalive(&probes)
    }

    /// Fails if the server has closed this idle connection. Sends nothing.
    pub async fn check_open(&mut self) -> anyhow::Result<()> {
        loop {
            let message = tokio::select! {
                biased;
                message = self.message() => message?,
                () = std::future::ready(()) => return Ok(()),
            };
            if let Message::ErrorResponse(body) = message {
                let report = report(body.fields())?;
                bail!("{} (SQLSTATE {})", report.message, report.code);
            }
        }
    }

    /// Runs statements and returns all their rows.
    pub async fn rows(&mut self, text: &str) -> anyhow::Result<Vec<Row>> {
        let mut rows = Vec::new();
        let collect = |event| {
            if let Event::Row(row) = event {
                rows.push(row);
            }
            Ok(())
        };
        match self.query(text, collect, || Ok(None)).await {
            Ok(()) => Ok(rows),
            Err(Failure::Sql(report)) => bail!("{} (SQLSTATE {})", report.message, report.code),
            Err(Failure::Connection(error)) => Err(error),
        }
    }

    /// Runs the statements in `text`. `data` supplies the lines of a COPY FROM STDIN, then `None`.
    pub async fn query(
        &mut self,
        text: &str,
        on_event: impl FnMut(Event) -> anyhow::Result<()>,
        data: impl FnMut() -> anyhow::Result<Option<Vec<u8>>>,
    ) -> Result<(), Failure> {
        let mut out = BytesMut::new();
        frontend::query(text, &mut out)?;
        self.exchange(out, on_event, data).await
    }

    /// Sends messages and reads the response up to ReadyForQuery.
    async fn exchange(
        &mut self,
        mut out: BytesMut,
        mut on_event: impl FnMut(Event) -> anyhow::Result<()>,
        mut data: impl FnMut() -> anyhow::Result<Option<Vec<u8>>>,
    ) -> Result<(), Failure> {
        self.send(&mut out).await?;
        let mut outcome = Ok(());
        loop {
            match self.message().await? {
                Message::RowDescription(body) => {
                    let fields = body.fields().map(|field| {
                        Ok(Column {
                            name: field.name().to_owned(),
                            oid: field.type_oid(),
                            modifier: field.type_modifier(),
                        })
                    });
                    on_event(Event::Columns(fields.collect()?))?;
                }
                Message::DataRow(body) => {
                    let buffer = body.buffer();
                    let values = body.ranges().map(|range| {
                        let text = |range: std::ops::Range<usize>| {
                            String::from_utf8_lossy(&buffer[range]).into_owned()
                        };
                        Ok(range.map(text))
                    });
                    on_event(Event::Row(values.collect()?))?;
                }
                Message::CommandComplete(body) => {
                    on_event(Event::Complete(body.tag()?.to_owned()))?;
                }
                Message::NoticeResponse(body) => {
                    on_event(Event::Notice(report(body.fields())?))?;
                }
                Message::ErrorResponse(body) => {
                    let report = report(body.fields())?;
                    if report.severity == "FATAL" {
                        let what = format!("{} (SQLSTATE {})", report.message, report.code);
                        return Err(Failure::Connection(anyhow!(what)));
                    }
                    outcome = Err(Failure::Sql(report.into()));
                }
                Message::CopyInResponse(_) => self.copy_in(&mut data).await?,
                Message::CopyData(body) => on_event(Event::Copy(body.into_bytes()))?,
                Message::ReadyForQuery(body) => {
                    self.status = body.status();
                    return outcome;
                }
                _ => {}
            }
        }
    }

    /// Sends the lines of a COPY FROM STDIN.
    async fn copy_in(
        &mut self,
        mut data: impl FnMut() -> anyhow::Result<Option<Vec<u8>>>,
    ) -> anyhow::Result<()> {
        let mut out = BytesMut::new();
        loop {
            match data() {
                Ok(Some(line)) => CopyData::new(line.as_slice())?.write(&mut out),
                Ok(None) => {
                    frontend::copy_done(&mut out);
                    break;
                }
                Err(error) => {
                    frontend::copy_fail(&format!("{error:#}"), &mut out)?;
                    break;
                }
            }
            if out.len() > COPY_BYTES {
                self.send(&mut out).await?;
            }
        }
        self.send(&mut out).await
    }

    /// Returns a future that cancels the running statement over a separate connection.
    pub fn canceller(&self) -> impl Future<Output = anyhow::Result<()>> + use<> {
        let address = self.address;
        let key = self.key;
        let server = self.server.clone();
        let config = self.config.clone();
        async move {
            let socket = match address {
                Some(address) => tls::Socket::Left(TcpStream::connect(address).await?),
                None => connect::dial(&config, &server).await?,
            };
            let mut stream = tls::negotiate(socket, &server.host, &config).await?;
            let mut out = BytesMut::new();
            frontend::cancel_request(key.0, key.1, &mut out);
            stream.write_all(&out).await?;
            stream.flush().await?;
            // The server closes the connection after reading the request.
            let _ = stream.read(&mut [0]).await?;
            Ok(())
        }
    }

    async fn send(&mut self, out: &mut BytesMut) -> anyhow::Result<()> {
        self.stream.write_all_buf(out).await?;
        Ok(self.stream.flush().await?)
    }

    async fn message(&mut self) -> anyhow::Result<Message> {
        loop {
            if let Some(message) = Message::parse(&mut self.input)? {
                return Ok(message);
            }
            self.fill().await?;
        }
    }

    /// Waits for more input.
    async fn fill(&mut self) -> anyhow::Result<()> {
        self.input.reserve(16 << 10);
        match self.stream.read_buf(&mut self.input).await {
            Ok(1..) => Ok(()),
            Err(error) if error.kind() != std::io::ErrorKind::UnexpectedEof => bail!(error),
            _ => bail!("the server has closed the connection"),
        }
    }
}

fn report(mut fields: ErrorFields<'_>) -> anyhow::Result<Report> {
    let mut report = Report::default();
    while let Some(field) = fields.next()? {
        let value = String::from_utf8_lossy(field.value_bytes()).into_owned();
        match field.type_() {
            b'S' => report.severity = value,
            b'C' => report.code = value,
            b'M' => report.message = value,
            b'D' => report.detail = Some(value),
            b'H' => report.hint = Some(value),
            b'W' => report.context = Some(value),
            b'P' => report.position = value.parse().ok(),
            _ => {}
        }
    }
    Ok(report)
}
