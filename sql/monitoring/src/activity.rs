//! Tracks this node's sessions for `pg_stat_activity`.
//!
//! Each session updates its own entry, independently of other sessions. Readers visit all entries.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog_store::presence::LocalSessions;
use sql_catalog_store::table_lock::{TableLock, TableLocks};

pub use sql_catalog::function::Addresses;

use crate::lock;

/// Bytes that are kept of a statement's text: PostgreSQL's `track_activity_query_size`.
const QUERY_BYTES: usize = 1_024;
/// Bytes that a snapshot has of all sessions' texts, so that it fits in a node's report.
const ALL_QUERIES_BYTES: usize = txn::report::MAX_REPORT_BYTES / 4;

/// The size of each node's block of process IDs, which must be unique across the cluster.
pub const PID_BLOCK: u32 = 1 << 20;
/// The number of blocks. Nodes whose IDs are equal modulo this number share a block.
pub const PID_BLOCKS: u64 = 1 << 11;

/// A session's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ActivityState {
    /// Running a statement.
    Active,
    /// Waiting for the client.
    #[default]
    Idle,
    /// Idle in a transaction block.
    InTransaction,
    /// Idle in a failed transaction block.
    InFailedTransaction,
}

impl ActivityState {
    /// Returns PostgreSQL's name for the state.
    pub fn name(self) -> &'static str {
        match self {
            ActivityState::Active => "active",
            ActivityState::Idle => "idle",
            ActivityState::InTransaction => "idle in transaction",
            ActivityState::InFailedTransaction => "idle in transaction (aborted)",
        }
    }
}

/// A session's connection, as other sessions reach it.
pub trait Remote: Send + Sync {
    /// Cancels the running statement.
    fn cancel(&self);
    /// Terminates the connection and its statement.
    fn end(&self);
    /// Returns the endpoints of a network connection.
    fn addresses(&self) -> Option<Addresses>;
    /// Returns the TLS session of an encrypted connection.
    fn tls(&self) -> Option<&TlsInfo>;
    /// Returns how the client authenticated, as `method:identity`, unless it was trusted.
    fn system_user(&self) -> Option<String>;
}

/// A TLS session, as `pg_stat_ssl` shows it.
pub struct TlsInfo {
    /// The protocol version.
    pub version: &'static str,
    /// The cipher suite's IANA name.
    pub cipher: String,
    /// The cipher's key length.
    pub bits: i32,
    /// The client's verified certificate.
    pub client: Option<ClientCertificate>,
}

/// The identifying fields of a client certificate.
pub struct ClientCertificate {
    /// The subject's distinguished name.
    pub subject: String,
    /// The issuer's distinguished name.
    pub issuer: String,
    /// The serial number in decimal.
    pub serial: String,
}

/// A replication connection, as `pg_stat_replication` shows it. An LSN of zero is unknown. Times are
/// microseconds since 2000.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SenderInfo {
    /// `startup`, `catchup` or `streaming`.
    #[prost(string, tag = "1")]
    pub state: String,
    /// The position up to which changes have been sent.
    #[prost(fixed64, tag = "2")]
    pub sent_lsn: u64,
    /// The position up to which the consumer has received them.
    #[prost(fixed64, tag = "3")]
    pub write_lsn: u64,
    /// The position up to which it has stored them.
    #[prost(fixed64, tag = "4")]
    pub flush_lsn: u64,
    /// The position up to which it has applied them.
    #[prost(fixed64, tag = "5")]
    pub replay_lsn: u64,
    /// The time up to which the consumer has received all commits.
    #[prost(int64, optional, tag = "6")]
    pub written_until: Option<i64>,
    /// The time up to which it has stored them.
    #[prost(int64, optional, tag = "7")]
    pub flushed_until: Option<i64>,
    /// The time up to which it has applied them.
    #[prost(int64, optional, tag = "8")]
    pub replayed_until: Option<i64>,
    /// When its last status update arrived.
    #[prost(int64, optional, tag = "9")]
    pub reply_time: Option<i64>,
}

/// A session, as others see it. Times are microseconds since 2000.
#[derive(Clone)]
pub struct Activity {
    /// The login role.
    pub role: u32,
    /// The name that the client logged in with.
    pub user: Arc<str>,
    /// The database's ID and name.
    pub database: (DatabaseId, Arc<str>),
    /// The client's `application_name`.
    pub application: Arc<str>,
    /// When the session connected, in microseconds since 2000.
    pub connected: i64,
    /// The session's state.
    pub state: ActivityState,
    /// Time of the last state change.
    pub since: i64,
    /// When its transaction began, if it has one.
    pub transaction: Option<i64>,
    /// When its last statement began, if it has had one.
    pub statement: Option<i64>,
    /// The beginning of that statement's text.
    pub query: String,
    /// That statement's ID in the statement statistics.
    pub query_id: Option<i64>,
    /// Set for a replication connection.
    pub sender: Option<Box<SenderInfo>>,
    locks: Option<Weak<dyn TableLocks>>,
    /// Those of the job that its statement runs.
    job_locks: Option<Weak<dyn TableLocks>>,
    /// `None` if the session has no connection and so cannot be signalled.
    pub connection: Option<Arc<dyn Remote>>,
    /// Another node runs the session at present, and lists it.
    is_away: bool,
}

type ByConnection = Mutex<BTreeMap<i32, Arc<Mutex<Activity>>>>;

/// A node's sessions, by connection ID.
#[derive(Default)]
pub struct Activities {
    own: ByConnection,
    /// The sessions of other nodes' clients. Only their own nodes count them against limits.
    guests: ByConnection,
}

/// A session's entry, removed on drop.
pub struct ActivityEntry {
    all: Arc<Activities>,
    number: i32,
    is_guest: bool,
    own: Arc<Mutex<Activity>>,
}

impl Activity {
    /// Lists the table locks of the open transaction and the wait of its job, with the tables' IDs.
    pub(crate) fn table_locks(&self) -> Vec<(u32, TableLock)> {
        let list = |locks: &Option<Weak<dyn TableLocks>>| {
            locks.as_ref().and_then(Weak::upgrade).map(|locks| locks.list()).unwrap_or_default()
        };
        // A schema change waits for the sessions that are listed as holders. It must not wait for a
        // whole job, whose steps release their locks.
        let is_held =
            |lock| matches!(lock, TableLock::Reads | TableLock::Writes | TableLock::Changes);
        let mut all = list(&self.locks);
        all.extend(list(&self.job_locks).into_iter().filter(|(_, lock)| !is_held(*lock)));
        all
    }

    /// Returns the endpoints of a network connection.
    pub fn addresses(&self) -> Option<Addresses> {
        self.connection.as_ref()?.addresses()
    }
}

impl Activities {
    /// Registers a new session. One that `is_guest` is listed only after [`ActivityEntry::set_away`].
    pub fn register(
        self: &Arc<Self>,
        (number, is_guest): (i32, bool),
        user: &str,
        database: (DatabaseId, Arc<str>),
        now: i64,
    ) -> ActivityEntry {
        let own = Arc::new(Mutex::new(Activity {
            role: BOOTSTRAP_ROLE,
            user: user.into(),
            database,
            application: "".into(),
            connected: now,
            state: ActivityState::Idle,
            since: now,
            transaction: None,
            statement: None,
            query: String::new(),
            query_id: None,
            sender: None,
            locks: None,
            job_locks: None,
            connection: None,
            is_away: is_guest,
        }));
        lock(self.table(is_guest)).insert(number, own.clone());
        ActivityEntry { all: self.clone(), number, is_guest, own }
    }

    fn table(&self, of_guests: bool) -> &ByConnection {
        if of_guests { &self.guests } else { &self.own }
    }

    /// Prefers a guest that is running here. A node may be the host of its own client.
    fn entry(&self, number: i32) -> Option<Arc<Mutex<Activity>>> {
        let guest = lock(&self.guests).get(&number).cloned().filter(|it| !lock(it).is_away);
        guest.or_else(|| lock(&self.own).get(&number).cloned())
    }

    fn entries(&self) -> Vec<(i32, Arc<Mutex<Activity>>)> {
        let list = |table: &ByConnection| lock(table).clone();
        [&self.own, &self.guests].into_iter().flat_map(list).collect()
    }

    /// Looks up a local session by connection ID.
    pub fn find(&self, number: i32) -> Option<Activity> {
        let own = self.entry(number)?;
        Some(lock(&own).clone())
    }

    /// Lists the waits of a job's current step as those of the session whose statement runs the job.
    pub fn set_job_locks(&self, number: i32, locks: Weak<dyn TableLocks>) {
        if let Some(own) = self.entry(number) {
            lock(&own).job_locks = Some(locks);
        }
    }

    /// Counts the sessions of this node's clients, without visiting them.
    pub fn total(&self) -> usize {
        lock(&self.own).len()
    }

    /// Counts the sessions of this node's clients that satisfy `condition`.
    pub fn count(&self, condition: impl Fn(&Activity) -> bool) -> usize {
        lock(&self.own).values().filter(|own| condition(&lock(own))).count()
    }

    /// Counts the sessions that run on this node and are in `state`.
    pub(crate) fn count_in(&self, state: ActivityState) -> usize {
        let is_in = |own: &Activity| !own.is_away && own.state == state;
        self.entries().iter().filter(|(_, own)| is_in(&lock(own))).count()
    }

    /// Returns a snapshot of the sessions that run on this node. With very many, their statements'
    /// texts are shorter.
    pub fn all(&self) -> Vec<(i32, Activity)> {
        let all = self.entries();
        let query_bytes = ALL_QUERIES_BYTES / all.len().max(1);
        let copy = |own: &Mutex<Activity>| {
            let mut copy = lock(own).clone();
            copy.query.truncate(copy.query.floor_char_boundary(query_bytes));
            copy
        };
        let all = all.into_iter().map(|(number, own)| (number, copy(&own)));
        all.filter(|(_, own)| !own.is_away).collect()
    }
}

impl LocalSessions for Activities {
    fn terminate_in(&self, database: DatabaseId) {
        let sessions = self.entries().into_iter().map(|(_, session)| lock(&session).clone());
        let affected = sessions.filter(|session| session.database.0 == database);
        affected.filter_map(|session| session.connection).for_each(|connection| connection.end());
    }
}

impl ActivityEntry {
    /// Records the session's login role.
    pub fn set_role(&self, role: u32) {
        lock(&self.own).role = role;
    }

    /// Records whether the session is running on another node.
    pub fn set_away(&self, is_away: bool) {
        lock(&self.own).is_away = is_away;
    }

    /// Returns when the session connected, and its last statement.
    pub fn connected_and_query(&self) -> (i64, String) {
        let own = lock(&self.own);
        (own.connected, own.query.clone())
    }

    /// Records the handle that cancels or terminates the session.
    pub fn set_connection(&self, connection: Arc<dyn Remote>) {
        lock(&self.own).connection = Some(connection);
    }

    /// Records the progress of a replication connection.
    pub fn set_sender(&self, sender: SenderInfo) {
        lock(&self.own).sender = Some(Box::new(sender));
    }

    /// Lets `pg_locks` list the table locks of the session's transaction.
    pub fn set_locks(&self, locks: Weak<dyn TableLocks>) {
        lock(&self.own).locks = Some(locks);
    }

    /// Records the start of a statement.
    pub fn begin(&self, now: i64, text: &str, query_id: Option<i64>, application: &Arc<str>) {
        let mut own = lock(&self.own);
        own.query_id = query_id;
        own.query.clear();
        own.query.push_str(&text[..text.floor_char_boundary(QUERY_BYTES)]);
        if !Arc::ptr_eq(&own.application, application) {
            own.application = application.clone();
        }
        own.state = ActivityState::Active;
        own.since = now;
        own.statement = Some(now);
        own.transaction.get_or_insert(now);
    }

    /// Records the end of a transaction. Another may follow before the session is idle, as after
    /// `COMMIT AND CHAIN`. It gets a later start time, by which schema changes tell the two apart.
    pub fn end_transaction(&self) {
        let mut own = lock(&self.own);
        let statement = own.statement.unwrap_or(0);
        own.transaction = own.transaction.map(|start| statement.max(start + 1));
    }

    /// Marks the session idle after it has responded.
    pub fn set_idle(&self, now: i64, state: ActivityState) {
        let mut own = lock(&self.own);
        own.state = state;
        own.since = now;
        if state == ActivityState::Idle {
            own.transaction = None;
            // Frees the transaction's memory while it is still in this core's cache.
            own.locks.take_if(|locks| locks.strong_count() == 0);
        }
    }
}

impl Drop for ActivityEntry {
    fn drop(&mut self) {
        let mut all = lock(self.all.table(self.is_guest));
        // The connection ID may have been reused.
        if all.get(&self.number).is_some_and(|own| Arc::ptr_eq(own, &self.own)) {
            all.remove(&self.number);
        }
    }
}
