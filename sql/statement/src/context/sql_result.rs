//! Turns the rows of a SQL function's last statement into the function's values.

use std::sync::Arc;

use sql_exec::OpenSet;
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, Names, Record, SqlType};

use super::{StatementContext, paused};
use crate::cursors::Rest;

/// How the rows of a statement become values.
pub(super) struct ResultShape {
    pub(super) types: Vec<SqlType>,
    /// The field names, if the columns form the result row.
    pub(super) names: Option<Names>,
    /// The caller expects a single scalar column, so a record is unwrapped.
    pub(super) is_scalar: bool,
}

impl ResultShape {
    pub(super) fn value(&self, mut row: Row) -> Datum {
        row.truncate(self.types.len());
        match &self.names {
            Some(names) if !self.is_scalar => {
                let record = Record::named(row, Some(names.clone()));
                Datum::Record(Arc::new(record.with_types(self.types.iter().copied())))
            }
            _ if row.is_empty() => Datum::Null,
            _ => match row.swap_remove(0) {
                Datum::Record(fields) if self.is_scalar => {
                    fields.first().cloned().unwrap_or(Datum::Null)
                }
                value => value,
            },
        }
    }
}

/// The state of a call whose last statement is paused.
pub(super) struct PausedSet {
    pub(super) shape: ResultShape,
    pub(super) rest: Arc<Rest>,
    /// The number of values returned so far.
    pub(super) given: usize,
}

/// Returns the next value of a call whose state is a [`PausedSet`], or none at its end.
pub(super) async fn next_value(
    cx: &mut StatementContext<'_>,
    set: &mut OpenSet,
) -> SqlResult<Vec<Datum>> {
    let state = set.state.as_mut().and_then(|state| state.downcast_mut::<PausedSet>());
    let state = state.ok_or_else(|| SqlError::internal("a set without a query"))?;
    paused::read(cx, &state.rest, state.given + 1).await?;
    let row = state.rest.lock().rows.get_mut(state.given).map(std::mem::take);
    state.given += 1;
    let value = row.map(|row| state.shape.value(row));
    if value.is_none() {
        set.state = None;
    }
    Ok(value.into_iter().collect())
}
