//! State that all function calls of a transaction share, including the call stack that errors and
//! notices report as their context.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sql_catalog::descriptor::event_trigger::TriggerEvent;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_catalog::function::FunctionRef;
use sql_catalog::system;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::{Memory, Reservation};
use sql_values::types::{CompositeType, Datum, Handle, Loaded, SqlType};
use txn::Timestamp;

use crate::cursors::Cursors;
use crate::open_objects::OpenObjects;
use crate::own_sequences::OwnSequences;
use crate::plpgsql_code::bindings::is_same;

/// Clones share the state.
#[derive(Clone, Default)]
pub struct CallState(Arc<Mutex<Shared>>);

#[derive(Default)]
pub struct Shared {
    /// The innermost entry is last.
    stack: Vec<Location>,
    pub cursors: Cursors,
    pub(crate) large_objects: OpenObjects,
    pub sequences: OwnSequences,
    /// A snapshot's timestamp, and the tables whose descriptors were found to be valid at it.
    checked: (Timestamp, Vec<TableId>),
    /// The transaction has used a SECURITY DEFINER function that it could not call at its snapshot.
    pub(crate) has_later_definer: bool,
    /// The OIDs of the functions that decide which rows a historical read may see (GUARDS-2).
    pub(crate) guards: BTreeSet<u32>,
    /// The row types of the tables whose triggers have fired last.
    row_types: Vec<(TableId, Loaded<CompositeType>)>,
    /// The DDL that the running statement's functions have run and not rolled back.
    pub schema_changes: Vec<LoggedChange>,
    /// The schedules that the transaction has created, some of which it may have rolled back.
    pub new_schedules: Vec<String>,
    /// The memory of `schema_changes`.
    pub schema_changes_held: Option<Reservation>,
    /// The memory of the deferred checks and triggers of small statements.
    deferred_held: Option<Reservation>,
    /// The event for which the innermost event trigger runs.
    pub(crate) event: Option<Arc<DdlEvent>>,
}

impl Shared {
    pub(crate) fn is_checked(&self, table: TableId, ts: Timestamp) -> bool {
        self.checked.0 == ts && self.checked.1.contains(&table)
    }

    pub(crate) fn note_checked(&mut self, table: TableId, ts: Timestamp) {
        if self.checked.0 != ts {
            self.checked = (ts, Vec::new());
        }
        self.checked.1.push(table);
    }
}

/// A function's DDL statement, kept for the audit log and the event log.
pub struct LoggedChange {
    /// The kind of event.
    pub kind: &'static str,
    /// The statement, without passwords.
    pub text: String,
    /// The role that ran it.
    pub role: String,
    /// It created a temporary object.
    pub is_temporary: bool,
}

/// What an event trigger learns about its statement.
pub struct DdlEvent {
    /// The point in the statement.
    pub event: TriggerEvent,
    /// The command tag.
    pub tag: String,
    /// The rows of the function that reports on this event.
    pub rows: Vec<Vec<Datum>>,
}

/// One line of an error context.
pub(crate) enum Location {
    /// A PL/pgSQL function's signature, the line, and the kind of statement there.
    Procedural(Arc<str>, u32, &'static str),
    /// A SQL function and the number of its running statement.
    Sql(FunctionRef, usize),
    /// The SQL statement that a PL/pgSQL function is running.
    Statement(Arc<str>),
}

/// An entry of the call stack, removed when dropped.
pub(crate) struct Frame(CallState, usize);

impl CallState {
    pub fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the state as a new transaction needs it, unless it has another owner.
    pub(crate) fn emptied(mut self) -> Option<Self> {
        *Arc::get_mut(&mut self.0)? = Mutex::default();
        Some(self)
    }

    /// Charges deferred work until the transaction ends, if its statement was too small to charge
    /// the node (MEMORY-3).
    pub(crate) fn hold_deferred(&self, memory: &Memory, uncharged: usize) -> SqlResult<()> {
        /// The queue's entry and the statement's pool.
        const ENTRY_BYTES: usize = 192;
        let held = &mut self.lock().deferred_held;
        let held = held.get_or_insert_with(|| memory.statement(usize::MAX).reserve());
        held.grow(if uncharged == 0 { 0 } else { uncharged + ENTRY_BYTES })
    }

    /// Returns a table's row type. Comparing it with the last one costs less than loading it.
    pub(crate) fn row_type(&self, table: &TableDescriptor) -> SqlResult<Handle<CompositeType>> {
        const MAX_TABLES: usize = 8;
        let is_current = |row: &CompositeType| {
            let mut columns = table.columns.iter().filter(|column| !column.hidden);
            (&*row.identity.schema, &*row.identity.name) == (&*table.schema, &*table.name)
                && row.fields.iter().all(|field| {
                    columns
                        .next()
                        .is_some_and(|it| *it.name == *field.name && is_same(it.ty, field.ty))
                })
                && columns.next().is_none()
        };
        let known = &mut self.lock().row_types;
        if let Some((_, row)) = known.iter().find(|(id, row)| *id == table.id && is_current(row)) {
            SqlType::Composite(row.handle()).hold();
            return Ok(row.handle());
        }
        let SqlType::Composite(row) = system::type_of_rows(table)? else {
            return Err(SqlError::internal("table has no row type"));
        };
        known.truncate(MAX_TABLES - 1);
        known.insert(0, (table.id, row.get()));
        Ok(row)
    }

    pub(crate) fn push(&self, location: Location) -> Frame {
        let stack = &mut self.lock().stack;
        stack.push(location);
        Frame(self.clone(), stack.len() - 1)
    }

    /// Formats the call stack as PostgreSQL does.
    pub(crate) fn context(&self) -> String {
        let line = |location: &Location| match location {
            Location::Procedural(name, 0, _) => format!("PL/pgSQL function {name}"),
            Location::Procedural(name, line, what) => {
                let at = if what.starts_with("during") { "" } else { "at " };
                format!("PL/pgSQL function {name} line {line} {at}{what}")
            }
            Location::Sql(function, number) => {
                format!("SQL function \"{}\" statement {number}", function.name)
            }
            Location::Statement(text) => format!("SQL statement \"{}\"", text.trim_end()),
        };
        self.lock().stack.iter().rev().map(line).collect::<Vec<_>>().join("\n")
    }
}

impl Frame {
    /// Moves the frame and returns its previous location.
    pub(crate) fn move_to(&self, location: Location) -> Location {
        match self.0.lock().stack.get_mut(self.1) {
            Some(place) => std::mem::replace(place, location),
            None => location,
        }
    }

    /// Adds the call stack to an error, unless an inner frame has done so.
    pub(crate) fn locate(&self, error: SqlError) -> SqlError {
        let stack = self.0.context();
        let has_stack = |known: &str| {
            known.lines().any(|line| {
                line.starts_with("PL/pgSQL function ") || line.starts_with("SQL function ")
            })
        };
        let context = match error.object.as_ref().and_then(|object| object.context.as_deref()) {
            Some(known) if has_stack(known) => return error,
            Some(known) => format!("{known}\n{stack}"),
            None => stack,
        };
        // A position in the function's text would be misread as one in the client's.
        SqlError { position: None, ..error }.context(context)
    }
}

impl Drop for Frame {
    fn drop(&mut self) {
        self.0.lock().stack.truncate(self.1);
    }
}
