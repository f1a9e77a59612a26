//! The TCP listener for SQL clients.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv::env::{Env, TaskScope};
use sql::session::Addresses;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::files::FileBudget;
use super::keepalive::ClientSocket;
use crate::node::Node;
use crate::pg::{Limits, PgSession, Server, SessionFactory};
use crate::scope::ScopeHandle;

/// After a failure to accept (no file descriptors left, mostly) the next attempt waits this long.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Polling interval while shutdown waits for sessions.
const STOP_POLL: Duration = Duration::from_millis(10);

/// A node's SQL port. Accepts and handshakes run on the process runtime; sessions and their sockets
/// move to the work runtime. All tasks belong to the node's scope.
pub struct SqlListener<F> {
    server: Arc<Server<F>>,
    env: Env,
    address: SocketAddr,
}

impl<F: SessionFactory> SqlListener<F> {
    /// Accepts clients from now on.
    pub fn start(
        listener: TcpListener,
        node: &Node,
        tasks: ScopeHandle,
        factory: F,
        files: FileBudget,
    ) -> io::Result<SqlListener<F>> {
        let address = listener.local_addr()?;
        let env = node.env().clone();
        let limits = Limits { sessions: files.sessions, ..Limits::recommended() };
        let server = Server::new(factory, env.clock.clone(), env.rng.clone(), limits);
        let server = Arc::new(server.with_cancels(node.cancels().clone()));
        let sockets = Arc::new(Semaphore::new(limits.sessions + files.sql_handshakes));
        let doors = Acceptor { server: server.clone(), tasks, work: env.tasks.clone(), sockets };
        doors.tasks.clone().spawn("sql.listen", Box::pin(doors.accept(listener)));
        Ok(SqlListener { server, env, address })
    }

    /// Returns the listen address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// How many sessions there are.
    pub fn sessions(&self) -> usize {
        self.server.sessions()
    }

    /// Stops accepting and ends each session with 57P01 after its current statement, waiting up to
    /// `patience`. Slower statements lose their connection when the node's scope stops; their
    /// outcome is unknown and is not reported as a rollback.
    pub async fn stop(&self, patience: Duration) {
        self.server.stop();
        let clock = &self.env.clock;
        let ended = async {
            while self.server.sessions() > 0 {
                clock.sleep(STOP_POLL).await;
            }
        };
        if clock.timeout(patience, ended).await.is_none() {
            tracing::warn!(sessions = self.server.sessions(), "sessions did not end in time");
            self.server.stop_statements();
        }
    }
}

/// State of the accept loop.
struct Acceptor<F> {
    server: Arc<Server<F>>,
    /// Runs handshakes.
    tasks: ScopeHandle,
    /// Runs sessions.
    work: Arc<dyn TaskScope>,
    sockets: Arc<Semaphore>,
}

impl<F: SessionFactory> Acceptor<F> {
    async fn accept(self, listener: TcpListener) {
        loop {
            let Ok(permit) = self.sockets.clone().acquire_owned().await else { return };
            let accepted = tokio::select! {
                biased;
                () = self.server.stopped() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((io, peer)) => {
                    tracing::debug!(%peer, "client connected");
                    // A failure only costs latency.
                    let _ = io.set_nodelay(true);
                    self.greet(io, permit);
                }
                Err(error) => {
                    tracing::warn!(%error, "connection not accepted");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn greet(&self, io: TcpStream, permit: OwnedSemaphorePermit) {
        let (server, work) = (self.server.clone(), self.work.clone());
        let greet = async move {
            let ends = io.peer_addr().ok().zip(io.local_addr().ok());
            let addresses = ends.map(|(client, server)| Addresses { client, server });
            let Some(greeted) = server.greet(io, addresses).await else { return };
            let serve = async move {
                // Re-register the socket with the session's runtime.
                let keepalive = greeted.session().keepalive();
                let moved = greeted.map_io(|io| {
                    Ok(ClientSocket::new(TcpStream::from_std(io.into_std()?)?, keepalive))
                });
                match moved {
                    Ok(greeted) => greeted.serve().await,
                    Err(error) => tracing::warn!(%error, "connection lost"),
                }
                drop(permit);
            };
            work.spawn("sql.connection", Box::pin(serve));
        };
        self.tasks.spawn("sql.greet", Box::pin(greet));
    }
}
