//! One connection, from its first byte to its last.
//!
//! ```text
//!   startup ─▶ ┌ read a message ◀───────────────┐
//!              │   Query ─▶ simple              │ answers wait in the output buffer
//!              │   P B D E C H S ─▶ extended ───┘
//!              └ Terminate, end of stream, stop ─▶ the session is closed
//! ```

mod calls;
mod copy;
mod extended;
mod fast_path;
mod formats;
mod forward;
mod host;
mod login;
mod lost_host;
mod notify;
mod pipeline;
mod replication;
mod route;
mod simple;
mod startup;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use kv::clock::Clock;
use kv::env::Rng;
use kv::mutant::Mutant;
use sql::auth::audit::AuditLog;
use sql::error::{SqlError, SqlResult, SqlState};
use sql::session::Keepalive;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use self::formats::PortalFormats;
pub use self::host::Host;
pub use self::login::Arrival;
use self::login::Attempt;
pub(crate) use self::login::LoginAudit;
use self::pipeline::Pipeline;
use self::route::{Forwarding, Route};
use super::cancel::{CancelHandle, CancelTable, Registration, Signal};
use super::codec::backend::{self, Severity};
use super::codec::frontend::Message;
use super::forwarding::link::Link;
use super::session::{PgSession, SessionFactory, SessionHandles};
use super::values::ValueFormat;
use super::wire::{Reader, Wire, WireError};
use crate::auth::Authenticator;

/// Output above this size is flushed between messages.
const MAX_OUTPUT_BYTES: usize = 64 << 10;

/// How long a statement keeps running after its client disconnects; commits always finish. Also the
/// read timeout after a write has failed.
const DISCONNECT_GRACE: Duration = Duration::from_millis(50);

/// Timeout for the final writes to a closing connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Bounds of a server.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Sessions at once; one more is refused with 53300.
    pub sessions: usize,
    /// Further sessions, which only superusers may open.
    pub reserved: usize,
    /// Timeout for each of a login's waits for the cluster, and for the whole startup unless the
    /// listener gives [`Arrival::time_left`].
    pub startup: Duration,
}

impl Limits {
    /// 1,000 sessions and 3 reserved ones, 10 seconds.
    pub fn recommended() -> Self {
        Limits { sessions: 1_000, reserved: 3, startup: Duration::from_secs(10) }
    }
}

/// State shared by a node's connections.
pub struct Server<F> {
    factory: F,
    clock: Clock,
    limits: Limits,
    cancels: CancelTable,
    sessions: Arc<Semaphore>,
    reserved: Arc<Semaphore>,
    stop: Arc<Signal>,
    /// `None` trusts every client.
    authenticator: Option<Authenticator>,
    audit: LoginAudit,
}

impl<F: SessionFactory> Server<F> {
    /// A server without connections.
    pub fn new(factory: F, clock: Clock, rng: Arc<dyn Rng>, limits: Limits) -> Self {
        Server {
            factory,
            clock,
            limits,
            cancels: CancelTable::new(rng),
            sessions: Arc::new(Semaphore::new(limits.sessions)),
            reserved: Arc::new(Semaphore::new(limits.reserved)),
            stop: Arc::default(),
            authenticator: None,
            audit: LoginAudit::default(),
        }
    }

    /// Uses the node's cancel table, which other nodes can reach. Call before serving.
    #[must_use]
    pub fn with_cancels(mut self, cancels: CancelTable) -> Self {
        self.cancels = cancels;
        self
    }

    /// Sets how logins are checked and where they are recorded.
    #[must_use]
    pub fn with_logins(self, authenticator: Option<Authenticator>, audit: AuditLog) -> Self {
        Server { authenticator, audit: LoginAudit::new(audit), ..self }
    }

    /// Returns the session factory.
    pub fn factory(&self) -> &F {
        &self.factory
    }

    /// Returns the ordinary session slots, for a listener that changes their number.
    pub(crate) fn slots(&self) -> &Semaphore {
        &self.sessions
    }

    /// How many sessions there are.
    pub fn sessions(&self) -> usize {
        self.cancels.len()
    }

    /// Makes every connection end with 57P01 as soon as its present statement is done.
    pub fn stop(&self) {
        self.stop.raise();
        self.cancels.end();
    }

    /// Interrupts CPU-bound statements with 57P01, since their tasks cannot be aborted.
    pub fn stop_statements(&self) {
        self.cancels.shut_down();
    }

    /// Completes when the server was told to stop.
    pub async fn stopped(&self) {
        self.stop.wait().await;
    }

    /// Serves one connection to its end.
    pub async fn serve<T>(&self, io: T)
    where
        T: AsyncRead + AsyncWrite + Unpin + Send,
    {
        if let Some(greeted) = self.greet(io, Arrival::default()).await {
            greeted.serve().await;
        }
    }

    /// Runs the startup handshake. Returns `None` if no session was requested or granted.
    pub async fn greet<T>(&self, io: T, mut arrival: Arrival) -> Option<Established<T, F::Session>>
    where
        T: AsyncRead + AsyncWrite + Unpin + Send,
    {
        let mut wire = Wire::with_input(io, std::mem::take(&mut arrival.received));
        let mut attempt = Attempt::default();
        let limit = arrival.time_left.unwrap_or(self.limits.startup);
        let welcome = Box::pin(self.welcome(&mut wire, &arrival, &mut attempt));
        let welcomed = self.clock.timeout(limit, welcome).await;
        let end = match welcomed {
            Some(Ok(Some((mut session, registration, permit)))) => {
                let system_user = attempt.system_user(&arrival);
                self.audit.record(attempt, &arrival, Ok(registration.pid), &self.clock);
                let client = Arc::new(CancelHandle {
                    signals: registration.signals.clone(),
                    addresses: arrival.addresses,
                    tls: arrival.tls,
                    system_user,
                });
                let mut handles = session.attach(client.clone());
                let role = match (handles.destinations.take(), session.sql()) {
                    (Some(known), Some(sql)) => Role::Gateway(Forwarding::new(known, client, sql)),
                    _ => Role::Alone,
                };
                if let Some(interrupt) = handles.interrupt.take() {
                    registration.signals.cancel.attach(interrupt);
                }
                // The connection may have registered after shutdown was signalled.
                if self.stop.is_raised() {
                    registration.signals.end.raise();
                }
                let clock = self.clock.clone();
                return Some(Established {
                    wire,
                    session,
                    handles,
                    registration,
                    permit,
                    clock,
                    role,
                });
            }
            Some(Ok(None)) => {
                // After a cancel request, TLS clients expect an orderly close.
                if arrival.tls.is_some() {
                    let _ = self.clock.timeout(CLOSE_TIMEOUT, wire.shutdown()).await;
                }
                return None;
            }
            Some(Err(end)) => end,
            None if self.authenticator.is_some() => End::Fatal(login::timed_out()),
            None => {
                let what = "timed out waiting for the startup packet";
                End::Fatal(SqlError::new(SqlState::PROTOCOL_VIOLATION, what))
            }
        };
        if let End::Fatal(error) = &end {
            self.audit.record(attempt, &arrival, Err(error), &self.clock);
        }
        let _ = self.clock.timeout(CLOSE_TIMEOUT, send_fatal(&mut wire, end)).await;
        None
    }
}

/// A connection with a session, before its first statement.
pub struct Established<T, S> {
    wire: Wire<T>,
    session: S,
    handles: SessionHandles,
    registration: Registration,
    permit: OwnedSemaphorePermit,
    clock: Clock,
    role: Role,
}

/// A connection's part in forwarding.
enum Role {
    /// Its session cannot move.
    Alone,
    /// It may send its client's transactions to other nodes.
    Gateway(Box<Forwarding>),
    /// Its client is connected to another node.
    Guest(Arc<Link>),
}

impl<T, S> Established<T, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
    S: PgSession,
{
    /// Takes the receiver of the session's TCP keepalive settings.
    pub fn take_keepalive(&mut self) -> Option<watch::Receiver<Keepalive>> {
        self.handles.keepalive.take()
    }

    /// Returns a function that ends the session, as `pg_terminate_backend` does.
    pub fn terminator(&self) -> impl FnOnce() + Send + use<T, S> {
        let signals = self.registration.signals.clone();
        let handle = CancelHandle { signals, addresses: None, tls: None, system_user: None };
        move || sql::session::Remote::end(&handle)
    }

    /// Replaces the stream with the result of `change`.
    pub fn map_io<U: AsyncRead + AsyncWrite + Unpin + Send>(
        self,
        change: impl FnOnce(T) -> std::io::Result<U>,
    ) -> std::io::Result<Established<U, S>> {
        let Established { wire, session, handles, registration, permit, clock, role } = self;
        Ok(Established {
            wire: wire.map_io(change)?,
            session,
            handles,
            registration,
            permit,
            clock,
            role,
        })
    }

    /// Serves the connection until it closes.
    pub async fn serve(self) {
        let Established { mut wire, session, handles, registration, permit: _permit, clock, role } =
            self;
        wire.reader.memory = handles.memory;
        let mut connection = Connection {
            wire,
            session,
            registration,
            values: ValueFormat::new(handles.row_aliases),
            formats: PortalFormats::default(),
            skipping: false,
            pipeline: Pipeline::default(),
            ready: true,
            clock,
            role,
        };
        connection.follow_settings();
        let mut end = connection.run_to_end().await;
        if let Role::Guest(link) = &connection.role
            && link.abandon_if_stopping()
        {
            end = End::Gone;
        }
        let is_told = !matches!(end, End::Gone);
        if connection.session.mutation(Mutant::EndTakenForSync) {
            // No client is left to receive an error.
            let _ = connection.end_batch().await;
        }
        connection.session.disconnect();
        let clock = connection.clock.clone();
        // A client that does not read must not hold the session slot.
        let _ = clock.timeout(CLOSE_TIMEOUT, send_fatal(&mut connection.wire, end)).await;
        if let Role::Guest(link) = &connection.role {
            link.finish(is_told);
        }
    }
}

/// Why a connection ends.
enum End {
    /// The client disconnected, with or without Terminate, or an injected fault cut it off.
    Gone,
    /// The server ends it, and says why.
    Fatal(SqlError),
    /// The session's host has ended it, and the output says why.
    Told,
}

impl From<WireError> for End {
    fn from(error: WireError) -> Self {
        match error {
            WireError::Io(error) => {
                tracing::debug!(%error, "connection lost");
                End::Gone
            }
            WireError::Frame(error) => {
                End::Fatal(SqlError::new(SqlState::PROTOCOL_VIOLATION, error.to_string()))
            }
        }
    }
}

impl From<std::io::Error> for End {
    fn from(error: std::io::Error) -> Self {
        WireError::Io(error).into()
    }
}

/// Sends the FATAL error, if any, on a best-effort basis.
async fn send_fatal<T: AsyncRead + AsyncWrite + Unpin + Send>(wire: &mut Wire<T>, end: End) {
    match end {
        End::Gone => return,
        End::Told => {}
        End::Fatal(error) => {
            // The message may quote a client's text, so it is escaped.
            tracing::debug!(state = error.state.as_str(), error = ?error.message, "connection ended");
            backend::error_response(&mut wire.writer.out, Severity::Fatal, &error);
        }
    }
    // It may be gone already.
    let _ = wire.shutdown().await;
}

/// A connection with a session.
struct Connection<T, S> {
    wire: Wire<T>,
    session: S,
    registration: Registration,
    values: ValueFormat,
    /// Result formats of bound portals. Cleared with the portals at transaction end.
    formats: PortalFormats,
    /// An error has happened: everything up to Sync is skipped (PG-3).
    skipping: bool,
    /// Messages retained for a retry.
    pipeline: Pipeline,
    /// The last response was ReadyForQuery.
    ready: bool,
    clock: Clock,
    role: Role,
}

impl<T, S> Connection<T, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
    S: PgSession,
{
    async fn run_to_end(&mut self) -> End {
        loop {
            let forwarded = match self.run().await {
                Ok(Some(route)) => Box::pin(self.forward(route)).await,
                Ok(None) => return End::Gone,
                Err(end) => return end,
            };
            if let Err(end) = forwarded {
                return end;
            }
            if let Some(session) = self.session.sql().filter(|it| it.has_arrived_cursors()) {
                session.open_arrived_cursors().await;
            }
        }
    }

    /// Applies the session's settings to the encoding of values.
    fn follow_settings(&mut self) {
        for (name, value) in self.session.parameters() {
            self.values.setting(&name, &value);
        }
    }

    /// Handles messages until the client is done, or the next batch has a route to another node.
    ///
    /// A message enters asynchronous code only if it may have to wait, and rare waits are boxed, because
    /// futures are copied whole.
    async fn run(&mut self) -> Result<Option<Route>, End> {
        loop {
            if self.wire.writer.out.len() > MAX_OUTPUT_BYTES {
                self.flush().await;
            }
            // The later messages of a batch have usually arrived with its first.
            let mut frame = None;
            if !self.ready && !self.registration.signals.end.is_raised() {
                frame = self.wire.reader.buffered_frame()?;
            }
            if frame.is_none() {
                frame = self.read_or_notify().await?;
            }
            let Some(frame) = frame else { return Ok(None) };
            self.before_hosted_message(frame.tag)?;
            if let Some(error) = self.session.fatal_error() {
                return Err(End::Fatal(error));
            }
            if self.ready
                && let Some(route) = self.route(&frame).await
            {
                self.wire.reader.unread_frame(&frame);
                return Ok(Some(route));
            }
            let tag = frame.tag;
            match (self.skipping, tag) {
                (_, b'X') => return Ok(None),
                (_, b'p') => return Err(End::Fatal(violation("unexpected password message"))),
                // Leftover messages of a failed COPY.
                (_, b'd' | b'c' | b'f') => continue,
                (true, b'S') | (false, _) => {}
                (true, _) => continue,
            }
            self.ready = false;
            match (Message::decode_from(frame, self.values.encoding), tag) {
                (Ok(Message::Query(text)), _) => self.query(&text).await?,
                (Ok(Message::FunctionCall(oid, arguments)), _) => {
                    Box::pin(self.function_call(oid, arguments)).await?;
                }
                (Ok(Message::Flush), _) => self.flush().await,
                (Ok(Message::Sync), _) => self.sync().await?,
                (Ok(message), _) => {
                    self.begin_pipeline();
                    let result = match self.step_at_once(&message) {
                        Some(result) => result,
                        None => self.step(&message, true).await?,
                    };
                    self.pipeline.add(message);
                    if let Err(error) = result {
                        Box::pin(self.recover(error)).await?;
                    }
                }
                (Err(error), b'Q' | b'F') => Box::pin(self.refuse(error)).await?,
                (Err(error), b'S') => return Err(End::Fatal(error)),
                (Err(error), _) => Box::pin(self.batch_failed(&error)).await?,
            }
        }
    }

    /// Fails a statement that never reached the session, aborting its transaction block as usual.
    async fn refuse(&mut self, error: SqlError) -> Result<(), End> {
        self.session.batch_failed();
        self.finish_simple(Err(error)).await
    }

    /// Flushes the output. The wait is bounded only once the connection is being terminated.
    async fn flush(&mut self) {
        let end = &self.registration.signals.end;
        let clock = &self.clock;
        let is_over = async {
            end.wait().await;
            clock.sleep(CLOSE_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            () = self.wire.writer.flush() => return,
            () = is_over => {}
        }
        self.wire.writer.lose();
    }

    /// The next frame, unless the client is silent for too long.
    async fn read_in_time(&mut self) -> Result<Option<super::codec::Frame>, End> {
        let is_parked = || matches!(&self.role, Role::Guest(link) if link.is_parked());
        let Some(limit) = self.session.idle_limit().filter(|_| self.ready && !is_parked()) else {
            return self.read().await;
        };
        let clock = self.clock.clone();
        let (state, text) = match self.session.status() {
            sql::session::TxnStatus::Idle => {
                (SqlState::new("57P05"), "terminating connection due to idle-session timeout")
            }
            _ => (
                SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
                "terminating connection due to idle-in-transaction timeout",
            ),
        };
        let frame = clock.timeout(limit, self.read()).await;
        // The limit may have been the rest of `transaction_timeout`.
        let cause = || self.session.fatal_error().unwrap_or_else(|| SqlError::new(state, text));
        frame.unwrap_or_else(|| Err(End::Fatal(cause())))
    }

    /// The next frame; `None` when the client has gone.
    async fn read(&mut self) -> Result<Option<super::codec::Frame>, End> {
        if self.wire.writer.unverified().is_some() {
            Box::pin(self.verify_repeated()).await?;
        }
        if !self.wire.writer.is_lost() {
            return self.read_or_stop().await;
        }
        // Writing has failed, so wait only briefly for remaining input.
        let clock = self.clock.clone();
        clock.timeout(DISCONNECT_GRACE, self.read_or_stop()).await.unwrap_or(Ok(None))
    }

    async fn read_or_stop(&mut self) -> Result<Option<super::codec::Frame>, End> {
        let signals = &self.registration.signals;
        let is_idle = self.ready && self.session.status() == sql::session::TxnStatus::Idle;
        // Terminate busy clients too, but first handle a pending Sync: its reply acknowledges the
        // commit.
        let is_owed = !self.ready && self.wire.reader.next_is(b'S');
        if is_owed || !signals.must_end(is_idle) {
            tokio::select! {
                biased;
                frame = self.wire.reader.frame() => {
                    // The signal may have been raised before this frame arrived.
                    let frame = frame?;
                    let is_sync = frame.as_ref().is_some_and(|frame| frame.tag == b'S');
                    if !signals.must_end(is_idle) || is_sync && !self.ready {
                        return Ok(frame);
                    }
                }
                () = signals.ended(is_idle) => {}
            }
        }
        Err(End::Fatal(terminated()))
    }

    /// The error of a statement that a cancel request has ended.
    fn cancelled(&mut self) -> SqlError {
        self.registration.signals.cancel.clear();
        if self.session.withholds_result() && self.wire.writer.can_discard() {
            self.wire.writer.discard();
        }
        self.session.cancelled()
    }
}

/// Runs a call of the session unless it is cancelled; `None` if it was.
async fn unless_cancelled<R>(
    cancel: &Signal,
    call: impl Future<Output = SqlResult<R>>,
) -> Option<SqlResult<R>> {
    // Ignore cancel requests that arrived while idle.
    cancel.clear();
    until_cancelled(cancel, call).await
}

/// Like `unless_cancelled`, but continues a statement, so pending cancel requests apply.
async fn until_cancelled<R>(
    cancel: &Signal,
    call: impl Future<Output = SqlResult<R>>,
) -> Option<SqlResult<R>> {
    tokio::select! {
        biased;
        // Most calls complete immediately, without registering a cancel waiter.
        result = call => Some(result),
        () = cancel.wait_to_drop() => None,
    }
}

/// Like [`unless_cancelled`], but also abandons the call shortly after the client disconnects. A
/// commit in progress always finishes, because the client requested it.
fn unless_gone<T, R>(
    cancel: &Signal,
    reader: &mut Reader<T>,
    clock: &Clock,
    call: impl Future<Output = SqlResult<R>>,
) -> impl Future<Output = Result<Option<SqlResult<R>>, End>>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
{
    cancel.clear();
    until_gone(cancel, reader, clock, call)
}

/// Like `unless_gone`, but continues a statement, so pending cancel requests apply.
async fn until_gone<T, R>(
    cancel: &Signal,
    reader: &mut Reader<T>,
    clock: &Clock,
    call: impl Future<Output = SqlResult<R>>,
) -> Result<Option<SqlResult<R>>, End>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
{
    let mut call = pin!(call);
    // Most calls complete immediately, and this never starts.
    let mut stop = pin!(async {
        let gone = async {
            reader.hung_up().await;
            clock.sleep(DISCONNECT_GRACE).await;
            // No waker is needed: only `call` changes the flag, and it is polled just before this.
            poll_fn(|_| if cancel.is_committing() { Poll::Pending } else { Poll::Ready(()) }).await;
        };
        tokio::select! {
            biased;
            () = cancel.wait_to_drop() => Ok(None),
            () = gone => {
                tracing::debug!("client disconnected during a statement");
                Err(End::Gone)
            }
        }
    });
    poll_fn(|context| match call.as_mut().poll(context) {
        Poll::Ready(result) => Poll::Ready(Ok(Some(result))),
        Poll::Pending => stop.as_mut().poll(context),
    })
    .await
}

fn terminated() -> SqlError {
    SqlError::new(SqlState::ADMIN_SHUTDOWN, "terminating connection due to administrator command")
}

fn violation(what: &str) -> SqlError {
    SqlError::new(SqlState::PROTOCOL_VIOLATION, what)
}
