//! The state of a call: its position, its enclosing statements, its variables and its results.

use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{Reservation, datum_bytes};
use sql_values::types::{Array, Datum, Dimension, SqlType};

use super::variables::Variables;
use crate::context::routines::nested::Outcome;
use crate::cursors::Cursor;
use crate::plpgsql_code::bindings::{Bindings, is_same};
use crate::plpgsql_code::program::{Exit, Source};

/// A statement that has begun and has something to undo or report when it ends.
#[derive(Clone)]
pub(super) enum Control {
    /// A FOR loop, and whether its body has run.
    Loop(Items, bool),
    /// A block with handlers: its instruction, and the number of its variables.
    Guard(usize, usize),
    /// A handler, and the error of the enclosing one.
    Handler(Option<Box<SqlError>>),
}

/// What a FOR loop has yet to visit.
#[derive(Clone)]
pub(super) enum Items {
    Count {
        next: i64,
        last: i64,
        by: i64,
    },
    /// A query's rows, and the next one's position.
    Rows(Arc<Outcome>, usize),
    /// An array, the type of its items, the dimensions of a slice, and the next item's position.
    Elements(Array, SqlType, Vec<Dimension>, usize),
    Cursor(Box<CursorLoop>),
}

/// The state of a loop over a cursor.
#[derive(Clone)]
pub(super) struct CursorLoop {
    /// The cursor variable's slot and name, and its value before the loop.
    pub(super) slot: usize,
    pub(super) variable: String,
    pub(super) value: Datum,
    /// The cursor and its name, between two transactions.
    pub(super) saved: Option<(String, Cursor)>,
}

pub(super) struct State {
    /// The running instruction.
    pub(super) at: usize,
    pub(super) controls: Vec<Control>,
    pub(super) variables: Variables,
    /// The slot of FOUND.
    pub(super) found: usize,
    /// The error being handled.
    pub(super) caught: Option<Box<SqlError>>,
    /// The result type, if RETURN only has to cast its value.
    pub(super) scalar_result: Option<SqlType>,
    /// The row type whose values are results as they are.
    pub(super) row_result: Option<SqlType>,
    /// The value of RETURN.
    pub(super) returned: Option<Datum>,
    /// Rows from RETURN NEXT and RETURN QUERY.
    pub(super) rows: Vec<Datum>,
    /// The memory of `rows` and of the body's syntax trees (PLPGSQL-5).
    pub(super) held: Reservation,
    /// Counts the instructions that did not wait.
    pub(super) work: u32,
}

/// True if a value of type `from` is also one of `to`.
#[inline]
pub(super) fn fits(from: SqlType, to: SqlType) -> bool {
    is_same(from, to)
        || from == to && !from.has_other_domain_than(to) && from.moved_field(to).is_none()
}

/// Converts a bound or the step of an integer loop.
pub(super) fn loop_bound(value: Datum, what: &str) -> SqlResult<i64> {
    let Datum::Int4(number) = value else {
        let text = format!("{what} of FOR loop cannot be null");
        return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
    };
    Ok(number.into())
}

/// Converts a subscript in the target of an assignment.
pub(super) fn subscript(value: Datum) -> SqlResult<i32> {
    let Datum::Int4(at) = value else {
        let text = "array subscript in assignment must not be null";
        return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
    };
    Ok(at)
}

impl State {
    pub(super) fn set_found(&mut self, found: bool) {
        self.variables.set_plain(self.found, Datum::Bool(found));
    }

    /// Evaluates a bare variable or field, unless that needs a conversion to `cast`.
    #[inline]
    pub(super) fn referenced(
        &mut self,
        bindings: &mut Bindings,
        source: &Source,
        cast: Option<SqlType>,
    ) -> Option<(Datum, SqlType)> {
        let (slot, field) = source.reference.as_ref()?;
        let ty = self.variables.types()[*slot];
        let (at, ty) = match (field, ty) {
            (None, _) => (None, ty),
            (Some(name), _) => {
                let SqlType::Composite(row) = ty.underlying() else { return None };
                let (at, ty) = bindings.field(source.site, row, name)?;
                (Some(at), ty)
            }
        };
        if cast.is_some_and(|to| !fits(ty, to)) {
            return None;
        }
        let value = match (self.variables.get(*slot), at) {
            (value, None) => value.clone(),
            (Datum::Record(values), Some(at)) => values.get(at).cloned().unwrap_or(Datum::Null),
            _ => Datum::Null,
        };
        Some((value, ty))
    }

    /// Starts an integer loop and declares its variable.
    pub(super) fn begin_count(
        &mut self,
        [from, to, by]: [i64; 3],
        is_reverse: bool,
    ) -> SqlResult<()> {
        if by <= 0 {
            let text = "BY value of FOR loop must be greater than zero";
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        }
        let items = Items::Count { next: from, last: to, by: if is_reverse { -by } else { by } };
        self.controls.push(Control::Loop(items, false));
        self.variables.push(SqlType::Int4, Datum::Null);
        Ok(())
    }

    /// Advances the innermost loop, an integer loop. Returns false at its end.
    #[inline]
    pub(super) fn next_count(&mut self) -> bool {
        let Some(Control::Loop(Items::Count { next, last, by }, was_run)) =
            self.controls.last_mut()
        else {
            return false;
        };
        let is_within = if *by > 0 { *next <= *last } else { *next >= *last };
        if is_within {
            // Between two 32-bit bounds.
            self.variables.set_plain(self.variables.count() - 1, Datum::Int4(*next as i32));
            (*next, *was_run) = (*next + *by, true);
        }
        is_within
    }

    /// Ends the statements up to an exit. Returns false at one that needs the transaction to end:
    /// the caller must end that one, and try again.
    #[inline]
    pub(super) fn leave(&mut self, exit: &Exit) -> bool {
        while self.controls.len() > exit.controls {
            if let Some(Control::Guard(..) | Control::Loop(Items::Cursor(_), _)) =
                self.controls.last()
            {
                return false;
            }
            match self.controls.pop() {
                Some(Control::Loop(_, was_run)) => self.set_found(was_run),
                Some(Control::Handler(outer)) => self.caught = outer,
                Some(Control::Guard(..)) | None => {}
            }
        }
        self.variables.truncate(exit.slots);
        true
    }

    pub(super) fn add_row(&mut self, value: Datum) -> SqlResult<()> {
        // The list has up to twice the capacity that it needs.
        self.held.grow(size_of::<Datum>() + datum_bytes(&value))?;
        self.rows.push(value);
        Ok(())
    }
}
