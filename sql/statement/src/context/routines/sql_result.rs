//! Turns the rows of a SQL function's last statement into the function's values, and checks the
//! results that no plan converts.

use std::sync::Arc;

use sql_catalog::descriptor::routine::{Language, RoutineDescriptor};
use sql_catalog::function::{ParamType, UserFunctionCall};
use sql_exec::OpenSet;
use sql_plan::OutputColumn;
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, Names, Record, SqlType};

use super::paused;
use crate::context::StatementContext;
use crate::cursors::Rest;

/// Returns whether the result column types are known regardless of the arguments.
fn has_types(columns: &[SqlType]) -> bool {
    !columns.is_empty() && !columns.contains(&SqlType::Unknown)
}

/// Returns whether `ty` is a composite or record type.
pub fn is_row(ty: SqlType) -> bool {
    matches!(ty.underlying(), SqlType::Composite(_) | SqlType::Record)
}

/// The types of the columns of a call's result, if it has rows.
pub(crate) fn columns_of(call: &UserFunctionCall, result: SqlType) -> Option<Vec<SqlType>> {
    match result.underlying() {
        SqlType::Composite(ty) => Some(ty.get().fields.iter().map(|field| field.ty).collect()),
        SqlType::Record if has_types(&call.function.columns) => {
            Some(call.function.columns.to_vec())
        }
        SqlType::Record if !matches!(call.result.as_slice(), [ty] if is_row(*ty)) => {
            Some(call.result.clone())
        }
        _ => None,
    }
}

/// How the rows of a statement become values.
pub(in crate::context) struct ResultShape {
    pub(in crate::context) types: Vec<SqlType>,
    /// The field names, if the columns form the result row.
    pub(in crate::context) names: Option<Names>,
    /// The caller expects a single scalar column, so a record is unwrapped.
    pub(in crate::context) is_scalar: bool,
}

impl ResultShape {
    pub(in crate::context) fn value(&self, mut row: Row) -> Datum {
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

/// The records of a statement such as `SELECT row(1, 2)`, in a function with declared columns.
pub(in crate::context) struct UntypedRows {
    /// The types of the records' fields, or none if only the values show them.
    fields: Vec<SqlType>,
    declared: Vec<SqlType>,
    result: SqlType,
}

impl UntypedRows {
    pub(in crate::context) fn of(
        column: &OutputColumn,
        call: &UserFunctionCall,
        result: SqlType,
    ) -> Option<Self> {
        let fields = column.fields.iter().flatten().map(|(_, ty)| *ty).collect();
        columns_of(call, result).map(|declared| Self { fields, declared, result })
    }

    /// Gives each field its declared type, which also checks the domains among them.
    pub(super) async fn convert(
        &self,
        cx: &mut StatementContext<'_>,
        rows: &mut [Row],
    ) -> SqlResult<()> {
        for whole in rows.iter_mut().filter_map(|row| row.first_mut()) {
            cx.session.interrupt.spend(1)?;
            let (mut values, names) = match whole {
                Datum::Record(record) if record.len() == self.declared.len() => {
                    (record.to_vec(), record.names().cloned())
                }
                // A stored body lacks the fields that were added to the type later.
                _ => continue,
            };
            for (at, (value, to)) in values.iter_mut().zip(&self.declared).enumerate() {
                let from = self.fields.get(at).copied().unwrap_or_else(|| value.natural_type());
                *value = cx.cast(std::mem::replace(value, Datum::Null), from, *to).await?;
            }
            *whole = match self.result.underlying() {
                SqlType::Composite(composite) => composite.row(values),
                _ => {
                    let types = self.declared.iter().copied();
                    Datum::Record(Arc::new(Record::named(values, names).with_types(types)))
                }
            };
        }
        Ok(())
    }
}

/// The state of a call whose last statement is paused.
pub(in crate::context) struct PausedSet {
    pub(in crate::context) shape: ResultShape,
    pub(in crate::context) rest: Arc<Rest>,
    /// The number of values returned so far.
    pub(in crate::context) given: usize,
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

/// Returns the result type of a call, with a polymorphic one resolved.
pub(super) fn declared_type(call: &UserFunctionCall) -> SqlType {
    match (call.function.result, call.result.as_slice()) {
        (ParamType::Exact(ty), _) => ty,
        (_, [ty]) => *ty,
        _ => SqlType::Record,
    }
}

/// Returns the result type if it is a domain over a row type. Such results are converted field by
/// field, which leaves out the domain's own constraints.
pub(super) fn row_domain(routine: &RoutineDescriptor, call: &UserFunctionCall) -> Option<SqlType> {
    let ty = declared_type(call);
    // PostgreSQL does not check the rows of RETURN NEXT and RETURN QUERY.
    let is_checked = routine.language == Language::Sql || !routine.is_set;
    (is_checked && matches!(ty, SqlType::Domain(_)) && is_row(ty)).then_some(ty)
}

/// Checks a call's values against the constraints of its [`row_domain`].
pub(super) async fn check_rows(
    cx: &mut StatementContext<'_>,
    call: &UserFunctionCall,
    domain: SqlType,
    values: &[Datum],
) -> SqlResult<()> {
    let SqlType::Composite(row) = domain.underlying() else { return Ok(()) };
    let is_unwrapped = matches!(call.result.as_slice(), [ty] if !is_row(*ty));
    for value in values {
        cx.session.interrupt.spend(1)?;
        let value = if is_unwrapped { row.row(vec![value.clone()]) } else { value.clone() };
        cx.cast(value, domain.underlying(), domain).await?;
    }
    Ok(())
}
