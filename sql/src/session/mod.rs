//! Sessions: connection state and the delivery of statement results.
//!
//! ```text
//!  simple_query ─┐                     ┌─ control (transactions, settings, cursors)
//!  parse, bind,  ├─▶ statement: retry ─┼─ sql-statement (plan, run) ─▶ ResultSink
//!  execute ──────┘                     └─ sql-ddl, copy
//! ```
//!
//! In addition to the transaction rules (TRANSACTION-1 to TRANSACTION-4):
//!
//! - SQL-SESSION-1. A session's future may be dropped at any await, on cancellation or disconnect.
//!   The session is then either unchanged or its transaction has failed. The transaction is
//!   therefore never moved out of the session across an await.
//! - SQL-SESSION-2. Settings, prepared statements and cursors survive an error. Settings roll back
//!   with their transaction.
//! - SQL-SESSION-3. All client-created state is bounded: statements, portals, buffered rows,
//!   savepoints, settings and plans.
//! - SQL-SESSION-4. A portal returns the rows as of its creation. They are read ahead before its
//!   transaction writes (`cursor`).

mod admission;
pub mod as_of;
mod audit;
mod autocommit;
mod buffer;
mod callbacks;
mod client;
mod commit;
mod context;
mod control;
mod copy_binary;
mod copy_in;
pub mod copy_lines;
mod copy_out;
mod cursor;
mod defaults;
mod event_triggers;
mod events;
mod explain;
mod extended;
mod fast_path;
mod faults;
mod horizon;
mod hosting;
mod job;
mod locating;
mod moving;
mod nested_ddl;
mod notify;
mod optimistic;
mod payer;
mod portal;
mod procedure;
mod replay;
mod replication;
mod reply;
mod retry;
mod root_password;
mod row_buffer;
mod shares;
mod simple;
pub mod spans;
mod statement;
mod timeout;
mod transaction_timeout;
mod user_schema;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog_store::store::SchemaLocks;
use sql_catalog_store::temporary::TemporarySchema;
use sql_monitoring::Recorder;
use sql_monitoring::activity::ActivityState;
use sql_parse::Parsed;
use sql_settings::settings::Settings;
use sql_statement::admission::SessionScheduler;
use sql_statement::boxed::pin_in_place;
use sql_statement::context::SessionResources;
use sql_statement::context::execute::autocommit::BlankState;
use sql_statement::context::roles::authority::LoginIdentity;
use sql_statement::context::spare::SpareTxn;
use sql_statement::context::transaction::State;
use sql_statement::notify::Listening;
use sql_values::accounts::Payer;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::loaded::Holder;
use sql_values::memory::Pool;
use sql_values::types::{Datum, SqlType};
use txn::Mutant;

use client::Client;
use copy_in::CopyIn;
use portal::Portals;
use portal::statements::Statements;
use retry::RetryState;
use simple::SimpleQuery;

pub use control::overview;
pub use copy_in::CopyFormat;
pub use extended::Value;
pub use fast_path::fast_path_query;
pub use faults::FaultSequences;
pub use hosting::{Ending, Gateway, Report};
pub use job::resume_jobs;
pub use locating::Placement;
pub use moving::Peer;
pub use portal::Description;
pub use replay::Replaying;
pub use replication::{SlotStatus, StandbyStatus, StreamMessage, slot_statuses};
pub use retry::MAX_SCOPE_ATTEMPTS;
pub use root_password::set_initial_root_password;
pub use sql_exec::sink::{Notice, ResultSink, always_ready, check_row_size};
pub use sql_monitoring::activity::{
    Addresses, ClientCertificate, PID_BLOCK, PID_BLOCKS, Remote, TlsInfo,
};
pub use sql_settings::settings::Keepalive;
pub use sql_statement::context::callback;
pub use sql_statement::context::forwarding::{
    Changes, Destination, Draws, Holdings, Identity, Layouts,
};
pub use sql_statement::context::roles::authority::{Login, login};
pub use sql_statement::context::sequences::return_reserves;
pub use sql_statement::engine::SqlEngine;
pub use sql_statement::notify::Notification;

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
    /// It is a START_REPLICATION, whose messages come from [`Session::stream_next`].
    CopyBoth,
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

/// The state of the running statement, across its attempts.
#[derive(Default)]
struct RunningStatement {
    /// When it began, in microseconds since 2000.
    started: i64,
    changes_schema: bool,
    /// It is a whole transaction that Bind has left to Execute.
    is_lone_query: bool,
    /// The cached plan of a simple query that is a whole transaction.
    lone_plan: Option<Arc<sql_plan::Plan>>,
    /// It is committing a transaction other than the session's.
    commits_apart: bool,
    /// It is its own transaction despite being in a block. Its failure fails the block.
    has_left_block: bool,
    /// It has finished, and is waiting for its advisory lock releases to take effect.
    awaits_unlock: bool,
    /// The lock releases that its failure has started: of rows, and of advisory locks.
    row_release: Option<txn::db::Released>,
    advisory_releases: Vec<txn::db::Released>,
    /// The part of `statement_timeout` that parsing its text has used.
    parse_time: Duration,
    /// The part of it that the batch has used on a lost host.
    lost_time: Duration,
    /// Set while the client has output from a lost host that the repeated batch has yet to give again.
    is_unverified: Option<Arc<AtomicBool>>,
    /// Set once a CALL or DO has ended a transaction.
    procedure: Option<Box<procedure::Resumption>>,
}

/// A connection's SQL state.
pub struct Session {
    engine: Arc<SqlEngine>,
    client: Client,
    audit: audit::SessionAudit,
    recorder: Box<Recorder>,
    events: events::PendingEvents,
    settings: Settings,
    defaults: defaults::Defaults,
    scheduler: SessionScheduler,
    resources: SessionResources,
    /// The temporary schema, created on first use.
    temporary: Option<TemporarySchema>,
    state: State,
    spare: SpareTxn,
    blank: BlankState,
    schema_locks: SchemaLocks,
    /// The transaction has made or dropped schemas.
    has_changed_schemas: bool,
    transaction_timer: transaction_timeout::TransactionTimer,
    statements: Statements,
    portals: Portals,
    query: SimpleQuery,
    copy: Option<CopyIn>,
    /// Stops the running statement.
    interrupt: Interrupt,
    /// The memory of the state that outlives a statement (MEMORY-8).
    memory: Pool,
    /// Owns the types that the transaction and the cursors use.
    types: Holder,
    retry: RetryState,
    survey: locating::Survey,
    guesses: locating::Guesses,
    /// Set if the client is connected to another node.
    hosting: Option<Box<hosting::Hosting>>,
    horizon: horizon::HorizonChoice,
    /// The block that failed last had no savepoint.
    failed_without_savepoint: bool,
    /// Set for a client of a node that allows fault injection.
    faults: Option<Box<faults::SessionFaults>>,
    running: RunningStatement,
    nested_ddl: nested_ddl::NestedDdl,
    slots: replication::SessionSlots,
    /// Set for a replication connection.
    replication: Option<Box<replication::Connection>>,
    /// Set if the session executes a schedule's statement.
    run_identity: Option<job::scheduled::RunIdentity>,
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
        let settings =
            Settings::new(user, startup)?.in_locale(&engine.locale()).charged_to(&memory);
        let started = engine.now();
        let scheduler = SessionScheduler::new(&engine.admission, engine.database);
        let interrupt = Interrupt::new(scheduler.clone());
        let audit_log = audit::SessionLog::new(&engine);
        let settings = settings.on_node(engine.db.settings());
        Ok(Session {
            recorder: Box::new(Recorder::new(
                engine.monitor.clone(),
                user,
                (engine.database, database),
            )),
            resources: SessionResources::new(engine.database, &memory),
            statements: Statements::new(&memory),
            memory,
            engine,
            interrupt,
            client: Client {
                login: LoginIdentity::first(user),
                database: database.to_owned(),
                connection_id: 0,
                activity: None,
            },
            settings,
            defaults: defaults::Defaults::default(),
            events: events::PendingEvents::default(),
            scheduler,
            audit: audit::SessionAudit::new(audit_log.clone()),
            temporary: None,
            state: State::Idle,
            spare: SpareTxn::default(),
            blank: BlankState::default(),
            schema_locks: SchemaLocks::default(),
            has_changed_schemas: false,
            transaction_timer: transaction_timeout::TransactionTimer::default(),
            portals: Portals::default(),
            query: SimpleQuery::none(),
            copy: None,
            types: Holder::default(),
            retry: RetryState::default(),
            survey: locating::Survey::default(),
            guesses: locating::Guesses::default(),
            hosting: None,
            horizon: horizon::HorizonChoice::default(),
            failed_without_savepoint: false,
            faults: None,
            running: RunningStatement { started, ..RunningStatement::default() },
            slots: replication::SessionSlots::new(audit_log.clone()),
            nested_ddl: nested_ddl::NestedDdl::new(audit_log),
            replication: None,
            run_identity: None,
        })
    }

    /// Sets the login role.
    pub fn of_role(mut self, login: Login) -> Session {
        self.client.login.set_role(login);
        shares::charge_login_role(&mut self);
        self.recorder.set_role(self.client.login.role());
        self.settings.know_superuser(login.is_superuser);
        self.client.activity.iter().for_each(|entry| entry.set_role(self.client.login.role()));
        self
    }

    /// Sets the connection ID and registers the session's activity.
    pub fn with_connection_id(mut self, connection_id: u32) -> Session {
        self.client.connection_id = i32::try_from(connection_id).unwrap_or(0);
        self.recorder.connect(self.client.connection_id);
        let entry = self.engine.activities.register(
            (self.client.connection_id, false),
            self.client.login.name(),
            (self.engine.database, self.client.database.as_str().into()),
            self.engine.now(),
        );
        entry.set_role(self.client.login.role());
        self.client.activity = Some(entry);
        self
    }

    /// Sets the handle with which other sessions cancel or terminate this one.
    pub fn set_remote(&mut self, connection: Arc<dyn Remote>) {
        self.client.activity.iter().for_each(|entry| entry.set_connection(connection.clone()));
    }

    /// Records the start of a statement.
    fn record_start(&mut self, parsed: &Parsed) {
        self.running.started = self.resources.start_time(self.engine.now());
        self.running.awaits_unlock = false;
        self.resources.advisory.release_notices();
        self.recorder.count_tenant(&self.resources.tenant);
        let present = self.settings.present();
        let query_id =
            self.recorder.begin(parsed, present.tracks_statements, present.log_min_duration);
        self.show_active(&parsed.text, query_id);
    }

    /// Shows a statement in `pg_stat_activity`.
    fn show_active(&self, text: &str, query_id: Option<i64>) {
        if let Some(entry) = &self.client.activity {
            entry.begin(self.running.started, text, query_id, &self.settings.present().application);
        }
    }

    /// Records that the session is waiting for its client.
    pub fn set_idle(&mut self) {
        self.scheduler.end();
        self.running.lost_time = Duration::ZERO;
        self.release_types();
        self.resources.advisory.release_notices();
        self.recorder.count_tenant(&self.resources.tenant);
        let Some(entry) = &self.client.activity else { return };
        let state = match self.status() {
            TxnStatus::Idle => ActivityState::Idle,
            TxnStatus::InBlock => ActivityState::InTransaction,
            TxnStatus::Failed => ActivityState::InFailedTransaction,
        };
        // The statement's duration saves a reading of the node's shared clock.
        let ended =
            self.recorder.set_idle().map(|took| self.running.started + took.as_micros() as i64);
        entry.set_idle(ended.unwrap_or_else(|| self.engine.now()), state);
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
    pub fn fatal_error(&self) -> Option<SqlError> {
        self.lost_state().or_else(|| self.transaction_timeout_error())
    }

    /// Like [`Session::fatal_error`], for the state that a gateway holds while a host runs the session.
    pub fn lost_state(&self) -> Option<SqlError> {
        let evicted = || self.engine.presence.as_ref()?.lost();
        self.resources.advisory.lost().or_else(evicted).or_else(|| self.resources.listening.lost())
    }

    /// Returns the context for formatting and parsing values.
    pub fn text_format(&self) -> sql_values::types::TextFormat {
        let present = self.settings.present();
        let format = sql_values::types::TextFormat::new(&present.time_zone, self.running.started);
        format.with_style(present.style)
    }

    /// Returns the session's accounts. Every entry point that can bind or run a statement must
    /// charge them.
    fn payer(&self) -> payer::SessionPayer {
        let types = self.types.scope(payer_of(self.client.login.role()));
        payer::SessionPayer {
            types,
            round_trips: self.recorder.meter(),
            work: self.recorder.timer(),
            interrupt: self.interrupt.clone(),
        }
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
        let used = std::mem::take(&mut self.running.parse_time) + self.running.lost_time;
        let left = self.settings.present().statement_timeout.map(|it| it.saturating_sub(used));
        let limit = self.within_transaction_timeout(left);
        self.interrupt.set_timeout(limit);
        limit
    }

    /// Parses text of a simple query. The time counts towards the next statement's timeout.
    fn timed_parse<T>(&mut self, parse: impl FnOnce(&mut Self) -> T) -> T {
        let limit = self.settings.present().statement_timeout;
        let began = limit.map(|_| self.engine.env.clock.monotonic());
        self.interrupt.set_timeout(limit);
        let parsed = sql_parse::cancel::within(self.interrupt.clone(), || parse(self));
        self.interrupt.set_timeout(None);
        let took = began.map(|began| self.engine.env.clock.monotonic().saturating_sub(began));
        self.running.parse_time = took.unwrap_or_default();
        parsed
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
        let interrupt = self.interrupt.clone();
        let mut run = pin_in_place(|| self.run_statement(parsed, mode, sink));
        let result = timeout::within(&clock, &interrupt, limit, payer.charge(run.as_mut())).await;
        drop(run);
        match result {
            Some(Ok(Step::Done)) => {
                self.interrupt.set_timeout(None);
                Ok(Step::Done)
            }
            // The timeout also covers COPY data.
            Some(result) => result,
            None if std::mem::take(&mut self.running.awaits_unlock) => {
                self.interrupt.set_timeout(None);
                Ok(Step::Done)
            }
            None => {
                if self.withholds_result() && sink.can_discard() {
                    sink.discard();
                }
                Err(self.timed_out())
            }
        }
    }

    fn timed_out(&self) -> SqlError {
        if self.is_committing() { unknown_outcome() } else { reply::statement_timeout() }
    }

    /// Returns whether a test has enabled this deliberate bug. Always false in production.
    pub fn mutation(&self, mutant: Mutant) -> bool {
        self.engine.env.mutation(mutant)
    }

    fn is_committing(&self) -> bool {
        self.running.commits_apart
            || matches!(&self.state, State::Open(open) if open.is_committing())
    }

    /// Waits for advisory lock releases to take effect before acknowledging the statement.
    async fn settle_locks(&mut self) {
        if self.resources.advisory.has_changed_session() {
            self.forbid_scope_retry();
        }
        // The client may have seen a lock that a later statement of the repeated batch counts again.
        if self.is_unverified() {
            return;
        }
        if self.is_ending_exchange() {
            // The gateway releases the locks when it gets the report, which saves a callback.
            return drop(self.resources.advisory.settle());
        }
        self.running.awaits_unlock = true;
        {
            let settled = std::pin::pin!(self.resources.advisory.settled(&self.engine.env.clock));
            match self.state {
                // The transaction has ended, so an interrupt ends only this wait.
                State::Idle => _ = self.interrupt.until_raised(settled).await,
                _ => settled.await,
            }
        }
        self.running.awaits_unlock = false;
    }

    /// Creates the session's temporary schema if needed.
    async fn ensure_temporary(&mut self) -> SqlResult<()> {
        if self.temporary.as_ref().is_some_and(TemporarySchema::is_alive) {
            return Ok(());
        }
        let oid = self.statement_context()?.open.catalog.allocate(1).await?;
        let schema = self.resources.create_temporary(&self.engine, oid).await?;
        self.settings.set_temporary(Some(schema.name().clone()));
        self.temporary = Some(schema);
        Ok(())
    }

    /// Cleans up after a cancel request dropped the last call's future. Returns the error to
    /// report.
    pub fn cancelled(&mut self) -> SqlError {
        self.query.end();
        let text = "canceling statement due to user request";
        let is_certain = self.engine.env.mutation(Mutant::CancelledTakenForUndone);
        // A commit that preceded the wait for lock releases stands.
        let is_committed = self.running.awaits_unlock && matches!(self.state, State::Idle);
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
        self.resources.advisory.close();
        self.resources.listening = Listening::new(self.engine.database, &self.memory);
        self.temporary = None;
        self.replication = None;
        self.slots.close();
        self.client.activity = None;
        self.portals.clear();
        self.statements.clear();
        self.types.release();
        self.query.end();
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
