//! The web console: static files, and a JSON API below `/api/`.
//!
//! The API is private to the embedded pages. `node/console/src/types.d.ts` describes its responses.
//! Every API request needs [`REQUEST_HEADER`], which a page of another origin cannot send, because
//! this server grants no CORS preflight. That also protects logins and signals from request forgery.

#![expect(clippy::disallowed_methods, reason = "it answers browsers by the real clock")]

mod assets;
mod cluster;
mod heat_map;
mod leases;
mod lists;
mod login;
mod scrape;
mod signal;
mod sizes;
mod tables;
mod tenants;
mod tokens;

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use kv::ids::NodeId;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use sql::catalog::descriptor::roles::{BOOTSTRAP_NAME, MONITOR, Roles};
use sql::error::SqlError;
use sql::session::overview::{JobInfo, KeyNames, ScheduleInfo, TableList};
use tokio::sync::Semaphore;

use self::login::{Logins, Viewer};
use self::signal::Signal;
use crate::monitor::Monitor;
use crate::monitor::cached::Cached;

const REQUEST_HEADER: &str = "x-meridian-console";
const RESPONSE_HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("cross-origin-resource-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cache-control", "no-store"),
];
const MAX_LOGIN_BYTES: usize = crate::auth::MAX_TOKEN_BYTES + (1 << 10);
const MAX_USER_BYTES: usize = 128;
const MAX_SIGNAL_BYTES: usize = 256;
const CONCURRENT_LOGINS: usize = 2;
const CONCURRENT_READS: usize = 8;
/// Includes receiving the body and waiting for a turn.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// The interval at which an unused console renews its copy of the roles.
const ROLES_REFRESH: Duration = Duration::from_secs(10);

/// A status with its message.
type Refused = (StatusCode, &'static str);

pub(crate) const NOT_RUNNING: Refused = (
    StatusCode::SERVICE_UNAVAILABLE,
    "the node is starting, stopping or waiting to join a cluster",
);
const NOT_FOUND: Refused = (StatusCode::NOT_FOUND, "");
const NO_LOGIN: Refused = (StatusCode::UNAUTHORIZED, "log in first");

/// The console of a running node.
pub(crate) struct Console {
    pub(crate) monitor: Arc<Monitor>,
    pub(crate) leases: leases::DatabaseLeases,
    /// `None` on an insecure node, where every visitor is root.
    logins: Option<Arc<Logins>>,
    names: Cached<KeyNames>,
    tables: Cached<TableList>,
    sizes: Cached<sizes::Sizes>,
    tenants: Cached<Value>,
    jobs: Cached<Vec<JobInfo>>,
    schedules: Cached<Vec<ScheduleInfo>>,
    login_permits: Arc<Semaphore>,
    read_permits: Arc<Semaphore>,
}

impl Console {
    /// Creates a console that one of the node's tasks owns, so that it ends with the node.
    pub(crate) fn start(monitor: &Arc<Monitor>) -> Weak<Console> {
        let console = Arc::new(Console {
            monitor: monitor.clone(),
            logins: monitor.tls.is_some().then(|| Arc::new(Logins::new(monitor))),
            leases: leases::DatabaseLeases::default(),
            names: Cached::default(),
            tables: Cached::default(),
            sizes: Cached::default(),
            tenants: Cached::default(),
            jobs: Cached::default(),
            schedules: Cached::default(),
            login_permits: Arc::new(Semaphore::new(CONCURRENT_LOGINS)),
            read_permits: Arc::new(Semaphore::new(CONCURRENT_READS)),
        });
        let weak = Arc::downgrade(&console);
        let owner = async move {
            loop {
                if let Some(logins) = &console.logins {
                    logins.recent_roles().await;
                }
                console.monitor.node.env().clock.pace(ROLES_REFRESH).await;
            }
        };
        monitor.node.env().tasks.spawn("console", Box::pin(owner));
        weak
    }

    /// Cookies ignore ports, so the name tells apart nodes that share a host.
    fn cookie_prefix(&self) -> String {
        format!("__Host-meridian-{}=", self.monitor.node.env().node_id)
    }

    fn token(&self, headers: &HeaderMap) -> String {
        let prefix = self.cookie_prefix();
        let lines =
            headers.get_all(header::COOKIE).into_iter().filter_map(|line| line.to_str().ok());
        let mut cookies = lines.flat_map(|line| line.split(';'));
        cookies
            .find_map(|cookie| cookie.trim().strip_prefix(&prefix))
            .unwrap_or_default()
            .to_owned()
    }

    /// Sets the session cookie, or deletes it.
    fn set_cookie(&self, token: Option<&str>) -> Response {
        let prefix = self.cookie_prefix();
        let value = token.unwrap_or("; Max-Age=0");
        let cookie = format!("{prefix}{value}; Path=/; Secure; HttpOnly; SameSite=Strict");
        (StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]).into_response()
    }
}

/// Answers a request for any path that has no other route.
pub(crate) async fn serve(
    console: Option<Arc<Console>>,
    client: IpAddr,
    request: Request,
) -> Response {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let asset = assets::find(request.uri().path()).filter(|_| is_read);
    let is_api = request.uri().path().starts_with("/api/");
    let mut response = match (asset, console) {
        (Some((kind, text)), _) => ([(header::CONTENT_TYPE, kind)], text).into_response(),
        _ if !is_api => return StatusCode::NOT_FOUND.into_response(),
        (None, None) => NOT_RUNNING.into_response(),
        (None, Some(console)) => {
            let result = tokio::time::timeout(REQUEST_TIMEOUT, api(console, client, request)).await;
            let timed_out = (StatusCode::SERVICE_UNAVAILABLE, "the request timed out");
            result.unwrap_or(Err(timed_out)).into_response()
        }
    };
    for (name, value) in RESPONSE_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn api(console: Arc<Console>, client: IpAddr, request: Request) -> Result<Response, Refused> {
    let (head, body) = request.into_parts();
    if !head.headers.contains_key(REQUEST_HEADER) {
        return Err((StatusCode::FORBIDDEN, "the request lacks the X-Meridian-Console header"));
    }
    let token = console.token(&head.headers);
    let is_signal = head.method == Method::POST && head.uri.path() == "/api/signal";
    let viewer = match (head.method.as_str(), head.uri.path(), &console.logins) {
        ("POST", "/api/login", Some(logins)) => {
            return log_in(&console, logins.clone(), client, body).await;
        }
        ("POST", "/api/logout", Some(logins)) => {
            logins.log_out(&token);
            return Ok(console.set_cookie(None));
        }
        _ if head.method != Method::GET && !is_signal => return Err(NOT_FOUND),
        (.., Some(logins)) => logins.viewer(&token, client).await,
        (.., None) if has_local_host(&head.headers) => {
            Viewer::new(&Roles::default(), BOOTSTRAP_NAME)
        }
        (.., None) => {
            let why = "open an insecure node's console by IP address, or by a name without dots";
            return Err((StatusCode::FORBIDDEN, why));
        }
    };
    let viewer = viewer.ok_or(NO_LOGIN)?;
    if is_signal {
        let body = to_bytes(body, MAX_SIGNAL_BYTES).await.unwrap_or_default();
        let malformed = (StatusCode::BAD_REQUEST, "expected a pid, a key and terminate");
        let wanted = Signal::parse(&body).ok_or(malformed)?;
        // A task of its own audits the attempt even if the client disconnects.
        let work = Box::pin(send_signal(console.clone(), viewer, token, client, wanted));
        return console.monitor.run(&console.read_permits, work).await.ok_or(NOT_RUNNING)?;
    }
    let work = Box::pin(read(console.clone(), viewer, head.uri));
    let json = console.monitor.run(&console.read_permits, work).await.ok_or(NOT_RUNNING)??;
    Ok(([(header::CONTENT_TYPE, "application/json")], json).into_response())
}

/// Without a login, a website could read the API by pointing its own name at this node (DNS
/// rebinding). Such a name always has a dot.
fn has_local_host(headers: &HeaderMap) -> bool {
    let host = headers.get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    host.is_some_and(|host| !host.host().contains('.') || host.host().parse::<IpAddr>().is_ok())
}

async fn log_in(
    console: &Console,
    logins: Arc<Logins>,
    client: IpAddr,
    body: Body,
) -> Result<Response, Refused> {
    let body = to_bytes(body, MAX_LOGIN_BYTES).await;
    let body = body.or(Err((StatusCode::PAYLOAD_TOO_LARGE, "a login may have at most 9 KiB")))?;
    let form: Value = serde_json::from_slice(&body).unwrap_or_default();
    let user = form["user"].as_str().filter(|user| user.len() <= MAX_USER_BYTES);
    let (Some(user), Some(password)) = (user, form["password"].as_str()) else {
        return Err((
            StatusCode::BAD_REQUEST,
            "expected a password and a user of at most 128 bytes",
        ));
    };
    let user = user.to_owned();
    let password = password.to_owned();
    let work = Box::pin(async move { logins.log_in(&user, &password, client).await });
    Ok(match console.monitor.run(&console.login_permits, work).await.ok_or(NOT_RUNNING)? {
        Ok(token) => console.set_cookie(Some(&token)),
        Err(error) => (StatusCode::UNAUTHORIZED, explained(error)).into_response(),
    })
}

/// Returns the text of a refused login.
fn explained(error: SqlError) -> String {
    let hint = error.hint.map(|hint| format!(". {hint}")).unwrap_or_default();
    error.message + &hint
}

async fn send_signal(
    console: Arc<Console>,
    viewer: Viewer,
    token: String,
    client: IpAddr,
    signal: Signal,
) -> Result<Response, Refused> {
    let (viewer, roles) = match &console.logins {
        None => (viewer, Arc::default()),
        // The copy of the roles may still have a privilege or a login that was revoked.
        Some(logins) => {
            let why = "the roles are unavailable, so this node cannot check your privileges";
            let roles =
                logins.current_roles().await.ok_or((StatusCode::SERVICE_UNAVAILABLE, why))?;
            (logins.viewer_among(&roles, &token, client).ok_or(NO_LOGIN)?, roles)
        }
    };
    let sent = signal.send(&console.monitor, &viewer, &roles, client).await;
    Ok(sent.map(|()| StatusCode::NO_CONTENT).into_response())
}

fn parameter<'u>(uri: &'u Uri, name: &str) -> Option<&'u str> {
    uri.query()?.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

/// Returns the node to which `?node=ID` restricts a page.
fn chosen_node(console: &Console, uri: &Uri) -> Result<Option<NodeId>, Refused> {
    let Some(id) = parameter(uri, "node") else { return Ok(None) };
    let known = console.monitor.node.db().reports().nodes();
    let node = id.parse().ok().map(NodeId).filter(|node| known.contains(node));
    node.map(Some).ok_or((StatusCode::NOT_FOUND, "the cluster has no such node"))
}

async fn read(console: Arc<Console>, viewer: Viewer, uri: Uri) -> Result<String, Refused> {
    let env = console.monitor.node.env();
    let filter = percent_decode_str(parameter(&uri, "filter").unwrap_or_default());
    let filter = filter.decode_utf8_lossy().to_lowercase();
    let mut data = match uri.path() {
        "/api/viewer" => json!({
            "user": viewer.name,
            "superuser": viewer.authority.is_superuser,
            "monitor": viewer.authority.has_role(MONITOR),
            "secure": console.logins.is_some(),
            "node": env.node_id.0,
        }),
        "/api/statements" => Box::pin(lists::statements(&console, &viewer)).await,
        "/api/statement" => {
            let id = parameter(&uri, "id").and_then(|id| id.parse().ok());
            let id = id.ok_or((StatusCode::BAD_REQUEST, "the parameter id must be a query ID"))?;
            Box::pin(lists::statement_history(&console, &viewer, id)).await
        }
        "/api/sessions" => Box::pin(lists::sessions(&console, &viewer)).await,
        "/api/jobs" => lists::jobs(&console, &viewer).await,
        _ if !viewer.authority.has_role(MONITOR) => {
            return Err((StatusCode::FORBIDDEN, "permission denied for this page"));
        }
        "/api/overview" => cluster::overview(&console, &viewer).await,
        "/api/latency" => Box::pin(cluster::latency(&console, chosen_node(&console, &uri)?)).await,
        "/api/databases" => {
            let mut data = Box::pin(tables::tables(&console, None, &filter)).await;
            if viewer.authority.is_superuser {
                data["tenants"] = Box::pin(tenants::busiest(&console)).await;
            }
            data
        }
        "/api/table" => {
            let id = parameter(&uri, "id").ok_or((StatusCode::BAD_REQUEST, "expected ?id=ID"))?;
            Box::pin(tables::tables(&console, Some(id), "")).await
        }
        "/api/series" => {
            let seconds = parameter(&uri, "seconds").and_then(|seconds| seconds.parse().ok());
            let seconds = seconds.ok_or((StatusCode::BAD_REQUEST, "expected ?seconds=NUMBER"))?;
            Box::pin(cluster::series(&console, seconds, chosen_node(&console, &uri)?)).await
        }
        // Keys and events contain user data.
        _ if !viewer.authority.is_superuser => {
            return Err((StatusCode::FORBIDDEN, "only superusers may see this page"));
        }
        "/api/ranges" => cluster::ranges(&console, chosen_node(&console, &uri)?, &filter).await,
        "/api/settings" => lists::settings(&console),
        "/api/events" => Box::pin(lists::events(&console)).await,
        _ => return Err(NOT_FOUND),
    };
    // Pages compute ages from this time, because the browser's clock may be wrong.
    data["now"] = (env.clock.now_us() as f64 / 1e6).into();
    Ok(data.to_string())
}
