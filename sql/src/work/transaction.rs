//! A session's transaction.
//!
//! - T1. A session has at most one transaction; every statement runs in it, or in an implicit one of its own batch.
//! - T2. In a failed block nothing runs but what ends it or goes back to a savepoint.
//! - T3. A transaction is begun anew only while it has done nothing that the client knows of: in its first
//!   statement, with a sink that can take back what it was given.
//! - T4. An outcome that is unknown is reported as unknown, and ends the transaction.
//! - T5. At READ COMMITTED a statement sees the present, and begins anew by itself, within its transaction and with what it has
//!   locked, when what it has read has changed meanwhile. What earlier statements have read binds nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use sql_catalog::descriptor::{OnCommit, Persistence, TableId, TableKind};
use sql_exec::{OrSql, Unwritten};
use sql_parse::{AsOf, IsolationLevel};
use sql_plan::Plan;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Memory;
use txn::db::{Isolation, Savepoint, Txn, TxnError, TxnOptions};
use txn::{Mutant, Timestamp};

use super::call_state::CallState;
use super::constraints::Constraints;
use super::engine::SqlEngine;
use super::rehearsal::Rehearsal;
use crate::catalog::jobs::JobKey;
use crate::catalog::store::TxnCatalog;
use crate::notify::Notes;
use crate::settings::{Assignment, Assignments, Modes, Saved};
use crate::system::SessionShown;

/// What PostgreSQL's levels are here. It knows no READ UNCOMMITTED either.
fn of_txn(level: IsolationLevel) -> Isolation {
    match level {
        IsolationLevel::Serializable => Isolation::Serializable,
        IsolationLevel::RepeatableRead => Isolation::Snapshot,
        IsolationLevel::ReadCommitted | IsolationLevel::ReadUncommitted => Isolation::ReadCommitted,
    }
}

/// Savepoints that a transaction may have at a time.
const MAX_SAVEPOINTS: usize = 1_000;
/// Bytes of settings that a transaction's savepoints keep.
const MAX_SAVED_BYTES: usize = 16 << 20;

/// Where a session stands.
#[derive(Default)]
pub(crate) enum State {
    /// No transaction.
    #[default]
    Idle,
    /// A transaction that may go on.
    Open(Box<OpenTxn>),
    /// A block that has failed; the transaction is kept for its savepoints, unless it is dead.
    Failed(Option<Box<OpenTxn>>),
}

/// A time that a transaction reads instead of the present.
#[derive(Clone)]
pub(crate) struct Past {
    /// As it was said.
    pub(crate) as_of: Arc<AsOf>,
    /// What that meant.
    pub(crate) ts: Timestamp,
}

/// After this many restarts any transaction takes a stable snapshot. This covers repeated texts and
/// pipelines, for which the session does not know whether the failed attempt only read.
const STABLE_AFTER_RESTARTS: u32 = 3;

/// A savepoint, with what else there was.
struct Mark {
    name: String,
    savepoint: Savepoint,
    constraints: Constraints,
    read_only: bool,
    /// How much had been said.
    notes: usize,
    asked: Vec<Assignment>,
    cursors: u64,
    /// Shared with the savepoint before, if nothing has been set since.
    settings: Arc<Saved>,
    /// Bytes of the settings that it and those before it keep.
    settings_size: usize,
}

/// An open transaction.
pub(crate) struct OpenTxn {
    pub(crate) txn: Txn,
    pub(crate) catalog: TxnCatalog,
    /// Opened by BEGIN.
    pub(crate) explicit: bool,
    pub(crate) read_only: bool,
    pub(crate) isolation: IsolationLevel,
    pub(crate) deferrable: bool,
    /// When it began, in microseconds since 2000.
    pub(crate) started: i64,
    /// How often it was begun anew.
    pub(crate) restarts: u32,
    /// Statements that have run in it.
    pub(crate) statements: usize,
    /// Settings that `set_config` asked for.
    pub(crate) asked: Assignments,
    pub(crate) call_state: CallState,
    /// The statement that runs is all of an implicit transaction.
    pub(crate) alone: bool,
    /// Its text, if it is a change of the schema: a job may have to run it again.
    pub(crate) change: Option<String>,
    /// While an ALTER TABLE leaves the rows alone.
    pub(crate) rehearsal: Option<Box<Rehearsal>>,
    /// Jobs that want a runner when it is committed, and whether its client waits for their ends.
    pub(crate) jobs: Vec<(JobKey, bool)>,
    /// Constraints that are still to be looked at.
    pub(crate) constraints: Constraints,
    /// How many savepoints there are around it, of one that is lent (`work::routines`).
    below: usize,
    /// What the present statement reads of its session, if it does.
    pub(crate) shown: Option<Arc<SessionShown>>,
    /// Temporary tables that the commit has to do with: it drops them, or deletes what was written.
    pub(crate) temporary: BTreeSet<TableId>,
    /// It has made or read something temporary.
    pub(crate) uses_temporary: bool,
    /// It keeps all others away from a table (`work::table_locks`).
    pub(crate) has_locked_table: bool,
    /// Its first statement was the victim of a deadlock.
    pub(crate) is_deadlock_victim: bool,
    /// What it says, and on what its session listens then.
    pub(crate) notes: Notes,
    /// Of one that is lent to a trigger's function: what the statement around it has not written yet.
    pub(crate) unwritten: Option<Unwritten>,
    savepoints: Vec<Mark>,
    /// Where the present statement began, at READ COMMITTED; and what had been said by then.
    mark: Option<(Savepoint, usize)>,
    past: Option<Past>,
    ending: bool,
    committing: bool,
}

/// What statements must know that another calls.
pub(crate) struct Outer<'a> {
    pub(crate) catalog: &'a TxnCatalog,
    pub(crate) constraints: &'a Constraints,
    pub(crate) asked: &'a Assignments,
    pub(crate) call_state: &'a CallState,
    pub(crate) past: Option<Past>,
    pub(crate) modes: Modes,
    pub(crate) started: i64,
    pub(crate) depth: usize,
    pub(crate) shown: Option<Arc<SessionShown>>,
}

impl OpenTxn {
    /// Begins. `time` is its own from then on, in microseconds since 2000: what `now()` says.
    pub(crate) fn begin(
        engine: &Arc<SqlEngine>,
        explicit: bool,
        modes: Modes,
        time: i64,
    ) -> Box<OpenTxn> {
        Self::begin_again(engine, explicit, modes, time, 0)
    }

    /// Begins, with precedence over those that were begun anew less often.
    pub(crate) fn begin_again(
        engine: &Arc<SqlEngine>,
        explicit: bool,
        modes: Modes,
        time: i64,
        restarts: u32,
    ) -> Box<OpenTxn> {
        let Modes { read_only, isolation, deferrable } = modes;
        let options = TxnOptions {
            priority: restarts,
            isolation: of_txn(isolation),
            ..TxnOptions::default()
        };
        let mut txn = engine.db.begin(options);
        if restarts >= STABLE_AFTER_RESTARTS {
            txn.require_stable_snapshot();
        }
        Box::new(OpenTxn {
            txn,
            catalog: TxnCatalog::of_session(engine.leases.clone(), engine.presence.clone()),
            explicit,
            read_only,
            isolation,
            deferrable,
            started: time,
            restarts,
            statements: 0,
            asked: Assignments::default(),
            call_state: CallState::default(),
            alone: false,
            change: None,
            rehearsal: None,
            jobs: Vec::new(),
            constraints: Constraints::default(),
            below: 0,
            shown: None,
            temporary: BTreeSet::new(),
            uses_temporary: false,
            has_locked_table: false,
            is_deadlock_victim: false,
            notes: Notes::default(),
            unwritten: None,
            savepoints: Vec::new(),
            mark: None,
            past: None,
            ending: false,
            committing: false,
        })
    }

    /// The same transaction from its beginning, with precedence over younger ones (T3).
    pub(crate) fn restarted(&self, engine: &Arc<SqlEngine>, attempt: u32) -> Box<OpenTxn> {
        let (modes, time) = (self.modes(), self.started);
        let mut open = Self::begin_again(engine, self.explicit, modes, time, attempt);
        if self.txn.has_only_read() {
            open.txn.require_stable_snapshot();
        }
        if let Some(past) = self.past.clone() {
            // It has done nothing yet.
            let _ = open.look_back(past);
        }
        open
    }

    /// For the statements that one of a transaction calls, which is lent to them: what it knows and demands of them.
    pub(crate) fn within(engine: &Arc<SqlEngine>, outer: &Outer<'_>) -> Box<OpenTxn> {
        let mut open = Self::begin(engine, true, outer.modes, outer.started);
        open.catalog = outer.catalog.fork();
        open.constraints = outer.constraints.fork();
        open.asked = outer.asked.clone();
        open.call_state = outer.call_state.clone();
        open.past = outer.past.clone();
        (open.below, open.statements) = (outer.depth, 1);
        open.shown = outer.shown.clone();
        open
    }

    /// A statement is about to run within another, which has not written all that it has: if one of the two could tell, that is written
    /// before.
    pub(crate) fn show_unwritten(&mut self, plan: &Plan) -> SqlResult<()> {
        let Some(unwritten) = &mut self.unwritten else { return Ok(()) };
        // What is called in turn may look at any table.
        let calls = |id: TableId| {
            let table = self.catalog.known_by_id(id);
            table.is_some_and(|table| {
                table.kind == TableKind::Routines || !table.triggers.is_empty()
            })
        };
        let database = self.catalog.database();
        let concerns =
            |id: TableId| unwritten.concerns(database.place(id), plan.writes) || calls(id);
        if plan.tables.iter().any(|(id, _)| concerns(*id)) {
            unwritten.give(&mut self.txn)?;
        }
        Ok(())
    }

    /// What they leave behind.
    pub(crate) fn join(&mut self, inner: OpenTxn, memory: &Memory) -> SqlResult<()> {
        self.catalog.join(inner.catalog);
        self.constraints.join(inner.constraints);
        self.temporary.extend(inner.temporary);
        self.uses_temporary |= inner.uses_temporary;
        self.notes.join(memory, &inner.notes)
    }

    /// A statement reads these tables or writes to them.
    pub(crate) fn note_used(&mut self, mut tables: impl Iterator<Item = TableId>) {
        let is_temporary = |id| self.catalog.known_by_id(id).is_some_and(|t| t.is_temporary());
        self.uses_temporary = self.uses_temporary || tables.any(is_temporary);
    }

    /// A statement writes to these tables.
    pub(crate) fn note_temporary(&mut self, tables: impl Iterator<Item = TableId>) {
        let ends = |id: &TableId| {
            let table = self.catalog.known_by_id(*id);
            table.is_some_and(|table| {
                matches!(
                    table.persistence,
                    Persistence::Temporary(OnCommit::DeleteRows | OnCommit::Drop)
                )
            })
        };
        self.temporary.extend(tables.filter(ends));
    }

    /// Reads the past from here on, the catalog's too, and only reads. It has done nothing yet.
    pub(crate) fn look_back(&mut self, past: Past) -> SqlResult<()> {
        self.txn.look_back(past.ts).or_sql()?;
        self.catalog.look_back();
        (self.read_only, self.past) = (true, Some(past));
        Ok(())
    }

    /// It only reads, or writes too; 42601 if it reads the past.
    pub(crate) fn set_read_only(&mut self, read_only: bool) -> SqlResult<()> {
        if !read_only && self.past.is_some() {
            let text = "AS OF SYSTEM TIME specified with READ WRITE mode";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        }
        self.read_only = read_only;
        Ok(())
    }

    /// The time that it reads, if not the present.
    pub(crate) fn past(&self) -> Option<&Past> {
        self.past.as_ref()
    }

    /// How it runs.
    pub(crate) fn modes(&self) -> Modes {
        Modes { read_only: self.read_only, isolation: self.isolation, deferrable: self.deferrable }
    }

    /// Runs at another level from here on; 25001 if it has run a statement.
    pub(crate) fn set_isolation(&mut self, isolation: IsolationLevel) -> SqlResult<()> {
        if self.isolation != isolation && self.statements > 0 {
            let text = "SET TRANSACTION ISOLATION LEVEL must be called before any query";
            return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, text));
        }
        self.isolation = isolation;
        self.txn.set_isolation(of_txn(isolation));
        Ok(())
    }

    /// True iff each statement sees the present.
    pub(crate) fn is_read_committed(&self) -> bool {
        self.past.is_none() && of_txn(self.isolation) == Isolation::ReadCommitted
    }

    /// A statement begins (T5).
    pub(crate) async fn begin_statement(&mut self) -> SqlResult<()> {
        if !self.is_read_committed() {
            return Ok(());
        }
        self.end_statement();
        self.txn.begin_statement().await.or_sql()?;
        self.catalog.forget_read();
        // Whoever has more than this statement commits by locks that nothing takes away.
        self.txn.replicate_locks(true);
        self.mark = Some((self.txn.savepoint().or_sql()?, self.notes.len()));
        Ok(())
    }

    /// The statement that runs is all of the transaction, or is not.
    pub(crate) fn note_whole(&mut self, alone: bool) {
        self.alone = alone;
        // If its commit finds that a lock was lost, it runs again.
        self.txn.replicate_locks(self.is_read_committed() && !alone);
    }

    /// The present statement has succeeded.
    pub(crate) fn end_statement(&mut self) {
        self.txn.set_restartable(false);
        if let Some((mark, _)) = self.mark.take() {
            // A transaction that has ended has no savepoints.
            drop(self.txn.release(mark));
        }
    }

    /// True iff the statement that has failed can run again within the transaction.
    pub(crate) fn can_repeat_statement(&self) -> bool {
        self.mark.is_some() && self.txn.can_repeat_statement()
    }

    /// Goes back to where the present statement began. What it has locked stays so.
    pub(crate) async fn repeat_statement(&mut self) -> SqlResult<()> {
        let Some((mark, notes)) = self.mark else { return Ok(()) };
        self.catalog.forget_read();
        self.asked.replace(Vec::new());
        self.call_state.lock().cursors.rewind();
        self.jobs.clear();
        self.notes.truncate(notes);
        self.restarts = self.restarts.saturating_add(1);
        self.txn.repeat_statement(mark).await.or_sql()
    }

    /// Its commit has been asked for, and begins with what may still fail.
    pub(crate) fn begin_end(&mut self) {
        self.ending = true;
    }

    /// Commits, and says when that was. The transaction has ended whatever comes back.
    pub(crate) async fn commit(&mut self) -> SqlResult<Timestamp> {
        self.ending = true;
        self.catalog.bind_commit(&mut self.txn).await?;
        self.committing = true;
        let mut result = self.txn.commit().await;
        if result == Err(TxnError::Ambiguous) && self.txn.mutation(Mutant::UnknownSaidRetry) {
            result = Err(TxnError::Retry { reason: "the outcome is unknown".into() });
        }
        self.committing = false;
        if result != Err(TxnError::Ambiguous) {
            self.catalog.commit_settled(result.as_ref().ok().copied());
        }
        result.or_sql()
    }

    /// Its commit has been asked for: whatever comes of it, the transaction has ended.
    pub(crate) fn is_ending(&self) -> bool {
        self.ending
    }

    /// A commit is on its way, and nobody has heard of its outcome.
    pub(crate) fn is_committing(&self) -> bool {
        self.committing
    }

    /// SAVEPOINT. An older one of the same name is hidden, not gone.
    pub(crate) fn savepoint(&mut self, name: &str, saved: Saved) -> SqlResult<()> {
        let (settings, settings_size) = match self.savepoints.last() {
            Some(last) if *last.settings == saved => (last.settings.clone(), last.settings_size),
            last => {
                let size = saved.size() + last.map_or(0, |last| last.settings_size);
                (Arc::new(saved), size)
            }
        };
        if self.savepoints.len() >= MAX_SAVEPOINTS || settings_size > MAX_SAVED_BYTES {
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many savepoints"));
        }
        if let Some(unwritten) = &mut self.unwritten {
            // What was written before is not to be undone with what follows.
            unwritten.give(&mut self.txn)?;
        }
        self.savepoints.push(Mark {
            name: name.to_owned(),
            savepoint: self.txn.savepoint().or_sql()?,
            constraints: self.constraints.clone(),
            read_only: self.read_only,
            notes: self.notes.len(),
            asked: self.asked.so_far(),
            cursors: self.call_state.lock().cursors.mark(),
            settings,
            settings_size,
        });
        Ok(())
    }

    fn position(&self, name: &str) -> SqlResult<usize> {
        self.savepoints.iter().rposition(|mark| mark.name == name).ok_or_else(|| {
            let text = format!("savepoint \"{name}\" does not exist");
            SqlError::new(SqlState::INVALID_SAVEPOINT_SPECIFICATION, text)
        })
    }

    /// How many savepoints there are.
    pub(crate) fn depth(&self) -> usize {
        self.below + self.savepoints.len()
    }

    /// RELEASE SAVEPOINT. Returns its place.
    pub(crate) fn release(&mut self, name: &str) -> SqlResult<usize> {
        let at = self.position(name)?;
        self.txn.release(self.savepoints[at].savepoint).or_sql()?;
        self.read_only = self.savepoints[at].read_only;
        self.savepoints.truncate(at);
        Ok(at)
    }

    /// ROLLBACK TO SAVEPOINT. The savepoint stays. What was locked since is free for others when this is done.
    /// Returns its place.
    pub(crate) async fn rollback_to(&mut self, name: &str) -> SqlResult<usize> {
        let at = self.position(name)?;
        self.txn.rollback_to(self.savepoints[at].savepoint).or_sql()?;
        self.savepoints.truncate(at + 1);
        self.catalog.forget_read();
        self.constraints = self.savepoints[at].constraints.clone();
        self.read_only = self.savepoints[at].read_only;
        self.notes.truncate(self.savepoints[at].notes);
        self.asked.replace(self.savepoints[at].asked.clone());
        self.call_state.lock().cursors.close_since(self.savepoints[at].cursors);
        self.txn.released().await;
        Ok(at)
    }

    /// The session's settings as they were at the last savepoint.
    pub(crate) fn saved_settings(&self) -> Option<&Saved> {
        self.savepoints.last().map(|mark| &*mark.settings)
    }

    /// A statement has failed: as in PostgreSQL others do not have to wait until the client goes back to a savepoint or
    /// ends the block. Nothing can be done before that but these two. True if there is no savepoint.
    pub(crate) fn give_back(&mut self) -> bool {
        match self.savepoints.last() {
            // Fails if the transaction is dead by now, and then everything has been given back.
            Some(last) => drop(self.txn.rollback_to(last.savepoint)),
            None => {
                self.txn.rollback();
                self.catalog.give_back();
            }
        }
        self.savepoints.is_empty()
    }
}
