//! Sessions: connection state and the delivery of statement results.
//!
//! ```text
//!  simple_query ─┐                     ┌─ control (transactions, settings, cursors)
//!  parse, bind,  ├─▶ statement: retry ─┼─ sql-statement (plan, run) ─▶ ResultSink
//!  execute ──────┘                     └─ sql-ddl, copy
//! ```
//!
//! In addition to the transaction rules (T1 to T4 of `sql_statement::context::transaction`):
//!
//! - S1. A session's future may be dropped at any await, on cancellation or disconnect. The session
//!   is then either unchanged or its transaction has failed. The transaction is therefore never
//!   moved out of the session across an await.
//! - S2. Settings, prepared statements and cursors survive an error. Settings roll back with their
//!   transaction.
//! - S3. All client-created state is bounded: statements, portals, buffered rows, savepoints,
//!   settings and plans.
//! - S4. A portal returns the rows as of its creation. They are read ahead before its transaction
//!   writes (`cursor`).

mod admission;
mod as_of;
mod audit;
mod buffer;
mod control;
mod copy_binary;
mod copy_in;
mod copy_lines;
mod copy_out;
mod cursor;
mod defaults;
mod events;
mod explain;
mod extended;
mod fast_path;
mod job;
mod nested_ddl;
mod notify;
mod portal;
mod procedure;
mod reply;
mod retry;
mod root_password;
mod row_buffer;
pub mod spans;
mod statement;
mod transaction_timeout;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sql_auth::redact;
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::function::Generator;
use sql_ddl::SchemaChanger;
use sql_parse::{Parsed, Script};
use sql_schema::activity::{ActivityEntry, ActivityState};
use sql_schema::monitoring::Recorder;
use sql_schema::store::SchemaLocks;
use sql_schema::temporary::TemporarySchema;
use sql_statement::admission::SessionScheduler;
use sql_statement::boxed::pin_in_place;
use sql_statement::context::advisory::SessionAdvisory;
use sql_statement::context::authority::LoginIdentity;
use sql_statement::context::conflict;
use sql_statement::context::sequences::SessionSequences;
use sql_statement::context::transaction::State;
use sql_statement::notify::Listening;
use sql_system::settings::Settings;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interner::{self, Payer};
use sql_values::interrupt::Interrupt;
use sql_values::loaded::{Holder, Scope};
use sql_values::memory::Pool;
use sql_values::types::{Datum, SqlType};
use txn::Mutant;

use copy_in::CopyIn;
use portal::Portal;
use portal::statements::Statements;
use reply::tell;
use retry::{Attempts, RetryState};

pub use control::overview;
pub use copy_in::CopyFormat;
pub use extended::Value;
pub use fast_path::fast_path_query;
pub use job::resume_jobs;
pub use portal::Description;
pub use retry::MAX_SCOPE_ATTEMPTS;
pub use root_password::set_initial_root_password;
pub use sql_exec::sink::{Notice, ResultSink, check_row_size};
pub use sql_schema::activity::{
    Addresses, ClientCertificate, PID_BLOCK, PID_BLOCKS, Remote, TlsInfo,
};
pub use sql_statement::context::authority::{Login, login};
pub use sql_statement::context::sequences::return_reserves;
pub use sql_statement::engine::SqlEngine;
pub use sql_statement::notify::Notification;
pub use sql_system::settings::Keepalive;

/// Cost of parsing and binding a text, relative to scanning it.
const TEXT_WORK: usize = 64;
/// The hint of every 40001.
const RETRY_HINT: &str = "The transaction might succeed if retried. If the application cannot retry, \
    run it at READ COMMITTED: ALTER ROLE ... SET default_transaction_isolation = 'read committed' \
    (or ALTER DATABASE ... SET).";

/// The transaction status in ReadyForQuery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxnStatus {
    /// No transaction is open.
    Idle,
    /// A transaction block is open.
    InBlock,
    /// The transaction block has failed.
    Failed,
}

/// A statement's progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The statement and all following ones have finished.
    Done,
    /// It is a COPY that waits for data.
    CopyIn {
        /// How the data is written.
        format: CopyFormat,
        /// How many columns it has.
        columns: usize,
    },
}

/// How a statement is run.
#[derive(Clone, Copy)]
struct Mode<'a> {
    /// Types of the parameters, as far as they are known.
    types: &'a [SqlType],
    /// Parameter values.
    params: &'a [Datum],
    /// The statement ends an implicit transaction, whose commit is retried with it.
    last: bool,
}

/// A connection's SQL state.
pub struct Session {
    engine: Arc<SqlEngine>,
    connected: LoginIdentity,
    database: String,
    /// The connection ID, or zero.
    number: i32,
    /// The `pg_stat_activity` entry, if the session has a connection ID.
    activity_entry: Option<ActivityEntry>,
    audit: audit::SessionAudit,
    recorder: Box<Recorder>,
    settings: Settings,
    /// The stored defaults could not be read yet.
    lacks_defaults: bool,
    cluster_defaults: defaults::ClusterDefaults,
    /// The transaction's entries for the event log.
    events: Vec<events::PendingEvent>,
    scheduler: SessionScheduler,
    /// The statement is committing a transaction other than the session's.
    commits_apart: bool,
    sequences: SessionSequences,
    generator: Generator,
    advisory: SessionAdvisory,
    listening: Listening,
    /// The temporary schema, created on first use.
    temporary: Option<TemporarySchema>,
    state: State,
    schema_locks: SchemaLocks,
    statements: Statements,
    portals: BTreeMap<String, Box<Portal>>,
    /// Statements of a simple query that are still to come.
    queue: Script,
    copy: Option<CopyIn>,
    /// The running simple query has several statements and forms an implicit block.
    in_text: bool,
    /// Stops the present statement.
    interrupt: Interrupt,
    /// The memory of the state that outlives a statement (M8 of `sql_values::memory`).
    memory: Pool,
    /// Owns the types that the transaction and the cursors use.
    types: Holder,
    /// When the present statement began.
    statement_time: i64,
    transaction_timer: transaction_timeout::TransactionTimer,
    /// The present statement changes the schema.
    changing: bool,
    /// The running statement is its own transaction despite being in a block. Its failure fails the
    /// block.
    has_left_block: bool,
    /// The transaction has made or dropped schemas.
    has_changed_schemas: bool,
    /// The statement has finished and is waiting for its advisory lock releases to take effect.
    settling: bool,
    retry: RetryState,
    /// Set once the running CALL or DO has ended a transaction.
    procedure: Option<Box<procedure::Resumption>>,
    nested_ddl: nested_ddl::NestedDdl,
    /// Number of statements in the running simple query.
    text_len: usize,
    /// Set if the session executes a schedule's statement.
    fence: Option<job::scheduled::Fence>,
}

impl Session {
    /// Creates a session for the bootstrap role under the name `user`, with the startup settings.
    pub fn new(
        engine: Arc<SqlEngine>,
        user: &str,
        database: &str,
        startup: &[(String, String)],
    ) -> SqlResult<Session> {
        let memory = engine.memory.session();
        let settings = Settings::new(user, startup)?.charged_to(&memory);
        let statement_time = engine.now();
        let scheduler = SessionScheduler::new(&engine.admission);
        let interrupt = Interrupt::new(scheduler.clone());
        let audit_log = audit::SessionLog::new(&engine);
        Ok(Session {
            recorder: Box::new(Recorder::new(
                engine.monitor.clone(),
                user,
                (engine.database, database),
            )),
            advisory: SessionAdvisory::new(engine.database, &memory),
            listening: Listening::new(engine.database, &memory),
            statements: Statements::new(&memory),
            memory,
            engine,
            interrupt,
            connected: LoginIdentity::first(user),
            database: database.to_owned(),
            number: 0,
            activity_entry: None,
            settings,
            lacks_defaults: false,
            cluster_defaults: defaults::ClusterDefaults::default(),
            events: Vec::new(),
            scheduler,
            commits_apart: false,
            audit: audit::SessionAudit::new(audit_log.clone()),
            sequences: SessionSequences::default(),
            generator: Generator::default(),
            temporary: None,
            state: State::Idle,
            schema_locks: SchemaLocks::default(),
            portals: BTreeMap::new(),
            queue: Script::empty(),
            copy: None,
            in_text: false,
            types: Holder::default(),
            statement_time,
            transaction_timer: transaction_timeout::TransactionTimer::default(),
            changing: false,
            has_left_block: false,
            has_changed_schemas: false,
            settling: false,
            retry: RetryState::default(),
            procedure: None,
            nested_ddl: nested_ddl::NestedDdl::new(audit_log),
            text_len: 0,
            fence: None,
        })
    }

    /// Sets the login role.
    pub fn of_role(mut self, login: Login) -> Session {
        self.connected.set_role(login);
        self.recorder.set_role(self.connected.role());
        self.settings.know_superuser(login.is_superuser);
        self.activity_entry
            .iter()
            .for_each(|activity_entry| activity_entry.set_role(self.connected.role()));
        self
    }

    /// Sets the connection ID and registers the session's activity.
    pub fn with_number(mut self, number: u32) -> Session {
        self.number = i32::try_from(number).unwrap_or(0);
        self.recorder.connect(self.number);
        let activity_entry = self.engine.activities.enter(
            self.number,
            self.connected.name(),
            (self.engine.database, self.database.as_str().into()),
            self.engine.now(),
        );
        activity_entry.set_role(self.connected.role());
        self.activity_entry = Some(activity_entry);
        self
    }

    /// Sets the handle with which other sessions cancel or terminate this one.
    pub fn reached_by(&mut self, connection: Arc<dyn Remote>) {
        self.activity_entry
            .iter()
            .for_each(|activity_entry| activity_entry.set_connection(connection.clone()));
    }

    /// Records the start of a statement.
    fn note_statement(&mut self, parsed: &Parsed) {
        self.statement_time = self.engine.now();
        self.settling = false;
        self.advisory.release_notices();
        let present = self.settings.present();
        let query_id =
            self.recorder.begin(parsed, present.tracks_statements, present.log_min_duration);
        self.show_active(&parsed.text, query_id);
    }

    /// Shows a statement in `pg_stat_activity`.
    fn show_active(&self, text: &str, query_id: Option<i64>) {
        if let Some(activity_entry) = &self.activity_entry {
            activity_entry.begin(
                self.statement_time,
                text,
                query_id,
                &self.settings.present().application,
            );
        }
    }

    /// Records that the session is waiting for its client.
    pub fn note_rest(&mut self) {
        self.scheduler.end();
        self.release_types();
        self.advisory.release_notices();
        let Some(activity_entry) = &self.activity_entry else { return };
        let doing = match self.status() {
            TxnStatus::Idle => ActivityState::Nothing,
            TxnStatus::InBlock => ActivityState::Block,
            TxnStatus::Failed => ActivityState::FailedBlock,
        };
        // The statement's duration saves a reading of the node's shared clock.
        let ended = self.recorder.rest().map(|took| self.statement_time + took.as_micros() as i64);
        activity_entry.rest(ended.unwrap_or_else(|| self.engine.now()), doing);
    }

    /// Returns a handle with which other tasks cancel the running statement or check whether it is
    /// committing. The holder must clear stale requests before the next call.
    pub fn interrupt(&self) -> Interrupt {
        self.interrupt.clone()
    }

    /// Returns the settings reported at connection start.
    pub fn parameters(&self) -> Vec<(String, String)> {
        self.settings.reported()
    }

    /// Returns the status for ReadyForQuery.
    pub fn status(&self) -> TxnStatus {
        match &self.state {
            State::Open(open) if open.explicit => TxnStatus::InBlock,
            State::Failed(_) => TxnStatus::Failed,
            State::Open(_) | State::Idle => TxnStatus::Idle,
        }
    }

    /// Returns the idle time after which the connection ends, if a limit applies.
    pub fn idle_limit(&self) -> Option<Duration> {
        if self.status() == TxnStatus::Idle {
            return self.settings.present().idle_session_timeout;
        }
        let limit = self.settings.present().idle_in_transaction_timeout;
        match self.state {
            // The transaction has been rolled back, and holds nothing.
            State::Failed(None) => limit,
            _ => self.within_transaction_timeout(limit),
        }
    }

    /// Returns the `client_encoding`.
    pub fn encoding(&self) -> sql_values::encoding::Encoding {
        self.settings.present().encoding
    }

    /// The TCP options that the session's settings ask for.
    pub fn keepalive(&self) -> Keepalive {
        self.settings.present().keepalive
    }

    /// Returns the error that must terminate the connection, if any.
    pub fn must_end(&self) -> Option<SqlError> {
        let evicted = || self.engine.presence.as_ref()?.lost();
        let lost = self.advisory.lost().or_else(evicted).or_else(|| self.listening.lost());
        lost.or_else(|| self.transaction_timeout_error())
    }

    /// Returns the context for formatting and parsing values.
    pub fn text_format(&self) -> sql_values::types::TextFormat {
        let present = self.settings.present();
        let format = sql_values::types::TextFormat::new(&present.time_zone, self.statement_time);
        format.with_style(present.style)
    }

    /// Runs a simple query, by default in one implicit transaction. Stops at the first error.
    #[txn::boxed]
    pub async fn simple_query(&mut self, text: &str, sink: &mut dyn ResultSink) -> SqlResult<Step> {
        self.queue = Script::empty();
        self.report_cluster_defaults(sink)?;
        // As in PostgreSQL, a simple query ends the unnamed statement and portal.
        self.statements.remove("");
        self.portals.remove("");
        self.release_types();
        match self.engine.shared_script(text).map_or_else(|| self.script(text), Ok) {
            Ok(script) if script.is_empty() => {
                sink.empty()?;
                return Ok(Step::Done);
            }
            Ok(script) => {
                self.in_text = script.len() > 1;
                self.queue = script;
            }
            Err(error) => return Err(self.failed(error)),
        }
        self.text_len = self.queue.len();
        self.retry.scope = None;
        for attempt in 1.. {
            let error = match self.run_queue(sink).await {
                Ok(step) => return Ok(step),
                Err(error) => error,
            };
            let Some(before) = self.retry_position(&error, attempt, sink) else {
                return Err(error);
            };
            sink.take_back();
            self.retry_scope(attempt, sink).await?;
            self.queue = self.script(text)?;
            self.queue.by_ref().take(before).for_each(drop);
        }
        Ok(Step::Done)
    }

    /// Parses `text`. The syntax trees count against node memory, not the statement limit.
    fn script(&self, text: &str) -> SqlResult<Script> {
        self.foresee_long(text)?;
        if text.contains("\\'") && self.settings.get("backslash_quote").as_deref() == Some("off") {
            sql_parse::forbid_backslash_quote(text)?;
        }
        Script::read(text, &self.engine.memory.statement(usize::MAX))
            .map_err(|error| redact::error(error, text))
    }

    /// Accounts for parsing and binding in advance. They cannot be interrupted, but other sessions
    /// keep running.
    fn foresee_long(&self, text: &str) -> SqlResult<()> {
        self.interrupt.spend_bytes(text.len().saturating_mul(TEXT_WORK))
    }

    pub(super) async fn run_queue(&mut self, sink: &mut dyn ResultSink) -> SqlResult<Step> {
        loop {
            let goes_on = || self.engine.env.mutation(Mutant::CommittedRunAgain);
            if matches!(self.state, State::Idle) && !(self.retry.scope.is_some() && goes_on()) {
                self.retry.scope = self.new_retry_scope(self.text_len - self.queue.len());
                sink.mark();
            }
            let Some(parsed) = self.queue.next() else {
                // Its memory is still in this core's cache now.
                self.queue = Script::empty();
                return Ok(Step::Done);
            };
            let mode = Mode { types: &[], params: &[], last: self.queue.is_empty() };
            let step = match &parsed {
                Ok(parsed) => self.timed(parsed, mode, sink).await,
                Err(error) => Err(error.clone()),
            };
            match step {
                Ok(Step::Done) => {}
                Ok(waiting) => return Ok(waiting),
                Err(error) => {
                    self.queue = Script::empty();
                    return Err(self.failed(error));
                }
            }
        }
    }

    /// Returns the account and owner of the type definitions that the session loads. Every entry
    /// point that can bind or run a statement must charge it.
    fn payer(&self) -> Scope {
        self.types.scope(payer_of(self.connected.role()))
    }

    /// Gives up the types of earlier transactions. Call it only between the client's requests.
    fn release_types(&self) {
        if matches!(self.state, State::Idle) && self.portals.is_empty() {
            self.types.release();
        }
    }

    /// Gives the sink the settings for a statement's output.
    fn configure(&self, sink: &mut dyn ResultSink) {
        sink.text_style(self.settings.present().style);
        sink.row_limit(self.engine.memory.row_limit());
    }

    /// Starts `statement_timeout`. The caller bounds waits; CPU-bound code polls the deadline.
    fn start_timer(&mut self) -> Option<Duration> {
        self.start_transaction_timer();
        let limit = self.within_transaction_timeout(self.settings.present().statement_timeout);
        self.interrupt.set_timeout(limit);
        limit
    }

    /// Runs a statement within `statement_timeout`.
    async fn timed(
        &mut self,
        parsed: &Parsed,
        mode: Mode<'_>,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<Step> {
        let payer = self.payer();
        let Some(limit) = self.start_timer() else {
            let mut run = pin_in_place(|| self.run_statement(parsed, mode, sink));
            return payer.charge(run.as_mut()).await;
        };
        let clock = self.engine.env.clock.clone();
        let mut run = pin_in_place(|| self.run_statement(parsed, mode, sink));
        let result = clock.timeout(limit, payer.charge(run.as_mut())).await;
        drop(run);
        match result {
            Some(Ok(Step::Done)) => {
                self.interrupt.set_timeout(None);
                Ok(Step::Done)
            }
            // The timeout also covers COPY data.
            Some(result) => result,
            None if std::mem::take(&mut self.settling) => {
                self.interrupt.set_timeout(None);
                Ok(Step::Done)
            }
            None if self.is_committing() => Err(unknown_outcome()),
            None => Err(SqlError::new(
                SqlState::QUERY_CANCELED,
                "canceling statement due to statement timeout",
            )),
        }
    }

    /// Returns whether a test has enabled this deliberate bug. Always false in production.
    pub fn mutation(&self, mutant: Mutant) -> bool {
        self.engine.env.mutation(mutant)
    }

    fn is_committing(&self) -> bool {
        self.commits_apart || matches!(&self.state, State::Open(open) if open.is_committing())
    }

    /// Waits for advisory lock releases to take effect before acknowledging the statement.
    async fn settle_locks(&mut self) {
        if self.advisory.has_changed_session() {
            self.forbid_scope_retry();
        }
        self.settling = true;
        self.advisory.settled(&self.engine.env.clock).await;
        self.settling = false;
    }

    /// Handles an error: rolls back an implicit transaction or marks a block as failed (T2 and
    /// T4 of `sql_statement::context::transaction`).
    fn failed(&mut self, error: SqlError) -> SqlError {
        let error = self.with_transaction_timeout(error);
        let error = self.with_conflict(redact::error(error, ""));
        if interner::is_full(&error) {
            self.engine.forget_typed_plans(&|_| true);
        }
        self.audit.failed(&error);
        self.procedure = None;
        nested_ddl::adopt_temporary(self);
        self.commits_apart = false;
        self.interrupt.set_timeout(None);
        self.settling = false;
        self.copy = None;
        match std::mem::take(&mut self.state) {
            State::Open(open) if open.explicit && !open.is_ending() => {
                let mut open = open;
                let dead = error.asks_for_another_attempt();
                let savepoint = open.depth().checked_sub(1).filter(|_| !dead);
                if dead || open.give_back() {
                    self.schema_locks.clear();
                    open.catalog.set_schema_locks(&self.schema_locks);
                } else {
                    open.release_denied(&error, &mut self.schema_locks);
                }
                self.advisory.roll_back(savepoint);
                self.state = State::Failed((!dead).then_some(open));
            }
            State::Failed(open) => self.state = State::Failed(open),
            State::Open(_) | State::Idle => {
                self.end_transaction(false);
            }
        }
        if std::mem::take(&mut self.has_left_block) {
            self.state = State::Failed(None);
        }
        if self.statements.settle() || self.advisory.has_changed_session() {
            self.forbid_scope_retry();
        }
        self.advisory.settle();
        self.recorder.set_isolation(self.settings.present().modes.isolation);
        self.recorder.fail(&error, matches!(self.state, State::Idle));
        match error.state {
            SqlState::SERIALIZATION_FAILURE => error.hint(RETRY_HINT),
            _ => error,
        }
    }

    /// Names the table and key of a serialization failure, while the transaction still knows them.
    fn with_conflict(&self, error: SqlError) -> SqlError {
        let State::Open(open) = &self.state else { return error };
        conflict::describe(error, &open.catalog, &self.connected, self.settings.present())
    }

    /// Resets transaction-scoped state. Returns the parameter changes to report.
    fn end_transaction(&mut self, committed: bool) -> Vec<(String, String)> {
        self.audit.end_transaction(committed);
        self.recorder.end_transaction(committed);
        events::end_transaction(self, committed);
        self.state = State::Idle;
        self.schema_locks.clear();
        self.advisory.roll_back(None);
        self.listening.end(committed);
        self.end_cursors(committed);
        if std::mem::take(&mut self.has_changed_schemas) {
            self.settings.set_schema_of_user(None);
        }
        self.settings.end_transaction(committed)
    }

    /// Commits the open transaction. The session is idle afterwards, even on failure.
    async fn commit(&mut self, sink: &mut dyn ResultSink) -> SqlResult<()> {
        let State::Open(open) = &mut self.state else { return Ok(()) };
        open.begin_end();
        let commits = self.interrupt.commits();
        let prepared = match open.constraints.are_waiting() {
            true => {
                Box::pin(self.check_deferred()).await.and_then(|()| self.apply_call_effects(sink))
            }
            false => Ok(()),
        };
        let prepared = match prepared {
            Ok(()) => self.read_held().await,
            failed => failed,
        };
        let prepared = match prepared {
            Ok(()) => self.apply_loads(true).await,
            failed => failed,
        };
        let prepared = match prepared {
            Ok(()) => self.end_temporary().await,
            failed => failed,
        };
        let prepared = match prepared {
            Ok(()) => self.prepare_notes().await,
            failed => failed,
        };
        let prepared = match (prepared, self.fence) {
            (Ok(()), Some(fence)) => Box::pin(fence.mark(self)).await,
            (prepared, _) => prepared,
        };
        if let Err(error) = prepared {
            let error = self.with_conflict(error);
            self.roll_back(sink)?;
            return Err(error);
        }
        nested_ddl::log_changes(self);
        let State::Open(open) = &mut self.state else { return Ok(()) };
        self.advisory.bind(&mut open.txn, true);
        open.txn.set_commit_wait(self.settings.present().commit_wait);
        // If the commit fails, dropping these cancels the jobs in case it applied after all.
        let jobs = job::PendingJob::all(&self.engine, &mut open.jobs);
        self.audit.may_have_committed = true;
        let span = spans::commit();
        let result = open.commit().await;
        drop(span);
        self.audit.may_have_committed = result
            .as_ref()
            .is_err_and(|error| error.state == SqlState::STATEMENT_COMPLETION_UNKNOWN);
        drop(commits);
        if let Ok(ts) = &result {
            self.retry.commits += 1;
            if open.catalog.is_changing() {
                let catalog = &open.catalog;
                self.engine.forget_typed_plans(&|plan| {
                    plan.tables.iter().any(|(id, _)| catalog.is_changed(*id))
                });
            }
            self.listening.committed(*ts, &open.notes);
        }
        let result = result.map_err(|error| self.with_conflict(error));
        // Keep the schema locks for a retry. Without a retry, `failed` releases them.
        let again = result.as_ref().is_err_and(SqlError::asks_for_another_attempt);
        let schema_locks = again.then(|| std::mem::take(&mut self.schema_locks));
        let changes = self.end_transaction(result.is_ok());
        self.schema_locks = schema_locks.unwrap_or_default();
        tell(sink, &changes)?;
        result?;
        self.tell_notices(sink)?;
        for job in jobs {
            Box::pin(job.committed()).await?;
        }
        Ok(())
    }

    /// Checks deferred constraints. At READ COMMITTED this acts as a statement, with a new snapshot
    /// and its own retries.
    async fn check_deferred(&mut self) -> SqlResult<()> {
        let waiting = match &mut self.state {
            State::Open(open) if open.is_read_committed() => {
                let waiting = open.constraints.clone();
                open.begin_statement().await?;
                waiting
            }
            _ => return self.statement_context()?.settle_all().await,
        };
        let mut attempts = Attempts::new(self);
        loop {
            let Err(error) = self.statement_context()?.settle_all().await else { break };
            let State::Open(open) = &mut self.state else { return Err(error) };
            if !attempts.may_repeat_step(open, &error) {
                return Err(error);
            }
            open.constraints = waiting.clone();
            open.repeat_statement().await?;
            attempts.back_off(&self.engine.env).await;
        }
        if let State::Open(open) = &mut self.state {
            open.end_statement();
        }
        Ok(())
    }

    /// Runs the ON COMMIT actions of temporary tables.
    async fn end_temporary(&mut self) -> SqlResult<()> {
        match &self.state {
            State::Open(open) if !open.temporary.is_empty() => {
                Box::pin(sql_ddl::end_temporary(&mut SchemaChanger::new(
                    &mut self.statement_context()?,
                )))
                .await?;
                self.settings.note_shadows();
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Creates the session's temporary schema if needed.
    async fn ensure_temporary(&mut self) -> SqlResult<()> {
        if self.temporary.as_ref().is_some_and(TemporarySchema::is_alive) {
            return Ok(());
        }
        let oid = self.statement_context()?.open.catalog.allocate(1).await?;
        let schema =
            TemporarySchema::create(&self.engine.leases, self.engine.database, oid).await?;
        self.settings.set_temporary(Some(schema.name().clone()));
        self.temporary = Some(schema);
        Ok(())
    }

    fn roll_back(&mut self, sink: &mut dyn ResultSink) -> SqlResult<()> {
        if let State::Open(open) | State::Failed(Some(open)) = &mut self.state {
            open.txn.rollback();
        }
        let changes = self.end_transaction(false);
        tell(sink, &changes)
    }

    /// Commits an implicit transaction. Large or rarely used futures are boxed, here and elsewhere,
    /// because a future is as large as its largest state and is copied when moved.
    async fn finish_implicit(&mut self, sink: &mut dyn ResultSink) -> SqlResult<()> {
        match &self.state {
            State::Open(open) if !open.explicit => pin_in_place(|| self.commit(sink)).await,
            _ => Ok(()),
        }
    }

    /// Cleans up after a cancel request dropped the last call's future. Returns the error to
    /// report.
    pub fn cancelled(&mut self) -> SqlError {
        self.queue = Script::empty();
        let text = "canceling statement due to user request";
        let is_certain = self.engine.env.mutation(Mutant::CancelledTakenForUndone);
        // A commit that preceded the wait for lock releases stands.
        let is_committed = self.settling && matches!(self.state, State::Idle);
        let error = match (self.is_committing() || is_committed) && !is_certain {
            true => unknown_outcome(),
            false => SqlError::new(SqlState::QUERY_CANCELED, text),
        };
        self.failed(error)
    }

    /// Rolls back and releases all resources after a disconnect.
    pub fn close(&mut self) {
        self.scheduler.end();
        self.end_transaction(false);
        self.advisory.close();
        self.listening = Listening::new(self.engine.database, &self.memory);
        self.temporary = None;
        self.activity_entry = None;
        self.portals.clear();
        self.statements.clear();
        self.types.release();
        self.queue = Script::empty();
        self.copy = None;
    }
}

fn payer_of(role: u32) -> Payer {
    if role == BOOTSTRAP_ROLE { Payer::Node } else { Payer::Role(role) }
}

fn unknown_outcome() -> SqlError {
    SqlError::new(
        SqlState::STATEMENT_COMPLETION_UNKNOWN,
        "the statement was cancelled while it was being committed: its outcome is unknown",
    )
}
