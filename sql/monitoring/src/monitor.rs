//! A node's monitoring state, and both ends of the requests for it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use prost::Message;
use sql_catalog::descriptor::database::{DatabaseId, QualifiedTableId};
use sql_exec::access::{Access, AccessKey};
use sql_records::jobs::progress::Tallies;
use sql_records::slots::Slot;
use txn::Env;
use txn::db::Db;
use txn::report::ReportError;

use crate::activity::{Activities, ActivityState, PID_BLOCK, PID_BLOCKS};
use crate::conflicts::{ConflictTable, RoleConflicts};
use crate::counters::{Counter, CounterMap, Counters};
use crate::lock;
use crate::locks::LockEntry;
use crate::metrics::SqlMetrics;
use crate::snapshot::{Command, CounterRow, NodeAnswer, Request, SessionInfo, Snapshot};
use crate::statements::{StatementInfo, StatementTable};
use crate::tenant_use::{MAX_TENANTS, TenantUses};

const REPORT: &str = "sql.monitor";
/// How long a view waits for a node.
const VIEW_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a signal or a reset waits. Operators need them most when a node is busy.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// The most table locks that a node lists.
const MAX_TABLE_LOCKS: usize = 100_000;
/// Microseconds from 1970 to 2000, where a session's times begin.
const EPOCH_MICROS: i64 = 946_684_800_000_000;
const SHARDS: usize = 16;

/// The counters of some sessions. The alignment gives each shard its own cache lines.
#[derive(Default)]
#[repr(align(128))]
pub(crate) struct Shard {
    pub(crate) metrics: SqlMetrics,
    pub(crate) counters: CounterMap,
    pub(crate) tenants: TenantUses,
}

/// A list from all nodes that answered.
pub struct Gathered<T> {
    /// The items of all roles.
    pub items: Vec<T>,
    /// The nodes that did not answer.
    pub missing: Vec<u64>,
}

impl<T> Gathered<T> {
    fn new(items: Vec<T>, missing: &[(u64, ReportError)]) -> Self {
        Gathered { items, missing: missing.iter().map(|(node, _)| *node).collect() }
    }
}

/// A node's SQL counters, and its access to those of other nodes.
pub struct Monitor {
    pub(crate) db: Db,
    pub(crate) env: Env,
    activities: Arc<Activities>,
    shards: [Mutex<Shard>; SHARDS],
    pub(crate) statements: Mutex<StatementTable>,
    conflicts: Mutex<ConflictTable>,
    slots: Mutex<Vec<Slot>>,
    /// The node's work on jobs since their checkpoints.
    pub tallies: Tallies,
}

impl Monitor {
    /// Creates the monitor and lets it answer other nodes.
    pub fn new(db: &Db, env: Env, activities: Arc<Activities>) -> Arc<Self> {
        let monitor = Arc::new(Monitor {
            db: db.clone(),
            env,
            activities,
            shards: Default::default(),
            statements: Mutex::default(),
            conflicts: Mutex::default(),
            slots: Mutex::default(),
            tallies: Tallies::default(),
        });
        let weak = Arc::downgrade(&monitor);
        db.reports().register(REPORT, move |request| Box::pin(serve(weak.clone(), request)));
        monitor
    }

    pub(crate) fn shard(&self, pid: i32) -> MutexGuard<'_, Shard> {
        lock(&self.shards[pid.unsigned_abs() as usize % SHARDS])
    }

    /// Counts a session's use of a table or an index.
    pub fn count_access(&self, pid: i32, database: DatabaseId, key: AccessKey, access: Access) {
        let mut shard = self.shard(pid);
        shard.metrics.rows_written += access.inserted + access.updated + access.deleted;
        let counters = shard.counters.of((database.0, key.table.0, key.index));
        counters.add(Counter::Scans, access.scans);
        counters.add(Counter::RowsRead, access.rows_read);
        counters.add(Counter::Inserted, access.inserted);
        counters.add(Counter::Updated, access.updated);
        counters.add(Counter::Deleted, access.deleted);
    }

    /// Counts a serialization failure that reached a client and that READ COMMITTED would avoid.
    pub(crate) fn count_serialization_failure(&self, role: &str) {
        let now = self.env.clock.now_us() / 1_000_000;
        let Some(due) = lock(&self.conflicts).count(role, now) else { return };
        tracing::warn!(
            role,
            failures = due.failures,
            remedy = due.remedy().as_str(),
            "a role's transactions fail with SQLSTATE 40001; if its application does not retry \
             them, run the remedy and reconnect"
        );
    }

    /// Lists the roles whose clients have received serialization failures from this node.
    pub fn role_conflicts(&self) -> Vec<RoleConflicts> {
        lock(&self.conflicts).0.values().cloned().collect()
    }

    /// Records the cluster's replication slots, which every node reads periodically.
    pub fn set_slots(&self, slots: Vec<Slot>) {
        *lock(&self.slots) = slots;
    }

    /// Lists the cluster's replication slots as this node last read them.
    pub fn slots(&self) -> Vec<Slot> {
        lock(&self.slots).clone()
    }

    /// Returns this node's metrics.
    pub fn metrics(&self) -> SqlMetrics {
        let states = [
            ("active", ActivityState::Active),
            ("idle", ActivityState::Idle),
            ("idle_in_transaction", ActivityState::InTransaction),
            ("idle_in_failed_transaction", ActivityState::InFailedTransaction),
        ];
        let count = |state| self.activities.count_in(state) as u64;
        let sessions = states.map(|(label, state)| (label, count(state))).into();
        let mut metrics = SqlMetrics { sessions, ..SqlMetrics::default() };
        self.shards.iter().for_each(|shard| metrics.merge(&lock(shard).metrics));
        metrics
    }

    /// Lists the cluster's sessions with their blockers.
    pub async fn sessions(&self) -> Gathered<SessionInfo> {
        let all = self.gather(Request { sessions: true, locks: true, ..Request::default() }).await;
        Gathered::new(all.sessions, &all.missing)
    }

    /// Lists the cluster's table locks and contended keys.
    pub async fn locks(&self) -> Gathered<LockEntry> {
        let all = self.gather(Request { locks: true, ..Request::default() }).await;
        Gathered::new(all.locks, &all.missing)
    }

    /// Lists the cluster's statement statistics.
    pub async fn statements(&self) -> Gathered<StatementInfo> {
        let all = self.gather(Request { statements: true, ..Request::default() }).await;
        Gathered::new(all.statements.into_values().collect(), &all.missing)
    }

    /// Lists the statistics of one query ID with their history.
    pub async fn statement_history(&self, query_id: i64) -> Gathered<StatementInfo> {
        let history_of = Some(query_id);
        let all = self.gather(Request { history_of, ..Request::default() }).await;
        Gathered::new(all.statements.into_values().collect(), &all.missing)
    }

    /// Returns for each table how often it was read, and how many of its rows were updated or deleted.
    #[txn::boxed]
    pub async fn reads_and_changes(&self, tables: &[QualifiedTableId]) -> Vec<(u64, u64)> {
        let all = self.gather(Request { counters: true, ..Request::default() }).await;
        let of = |table: &QualifiedTableId| {
            let key = |index| (table.database.0, table.id.0, index);
            let total = all.total(key(0)..=key(u32::MAX), |_| true);
            (total.get(Counter::Scans), total.get(Counter::Updated) + total.get(Counter::Deleted))
        };
        tables.iter().map(of).collect()
    }

    /// Sends a request to the nodes that it concerns, and combines the answers that arrive in time.
    pub async fn gather(&self, request: Request) -> Snapshot {
        let is_view = request.pid.is_none() && request.command.is_none();
        let timeout = if is_view { VIEW_TIMEOUT } else { COMMAND_TIMEOUT };
        let block = request.pid.map(|pid| u64::from(pid.cast_unsigned() / PID_BLOCK));
        let reports = self.db.reports();
        let mut calls = FuturesOrdered::new();
        for node in reports.nodes() {
            if node != self.env.node_id && block.is_none_or(|block| block == node.0 % PID_BLOCKS) {
                let call = reports.ask(node, REPORT, request.encode_to_vec().into(), timeout);
                calls.push_back(async move { (node.0, call.await) });
            }
        }
        let mut snapshot = Snapshot::default();
        snapshot.add(self.answer(&request));
        while let Some((node, answer)) = calls.next().await {
            let malformed = |error: prost::DecodeError| ReportError::Failed(error.to_string());
            match answer.and_then(|bytes| NodeAnswer::decode(bytes).map_err(malformed)) {
                Ok(answer) => snapshot.add(answer),
                Err(error) => snapshot.missing.push((node, error)),
            }
        }
        snapshot.link_waits();
        snapshot
    }

    fn answer(&self, request: &Request) -> NodeAnswer {
        let mut answer =
            NodeAnswer { has_signalled: self.run_command(request), ..Default::default() };
        let sessions = match request.pid {
            Some(pid) => self.activities.find(pid).map(|one| (pid, one)).into_iter().collect(),
            None if request.sessions || request.locks => self.activities.all(),
            None => Vec::new(),
        };
        if request.sessions {
            let node = self.env.node_id.0;
            answer.sessions =
                sessions.iter().map(|(pid, of)| SessionInfo::new(node, *pid, of)).collect();
        }
        if request.locks {
            let table_locks = sessions.iter().flat_map(|(pid, session)| {
                let locks = session.table_locks().into_iter();
                locks.map(|(table, lock)| {
                    LockEntry::of_table(*pid, session.database.0.0, table, lock)
                })
            });
            answer.locks.extend(table_locks.take(MAX_TABLE_LOCKS));
            answer.locks.extend(self.db.contended_locks().into_iter().map(LockEntry::of_key));
            let now = self.env.clock.now_us().cast_signed() - EPOCH_MICROS;
            let active = sessions.iter().filter(|(_, of)| of.state == ActivityState::Active);
            let ages = active.map(|(pid, of)| (*pid, (now - of.since).max(0).cast_unsigned()));
            answer.statement_ages = ages.collect();
        }
        if request.jobs {
            answer.tallies = self.tallies.all();
        }
        if request.statements || request.history_of.is_some() {
            let table = lock(&self.statements);
            answer.evictions = table.evictions;
            answer.statements_reset_at = table.reset_at;
            let wanted = table
                .entries
                .iter()
                .filter(|(key, _)| request.history_of.is_none_or(|id| id == key.2));
            let entries: Vec<_> = wanted.map(|(_, entry)| entry.clone()).collect();
            drop(table);
            let all = entries.into_iter().map(|entry| StatementInfo {
                plan_changed: entry.plan_changed(),
                history: request.history_of.map(|_| Box::new(entry.history())),
                ..entry.info()
            });
            answer.statements = all.filter(|info| info.calls > 0).collect();
        }
        if request.counters {
            answer.counters = self.counter_rows();
        }
        if let Some(database) = request.tenants_of {
            let of = Some(database).filter(|it| *it != Request::ALL_DATABASES);
            let mut all = TenantUses::default();
            for shard in &self.shards {
                let own = lock(shard).tenants.busiest(of, MAX_TENANTS);
                own.for_each(|used| all.add(used));
            }
            answer.tenants = all.busiest(of, MAX_TENANTS).collect();
        }
        answer
    }

    fn counter_rows(&self) -> Vec<CounterRow> {
        let mut all = BTreeMap::<_, Counters>::new();
        for shard in &self.shards {
            for (key, counters) in &lock(shard).counters.0 {
                all.entry(*key).or_default().merge(counters.values());
            }
        }
        let rows = all.into_iter().map(|((database, table, index), counters)| CounterRow {
            database,
            table,
            index,
            values: counters.values().to_vec(),
        });
        rows.collect()
    }

    /// Returns whether the command signalled a session.
    fn run_command(&self, request: &Request) -> bool {
        match request.command {
            Some(Command::Signal(signal)) => {
                let session = request.pid.and_then(|pid| self.activities.find(pid));
                let session = session.filter(|session| session.connected == signal.connected);
                let Some(connection) = session.and_then(|one| one.connection) else { return false };
                match signal.terminates {
                    true => connection.end(),
                    false => connection.cancel(),
                }
                return true;
            }
            Some(Command::ResetStatements(filter)) => {
                lock(&self.statements).reset(filter, request.time);
            }
            Some(Command::ResetCounters(database)) => {
                for shard in &self.shards {
                    let Shard { counters, tenants, .. } = &mut *lock(shard);
                    tenants.0.retain(|key, _| key.0 != database);
                    counters.0.retain(|key, _| key.0 != database);
                    counters
                        .of((database, 0, 0))
                        .add(Counter::ResetAt, request.time.unsigned_abs());
                }
            }
            None => {}
        }
        false
    }
}

async fn serve(monitor: Weak<Monitor>, request: Bytes) -> Result<Bytes, String> {
    let monitor = monitor.upgrade().ok_or("the node is shutting down")?;
    let request = Request::decode(request).map_err(|error| error.to_string())?;
    Ok(monitor.answer(&request).encode_to_vec().into())
}
