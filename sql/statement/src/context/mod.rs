//! The statement context: plans and runs queries in the session's transaction. Sessions and schema
//! changes build on it.
//!
//! - CONTEXT-1. A plan runs only in a transaction that sees the table versions it was built for.

pub mod advisory;
pub mod callback;
mod constraints;
pub mod editor;
pub mod execute;
pub mod explain;
pub mod footprint;
pub mod forwarding;
pub mod large_objects;
pub mod loads;
pub mod monitoring;
mod names;
mod planning;
pub mod prepared;
pub mod privileges;
pub mod roles;
mod routes;
pub mod routines;
pub mod sequences;
mod session_view;
pub mod set_config;
pub mod slots;
pub mod snapshots;
pub mod spare;
pub mod statistics;
pub mod system_tables;
pub mod tenant_rows;
pub mod tenant_views;
pub mod transaction;
pub mod transaction_id;
pub(crate) mod triggers;
pub mod user_schemas;

use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::function::Generator;
use sql_catalog_store::store::SchemaLocks;
use sql_catalog_store::temporary::TemporarySchema;
use sql_exec::Execution;
use sql_exec::bulk::Load;
use sql_exec::profile::Profile;
use sql_exec::route::LastTenant;
use sql_exec::sink::ResultSink;
use sql_exec::store::Encoder;
use sql_planner::bind::Arguments;
use sql_rows::Row;
use sql_rows::row::{self, EntryBuffer};
use sql_settings::settings::{ParsedSettings, Settings};
use sql_settings::view::{Identity, StatementCatalog};
use sql_values::error::SqlError;
use sql_values::interrupt::Interrupt;
use sql_values::memory::Pool;

use crate::clock_literals::FirstRuns;
use crate::engine::SqlEngine;
use crate::notify::Listening;
use crate::plpgsql_code::Functions;
use advisory::SessionAdvisory;
pub use names::{by_id, quote, quoted, undefined};
use roles::authority::{CurrentRole, SessionIdentity};
use roles::exemption::Exemption;
use routines::Depth;
use sequences::SessionSequences;
use system_tables::SystemRows;
use transaction::OpenTxn;
use transaction_id::SessionTransactionId;
use txn::db::TxnHandle;

/// How to run a plan.
enum RunMode<'j> {
    /// To completion, sending rows to a sink.
    Run(&'j mut dyn ResultSink),
    /// For at most this many further rows.
    Fetch(&'j mut Execution, usize),
    /// Once for each list of parameters.
    Each(&'j [Row], &'j mut Option<Box<Load>>),
    /// As one INSERT for each list of parameters, which have this width.
    Repeat(usize),
    /// To completion, as an INSERT that may ingest its rows.
    Load(&'j mut Option<Box<Load>>),
    /// To completion, passing rows to a function, for EXPLAIN ANALYZE.
    Profile(&'j mut Execution, &'j mut Profile, &'j mut (dyn FnMut(&[Row]) + Send)),
}

/// The result of running a plan.
enum RunResult {
    Count(u64),
    Rows(Vec<Row>),
    /// The parameter list at this index failed.
    Failed(usize, SqlError),
}

/// The state that built-in functions keep in a session, across its transactions.
pub struct SessionResources {
    /// The values that sequences have given to the session.
    pub sequences: SessionSequences,
    /// The state of `random()`.
    pub generator: Generator,
    /// Advisory locks and pending notices.
    pub advisory: SessionAdvisory,
    /// The ID of the open transaction.
    pub transaction_id: SessionTransactionId,
    /// Channel subscriptions.
    pub listening: Listening,
    /// The times that `'now'` stands for in the statements of functions.
    pub first_runs: FirstRuns,
    /// The aliases of the `ctid` values that the session has received in binary, made on first use.
    pub row_aliases: std::sync::OnceLock<sql_values::types::tid::aliases::RowAliases>,
    /// The roles that have a schema of their name.
    pub user_schemas: user_schemas::UserSchemas,
    /// The tenant of the row that the session has used last.
    pub tenant: LastTenant,
    /// The keys of the session's database.
    database_span: Range<Bytes>,
    /// The space in which statements encode their writes.
    entries: Mutex<EntryBuffer>,
    /// The checks that plans have passed.
    checks: privileges::epoch::PassedChecks,
    /// Compiled PL/pgSQL functions.
    pub functions: Functions,
    /// Set if the client is connected to another node (`forwarding`).
    guest: Option<Guest>,
    /// Set on a host, and during a replay.
    tape: Option<Arc<forwarding::Tape>>,
}

/// The client of another node.
struct Guest {
    /// The gateway's region.
    region: Option<String>,
    gateway: Arc<dyn callback::Callbacks>,
}

impl SessionResources {
    /// Creates the state of a new session, which is charged to `memory`.
    pub fn new(database: DatabaseId, memory: &Pool) -> Self {
        SessionResources {
            sequences: SessionSequences::default(),
            generator: Generator::default(),
            advisory: SessionAdvisory::new(database, memory),
            transaction_id: SessionTransactionId::default(),
            listening: Listening::new(database, memory),
            first_runs: FirstRuns::default(),
            row_aliases: Default::default(),
            user_schemas: Default::default(),
            tenant: LastTenant::of_session(),
            database_span: row::prefix_span(&row::database_prefix(database)),
            entries: Mutex::default(),
            checks: privileges::epoch::PassedChecks::default(),
            functions: Functions::new(memory),
            guest: None,
            tape: None,
        }
    }

    fn encoder(&self) -> Encoder<'_> {
        Encoder(Some(&self.entries))
    }
}

/// The session state that a statement and all its nested statements borrow.
#[derive(Clone, Copy)]
pub struct SessionContext<'a> {
    /// The node's engine, scoped to the session's database.
    pub engine: &'a Arc<SqlEngine>,
    /// The settings in effect.
    pub settings: &'a Settings,
    /// Makes the rows of system tables.
    pub system_rows: SystemRows,
    /// The login role, and the definer of the running function.
    pub identity: SessionIdentity<'a>,
    /// The database's name.
    pub database: &'a str,
    /// The connection ID, or zero for an internal session.
    pub connection_id: i32,
    /// When the statement began, in microseconds since 2000.
    pub statement_time: i64,
    /// Signals cancellation and timeouts.
    pub interrupt: &'a Interrupt,
    /// Sequence values, advisory locks and subscriptions.
    pub resources: &'a SessionResources,
    /// The session's temporary schema, if any.
    pub temporary: Option<&'a TemporarySchema>,
    /// Runs the schema changes of functions.
    pub ddl: &'a dyn routines::schema_change::DdlRunner,
    /// The session's prepared statements.
    pub statements: &'a dyn prepared::SessionStatements,
    /// Runs the functions for replication slots.
    pub slots: &'a dyn slots::SlotFunctions,
}

impl SessionContext<'_> {
    /// Returns what catalog lookups know of the session under the settings `present`.
    fn catalog_identity<'s>(&'s self, present: &'s ParsedSettings) -> Identity<'s> {
        Identity {
            user: self.identity.name(present),
            session_user: self.identity.session_name(present),
            bootstrap: self.identity.connected.bootstrap_name(),
            database: self.database,
            search_path: &present.search_path,
            temporary: present.temporary.as_deref(),
            time_zone: &present.time_zone,
            style: present.style,
            version: present.version,
        }
    }
}

/// A statement's execution context.
pub struct StatementContext<'a> {
    /// The session that runs the statement.
    pub session: SessionContext<'a>,
    /// The open transaction.
    pub open: &'a mut OpenTxn,
    /// The schema locks that the session holds.
    pub schema_locks: &'a mut SchemaLocks,
    /// The current role, set during schema changes.
    pub current_role: CurrentRole,
    /// Parameter names, for statements in a function.
    pub arguments: Option<Arc<Arguments>>,
    /// The enclosing function calls.
    pub(crate) calls: Depth,
    /// Set by [`roles::exemption::exempt`]. Derived contexts do not inherit it.
    pub(crate) exemption: Exemption,
    /// Set by [`Self::defer_leaves`]. Derived contexts do not inherit it.
    pub(crate) defers_leaves: bool,
}

impl<'a> StatementContext<'a> {
    /// Creates the context of a top-level statement.
    pub fn new(
        session: SessionContext<'a>,
        open: &'a mut OpenTxn,
        schema_locks: &'a mut SchemaLocks,
    ) -> Self {
        let current_role = CurrentRole { role: BOOTSTRAP_ROLE, bound: None };
        StatementContext {
            session,
            open,
            schema_locks,
            current_role,
            arguments: None,
            calls: Depth::default(),
            exemption: Exemption::None,
            defers_leaves: false,
        }
    }

    /// Creates a statement's memory pool.
    pub fn memory(&self) -> Pool {
        self.session.engine.memory.statement(self.session.settings.present().work_mem)
    }

    /// Borrows the context with other settings.
    pub fn with_settings<'w>(&'w mut self, settings: &'w Settings) -> StatementContext<'w> {
        StatementContext {
            session: SessionContext { settings, ..self.session },
            open: &mut *self.open,
            schema_locks: &mut *self.schema_locks,
            current_role: self.current_role.clone(),
            arguments: None,
            calls: self.calls,
            exemption: Exemption::None,
            defers_leaves: false,
        }
    }

    pub(crate) fn view(&self) -> StatementCatalog<'_> {
        let identity = self.session.catalog_identity(self.session.settings.present());
        StatementCatalog::new(&self.open.catalog, identity)
    }
}

impl AsMut<TxnHandle> for StatementContext<'_> {
    fn as_mut(&mut self) -> &mut TxnHandle {
        &mut self.open.txn
    }
}
