//! The HTTP port.
//!
//! - `GET /health`: 200 as long as the process answers.
//! - `GET /health?ready=1`: 200 while clients may be sent to this node, otherwise 503 and the
//!   reason.
//! - `GET /health?replicated=1`: the same, but also 503 while a range on this node is
//!   under-replicated. For rolling restarts; a load balancer would drop every surviving node.
//! - `GET /metrics`: this node's metrics for Prometheus.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use kv::env::TaskScope;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::RealScope;
use super::guard::GuardedListener;
use super::https::HttpsListener;
use super::monitor::Monitor;
use super::pki::NodeTls;

/// Whether clients may be sent here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Ready for clients.
    Ready,
    /// Ready, but some ranges are under-replicated, as described.
    Degraded(String),
    /// Not ready, with the reason.
    NotReady(String),
}

/// The HTTP server. Dropping it closes the port.
pub struct Health {
    readiness: watch::Sender<Readiness>,
    monitor: watch::Sender<Weak<Monitor>>,
    address: SocketAddr,
    _scope: RealScope,
}

impl Health {
    /// Starts the endpoint in the not-ready state. It has its own scope on the current runtime,
    /// because it starts before the node. With `tls`, it serves only HTTPS.
    pub async fn listen(
        address: SocketAddr,
        connections: usize,
        tls: Option<Arc<NodeTls>>,
    ) -> io::Result<Health> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        let (readiness, state) = watch::channel(Readiness::NotReady("starting".into()));
        let monitor = watch::Sender::new(Weak::<Monitor>::new());
        let router: Router = Router::new()
            .route("/health", get(health).with_state(Arc::new(state)))
            .route("/metrics", get(metrics).with_state(monitor.subscribe()));
        let scope = RealScope::new(Handle::current());
        let listener = GuardedListener::new(listener, scope.handle(), connections);
        let server = async move {
            let served = match tls {
                Some(tls) => axum::serve(HttpsListener::new(listener, tls), router).await,
                None => axum::serve(listener, router).await,
            };
            if let Err(error) = served {
                tracing::error!(%error, "the HTTP port is closed");
            }
        };
        scope.handle().spawn("http", Box::pin(server));
        Ok(Health { readiness, monitor, address, _scope: scope })
    }

    /// Serves a started node until it stops or another is attached.
    pub fn attach(&self, monitor: &Arc<Monitor>) {
        self.monitor.send_replace(Arc::downgrade(monitor));
    }

    /// Returns the listen address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Updates the reported readiness.
    pub fn set(&self, readiness: Readiness) {
        self.readiness.send_replace(readiness);
    }
}

async fn metrics(State(monitor): State<watch::Receiver<Weak<Monitor>>>) -> Response {
    let Some(monitor) = monitor.borrow().upgrade() else { return not_running() };
    match monitor.scrape().await {
        Some(Ok(text)) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Some(Err(why)) => (StatusCode::INTERNAL_SERVER_ERROR, why).into_response(),
        None => not_running(),
    }
}

fn not_running() -> Response {
    let why = "the node is starting, stopping or waiting to join a cluster";
    (StatusCode::SERVICE_UNAVAILABLE, why).into_response()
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
