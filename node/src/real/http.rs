//! Health over HTTP, for load balancers and supervisors.
//!
//! - `GET /health`: 200 as long as the process answers.
//! - `GET /health?ready=1`: 200 while clients may be sent to this node, otherwise 503 and the reason.
//! - `GET /health?replicated=1`: the same, but also 503 while a range on this node is
//!   under-replicated. For rolling restarts; a load balancer would drop every surviving node.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::routing::get;
use kv::env::TaskScope;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::RealScope;
use super::guard::GuardedListener;

/// Whether clients may be sent here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Yes.
    Ready,
    /// Yes, but some ranges are under-replicated, as described.
    Degraded(String),
    /// No, and why not.
    NotReady(String),
}

/// What tells others how the node is. Dropping it closes the port.
pub struct Health {
    readiness: watch::Sender<Readiness>,
    address: SocketAddr,
    _scope: RealScope,
}

impl Health {
    /// Answers from now on, for a node that is not ready. On the current runtime: the process has a health before it has
    /// a node, so the task is not of a node's scope.
    pub async fn listen(address: SocketAddr, connections: usize) -> io::Result<Health> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        let (readiness, state) = watch::channel(Readiness::NotReady("starting".into()));
        let router = Router::new().route("/health", get(health)).with_state(Arc::new(state));
        let scope = RealScope::new(Handle::current());
        let listener = GuardedListener::new(listener, scope.handle(), connections);
        let server = async move {
            if let Err(error) = axum::serve(listener, router).await {
                tracing::error!(%error, "the HTTP port is closed");
            }
        };
        scope.handle().spawn("http", Box::pin(server));
        Ok(Health { readiness, address, _scope: scope })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Says from now on whether clients may be sent here.
    pub fn set(&self, readiness: Readiness) {
        self.readiness.send_replace(readiness);
    }
}

async fn health(
    State(readiness): State<Arc<watch::Receiver<Readiness>>>,
    RawQuery(query): RawQuery,
) -> (StatusCode, String) {
    let query = query.unwrap_or_default();
    let asks = |what| query.split('&').any(|part| part == what);
    match &*readiness.borrow() {
        Readiness::Degraded(why) if asks("replicated=1") => {
            (StatusCode::SERVICE_UNAVAILABLE, why.clone())
        }
        Readiness::NotReady(why) if asks("ready=1") || asks("replicated=1") => {
            (StatusCode::SERVICE_UNAVAILABLE, why.clone())
        }
        _ => (StatusCode::OK, "ok".into()),
    }
}
