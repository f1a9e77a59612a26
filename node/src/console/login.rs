//! Logs roles in with their SQL passwords or JSON Web Tokens, and checks each later request again.
//!
//! While the roles cannot be read, both use the last copy that this node read, or else its
//! local replica. That lets an operator in during an outage, and is acceptable only for reading:
//! a request that changes something needs the current roles.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use futures::future::BoxFuture;
use kv::api::RangeSnapshot;
use kv::engine::Engine;
use kv::keys::{Space, successor};
use sql::auth::audit::AuditEvent;
use sql::auth::rules::Connection;
use sql::auth::verifier::random_bytes;
use sql::catalog::descriptor::database::FIRST_NAME;
use sql::catalog::descriptor::roles::{
    Authority, BOOTSTRAP_NAME, READ_ALL_STATS, Roles, role_of_name,
};
use sql::error::{SqlError, SqlResult, SqlState};
use txn::mvcc::Version;

use super::tokens::{Grant, Tokens};
use crate::auth::{Authenticator, Refusal};
use crate::monitor::Monitor;
use crate::monitor::cached::Cached;
use crate::node::Node;
use crate::pg::connection::LoginAudit;

/// Requests read the roles at most this often.
const ROLES_MAX_AGE: Duration = Duration::from_secs(2);
/// A login waits this long for the current roles, which covers a lease failover.
const ROLES_WAIT: Duration = Duration::from_secs(3);

/// The role that sent a request.
pub(super) struct Viewer {
    pub(super) name: String,
    pub(super) authority: Authority,
}

impl Viewer {
    pub(super) fn new(roles: &Roles, name: &str) -> Option<Viewer> {
        let role = role_of_name(Some(roles), BOOTSTRAP_NAME, name)?;
        Some(Viewer { name: name.to_owned(), authority: roles.authority(role) })
    }

    /// Returns whether the viewer may see a role's sessions and statements.
    pub(super) fn sees_activity_of(&self, role: u32) -> bool {
        self.authority.has_role(role) || self.authority.has_role(READ_ALL_STATS)
    }
}

pub(super) struct Logins {
    node: Node,
    engine: Arc<dyn Engine>,
    authenticator: Authenticator,
    audit: LoginAudit,
    roles: Cached<Roles>,
    tokens: Mutex<Tokens>,
}

impl Logins {
    pub(super) fn new(monitor: &Monitor) -> Logins {
        let node = &monitor.node;
        Logins {
            node: node.clone(),
            engine: monitor.store_engine.clone(),
            authenticator: Authenticator::new(node.db().clone(), node.env().clone()),
            audit: LoginAudit::new(node.audit().clone()),
            roles: Cached::default(),
            tokens: Mutex::default(),
        }
    }

    /// Checks a password, audits the attempt and returns a new token.
    pub(super) async fn log_in(
        &self,
        user: &str,
        password: &str,
        client: IpAddr,
    ) -> SqlResult<String> {
        let began = Instant::now();
        self.current_roles().await;
        let result = self.check(user, password, client, began).await;
        self.record("console_login", user, client, result.as_ref().err());
        let grant = result.map_err(|refusal| refusal.error)?;
        let rng = &self.node.env().rng;
        let token = BASE64_URL_SAFE_NO_PAD.encode(random_bytes::<32>(|| rng.next_u64()));
        self.tokens().insert(&token, grant, Instant::now());
        Ok(token)
    }

    /// Checks the password of a single scrape. These repeat all day, so only failures are audited,
    /// and an outage delays none by more than a moment.
    pub(super) async fn scraper(
        &self,
        user: &str,
        password: &str,
        client: IpAddr,
    ) -> SqlResult<Option<Viewer>> {
        let began = Instant::now();
        self.recent_roles().await;
        if let Err(refusal) = self.check(user, password, client, began).await {
            self.record("metrics_login", user, client, Some(&refusal));
            return Err(refusal.error);
        }
        Ok(self.roles.last().and_then(|roles| Viewer::new(&roles, user)))
    }

    fn record(&self, event: &'static str, user: &str, client: IpAddr, refusal: Option<&Refusal>) {
        if self.audit.admits(refusal.is_some(), self.node.env().clock.monotonic()) {
            let event = AuditEvent::new(event).with("user", user).with("client", client);
            self.node.audit().record(match refusal {
                None => event.with("outcome", "success"),
                Some(refusal) => event.with("outcome", "failure").with("reason", refusal.reason),
            });
        }
    }

    /// Judges a password by the copy of the roles, which the caller tried to renew at `began`.
    async fn check(
        &self,
        user: &str,
        password: &str,
        client: IpAddr,
        began: Instant,
    ) -> Result<Grant, Refusal> {
        if self.roles.last().is_none() {
            let engine = self.engine.clone();
            if let Ok(Some(roles)) =
                tokio::task::spawn_blocking(move || local_roles(&*engine)).await
            {
                self.roles.put(began, Arc::new(roles));
            }
        }
        let Some(roles) = self.roles.last() else {
            let text = "the roles are unavailable, and this node has no replica of them";
            let error = SqlError::new(SqlState::CANNOT_CONNECT_NOW, text).hint("Try another node.");
            return Err(Refusal { error, reason: "roles unavailable" });
        };
        let connection = connection(user, client);
        let credential = self.authenticator.console_credential(&roles, &connection);
        let credential = credential.map_err(|error| Refusal { error, reason: "access rules" })?;
        let Some(credential) = credential else {
            self.authenticator.judge_jwt(&connection, password)?;
            return Ok(Grant { user: user.to_owned(), proof: password.to_owned() });
        };
        let verifier = credential.verifier.clone();
        let password = password.to_owned();
        let matches = tokio::task::spawn_blocking(move || verifier.matches(&password)).await;
        self.authenticator.judge(&connection, &credential, matches.unwrap_or(false))?;
        Ok(Grant { user: user.to_owned(), proof: credential.verifier.encode() })
    }

    pub(super) fn log_out(&self, token: &str) {
        self.tokens().remove(token);
    }

    /// Returns a token's role. Ends the session if the same login would now be refused.
    pub(super) async fn viewer(&self, token: &str, client: IpAddr) -> Option<Viewer> {
        self.tokens().get(token, Instant::now())?;
        self.viewer_among(&*self.recent_roles().await?, token, client)
    }

    /// Like [`Logins::viewer`], under the given roles.
    pub(super) fn viewer_among(
        &self,
        roles: &Roles,
        token: &str,
        client: IpAddr,
    ) -> Option<Viewer> {
        let grant = self.tokens().get(token, Instant::now())?;
        let current =
            self.authenticator.console_credential(roles, &connection(&grant.user, client));
        let is_valid = current.is_ok_and(|required| match required {
            Some(password) => password.is_usable() && password.verifier.encode() == grant.proof,
            None => self.authenticator.verify_jwt(&grant.user, &grant.proof).is_ok(),
        });
        if !is_valid {
            self.log_out(token);
            return None;
        }
        Viewer::new(roles, &grant.user)
    }

    /// Reads the roles, or returns `None` if they are unavailable.
    pub(super) async fn current_roles(&self) -> Option<Arc<Roles>> {
        let began = Instant::now();
        let roles = Arc::new(tokio::time::timeout(ROLES_WAIT, self.read_roles()).await.ok()?.ok()?);
        self.roles.put(began, roles.clone());
        Some(roles)
    }

    /// Refreshes the copy of the roles if possible, and returns it.
    pub(super) async fn recent_roles(&self) -> Option<Arc<Roles>> {
        self.roles.get(self.node.env(), ROLES_MAX_AGE, self.read_roles()).await.value
    }

    fn read_roles(&self) -> BoxFuture<'static, Result<Roles, String>> {
        let db = self.node.db().clone();
        Box::pin(async move {
            let roles = sql::catalog::roles_now(&db).await;
            roles.map(Option::unwrap_or_default).map_err(|error| error.message)
        })
    }

    fn tokens(&self) -> MutexGuard<'_, Tokens> {
        self.tokens.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the newest committed roles in the local store, if it has a replica of them.
fn local_roles(engine: &dyn Engine) -> Option<Roles> {
    let key = sql::catalog::roles_key();
    let snapshot = RangeSnapshot::new(engine.snapshot(), key.clone(), successor(&key));
    let version = Version::decode(snapshot.get(Space::Data, &key, &[]).ok()??).ok()?;
    sql::catalog::decode_table(&version.value?).ok()?.roles().cloned()
}

/// Access rules treat the console as a TLS connection to the initial database.
fn connection(role: &str, address: IpAddr) -> Connection<'_> {
    Connection { role, database: FIRST_NAME, address, is_encrypted: true }
}
