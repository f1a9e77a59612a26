//! Accepts SQL clients over TCP, a Unix socket or in-memory streams.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "it owns the sockets of SQL clients"
)]

mod client_socket;
mod sql_tls;
pub(crate) mod unix_socket;

use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use kv::env::{Env, TaskScope};
use sql::cluster_settings::{LOGIN_TIMEOUT, MAX_CONNECTIONS};
use sql::session::{Addresses, Keepalive};
use tokio::io::DuplexStream;
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio_util::either::Either;
use txn::db::Db;

use crate::auth::Authenticator;
use crate::node::Node;
use crate::pg::connection::Established;
use crate::pg::{Arrival, Limits, Server, SessionFactory};
use crate::pki::{NodeTls, Serial};
use crate::real::files::FileBudget;
use crate::real::revocation::Revocations;
use crate::scope::ScopeHandle;
use client_socket::ClientSocket;
use sql_tls::ClientStream;
use unix_socket::OwnerListener;

pub use unix_socket::escape_path;

/// After a failure to accept (no file descriptors left, mostly) the next attempt waits this long.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// As in PostgreSQL. On a busy machine, a new JVM needs tens of seconds for its first handshake.
const DEFAULT_LOGIN_TIMEOUT: Duration = Duration::from_secs(60);
/// When a secure port has no socket left, handshakes older than this are closed to make room.
const CROWDED_TIMEOUT: Duration = Duration::from_secs(3);
/// Polling interval while shutdown waits for sessions.
const STOP_POLL: Duration = Duration::from_millis(2);

/// A connection that needs no TLS, because it does not use the network.
type LocalStream = Either<UnixStream, DuplexStream>;
type Accepted = Either<TcpStream, LocalStream>;
/// All connections have one type, so that the protocol is compiled once.
type Stream = Either<ClientStream, LocalStream>;

/// Where clients come from.
pub(crate) enum Source {
    Tcp(TcpListener),
    Socket(OwnerListener),
    Streams(mpsc::Receiver<DuplexStream>),
}

impl Source {
    async fn next(&mut self) -> io::Result<Accepted> {
        Ok(match self {
            Source::Tcp(listener) => {
                let (io, peer) = listener.accept().await?;
                tracing::debug!(%peer, "client connected");
                // A failure only costs latency.
                let _ = io.set_nodelay(true);
                Either::Left(io)
            }
            Source::Socket(listener) => Either::Right(Either::Left(listener.accept().await?)),
            Source::Streams(streams) => match streams.recv().await {
                Some(stream) => Either::Right(Either::Right(stream)),
                None => std::future::pending().await,
            },
        })
    }
}

/// A node's SQL port. Accepts and handshakes run on the process runtime; sessions and their sockets
/// move to the work runtime. All tasks belong to the node's scope.
pub struct SqlListener<F> {
    server: Arc<Server<F>>,
    env: Env,
    acceptor: Arc<Acceptor<F>>,
}

impl<F: SessionFactory> SqlListener<F> {
    /// Creates a listener without a source. Without `tls`, it neither encrypts nor authenticates.
    pub fn new(
        node: &Node,
        tasks: ScopeHandle,
        factory: F,
        files: FileBudget,
        tls: Option<Arc<NodeTls>>,
    ) -> SqlListener<F> {
        let env = node.env().clone();
        let limits = Limits { sessions: files.sessions, ..Limits::recommended() };
        let server = Server::new(factory, env.clock.clone(), env.rng.clone(), limits);
        let authenticator =
            tls.as_ref().map(|_| Authenticator::new(node.db().clone(), env.clone()));
        let server = server.with_logins(authenticator, node.audit().clone());
        let server = Arc::new(server.with_cancels(node.cancels().clone()));
        // The reserved sessions take their sockets from the share of the handshakes.
        let sockets = Arc::new(Semaphore::new(limits.sessions + files.sql_handshakes));
        let work = env.tasks.clone();
        let crowded = Arc::default();
        let db = node.db().clone();
        LOGIN_TIMEOUT.show_default(db.settings(), DEFAULT_LOGIN_TIMEOUT.as_millis());
        let sizes =
            Mutex::new(Sizes { setting: 0, slots: files.sessions, sockets: files.sessions });
        let acceptor = Acceptor {
            server: server.clone(),
            tasks,
            work,
            sockets,
            tls,
            db,
            crowded,
            files,
            sizes,
        };
        SqlListener { server, env, acceptor: Arc::new(acceptor) }
    }

    /// Accepts the clients of `source` from now on.
    pub(crate) fn accept(&self, source: Source) {
        self.acceptor.tasks.spawn("sql.listen", Box::pin(self.acceptor.clone().accept(source)));
    }

    /// Returns the session factory.
    pub fn factory(&self) -> &F {
        self.server.factory()
    }

    /// How many sessions there are.
    pub fn sessions(&self) -> usize {
        self.server.sessions()
    }

    /// Stops accepting and ends each session with 57P01 after its current statement, waiting up to
    /// `timeout`. Slower statements lose their connection when the node's scope stops; their
    /// outcome is unknown and is not reported as a rollback.
    pub async fn stop(&self, timeout: Duration) {
        self.server.stop();
        let clock = &self.env.clock;
        let ended = async {
            while self.server.sessions() > 0 {
                clock.sleep(STOP_POLL).await;
            }
        };
        if clock.timeout(timeout, ended).await.is_none() {
            tracing::warn!(sessions = self.server.sessions(), "sessions did not end in time");
            self.server.stop_statements();
        }
    }
}

/// State of the accept loops.
struct Acceptor<F> {
    server: Arc<Server<F>>,
    /// Runs handshakes.
    tasks: ScopeHandle,
    /// Runs sessions.
    work: Arc<dyn TaskScope>,
    sockets: Arc<Semaphore>,
    tls: Option<Arc<NodeTls>>,
    db: Db,
    /// Signalled while all sockets are in use.
    crowded: Arc<Notify>,
    files: FileBudget,
    sizes: Mutex<Sizes>,
}

/// The last value of `max_connections`, and the sessions that each semaphore allows.
struct Sizes {
    setting: u64,
    slots: usize,
    sockets: usize,
}

impl<F: SessionFactory> Acceptor<F> {
    /// Applies the cluster setting `max_connections`.
    fn follow_setting(&self) {
        let (files, mut sizes) = (self.files, self.sizes.lock().expect("lock poisoned"));
        let setting = MAX_CONNECTIONS.number(&self.db.settings().values()).unwrap_or(0);
        if std::mem::replace(&mut sizes.setting, setting) != setting
            && setting > files.sessions_max as u64
        {
            tracing::warn!(
                setting,
                sessions = files.sessions_max,
                "this node's memory and open files allow fewer sessions than max_connections"
            );
        }
        // A setting below the default does not limit superusers, so logins enforce it.
        let wanted = (setting as usize).min(files.sessions_max).max(files.sessions);
        resize(self.server.slots(), &mut sizes.slots, wanted);
        resize(&self.sockets, &mut sizes.sockets, wanted);
    }

    async fn accept(self: Arc<Self>, mut source: Source) {
        loop {
            self.follow_setting();
            let permit = tokio::time::timeout(ACCEPT_PAUSE, self.sockets.clone().acquire_owned());
            let Ok(permit) = permit.await else {
                self.crowded.notify_waiters();
                continue;
            };
            let Ok(permit) = permit else { return };
            let accepted = tokio::select! {
                biased;
                () = self.server.stopped() => return,
                accepted = source.next() => accepted,
            };
            match accepted {
                Ok(io) => {
                    self.follow_setting();
                    self.greet(io, permit);
                }
                Err(error) => {
                    tracing::warn!(%error, "connection not accepted");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn greet(&self, io: Accepted, permit: OwnedSemaphorePermit) {
        let server = self.server.clone();
        let work = self.work.clone();
        let tls = self.tls.clone();
        let db = self.db.clone();
        let crowded = self.crowded.clone();
        let greet = async move {
            let evicted = async {
                tokio::time::sleep(CROWDED_TIMEOUT).await;
                crowded.notified().await;
            };
            let greeted = tokio::select! {
                biased;
                greeted = Box::pin(handshake(&server, io, tls.as_deref(), db)) => greeted,
                () = evicted, if tls.is_some() => None,
            };
            let Some((mut greeted, certificate)) = greeted else { return };
            let terminate = greeted.terminator();
            let watch_certificate = async move {
                if let Some((tls, serial)) = tls.zip(certificate) {
                    tls.revoked().wait_for(&serial).await;
                    terminate();
                }
                std::future::pending::<()>().await;
            };
            let serve = async move {
                let keepalive = greeted.take_keepalive();
                match greeted.map_io(|stream| begin_session(stream, keepalive)) {
                    Ok(greeted) => tokio::select! {
                        biased;
                        () = greeted.serve() => {}
                        () = watch_certificate => {}
                    },
                    Err(error) => tracing::warn!(%error, "connection lost"),
                }
                drop(permit);
            };
            work.spawn("sql.connection", Box::pin(serve));
        };
        self.tasks.spawn("sql.greet", Box::pin(greet));
    }
}

/// Moves a session's socket to the current runtime.
fn begin_session(
    mut stream: Stream,
    keepalive: Option<watch::Receiver<Keepalive>>,
) -> io::Result<Stream> {
    match stream {
        Either::Left(ref mut tcp) => sql_tls::socket_of(tcp).begin_session(keepalive)?,
        Either::Right(Either::Left(socket)) => {
            stream = Either::Right(Either::Left(UnixStream::from_std(socket.into_std()?)?));
        }
        Either::Right(Either::Right(_)) => {}
    }
    Ok(stream)
}

/// Moves a semaphore's `size` towards `wanted`. A later call removes permits that are now in use.
fn resize(permits: &Semaphore, size: &mut usize, wanted: usize) {
    if wanted > *size {
        permits.add_permits(wanted - *size);
        *size = wanted;
    } else {
        *size -= permits.forget_permits(*size - wanted);
    }
}

/// A session, and the serial number of its client's certificate.
type Greeted<S> = (Established<Stream, S>, Option<Serial>);

/// Negotiates TLS and logs the client in, within one login timeout.
async fn handshake<F: SessionFactory>(
    server: &Server<F>,
    io: Accepted,
    tls: Option<&NodeTls>,
    db: Db,
) -> Option<Greeted<F::Session>> {
    let io = match io {
        Either::Left(io) => io,
        Either::Right(local) => {
            let arrival = Arrival { is_local: true, ..Arrival::default() };
            return Some((server.greet(Either::Right(local), arrival).await?, None));
        }
    };
    let ends = io.peer_addr().ok().zip(io.local_addr().ok());
    let addresses = ends.map(|(client, server)| Addresses { client, server });
    let socket = ClientSocket::new(io);
    let begun = Instant::now();
    let limit = LOGIN_TIMEOUT.duration(&db.settings().values()).unwrap_or(DEFAULT_LOGIN_TIMEOUT);
    let (stream, arrival) = match tls {
        None => (ClientStream::Left(socket), Arrival::default()),
        Some(tls) => {
            let negotiate = Box::pin(sql_tls::negotiate(socket, tls));
            let negotiated = tokio::time::timeout(limit, negotiate).await;
            let negotiated = negotiated.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            negotiated.inspect_err(|error| tracing::debug!(%error, "TLS handshake failed")).ok()?
        }
    };
    let certificate = sql_tls::certificate_of(&stream);
    let mut is_revoked = false;
    if let Some((tls, serial)) = tls.zip(certificate.as_ref()) {
        let revocations = Revocations { db, list: tls.revoked().clone() };
        is_revoked = revocations.current().await.has_certificate(serial);
    }
    let time_left = tls.map(|_| limit.saturating_sub(begun.elapsed()));
    let arrival = Arrival { addresses, time_left, is_revoked, ..arrival };
    Some((server.greet(Either::Left(stream), arrival).await?, certificate))
}
