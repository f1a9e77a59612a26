//! What the sessions of this node are doing, for people: `pg_stat_activity`.
//!
//! A session writes into its own entry and waits for nobody; who looks reads them all.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
pub use sql_catalog::function::Addresses;

/// Bytes that are kept of a statement's text: PostgreSQL's `track_activity_query_size`.
const QUERY_BYTES: usize = 1_024;

/// How a session is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Doing {
    /// It runs a statement.
    Statement,
    /// It waits for its client.
    #[default]
    Nothing,
    /// It does, in a transaction block.
    Block,
    /// In one that has failed.
    FailedBlock,
}

impl Doing {
    /// As PostgreSQL calls it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Doing::Statement => "active",
            Doing::Nothing => "idle",
            Doing::Block => "idle in transaction",
            Doing::FailedBlock => "idle in transaction (aborted)",
        }
    }
}

/// A session's connection, as other sessions reach it.
pub trait Remote: Send + Sync {
    /// Its statement is to stop.
    fn cancel(&self);
    /// It is to end, and its statement with it.
    fn end(&self);
    /// Its two ends, if it is over a network.
    fn addresses(&self) -> Option<Addresses>;
}

/// A session, as others see it. Times are microseconds since 2000.
#[derive(Clone)]
pub(crate) struct Activity {
    /// Who has connected.
    pub(crate) role: u32,
    /// Where, with its name.
    pub(crate) database: (DatabaseId, Arc<str>),
    /// What the client calls itself.
    pub(crate) application: Arc<str>,
    pub(crate) connected: i64,
    pub(crate) doing: Doing,
    /// When that began.
    pub(crate) since: i64,
    /// When its transaction began, if it has one.
    pub(crate) transaction: Option<i64>,
    /// When its last statement began, if it has had one.
    pub(crate) statement: Option<i64>,
    /// The beginning of that statement's text.
    pub(crate) query: String,
    /// Nobody reaches a session that has no connection.
    pub(crate) connection: Option<Arc<dyn Remote>>,
}

/// The sessions of a node, by the numbers of their connections.
#[derive(Default)]
pub(crate) struct Activities(Mutex<BTreeMap<i32, Arc<Mutex<Activity>>>>);

/// A session's entry. It goes with the session.
pub(crate) struct Seat {
    all: Arc<Activities>,
    number: i32,
    own: Arc<Mutex<Activity>>,
}

fn open<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Activity {
    /// The two ends of its connection, if that is over a network.
    pub(crate) fn addresses(&self) -> Option<Addresses> {
        self.connection.as_ref()?.addresses()
    }
}

impl Activities {
    /// Somebody has connected.
    pub(crate) fn enter(
        self: &Arc<Self>,
        number: i32,
        database: (DatabaseId, Arc<str>),
        now: i64,
    ) -> Seat {
        let own = Arc::new(Mutex::new(Activity {
            role: BOOTSTRAP_ROLE,
            database,
            application: "".into(),
            connected: now,
            doing: Doing::Nothing,
            since: now,
            transaction: None,
            statement: None,
            query: String::new(),
            connection: None,
        }));
        open(&self.0).insert(number, own.clone());
        Seat { all: self.clone(), number, own }
    }

    /// The session of this number, if there is one here.
    pub(crate) fn find(&self, number: i32) -> Option<Activity> {
        let own = open(&self.0).get(&number)?.clone();
        Some(open(&own).clone())
    }

    /// Those in a database are to end.
    pub(crate) fn end_all_in(&self, database: DatabaseId) {
        let there = self.all().into_iter().filter(|(_, of_it)| of_it.database.0 == database);
        there.filter_map(|(_, of_it)| of_it.connection).for_each(|connection| connection.end());
    }

    /// All of them, as they are now.
    pub(crate) fn all(&self) -> Vec<(i32, Activity)> {
        let all = open(&self.0).clone();
        all.into_iter().map(|(number, own)| (number, open(&own).clone())).collect()
    }
}

impl Seat {
    pub(crate) fn set_role(&self, role: u32) {
        open(&self.own).role = role;
    }

    pub(crate) fn set_connection(&self, connection: Arc<dyn Remote>) {
        open(&self.own).connection = Some(connection);
    }

    /// A statement begins.
    pub(crate) fn begin(&self, now: i64, text: &str, application: &Arc<str>) {
        let mut own = open(&self.own);
        own.query.clear();
        own.query.push_str(&text[..text.floor_char_boundary(QUERY_BYTES)]);
        if !Arc::ptr_eq(&own.application, application) {
            own.application = application.clone();
        }
        (own.doing, own.since, own.statement) = (Doing::Statement, now, Some(now));
        own.transaction.get_or_insert(now);
    }

    /// The client has its answer.
    pub(crate) fn rest(&self, now: i64, doing: Doing) {
        let mut own = open(&self.own);
        (own.doing, own.since) = (doing, now);
        if doing == Doing::Nothing {
            own.transaction = None;
        }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut all = open(&self.all.0);
        // A number may have been given anew.
        if all.get(&self.number).is_some_and(|own| Arc::ptr_eq(own, &self.own)) {
            all.remove(&self.number);
        }
    }
}
