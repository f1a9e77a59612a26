//! A session's transaction.
//!
//! - TRANSACTION-1. A session has at most one transaction. Every statement runs in it, or in its
//!   batch's implicit transaction.
//! - TRANSACTION-2. A failed block accepts only statements that end it or roll back to a savepoint.
//! - TRANSACTION-3. A transaction restarts only before the client has seen any result: in its first
//!   statement, while the sink can discard its output.
//! - TRANSACTION-4. An ambiguous outcome is reported as such and ends the transaction.
//! - TRANSACTION-5. At READ COMMITTED, each statement takes a new snapshot. If its reads change, it
//!   restarts within the transaction and keeps its locks. Earlier statements' reads are not
//!   validated.

mod savepoints;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::MaybeUninit;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::{Descriptor, OnCommit, Persistence, TableId};
use sql_catalog_store::store::{CatalogBuffers, RoleChanges, TxnCatalog};
use sql_exec::BufferedWrites;
use sql_parse::{AsOf, IsolationLevel};
use sql_plan::Plan;
use sql_records::jobs::JobKey;
use sql_rows::OrSql;
use sql_settings::session_objects::SessionObjects;
use sql_settings::settings::{Assignments, Modes};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::memory::Memory;
use txn::db::{
    Isolation, Savepoint, SnapshotRule, StatementOptions, Txn, TxnError, TxnHandle, TxnOptions,
    WaitLink,
};
use txn::{Mutant, Timestamp};

use self::savepoints::Mark;
use super::SessionContext;
use super::advisory::StatementAdvisory;
use super::constraints::queue::{ConstraintMark, Constraints};
use crate::call_state::CallState;
use crate::dry_run::DryRun;
use crate::engine::SqlEngine;
use crate::notify::NotifyActions;

/// Maps an isolation level. As in PostgreSQL, READ UNCOMMITTED acts as READ COMMITTED.
pub(super) fn of_txn(level: IsolationLevel) -> Isolation {
    match level {
        IsolationLevel::Serializable => Isolation::Serializable,
        IsolationLevel::RepeatableRead => Isolation::Snapshot,
        IsolationLevel::ReadCommitted | IsolationLevel::ReadUncommitted => Isolation::ReadCommitted,
    }
}

/// Returns whether a plan that uses this object may call functions or triggers, which may read any
/// table.
pub(super) fn runs_code(catalog: &TxnCatalog, id: TableId) -> bool {
    catalog.known_by_id(id).is_some_and(|object| match object.relation() {
        Some(table) => !table.triggers.is_empty(),
        None => object.is_routine_group(),
    })
}

/// The descriptors that a catalog query reads without charge.
const FREE_DESCRIPTORS: usize = 50_000;

/// A session's transaction state.
#[derive(Default)]
pub enum State {
    /// No transaction.
    #[default]
    Idle,
    /// An active transaction.
    Open(Box<OpenTxn>),
    /// A failed block. The transaction is kept for its savepoints unless it was aborted.
    Failed(Option<Box<OpenTxn>>),
}

impl State {
    /// Returns whether a transaction block is open and has not failed.
    pub fn in_block(&self) -> bool {
        matches!(self, State::Open(open) if open.explicit)
    }

    /// Ensures that the remaining reads need no retry, which is impossible once rows are sent.
    #[txn::boxed]
    pub async fn resolve_uncertainty(&mut self) -> SqlResult<()> {
        match self {
            State::Open(open) => open.txn.resolve_uncertainty().await.or_sql(),
            _ => Ok(()),
        }
    }
}

/// A historical read timestamp.
#[derive(Clone)]
pub struct HistoricalRead {
    /// The AS OF SYSTEM TIME clause.
    pub as_of: Arc<AsOf>,
    /// The evaluated timestamp.
    pub ts: Timestamp,
}

/// After this many restarts any transaction takes a stable snapshot. This covers repeated texts and
/// pipelines, for which the session does not know whether the failed attempt only read.
const STABLE_AFTER_RESTARTS: u32 = 3;

/// An open transaction.
pub struct OpenTxn {
    /// The key-value transaction.
    pub txn: Txn,
    /// The transaction's descriptors and schema leases.
    pub catalog: TxnCatalog,
    /// Opened by BEGIN.
    pub explicit: bool,
    /// The transaction is READ ONLY.
    pub read_only: bool,
    pub(crate) isolation: IsolationLevel,
    /// The transaction is DEFERRABLE.
    pub deferrable: bool,
    /// When it began, in microseconds since 2000.
    pub started: i64,
    /// The latest clock reading, so that row IDs ascend across the batches of a COPY.
    pub(crate) copy_clock: i64,
    /// The number of restarts.
    pub(crate) restarts: u32,
    /// Statements that have run in it.
    pub statements: usize,
    /// Those of them that only concern savepoints.
    pub savepoint_statements: usize,
    /// Settings that `set_config` asked for.
    pub assignments: Assignments,
    /// The call stack and cursors of functions.
    pub call_state: CallState,
    /// The running statement is the whole implicit transaction.
    pub alone: bool,
    /// That statement's text if it is a schema change, which a job may rerun.
    pub change: Option<String>,
    /// The tables of an ALTER TABLE dry run, while it lasts.
    pub dry_run: BTreeMap<TableId, DryRun>,
    /// Jobs to run after the commit, and whether the client waits for each.
    pub jobs: Vec<(JobKey, bool)>,
    /// Pending constraint checks.
    pub constraints: Constraints,
    /// The caller's savepoint depth, when lent to a function (`sql_statement::context::routines`).
    below: usize,
    /// Prepared statements and cursors, if the current statement lists them.
    pub shown: Option<Arc<SessionObjects>>,
    /// Temporary tables with a pending ON COMMIT action.
    pub temporary: BTreeSet<TableId>,
    /// The transaction created or used a temporary object.
    pub uses_temporary: bool,
    /// The transaction holds an exclusive table lock (`sql_statement::context::editor::table_locks`).
    pub(crate) has_locked_table: bool,
    /// Its first statement was the victim of a deadlock.
    pub is_deadlock_victim: bool,
    /// Pending NOTIFY, LISTEN and UNLISTEN actions.
    pub notes: NotifyActions,
    /// In a trigger function, the calling statement's buffered writes.
    pub(crate) unwritten: Option<BufferedWrites>,
    /// The tables that the calling statements are reading or writing.
    pub(crate) active_tables: Vec<TableId>,
    savepoints: Vec<Mark>,
    /// At READ COMMITTED, the state at statement start, with the number of notifications.
    mark: Option<(Savepoint, usize, RoleChanges, ConstraintMark)>,
    past: Option<HistoricalRead>,
    ending: bool,
    committing: bool,
}

/// The transaction's state as a running statement reads it, and as nested statements inherit it.
pub(crate) struct Outer<'a> {
    pub(crate) catalog: &'a TxnCatalog,
    pub(crate) constraints: &'a Constraints,
    pub(crate) assignments: &'a Assignments,
    pub(crate) call_state: &'a CallState,
    pub(crate) active_tables: &'a [TableId],
    pub(crate) has_locked_table: bool,
    pub(crate) past: Option<&'a HistoricalRead>,
    pub(crate) modes: Modes,
    pub(crate) started: i64,
    pub(crate) depth: usize,
    pub(crate) shown: Option<&'a Arc<SessionObjects>>,
}

/// The parts that a new [`OpenTxn`] takes instead of allocating them.
#[derive(Default)]
pub(super) struct Parts {
    pub(super) place: Option<Box<MaybeUninit<OpenTxn>>>,
    pub(super) catalog: CatalogBuffers,
    pub(super) assignments: Option<Assignments>,
    pub(super) call_state: Option<CallState>,
    pub(super) constraints: Constraints,
}

impl OpenTxn {
    /// Begins a transaction. `time` is its `now()`, in microseconds since 2000.
    pub fn begin(engine: &Arc<SqlEngine>, explicit: bool, modes: Modes, time: i64) -> Box<OpenTxn> {
        Self::begin_again(engine, explicit, modes, time, 0)
    }

    /// Begins a transaction whose priority grows with `restarts`.
    pub fn begin_again(
        engine: &Arc<SqlEngine>,
        explicit: bool,
        modes: Modes,
        time: i64,
        restarts: u32,
    ) -> Box<OpenTxn> {
        Self::begin_with(&mut Parts::default(), engine, explicit, modes, (time, restarts))
    }

    pub(super) fn begin_with(
        parts: &mut Parts,
        engine: &Arc<SqlEngine>,
        explicit: bool,
        modes: Modes,
        (time, restarts): (i64, u32),
    ) -> Box<OpenTxn> {
        let buffers = std::mem::take(&mut parts.catalog);
        let mut catalog =
            TxnCatalog::reusing(buffers, engine.leases.clone(), engine.presence.clone());
        catalog.charge_browsing(engine.memory.clone(), FREE_DESCRIPTORS);
        let options = TxnOptions {
            priority: restarts,
            isolation: of_txn(modes.isolation),
            scope: Some(sql_catalog_store::scope::of_database(engine.database)),
            ..TxnOptions::default()
        };
        let mut txn = engine.db.begin_within(options, engine.limits.clone());
        if engine.regions().is_some() {
            sql_catalog_store::nearby::declare_catalog(&mut txn, engine.database);
        }
        if restarts >= STABLE_AFTER_RESTARTS {
            txn.set_snapshot(SnapshotRule::Stable);
        }
        Self::new(parts, txn, catalog, explicit, modes, (time, restarts))
    }

    /// Inlined, because a call would copy its large arguments once more.
    #[inline(always)]
    fn new(
        parts: &mut Parts,
        txn: Txn,
        catalog: TxnCatalog,
        explicit: bool,
        Modes { read_only, isolation, deferrable }: Modes,
        (time, restarts): (i64, u32),
    ) -> Box<OpenTxn> {
        let place = parts.place.take().unwrap_or_else(Box::new_uninit);
        let open = OpenTxn {
            txn,
            catalog,
            explicit,
            read_only,
            isolation,
            deferrable,
            started: time,
            copy_clock: i64::MIN,
            restarts,
            statements: 0,
            savepoint_statements: 0,
            assignments: parts.assignments.take().unwrap_or_default(),
            call_state: parts.call_state.take().unwrap_or_default(),
            alone: false,
            change: None,
            dry_run: BTreeMap::new(),
            jobs: Vec::new(),
            constraints: std::mem::take(&mut parts.constraints),
            below: 0,
            shown: None,
            temporary: BTreeSet::new(),
            uses_temporary: false,
            has_locked_table: false,
            is_deadlock_victim: false,
            notes: NotifyActions::default(),
            unwritten: None,
            active_tables: Vec::new(),
            savepoints: Vec::new(),
            mark: None,
            past: None,
            ending: false,
            committing: false,
        };
        Box::write(place, open)
    }

    /// Restarts the transaction with a higher priority (TRANSACTION-3).
    pub fn restarted(&self, engine: &Arc<SqlEngine>, attempt: u32) -> Box<OpenTxn> {
        let modes = self.modes();
        let time = self.started;
        let mut open = Self::begin_again(engine, self.explicit, modes, time, attempt);
        if self.txn.writes().has_only_read {
            open.txn.set_snapshot(SnapshotRule::Stable);
        }
        if let Some(past) = self.past.clone() {
            // This cannot fail on a new transaction.
            let _ = open.look_back(past);
        }
        open
    }

    /// Splits the transaction into the parts that a running statement changes, and the rest.
    pub(crate) fn lend(&mut self) -> (&mut TxnHandle, &mut NotifyActions, Outer<'_>) {
        let outer = Outer {
            modes: self.modes(),
            depth: self.depth(),
            catalog: &self.catalog,
            constraints: &self.constraints,
            assignments: &self.assignments,
            call_state: &self.call_state,
            active_tables: &self.active_tables,
            has_locked_table: self.has_locked_table,
            past: self.past.as_ref(),
            started: self.started,
            shown: self.shown.as_ref(),
        };
        (&mut self.txn, &mut self.notes, outer)
    }

    /// Creates the state for nested statements, which borrow the caller's transaction.
    pub(crate) fn within(engine: &Arc<SqlEngine>, outer: &Outer<'_>) -> Box<OpenTxn> {
        let txn = engine.db.placeholder();
        let catalog = outer.catalog.fork();
        let parts = &mut Parts {
            assignments: Some(outer.assignments.clone()),
            call_state: Some(outer.call_state.clone()),
            constraints: outer.constraints.fork(),
            ..Parts::default()
        };
        let mut open = Self::new(parts, txn, catalog, true, outer.modes, (outer.started, 0));
        open.active_tables = outer.active_tables.to_vec();
        open.has_locked_table = outer.has_locked_table;
        open.past = outer.past.cloned();
        open.below = outer.depth;
        open.statements = 1;
        open.shown = outer.shown.cloned();
        open
    }

    /// Flushes the calling statement's buffered writes if they could interact with the nested
    /// `plan`.
    pub(crate) fn show_unwritten(&mut self, plan: &Plan) -> SqlResult<()> {
        self.show_unwritten_in(&plan.tables, plan.writes)
    }

    /// Like [`Self::show_unwritten`], for any access to these tables.
    pub(super) fn show_unwritten_in(
        &mut self,
        tables: &[(TableId, u64)],
        writes: bool,
    ) -> SqlResult<()> {
        let Some(unwritten) = &mut self.unwritten else { return Ok(()) };
        let database = self.catalog.database();
        let concerns = |id: TableId| {
            unwritten.concerns(database.place(id), writes) || runs_code(&self.catalog, id)
        };
        if tables.iter().any(|(id, _)| concerns(*id)) {
            unwritten.give(&mut self.txn)?;
        }
        Ok(())
    }

    /// Merges the state of nested statements. After a failure, only their locks and leases remain.
    pub(crate) fn join(
        &mut self,
        inner: &mut OpenTxn,
        has_failed: bool,
        memory: &Memory,
    ) -> SqlResult<()> {
        self.catalog.join(&mut inner.catalog);
        self.has_locked_table |= inner.has_locked_table;
        if has_failed {
            return Ok(());
        }
        self.jobs.append(&mut inner.jobs);
        self.constraints.join(std::mem::take(&mut inner.constraints));
        self.temporary.append(&mut inner.temporary);
        self.uses_temporary |= inner.uses_temporary;
        self.notes.join(memory, &inner.notes)
    }

    /// Records whether any accessed table is temporary.
    pub(crate) fn record_temporary_use(&mut self, mut tables: impl Iterator<Item = TableId>) {
        let is_temporary = |id| self.catalog.known_by_id(id).is_some_and(|t| t.is_temporary());
        self.uses_temporary = self.uses_temporary || tables.any(is_temporary);
    }

    /// Records written tables that have an ON COMMIT action.
    pub fn record_on_commit(&mut self, tables: impl Iterator<Item = TableId>) {
        let ends = |id: &TableId| {
            let table = self.catalog.known_by_id(*id).and_then(Descriptor::relation);
            table.is_some_and(|table| {
                matches!(
                    table.persistence,
                    Persistence::Temporary(OnCommit::DeleteRows | OnCommit::Drop)
                )
            })
        };
        self.temporary.extend(tables.filter(ends));
    }

    /// Switches a new transaction, including its catalog, to read-only historical reads.
    pub fn look_back(&mut self, past: HistoricalRead) -> SqlResult<()> {
        self.txn.look_back(past.ts).or_sql()?;
        self.catalog.set_historical();
        self.read_only = true;
        self.past = Some(past);
        Ok(())
    }

    /// Sets the access mode. READ WRITE fails with 42601 for historical reads.
    pub fn set_read_only(&mut self, read_only: bool) -> SqlResult<()> {
        if !read_only && self.past.is_some() {
            let text = "AS OF SYSTEM TIME specified with READ WRITE mode";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        }
        self.read_only = read_only;
        Ok(())
    }

    /// Returns the historical timestamp, if any.
    pub fn past(&self) -> Option<&HistoricalRead> {
        self.past.as_ref()
    }

    /// Returns the transaction modes.
    pub fn modes(&self) -> Modes {
        Modes { read_only: self.read_only, isolation: self.isolation, deferrable: self.deferrable }
    }

    /// Changes the isolation level. Fails with 25001 after the first statement.
    pub fn set_isolation(&mut self, isolation: IsolationLevel) -> SqlResult<()> {
        if self.isolation != isolation && self.statements > 0 {
            let text = "SET TRANSACTION ISOLATION LEVEL must be called before any query";
            return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, text));
        }
        self.isolation = isolation;
        self.txn.set_snapshot(SnapshotRule::Level(of_txn(isolation)));
        Ok(())
    }

    /// Returns whether each statement takes a new snapshot.
    pub fn is_read_committed(&self) -> bool {
        self.past.is_none() && of_txn(self.isolation) == Isolation::ReadCommitted
    }

    /// Takes a new statement snapshot at READ COMMITTED (TRANSACTION-5).
    pub async fn begin_statement(&mut self) -> SqlResult<()> {
        if !self.is_read_committed() {
            return Ok(());
        }
        self.end_statement();
        self.txn.begin_statement().await.or_sql()?;
        self.catalog.advance_statement();
        // A multi-statement transaction needs locks that survive a leaseholder change.
        self.txn.configure(StatementOptions { protects_locks: true, ..self.txn.options() });
        {
            let mut calls = self.call_state.lock();
            calls.large_objects.begin_statement();
            calls.cursors.is_unrepeatable = false;
        }
        self.mark_statement()
    }

    /// Sets the point from which a READ COMMITTED statement can run again.
    pub(super) fn mark_statement(&mut self) -> SqlResult<()> {
        let savepoint = self.txn.savepoint().or_sql()?;
        let roles = self.catalog.role_changes();
        self.mark = Some((savepoint, self.notes.len(), roles, self.constraints.mark()));
        Ok(())
    }

    /// Records whether the running statement is the whole transaction.
    pub fn set_alone(&mut self, alone: bool) {
        self.alone = alone;
        // A single statement can simply retry if its commit finds a lock lost.
        self.txn.configure(StatementOptions { protects_locks: !alone, ..self.txn.options() });
    }

    /// Ends a successful statement.
    pub fn end_statement(&mut self) {
        self.txn.end_statement();
        if let Some((mark, ..)) = self.mark.take() {
            // A transaction that has ended has no savepoints.
            drop(self.txn.release(mark));
        }
    }

    /// Lets garbage collection pass an idle block that has no snapshot. The session must have no open
    /// cursor.
    pub fn rest(&mut self) {
        if (self.is_read_committed() || self.statements == 0)
            && !self.has_function_cursors()
            && self.call_state.lock().large_objects.is_empty()
        {
            self.txn.rest();
        }
    }

    /// True iff the statement that has failed can run again within the transaction.
    pub fn can_repeat_statement(&self) -> bool {
        self.mark.is_some()
            && self.txn.attempt().can_repeat
            && !self.call_state.lock().cursors.is_unrepeatable
    }

    /// Rolls back to the statement's start, keeping its locks.
    #[txn::boxed]
    pub async fn repeat_statement(&mut self) -> SqlResult<()> {
        let Some((mark, notes, roles, constraints)) = self.mark.clone() else { return Ok(()) };
        self.constraints.rewind(constraints);
        self.catalog.restore_role_changes(roles);
        self.catalog.forget_read();
        self.assignments.replace(Vec::new());
        self.call_state.lock().cursors.rewind();
        self.call_state.lock().large_objects.rewind();
        self.call_state.lock().schema_changes.clear();
        self.jobs.clear();
        self.notes.truncate(notes);
        self.restarts = self.restarts.saturating_add(1);
        self.txn.repeat_statement(mark).await.or_sql()
    }

    /// Marks the start of pre-commit work, which may still fail.
    pub fn begin_end(&mut self) {
        self.ending = true;
    }

    /// Commits and returns the timestamp. The transaction ends even on failure. A client's commit
    /// reports its true outcome despite that client's `interrupt` (INTERRUPT-6).
    pub async fn commit(&mut self, interrupt: Option<&Interrupt>) -> SqlResult<Timestamp> {
        self.ending = true;
        self.catalog.bind_commit(&mut self.txn).await?;
        if let Some(interrupt) = interrupt.filter(|_| self.txn.writes().has_writes).cloned() {
            self.txn
                .link_waits(WaitLink::Cancellation(Box::new(move || interrupt.check().is_err())));
        }
        let sent = pin!(self.send_commit());
        let Some(interrupt) = interrupt else { return sent.await.or_sql() };
        let result = interrupt.await_outcome(sent).await;
        if let Err(TxnError::LockTimeout | TxnError::Retry { .. }) = result {
            // The interrupt has ended the lock wait, or rules out another attempt.
            interrupt.check()?;
        }
        result.or_sql()
    }

    async fn send_commit(&mut self) -> Result<Timestamp, TxnError> {
        self.committing = true;
        let mut result = self.txn.commit().await;
        if result == Err(TxnError::Ambiguous)
            && self.txn.gateway().mutation(Mutant::UnknownSaidRetry)
        {
            result = Err(TxnError::Retry {
                reason: "the outcome is unknown".into(),
                cause: Box::default(),
            });
        }
        if let (Ok(_), Some(wait)) = (&result, self.catalog.overload_wait()) {
            // The commit still counts as in flight, so a cancellation cannot report a failure.
            wait.await;
        }
        if let (Ok(_), Some(notice)) = (&result, self.catalog.schema_notice()) {
            notice.await;
        }
        self.committing = false;
        if result != Err(TxnError::Ambiguous) {
            self.catalog.commit_settled(result.as_ref().ok().copied());
        }
        result
    }

    /// Returns whether a commit was requested, which ends the transaction regardless of outcome.
    pub fn is_ending(&self) -> bool {
        self.ending
    }

    /// Returns whether a commit is in flight.
    pub fn is_committing(&self) -> bool {
        self.committing
    }

    /// Returns a statement's access to the session's advisory locks.
    pub(crate) fn advisory<'a>(
        &self,
        session: &SessionContext<'a>,
        lock_timeout: Option<Duration>,
    ) -> StatementAdvisory<'a> {
        StatementAdvisory {
            db: &session.engine.db,
            session: &session.resources.advisory,
            connection: session.connection_id,
            lock_timeout,
            depth: self.depth(),
            waits: self.catalog.session_waits(),
            may_export: self.past().is_none(),
        }
    }

    /// True if the transaction holds something that a [`Block`](super::forwarding::Block) would lose.
    pub(super) fn has_pending_work(&self) -> bool {
        // No `..` here: each new field needs a decision.
        let OpenTxn {
            // The block has these, or checks them itself.
            txn: _,
            explicit: _,
            read_only: _,
            isolation: _,
            deferrable: _,
            started: _,
            restarts: _,
            statements: _,
            savepoint_statements: _,
            alone: _,
            savepoints: _,
            past: _,
            // Neither a statement nor its commit depends on these.
            copy_clock: _,
            uses_temporary: _,
            is_deadlock_victim: _,
            mark: _,
            ending: _,
            committing: _,
            // Only a running statement has these.
            change: _,
            dry_run: _,
            below: _,
            shown: _,
            unwritten: _,
            active_tables: _,
            // A statement would miss these.
            catalog,
            has_locked_table,
            assignments,
            // A commit would miss these.
            call_state,
            jobs,
            constraints,
            temporary,
            notes,
        } = self;
        !(catalog.is_committed_catalog() && assignments.so_far().is_empty())
            || *has_locked_table
            || !(notes.is_empty() && jobs.is_empty() && temporary.is_empty())
            || constraints.are_waiting()
            || self.has_function_cursors()
            || !call_state.lock().schema_changes.is_empty()
    }

    /// True if a function has left a cursor open.
    pub(super) fn has_function_cursors(&self) -> bool {
        let cursors = &self.call_state.lock().cursors;
        !cursors.open.is_empty() || !cursors.published.is_empty()
    }
}
