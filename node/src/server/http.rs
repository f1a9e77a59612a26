//! The HTTP port.
//!
//! - `GET /health`: 200 as long as the process answers.
//! - `GET /health?ready=1`: 200 while clients may be sent to this node, otherwise 503 and the
//!   reason.
//! - `GET /health?replicated=1`: the same, but also 503 while a range on this node is
//!   under-replicated. For rolling restarts; a load balancer would drop every surviving node.
//! - `GET /health?lease=NAME`: like `ready=1`, but also 503 unless this node holds a lease of that
//!   database.
//! - `GET /metrics`: this node's metrics for Prometheus. A secure node asks for a login.
//! - `/`, `/assets/` and `/api/`: the web console.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use axum::Router;
use axum::extract::{ConnectInfo, RawQuery, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::serve::ListenerExt;
use kv::env::TaskScope;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::https::HttpsListener;
use crate::console::{self, Console, NOT_RUNNING};
use crate::monitor::Monitor;
use crate::pki::NodeTls;
use crate::real::RealScope;
use crate::real::guard::GuardedListener;

/// With a lower limit on connections, browsers may not keep theirs: a few idle ones would block
/// health checks.
const KEEP_ALIVE_CONNECTIONS: usize = 256;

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
    console: watch::Sender<Weak<Console>>,
    address: SocketAddr,
    _scope: RealScope,
}

impl Health {
    /// Starts the endpoint in the not-ready state. It has its own scope on the current runtime,
    /// because it starts before the node. With `tls`, it serves only HTTPS.
    #[kv::boxed]
    pub async fn listen(
        address: SocketAddr,
        connections: usize,
        tls: Option<Arc<NodeTls>>,
    ) -> io::Result<Health> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        let (readiness, state) = watch::channel(Readiness::NotReady("starting".into()));
        let (console, attached) = watch::channel(Weak::<Console>::new());
        let router: Router = Router::new()
            .route("/health", get(health))
            .route("/metrics", get(metrics))
            .fallback(pages)
            .with_state(Site {
                readiness: state,
                attached,
                keeps_alive: connections >= KEEP_ALIVE_CONNECTIONS,
            });
        let service = router.into_make_service_with_connect_info::<SocketAddr>();
        let scope = RealScope::new(Handle::current());
        let listener = GuardedListener::new(listener, scope.handle(), connections);
        let server = async move {
            // axum passes on the client's address only from a listener that is wrapped by `tap_io`.
            let served = match tls {
                Some(tls) => {
                    axum::serve(HttpsListener::new(listener, tls).tap_io(|_| ()), service).await
                }
                None => axum::serve(listener.tap_io(|_| ()), service).await,
            };
            if let Err(error) = served {
                tracing::error!(%error, "the HTTP port is closed");
            }
        };
        scope.handle().spawn("http", Box::pin(server));
        Ok(Health { readiness, console, address, _scope: scope })
    }

    /// Serves a started node until it stops or another is attached.
    pub fn attach(&self, monitor: &Arc<Monitor>) {
        self.console.send_replace(Console::start(monitor));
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

#[derive(Clone)]
struct Site {
    readiness: watch::Receiver<Readiness>,
    attached: watch::Receiver<Weak<Console>>,
    keeps_alive: bool,
}

impl Site {
    async fn holds_lease(&self, encoded_name: &str) -> bool {
        let Some(console) = self.console() else { return false };
        let Ok(url) = reqwest::Url::parse(&format!("health:?lease={encoded_name}")) else {
            return false;
        };
        let name = url.query_pairs().next().unwrap_or_default().1.into_owned();
        console.leases.is_held(&console.monitor.node, &name).await
    }

    fn console(&self) -> Option<Arc<Console>> {
        self.attached.borrow().upgrade()
    }
}

async fn metrics(
    State(site): State<Site>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
) -> Response {
    let Some(console) = site.console() else { return NOT_RUNNING.into_response() };
    console.metrics(&headers, client.ip()).await
}

async fn pages(
    State(site): State<Site>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    request: Request,
) -> Response {
    let mut response = console::serve(site.console(), client.ip(), request).await;
    if !site.keeps_alive {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

async fn health(State(site): State<Site>, RawQuery(query): RawQuery) -> (StatusCode, String) {
    let query = query.unwrap_or_default();
    let asks = |what| query.split('&').any(|part| part == what);
    let database = query.split('&').find_map(|part| part.strip_prefix("lease="));
    let readiness = site.readiness.borrow().clone();
    let why = match readiness {
        Readiness::Degraded(why) if asks("replicated=1") => why,
        Readiness::NotReady(why)
            if asks("ready=1") || asks("replicated=1") || database.is_some() =>
        {
            why
        }
        _ => match database {
            Some(name) if !site.holds_lease(name).await => {
                "this node holds no lease of that database".into()
            }
            _ => return (StatusCode::OK, "ok".into()),
        },
    };
    (StatusCode::SERVICE_UNAVAILABLE, why)
}
