//! Records one session's statements, transactions, errors and retries, and logs slow statements.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use sql_auth::{normalize, redact};
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_exec::route::LastTenant;
use sql_parse::{IsolationLevel, Parsed, Statement};
use sql_plan::Plan;
use sql_values::error::{RetryReason, SqlError, SqlState};
use txn::trips::{Meter, Trips};

use crate::counters::Counter;
use crate::lock;
use crate::metrics::{StatementKind, error_class};
use crate::monitor::{Monitor, Shard};
use crate::statements::{Entry, MAX_QUERY_BYTES, StatementInfo};
use crate::tenant_meter::{TenantMeter, WorkTimer};

/// The most statement entries that a session refers to.
const MAX_CACHED: usize = 256;
/// Bytes of a statement that are logged.
const MAX_LOGGED_BYTES: usize = 8 << 10;

/// The statement in progress.
struct Running {
    query_id: Option<i64>,
    started: Duration,
    kind: StatementKind,
    entry: Option<Arc<Entry>>,
    rows: u64,
    retries: u32,
    resumes: bool,
    is_tracked: bool,
    log_after: Option<Duration>,
    /// Set if the statement has ended a transaction: whether that committed.
    outcome: Option<bool>,
}

/// An error that the server may yet hide by retrying a whole query string or pipeline.
struct Failure {
    state: SqlState,
    reason: Option<RetryReason>,
    entry: Option<Arc<Entry>>,
}

/// A session's connection to its node's [`Monitor`].
pub struct Recorder {
    monitor: Arc<Monitor>,
    /// Zero for an internal session, which records nothing.
    pid: i32,
    /// The session's role and database.
    identity: Box<StatementInfo>,
    entries: BTreeMap<i64, Weak<Entry>>,
    running: Option<Running>,
    /// The running statement's text, if it may be logged.
    text: String,
    transaction_started: Option<Duration>,
    failure: Option<Failure>,
    last_duration: Option<Duration>,
    /// The session's default isolation level is READ COMMITTED.
    is_read_committed: bool,
    /// The node had peers in the second `peers_checked` of the monotonic clock.
    has_peers: bool,
    peers_checked: u64,
    meter: Meter,
    /// The meter's count at the end of the last statement.
    counted: Trips,
    /// The trip from the session's gateway, until a statement begins and counts it.
    arrival: Trips,
    /// The entry of a pipeline's last statement, which counts the round trips of its commit.
    last_entry: Weak<Entry>,
    tenants: TenantMeter,
}

impl Recorder {
    /// Creates a recorder that does nothing until [`Recorder::connect`].
    pub fn new(monitor: Arc<Monitor>, user: &str, (id, database): (DatabaseId, &str)) -> Self {
        let identity = Box::new(StatementInfo {
            role: BOOTSTRAP_ROLE,
            user: user.to_owned(),
            database_id: id.0,
            database: database.to_owned(),
            ..StatementInfo::default()
        });
        Recorder {
            monitor,
            pid: 0,
            identity,
            entries: BTreeMap::new(),
            running: None,
            text: String::new(),
            transaction_started: None,
            failure: None,
            last_duration: None,
            is_read_committed: false,
            has_peers: false,
            peers_checked: 0,
            meter: Meter::default(),
            counted: Trips::default(),
            arrival: Trips::default(),
            last_entry: Weak::new(),
            tenants: TenantMeter::default(),
        }
    }

    /// Counts a client's session and starts recording.
    pub fn connect(&mut self, pid: i32) {
        self.pid = pid;
        self.has_peers = self.monitor.db.has_peers();
        let mut shard = self.monitor.shard(pid);
        shard.metrics.sessions_opened += 1;
        self.count(&mut shard, Counter::Sessions, 1);
    }

    /// Starts recording a session that its client's node has counted.
    pub fn connect_guest(&mut self, pid: i32) {
        self.pid = pid;
        self.has_peers = self.monitor.db.has_peers();
    }

    /// Leaves the open transaction to another node, which counts it.
    pub fn hand_over(&mut self) {
        self.transaction_started = None;
    }

    /// Sets the login role, before the first statement.
    pub fn set_role(&mut self, role: u32) {
        self.identity.role = role;
    }

    /// Notes the session's default isolation level.
    pub fn set_isolation(&mut self, default: IsolationLevel) {
        self.is_read_committed =
            !matches!(default, IsolationLevel::Serializable | IsolationLevel::RepeatableRead);
    }

    /// The time at which a statement has last read the node's clock.
    fn unix_seconds(&self) -> u64 {
        self.monitor.env.clock.latest().wall_ms() / 1_000
    }

    /// True for a client's session on a node that has peers.
    pub fn counts_round_trips(&self) -> bool {
        self.pid != 0 && (self.has_peers || self.monitor.env.regions.are_several())
    }

    /// Returns the meter under which the session's requests must run.
    pub fn meter(&self) -> Meter {
        if self.counts_round_trips() { self.meter.clone() } else { Meter::OFF }
    }

    /// Returns the timer under which the session's requests must run.
    pub fn timer(&self) -> WorkTimer {
        self.tenants.timer.clone()
    }

    /// Counts the last statement for its tenant. Call it before each statement, and after each request.
    #[inline]
    pub fn count_tenant(&mut self, last: &LastTenant) {
        if self.pid != 0 {
            // A statement that has failed does not count.
            last.take_read_all();
            let used = last.take_used().map(|tenant| (self.identity.database_id, tenant));
            self.tenants.count((&self.monitor, self.pid), used, self.transaction_started.is_some());
        }
    }

    /// Counts the trip that has brought the next messages from the session's gateway. It belongs to the
    /// open pipeline, or else to the next statement.
    pub fn note_arrival(&mut self, trip: Trips) {
        if self.last_entry.strong_count() > 0 {
            self.meter().begin().end(trip);
        } else {
            self.arrival = trip;
        }
    }

    /// The running statement's round trips.
    pub fn round_trips(&self) -> Trips {
        self.meter.count().since(self.counted)
    }

    /// Adds the round trips since the last call to `last_entry`.
    fn count_round_trips(&mut self) {
        let before = std::mem::replace(&mut self.counted, self.meter.count());
        if self.counted != before
            && let Some(entry) = self.last_entry.upgrade()
        {
            entry.count_round_trips(self.counted.since(before));
        }
    }

    /// True between the start and the end of a statement.
    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Starts a statement, which is logged if it lasts `log_after`. Returns its query ID if it
    /// `is_tracked` in the statement statistics.
    pub fn begin(
        &mut self,
        parsed: &Parsed,
        is_tracked: bool,
        log_after: Option<Duration>,
    ) -> Option<i64> {
        if self.pid == 0 {
            return None;
        }
        self.count_failure();
        if log_after.is_some() {
            let end = parsed.text.floor_char_boundary(MAX_LOGGED_BYTES);
            parsed.text[..end].clone_into(&mut self.text);
        }
        let started = self.monitor.env.clock.monotonic();
        if std::mem::replace(&mut self.peers_checked, started.as_secs()) != started.as_secs() {
            self.has_peers = self.monitor.db.has_peers();
        }
        if self.arrival != Trips::default() {
            self.meter().begin().end(std::mem::take(&mut self.arrival));
        }
        self.transaction_started.get_or_insert(started);
        self.running = Some(Running {
            started,
            kind: StatementKind::Other,
            entry: None,
            query_id: None,
            rows: 0,
            retries: 0,
            resumes: false,
            is_tracked,
            log_after,
            outcome: None,
        });
        self.attribute_to(parsed)
    }

    /// Counts the running statement as `parsed`, and returns its query ID. EXECUTE counts as the
    /// statement that it runs.
    pub fn attribute_to(&mut self, parsed: &Parsed) -> Option<i64> {
        let running = self.running.as_mut()?;
        running.kind = StatementKind::of(&parsed.statement);
        if !running.is_tracked || matches!(parsed.statement, Statement::Execute { .. }) {
            return None;
        }
        let query_id = *parsed.query_id.get_or_init(|| normalize::query_id(&parsed.text));
        running.query_id = Some(query_id);
        let cached = self.entries.get(&query_id).and_then(Weak::upgrade);
        let cached = cached.filter(|entry| !entry.is_removed());
        let entry = cached.unwrap_or_else(|| self.load_entry(query_id, &parsed.text));
        self.running.as_mut()?.entry = Some(entry);
        Some(query_id)
    }

    /// The running statement's query ID, if it is tracked.
    pub fn query_id(&self) -> Option<i64> {
        self.running.as_ref()?.query_id
    }

    fn load_entry(&mut self, query_id: i64, text: &str) -> Arc<Entry> {
        let key = (self.identity.role, self.identity.database_id, query_id);
        let known = lock(&self.monitor.statements).entries.get(&key).cloned();
        let entry = known.unwrap_or_else(|| {
            let query = normalize::text(text, MAX_QUERY_BYTES);
            let description = StatementInfo { query_id, query, ..(*self.identity).clone() };
            lock(&self.monitor.statements).insert(description)
        });
        if self.entries.len() >= MAX_CACHED {
            self.entries.clear();
        }
        self.entries.insert(query_id, Arc::downgrade(&entry));
        entry
    }

    /// Offers the running statement's plan as a sample.
    pub fn note_plan(&self, plan: &Plan) {
        if let Some(Running { entry: Some(entry), started, .. }) = &self.running {
            entry.sample_plan(plan, *started, || self.unix_seconds());
        }
    }

    /// Notes whether the running statement continues a suspended portal.
    pub fn note_resumed(&mut self, resumes: bool) {
        self.running.iter_mut().for_each(|running| running.resumes = resumes);
    }

    /// Notes the rows that the running statement has returned or written.
    pub fn note_rows(&mut self, rows: u64) {
        self.running.iter_mut().for_each(|running| running.rows = rows);
    }

    /// Takes the running statement's row count from its command tag.
    pub fn note_tag(&mut self, tag: &str) {
        let digits = tag.bytes().rev().take_while(u8::is_ascii_digit).count();
        self.note_rows(tag[tag.len() - digits..].parse().unwrap_or(0));
    }

    /// Counts a retry of the running statement.
    pub fn retry_statement(&mut self, error: &SqlError) {
        let Some(running) = &mut self.running else { return };
        running.retries += 1;
        running.outcome = None;
        running.entry.iter().for_each(|entry| entry.count_retry());
        self.count_conflict(error.retry_reason(), true);
    }

    /// Counts the last failure as a retry, because the client will not see it.
    pub fn retry_scope(&mut self) {
        let Some(failure) = self.failure.take() else { return };
        failure.entry.iter().for_each(|entry| entry.count_retry());
        self.count_conflict(failure.reason, true);
    }

    /// Notes the end of a transaction.
    pub fn end_transaction(&mut self, committed: bool) {
        if let Some(running) = &mut self.running {
            running.outcome.get_or_insert(committed);
        } else if let Some(started) = self.transaction_started.take() {
            let duration = self.monitor.env.clock.monotonic().saturating_sub(started);
            self.count_transaction(&mut self.monitor.shard(self.pid), duration, committed);
            self.last_duration = None;
        }
    }

    /// Ends the running statement successfully. `is_idle` says that no transaction is open.
    pub fn succeed(&mut self, is_idle: bool, last: &LastTenant) {
        let entry = self.finish(None, is_idle);
        entry.filter(|_| last.take_read_all()).inspect(|entry| entry.count_all_shards());
    }

    /// Notes an error, which ends the running statement if there is one.
    pub fn fail(&mut self, error: &SqlError, is_idle: bool) {
        let entry = self.finish(Some(error.state), is_idle);
        if self.pid != 0 {
            let state = error.state;
            let reason = error.retry_reason();
            self.failure.get_or_insert(Failure { state, reason, entry });
        }
    }

    /// Notes that the client has its answer. Returns the duration of the statement that has just
    /// ended, if any.
    pub fn set_idle(&mut self) -> Option<Duration> {
        self.count_failure();
        if self.counts_round_trips() {
            self.count_round_trips();
            self.last_entry = Weak::new();
        }
        self.last_duration.take()
    }

    fn finish(&mut self, error: Option<SqlState>, is_idle: bool) -> Option<Arc<Entry>> {
        let running = self.running.take()?;
        let now = self.monitor.env.clock.monotonic();
        let duration = now.saturating_sub(running.started);
        let micros = duration.as_micros() as u64;
        self.last_duration = Some(duration);
        if let (Some(entry), None) = (&running.entry, error) {
            entry.advance(now, || self.unix_seconds());
            entry.record(micros, running.rows, running.resumes);
        }
        if self.counts_round_trips() {
            let entry = running.entry.as_ref().filter(|_| error.is_none());
            self.last_entry = entry.map(Arc::downgrade).unwrap_or_default();
            self.count_round_trips();
        }
        let is_slow = running.log_after.is_some_and(|limit| duration >= limit);
        if is_slow {
            self.log(&running, micros, error);
        }
        let mut shard = self.monitor.shard(self.pid);
        shard.metrics.statements[running.kind as usize].1.record(micros);
        shard.metrics.slow_statements += u64::from(is_slow);
        if running.kind == StatementKind::Select {
            shard.metrics.rows_returned += running.rows;
        }
        self.count(&mut shard, Counter::ActiveMicros, micros);
        if let Some(committed) = running.outcome.or(is_idle.then_some(error.is_none()))
            && let Some(started) = self.transaction_started.take()
        {
            self.count_transaction(&mut shard, now.saturating_sub(started), committed);
        }
        running.entry
    }

    fn log(&self, running: &Running, micros: u64, error: Option<SqlState>) {
        // Operators filter the log by this target.
        tracing::warn!(
            target: "sql_schema::monitoring::recorder",
            duration_ms = micros as f64 / 1_000.0,
            pid = self.pid,
            user = self.identity.user.as_str(),
            database = self.identity.database.as_str(),
            rows = running.rows,
            retries = running.retries,
            sqlstate = error.as_ref().map(|state| state.as_str()),
            statement = &*redact::with_keys_masked(&self.text),
            "slow statement"
        );
    }

    fn count(&self, shard: &mut Shard, counter: Counter, amount: u64) {
        shard.counters.of((self.identity.database_id, 0, 0)).add(counter, amount);
    }

    fn count_transaction(&self, shard: &mut Shard, duration: Duration, committed: bool) {
        shard.metrics.transactions.record(duration.as_micros() as u64);
        shard.metrics.commits += u64::from(committed);
        shard.metrics.rollbacks += u64::from(!committed);
        self.count(shard, if committed { Counter::Commits } else { Counter::Rollbacks }, 1);
    }

    fn count_failure(&mut self) {
        let Some(failure) = self.failure.take() else { return };
        self.monitor.shard(self.pid).metrics.errors[error_class(failure.state)].1 += 1;
        self.count_conflict(failure.reason, false);
        // With that default, the application has asked for a stricter level and expects failures.
        if failure.state == SqlState::SERIALIZATION_FAILURE && !self.is_read_committed {
            self.monitor.count_serialization_failure(&self.identity.user);
        }
    }

    fn count_conflict(&self, reason: Option<RetryReason>, is_retried: bool) {
        let Some(reason) = reason else { return };
        let shard = &mut *self.monitor.shard(self.pid);
        let counts =
            if is_retried { &mut shard.metrics.retries } else { &mut shard.metrics.conflicts };
        counts[reason as usize].1 += 1;
        self.count(shard, Counter::Deadlocks, (reason == RetryReason::Deadlock).into());
    }
}

/// A statement whose client has given up is often the slow one.
impl Drop for Recorder {
    fn drop(&mut self) {
        self.finish(Some(SqlState::QUERY_CANCELED), true);
        self.end_transaction(false);
        self.count_failure();
    }
}
