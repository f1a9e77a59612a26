//! The savepoints of a block.

use std::sync::Arc;

use sql_catalog_store::statistics::TxnStatistics;
use sql_catalog_store::store::{LockMark, RoleChanges, SchemaLocks};
use sql_rows::OrSql;
use sql_rows::row::DATA_PREFIX;
use sql_settings::settings::{Assignment, Saved};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Savepoint, ValidatedReads};

use super::OpenTxn;
use crate::context::constraints::queue::Constraints;

/// Savepoints that a transaction may have at a time.
const MAX_SAVEPOINTS: usize = 1_000;
/// Bytes of settings that a transaction's savepoints keep.
const MAX_SAVED_BYTES: usize = 16 << 20;
/// The savepoints that keep a copy of the reads that the commit validates. Each can be large.
const SAVED_READ_SETS: usize = 8;

/// A savepoint and the SQL state to restore with it.
pub(super) struct Mark {
    name: String,
    savepoint: Savepoint,
    locks: LockMark,
    roles: RoleChanges,
    statistics: TxnStatistics,
    constraints: Constraints,
    /// Dropped once [`SAVED_READ_SETS`] later savepoints exist.
    validated_reads: Option<ValidatedReads>,
    read_only: bool,
    /// The number of queued notification actions.
    notes: usize,
    assignments: Vec<Assignment>,
    cursors: u64,
    large_objects: u64,
    sequences: u64,
    schema_changes: usize,
    /// Shared with the savepoint before, if nothing has been set since.
    settings: Arc<Saved>,
    /// Bytes of the settings that it and those before it keep.
    settings_size: usize,
}

impl OpenTxn {
    /// Creates a savepoint, shadowing any older one of the same name.
    pub fn savepoint(&mut self, name: &str, saved: Saved) -> SqlResult<()> {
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
            // Flush earlier writes, so that a rollback to this savepoint keeps them.
            unwritten.give(&mut self.txn)?;
        }
        let schema_changes = self.call_state.lock().schema_changes.len();
        let large_objects = self.call_state.lock().large_objects.mark();
        let sequences = self.call_state.lock().sequences.mark();
        self.savepoints.push(Mark {
            large_objects,
            sequences,
            name: name.to_owned(),
            savepoint: self.txn.savepoint().or_sql()?,
            locks: self.catalog.mark_locks(),
            roles: self.catalog.role_changes(),
            statistics: self.catalog.statistics.clone(),
            constraints: self.constraints.clone(),
            validated_reads: Some(ValidatedReads::of(&self.txn)),
            read_only: self.read_only,
            notes: self.notes.len(),
            assignments: self.assignments.so_far(),
            schema_changes,
            cursors: self.call_state.lock().cursors.mark(),
            settings,
            settings_size,
        });
        if let Some(mark) = self.savepoints.iter_mut().rev().nth(SAVED_READ_SETS) {
            mark.validated_reads = None;
        }
        Ok(())
    }

    fn position(&self, name: &str) -> SqlResult<usize> {
        self.savepoints.iter().rposition(|mark| mark.name == name).ok_or_else(|| {
            let text = format!("savepoint \"{name}\" does not exist");
            SqlError::new(SqlState::INVALID_SAVEPOINT_SPECIFICATION, text)
        })
    }

    /// True if every statement so far has only set, released or restored a savepoint. As in PostgreSQL,
    /// such a block has taken no snapshot.
    pub fn has_only_savepoints(&self) -> bool {
        self.statements == self.savepoint_statements
    }

    /// Returns each savepoint's name, whether the block was read-only then, and its settings.
    pub(in crate::context) fn savepoints(&self) -> impl Iterator<Item = (&str, bool, &Arc<Saved>)> {
        self.savepoints.iter().map(|mark| (&*mark.name, mark.read_only, &mark.settings))
    }

    /// How many savepoints there are.
    pub fn depth(&self) -> usize {
        self.below + self.savepoints.len()
    }

    /// Releases a savepoint and returns its index.
    pub fn release(&mut self, name: &str) -> SqlResult<usize> {
        let at = self.position(name)?;
        self.txn.release(self.savepoints[at].savepoint).or_sql()?;
        self.read_only = self.savepoints[at].read_only;
        self.savepoints.truncate(at);
        Ok(at)
    }

    /// Rolls back to a savepoint, keeping it and releasing later locks. Returns its index.
    #[txn::boxed]
    pub async fn rollback_to(&mut self, name: &str) -> SqlResult<usize> {
        let at = self.position(name)?;
        self.txn.rollback_to(self.savepoints[at].savepoint).or_sql()?;
        // The checks of undone writes must not fail the transaction. The catalog's reads stay, because
        // their results do. A later savepoint's reads include those of this one.
        let earlier = self.savepoints[at..].iter_mut().find_map(|mark| mark.validated_reads.take());
        if let Some(earlier) = &earlier {
            earlier.restore(&mut self.txn, &[DATA_PREFIX]);
        }
        self.savepoints.truncate(at + 1);
        self.savepoints[at].validated_reads = earlier;
        self.catalog.release_leases(&mut self.txn, self.savepoints[at].locks);
        self.catalog.restore_role_changes(self.savepoints[at].roles.clone());
        self.catalog.forget_read();
        self.catalog.statistics = self.savepoints[at].statistics.clone();
        self.constraints = self.savepoints[at].constraints.clone();
        self.read_only = self.savepoints[at].read_only;
        self.notes.truncate(self.savepoints[at].notes);
        self.assignments.replace(self.savepoints[at].assignments.clone());
        self.call_state.lock().cursors.close_since(self.savepoints[at].cursors);
        self.call_state.lock().large_objects.close_since(self.savepoints[at].large_objects);
        self.call_state.lock().schema_changes.truncate(self.savepoints[at].schema_changes);
        let used = self.call_state.lock().sequences.roll_back(self.savepoints[at].sequences);
        for (place, state) in used {
            sql_catalog_store::sequence::put(&mut self.txn, place, state).or_sql()?;
        }
        self.txn.all_released().await;
        Ok(at)
    }

    /// The session's settings as they were at the last savepoint.
    pub fn saved_settings(&self) -> Option<&Saved> {
        self.savepoints.last().map(|mark| &*mark.settings)
    }

    /// If `error` is a denial, releases the schema locks taken since the last savepoint, to which
    /// the transaction has been rolled back.
    pub fn release_denied(&mut self, error: &SqlError, schema_locks: &mut SchemaLocks) {
        if let (SqlState::INSUFFICIENT_PRIVILEGE, Some(last)) =
            (error.state, self.savepoints.last())
        {
            self.catalog.release_schema_locks(schema_locks, last.locks);
        }
    }

    /// After an error, rolls back to the last savepoint at once, so that others need not wait for
    /// the client, as in PostgreSQL. Without a savepoint, rolls back fully and returns true.
    pub fn release_after_error(&mut self) -> bool {
        self.active_tables.clear();
        match self.savepoints.last() {
            // This fails only if the transaction was aborted, which released everything.
            Some(last) => {
                drop(self.txn.rollback_to(last.savepoint));
                self.catalog.release_leases(&mut self.txn, last.locks);
            }
            None => {
                self.txn.rollback();
                self.catalog.release_all_leases();
            }
        }
        self.savepoints.is_empty()
    }
}
