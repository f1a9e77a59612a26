//! The monitoring messages between nodes, and the combination of their answers.

use std::collections::BTreeMap;

use sql_records::jobs::progress::JobTally;
use txn::report::ReportError;

use crate::activity::{Activity, SenderInfo};
use crate::counters::{CounterKey, Counters};
use crate::locks::{LockEntry, drop_abandoned_waits, link_table_waits};
use crate::statements::{StatementFilter, StatementInfo};
use crate::tenant_use::{TenantUse, TenantUses};

/// Selects the parts of a [`Snapshot`], and optionally carries a command.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Request {
    /// List sessions.
    #[prost(bool, tag = "1")]
    pub sessions: bool,
    /// List locks.
    #[prost(bool, tag = "2")]
    pub locks: bool,
    /// List statement statistics.
    #[prost(bool, tag = "3")]
    pub statements: bool,
    /// List the counters of databases, tables and indexes.
    #[prost(bool, tag = "4")]
    pub counters: bool,
    /// Restricts the request to this session and its node.
    #[prost(int32, optional, tag = "5")]
    pub pid: Option<i32>,
    /// The time to record for a reset, in microseconds since 2000.
    #[prost(int64, tag = "6")]
    pub time: i64,
    /// An action that the sender has authorized.
    #[prost(oneof = "Command", tags = "7, 8, 9")]
    pub command: Option<Command>,
    /// List the statistics of this query ID, with their history.
    #[prost(sfixed64, optional, tag = "20")]
    pub history_of: Option<i64>,
    /// List the work on jobs since their checkpoints.
    #[prost(bool, tag = "21")]
    pub jobs: bool,
    /// List the busiest tenants of the database with this OID, or of [`Request::ALL_DATABASES`].
    #[prost(uint32, optional, tag = "22")]
    pub tenants_of: Option<u32>,
}

impl Request {
    /// The OID of no database.
    pub const ALL_DATABASES: u32 = 0;
}

/// An action on a node.
#[derive(Clone, Copy, PartialEq, prost::Oneof)]
pub enum Command {
    /// Signals the session [`Request::pid`].
    #[prost(message, tag = "7")]
    Signal(Signal),
    /// Discards statement statistics.
    #[prost(message, tag = "8")]
    ResetStatements(StatementFilter),
    /// Discards the counters of the database with this OID.
    #[prost(uint32, tag = "9")]
    ResetCounters(u32),
}

/// Cancels a statement or terminates a session.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Signal {
    /// When the session connected. A restarted node reuses process IDs.
    #[prost(int64, tag = "1")]
    pub connected: i64,
    /// Terminate the session.
    #[prost(bool, tag = "2")]
    pub terminates: bool,
}

/// A session. Times are microseconds since 2000.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SessionInfo {
    /// The process ID.
    #[prost(int32, tag = "1")]
    pub pid: i32,
    /// The gateway's node ID.
    #[prost(uint64, tag = "2")]
    pub node: u64,
    /// The login role's OID.
    #[prost(uint32, tag = "3")]
    pub role: u32,
    /// The name that the client logged in with.
    #[prost(string, tag = "4")]
    pub user: String,
    /// The database's OID.
    #[prost(uint32, tag = "5")]
    pub database_id: u32,
    /// The database's name.
    #[prost(string, tag = "6")]
    pub database: String,
    /// The client's `application_name`.
    #[prost(string, tag = "7")]
    pub application: String,
    /// The client's address and port, or empty.
    #[prost(string, tag = "8")]
    pub client: String,
    /// PostgreSQL's name for the state.
    #[prost(string, tag = "9")]
    pub state: String,
    /// When the session connected.
    #[prost(int64, tag = "10")]
    pub connected: i64,
    /// The last state change.
    #[prost(int64, tag = "11")]
    pub since: i64,
    /// When the open transaction began.
    #[prost(int64, optional, tag = "12")]
    pub transaction: Option<i64>,
    /// When the last statement began.
    #[prost(int64, optional, tag = "13")]
    pub statement: Option<i64>,
    /// The beginning of that statement, with secrets masked.
    #[prost(string, tag = "14")]
    pub query: String,
    /// That statement's ID in the statement statistics.
    #[prost(sfixed64, optional, tag = "15")]
    pub query_id: Option<i64>,
    /// The columns of `pg_stat_ssl` as text. Empty without TLS.
    #[prost(btree_map = "string, string", tag = "16")]
    pub tls: BTreeMap<String, String>,
    /// The sessions that it waits for, if locks were requested too.
    #[prost(int32, repeated, tag = "17")]
    pub blockers: Vec<i32>,
    /// The type of the lock that it waits for, likewise.
    #[prost(string, optional, tag = "18")]
    pub awaited_lock: Option<String>,
    /// Set for a replication connection.
    #[prost(message, optional, tag = "19")]
    pub sender: Option<SenderInfo>,
}

impl SessionInfo {
    pub(crate) fn new(node: u64, pid: i32, activity: &Activity) -> Self {
        let mut columns = Vec::new();
        if let Some(tls) = activity.connection.as_ref().and_then(|connection| connection.tls()) {
            columns.extend([
                ("version", tls.version.to_owned()),
                ("cipher", tls.cipher.clone()),
                ("bits", tls.bits.to_string()),
            ]);
            if let Some(client) = &tls.client {
                columns.extend([
                    ("client_dn", client.subject.clone()),
                    ("client_serial", client.serial.clone()),
                    ("issuer_dn", client.issuer.clone()),
                ]);
            }
        }
        SessionInfo {
            pid,
            node,
            role: activity.role,
            user: activity.user.to_string(),
            database_id: activity.database.0.0,
            database: activity.database.1.to_string(),
            application: activity.application.chars().take(256).collect(),
            client: activity.addresses().map(|ends| ends.client.to_string()).unwrap_or_default(),
            state: activity.state.name().into(),
            connected: activity.connected,
            since: activity.since,
            transaction: activity.transaction,
            statement: activity.statement,
            query: sql_auth::redact::with_keys_masked(&activity.query).into_owned(),
            query_id: activity.query_id,
            tls: columns.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            blockers: Vec::new(),
            awaited_lock: None,
            sender: activity.sender.as_deref().cloned(),
        }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct CounterRow {
    #[prost(uint32, tag = "1")]
    pub(crate) database: u32,
    #[prost(uint32, tag = "2")]
    pub(crate) table: u32,
    #[prost(uint32, tag = "3")]
    pub(crate) index: u32,
    #[prost(uint64, repeated, tag = "4")]
    pub(crate) values: Vec<u64>,
}

/// One node's answer to a [`Request`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct NodeAnswer {
    #[prost(message, repeated, tag = "1")]
    pub(crate) sessions: Vec<SessionInfo>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) locks: Vec<LockEntry>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) statements: Vec<StatementInfo>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) counters: Vec<CounterRow>,
    #[prost(uint64, tag = "5")]
    pub(crate) evictions: u64,
    #[prost(int64, tag = "6")]
    pub(crate) statements_reset_at: i64,
    #[prost(bool, tag = "7")]
    pub(crate) has_signalled: bool,
    #[prost(message, repeated, tag = "8")]
    pub(crate) tallies: Vec<JobTally>,
    /// With locks: the microseconds for which each active session has run its statement.
    #[prost(btree_map = "int32, uint64", tag = "9")]
    pub(crate) statement_ages: BTreeMap<i32, u64>,
    #[prost(message, repeated, tag = "10")]
    pub(crate) tenants: Vec<TenantUse>,
}

/// The combined answers to a [`Request`]. Nodes answer at slightly different times.
#[derive(Default)]
pub struct Snapshot {
    /// The sessions, by process ID.
    pub sessions: Vec<SessionInfo>,
    /// Table locks, and locks on contended keys.
    pub locks: Vec<LockEntry>,
    /// The sorted blockers of each waiting session.
    pub blockers: BTreeMap<i32, Vec<i32>>,
    /// The statement statistics, by role, database and query ID.
    pub statements: BTreeMap<(u32, u32, i64), StatementInfo>,
    /// How often a node has evicted statement statistics.
    pub evictions: u64,
    /// The last complete reset of the statement statistics, or zero.
    pub statements_reset_at: i64,
    /// A [`Signal`] reached its session.
    pub has_signalled: bool,
    /// The nodes that did not answer.
    pub missing: Vec<(u64, ReportError)>,
    /// The nodes' work on jobs.
    pub tallies: Vec<JobTally>,
    pub(crate) tenant_uses: TenantUses,
    counters: BTreeMap<CounterKey, Counters>,
    statement_ages: BTreeMap<i32, u64>,
}

impl Snapshot {
    /// Adds up the counters of the objects in a range of keys that satisfy `condition`.
    pub fn total(
        &self,
        keys: std::ops::RangeInclusive<CounterKey>,
        condition: fn(&CounterKey) -> bool,
    ) -> Counters {
        let mut total = Counters::default();
        let selected = self.counters.range(keys).filter(|(key, _)| condition(key));
        selected.for_each(|(_, counters)| total.merge(counters.values()));
        total
    }

    pub(crate) fn add(&mut self, answer: NodeAnswer) {
        self.sessions.extend(answer.sessions);
        self.locks.extend(answer.locks);
        self.tallies.extend(answer.tallies);
        self.statement_ages.extend(answer.statement_ages);
        for new in answer.statements {
            self.statements.entry(new.key()).and_modify(|known| known.merge(&new)).or_insert(new);
        }
        for CounterRow { database, table, index, values } in answer.counters {
            self.counters.entry((database, table, index)).or_default().merge(&values);
        }
        answer.tenants.into_iter().for_each(|used| self.tenant_uses.add(used));
        self.evictions += answer.evictions;
        self.statements_reset_at = self.statements_reset_at.max(answer.statements_reset_at);
        self.has_signalled |= answer.has_signalled;
    }

    /// Relates waits to sessions, after the last answer.
    pub(crate) fn link_waits(&mut self) {
        drop_abandoned_waits(&mut self.locks, &self.statement_ages);
        link_table_waits(&mut self.locks);
        self.sessions.sort_by_key(|session| session.pid);
        for wait in self.locks.iter().filter(|lock| !lock.granted && lock.pid != 0) {
            let blockers = self.blockers.entry(wait.pid).or_default();
            blockers.extend(&wait.blockers);
            blockers.sort_unstable();
            blockers.dedup();
            if let Ok(at) = self.sessions.binary_search_by_key(&wait.pid, |session| session.pid) {
                self.sessions[at].blockers.clone_from(blockers);
                self.sessions[at].awaited_lock = Some(wait.kind.clone());
            }
        }
    }
}
