//! Gathers the data of the monitoring views, and authorizes and runs the monitoring functions.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::roles::{Authority, ROLES, Roles, SIGNAL_BACKEND};
use sql_catalog::function::MonitorRequest;
use sql_catalog::system;
use sql_catalog_store::store::TxnCatalog;
use sql_monitoring::{
    Command, Request, SQL_ADDRESS_REPORT, SessionInfo, Signal, Snapshot, StatementFilter,
};
use sql_plan::Plan;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::roles::authority::denied;
use super::{SessionContext, StatementContext};
use crate::engine::SqlEngine;

/// How often `pg_terminate_backend` checks whether the session has ended.
const POLL_MILLIS: u64 = 50;
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the request for the monitoring views that a plan reads, if it reads any.
pub(super) fn request_of(plan: &Plan) -> Option<Request> {
    let mut request = Request::default();
    let system_tables = plan.tables.iter().filter(|(id, _)| id.0 < FIRST_USER_OID);
    for table in system_tables.filter_map(|(id, _)| system::table_by_id(*id)) {
        match table.name.as_str() {
            "pg_stat_activity" => (request.sessions, request.locks) = (true, true),
            "pg_stat_ssl" | "pg_stat_gssapi" | "pg_stat_replication" => request.sessions = true,
            "pg_locks" => request.locks = true,
            "pg_stat_statements" | "pg_stat_statements_info" => request.statements = true,
            "pg_stat_database" => (request.sessions, request.counters) = (true, true),
            "pg_stat_all_tables" | "pg_stat_all_indexes" => request.counters = true,
            "pg_stat_user_tables" | "pg_stat_user_indexes" => request.counters = true,
            _ => {}
        }
    }
    (request != Request::default()).then_some(request)
}

/// Asks the nodes, and warns the client about each one that did not answer.
pub(super) async fn gather(session: &SessionContext<'_>, request: Request) -> Arc<Snapshot> {
    let snapshot = session.engine.monitor.gather(request).await;
    for (node, error) in &snapshot.missing {
        let text = format!("the result does not cover node {node}: {error}");
        session.resources.advisory.warn(SqlError::new(SqlState::WARNING, text));
    }
    Arc::new(snapshot)
}

/// Returns the process ID and start time of each transaction that uses a table, or with
/// `only_writers` that writes or changes it. Omits the session `own_pid`, and the nodes that do not
/// answer.
pub fn users_of(
    engine: Arc<SqlEngine>,
    table: TableId,
    only_writers: bool,
    own_pid: i32,
) -> BoxFuture<'static, Vec<(i32, Option<i64>)>> {
    users_of_any(engine, vec![table], only_writers, own_pid)
}

/// Like [`users_of`], for tables in ascending order.
pub fn users_of_any(
    engine: Arc<SqlEngine>,
    tables: Vec<TableId>,
    only_writers: bool,
    own_pid: i32,
) -> BoxFuture<'static, Vec<(i32, Option<i64>)>> {
    Box::pin(async move {
        let request = Request { sessions: true, locks: true, ..Request::default() };
        let snapshot = engine.monitor.gather(request).await;
        let held = snapshot.locks.iter().filter(|lock| {
            let is_read = lock.mode == "AccessShareLock";
            let id = TableId(lock.table);
            let is_of_table = lock.kind == "relation"
                && lock.cluster_id() == engine.database.place(id).cluster_id()
                && tables.binary_search(&id).is_ok();
            lock.granted && is_of_table && !(only_writers && is_read)
        });
        let holders: Vec<i32> = held.map(|lock| lock.pid).filter(|pid| *pid != own_pid).collect();
        let users = snapshot.sessions.iter().filter(|session| holders.contains(&session.pid));
        users.map(|session| (session.pid, session.transaction)).collect::<Vec<_>>()
    })
}

/// Returns the request that cancels a session's statement or terminates the session.
pub fn signal_request(target: &SessionInfo, terminates: bool) -> Request {
    let command = Some(Command::Signal(Signal { connected: target.connected, terminates }));
    Request { pid: Some(target.pid), command, ..Request::default() }
}

/// Fails with 42501 unless `own`, which is not a superuser, may signal the sessions of `role`.
pub fn check_may_signal(
    own: &Authority,
    roles: Option<&Roles>,
    role: u32,
    terminates: bool,
) -> SqlResult<()> {
    let target = roles.and_then(|roles| roles.role(role));
    let is_superuser = role != own.role && target.is_none_or(|target| target.options.superuser);
    Err(denied(match (is_superuser, terminates) {
        (true, true) => "must be a superuser to terminate superuser process",
        (true, false) => "must be a superuser to cancel superuser query",
        _ if own.has_role(role) || own.has_role(SIGNAL_BACKEND) => return Ok(()),
        (false, true) => {
            "must be a member of the role whose process is being terminated or member of pg_signal_backend"
        }
        (false, false) => {
            "must be a member of the role whose query is being canceled or member of pg_signal_backend"
        }
    }))
}

/// Checks that the current role may terminate all sessions of a database, as DROP DATABASE with
/// FORCE does. Returns whether the caller may evict the database from all nodes.
#[txn::boxed]
pub async fn prepare_eviction(cx: &mut StatementContext<'_>, id: DatabaseId) -> SqlResult<bool> {
    let Some(own) = cx.current_role.bound.clone() else { return Ok(true) };
    let table = cx.roles().await?;
    let monitor = &cx.session.engine.monitor;
    let found = monitor.gather(Request { sessions: true, ..Request::default() }).await;
    let targets = || found.sessions.iter().filter(|target| target.database_id == id.0);
    for target in targets() {
        check_may_signal(&own, table.as_ref().and_then(|table| table.roles()), target.role, true)?;
    }
    if found.missing.is_empty() {
        return Ok(true);
    }
    // A node that did not answer may have other roles' sessions. If it is dead, its presence
    // record expires by itself.
    for target in targets() {
        monitor.gather(signal_request(target, true)).await;
    }
    Ok(false)
}

/// The context of a monitoring function.
pub(super) struct MonitorCall<'a> {
    pub(super) session: &'a SessionContext<'a>,
    /// `None` in a historical transaction, whose roles may be out of date.
    pub(super) catalog: Option<&'a TxnCatalog>,
    /// The current role's privileges; `None` for a superuser.
    pub(super) bound: Option<&'a Authority>,
    /// The cluster's locks, gathered at most once for each statement.
    pub(super) locks: &'a OnceLock<Arc<Snapshot>>,
}

impl MonitorCall<'_> {
    pub(super) async fn run(self, request: MonitorRequest) -> SqlResult<Datum> {
        match request {
            MonitorRequest::Blockers(pid) => {
                Ok(Datum::Array(self.blockers(pid).await.into_iter().collect()))
            }
            MonitorRequest::IsBlockedBy(pid, others) => {
                Ok(Datum::Bool(self.blockers(pid).await.iter().any(|one| others.contains(one))))
            }
            MonitorRequest::Cancel(pid) => self.signal(pid, false).await.map(Datum::Bool),
            MonitorRequest::Terminate(pid, millis) => {
                let is_sent = self.signal(pid, true).await?;
                Ok(Datum::Bool(is_sent && (millis == 0 || self.has_ended(pid, millis).await?)))
            }
            MonitorRequest::ResetStatements(role, database, query_id) => {
                let filter = StatementFilter { role, database, query_id };
                self.reset("pg_stat_statements_reset", Command::ResetStatements(filter)).await
            }
            MonitorRequest::ResetCounters => {
                let database = self.session.engine.database.0;
                self.reset("pg_stat_reset", Command::ResetCounters(database)).await
            }
            MonitorRequest::SqlAddresses(nodes) => Ok(self.sql_addresses(&nodes).await),
        }
    }

    /// Needs no privilege, because any session can ask for the addresses when it starts.
    async fn sql_addresses(&self, wanted: &[u64]) -> Datum {
        let reports = self.session.engine.db.reports();
        let mut nodes = reports.nodes();
        nodes.retain(|node| wanted.contains(&node.0));
        let mut calls = Vec::new();
        for node in &nodes {
            calls.push(reports.ask(*node, SQL_ADDRESS_REPORT, Default::default(), ADDRESS_TIMEOUT));
        }
        let answers = futures::future::join_all(calls).await;
        let address = |id: &u64| {
            let report = answers[nodes.iter().position(|node| node.0 == *id)?].as_ref().ok()?;
            Some(Datum::text(std::str::from_utf8(report).ok()?.split_once(' ')?.1))
        };
        Datum::Array(wanted.iter().map(|id| address(id).unwrap_or(Datum::Null)).collect())
    }

    async fn blockers(&self, pid: i32) -> Vec<Datum> {
        let snapshot = match self.locks.get() {
            Some(snapshot) => snapshot,
            None => {
                let new = gather(self.session, Request { locks: true, ..Request::default() }).await;
                self.locks.get_or_init(|| new)
            }
        };
        snapshot.blockers.get(&pid).into_iter().flatten().copied().map(Datum::Int4).collect()
    }

    async fn find(&self, pid: i32) -> Arc<Snapshot> {
        gather(self.session, Request { sessions: true, pid: Some(pid), ..Request::default() }).await
    }

    async fn signal(&self, pid: i32, terminates: bool) -> SqlResult<bool> {
        let found = self.find(pid).await;
        let Some(target) = found.sessions.first() else { return Ok(false) };
        let roles = self.catalog.and_then(|catalog| catalog.known_by_id(ROLES));
        if let Some(bound) = self.bound {
            check_may_signal(
                bound,
                roles.and_then(|table| table.roles()),
                target.role,
                terminates,
            )?;
        }
        Ok(gather(self.session, signal_request(target, terminates)).await.has_signalled)
    }

    /// Waits for up to `millis` until a session is gone.
    async fn has_ended(&self, pid: i32, millis: u64) -> SqlResult<bool> {
        for _ in 0..millis.div_ceil(POLL_MILLIS) {
            self.session.interrupt.wait(Duration::from_millis(POLL_MILLIS.min(millis))).await?;
            let found = self.find(pid).await;
            if found.sessions.is_empty() {
                return Ok(found.missing.is_empty());
            }
        }
        let text = format!("backend with PID {pid} did not terminate within {millis} milliseconds");
        self.session.resources.advisory.warn(SqlError::new(SqlState::WARNING, text));
        Ok(false)
    }

    async fn reset(&self, function: &str, command: Command) -> SqlResult<Datum> {
        if self.bound.is_some() {
            return Err(denied(format!("permission denied for function {function}")));
        }
        let time = self.session.engine.now();
        gather(self.session, Request { time, command: Some(command), ..Request::default() }).await;
        Ok(Datum::text(""))
    }
}
