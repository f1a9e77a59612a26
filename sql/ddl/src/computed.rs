//! Evaluates stored expressions for rows that a schema change has in hand.
//!
//! As in PostgreSQL, an index expression runs as the table's owner, in the restricted mode, whoever
//! builds the index. Other expressions run as the role that changes the table.

use std::sync::Arc;

use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, TableDescriptor};
use sql_plan::Expr;
use sql_planner::bind::{self, Environment, as_generated};
use sql_rows::Row;
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};

use crate::change::Table;

/// Binds the expression of a generated column.
pub(crate) async fn generated_value(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
    text: &str,
    column: &str,
    ty: SqlType,
) -> SqlResult<Expr> {
    let expression = sql_parse::parse_expression(text)?;
    let bind = |environment: &Environment<'_>| {
        bind::bind_generated(&expression, table, column, ty, environment)
    };
    cx.bind_with(&[], bind).await
}

/// Computes the hidden generated columns among `columns`, in order. Returns `None` if there are
/// none.
pub(crate) async fn computed(
    cx: &mut DataEditor<'_>,
    table: &Table,
    columns: &[ColumnId],
    rows: &[Row],
) -> SqlResult<Option<Vec<Row>>> {
    let mut computed: Option<Vec<Row>> = None;
    for at in columns.iter().filter_map(|id| table.position(*id)) {
        let column = &table.columns[at];
        let Some(text) = table.generation(column).filter(|_| column.hidden) else { continue };
        let value =
            generated_value(cx, table, &text, &table.display_name(column), column.ty).await?;
        // Built-in immutable functions give the same result for every role.
        let restriction = match value.is_guarded() && !holds_assigned_values(table, column) {
            true => Some(cx.restrict(table.rights.own.owner).await?),
            false => None,
        };
        let all = computed.get_or_insert_with(|| rows.to_vec());
        let exprs = vec![as_generated(table, at, value)];
        let role = restriction.as_ref().map(|restriction| restriction.role());
        // `now()` in a shadow column is the time of the ALTER TABLE, as it is for writers.
        let transition = table.layout.transition.as_ref();
        let time = transition.and_then(|it| it.time);
        let started = cx.open.started;
        let found = {
            let mut cx = cx.as_role(role);
            cx.open.started = time.unwrap_or(started);
            cx.session.statement_time = time.unwrap_or(cx.session.statement_time);
            Box::pin(cx.project(table, all, exprs)).await
        };
        cx.open.started = started;
        let found = found?;
        restriction.map_or(Ok(()), |restriction| cx.end_restriction(restriction))?;
        all.iter_mut().zip(found.into_iter().flatten()).for_each(|(row, value)| row[at] = value);
    }
    Ok(computed)
}

/// True for a shadow column that holds the result of a default or of a conversion.
fn holds_assigned_values(table: &TableDescriptor, column: &ColumnDescriptor) -> bool {
    table.layout.shadow_column(column.id).is_some_and(|shadow| {
        let is_converted = |own: &ColumnDescriptor| !own.hidden && own.name == shadow.shown;
        column.default.is_some() || table.columns.iter().any(is_converted)
    })
}

/// The existing index expressions that a table rewrite recomputes, if they call user-defined
/// functions. They cannot be part of the rewrite's plan, which may run as another role.
pub(crate) struct IndexExpressions {
    table: Table,
    columns: Vec<ColumnId>,
}

impl IndexExpressions {
    /// Takes them out of `values`, the expressions for the columns of `new`.
    pub(crate) fn take(old: &TableDescriptor, new: &TableDescriptor, values: &mut [Expr]) -> Self {
        let mut columns = Vec::new();
        for (column, value) in new.columns.iter().zip(values) {
            let is_indexed = column.hidden && column.generated.is_some();
            if is_indexed && old.position(column.id).is_some() && value.is_guarded() {
                *value = Expr::Const(Datum::Null, column.ty);
                columns.push(column.id);
            }
        }
        IndexExpressions { table: Arc::new(new.clone()), columns }
    }

    /// Fills in their values.
    pub(crate) async fn complete(
        &self,
        cx: &mut DataEditor<'_>,
        rows: Vec<Row>,
    ) -> SqlResult<Vec<Row>> {
        Ok(Box::pin(computed(cx, &self.table, &self.columns, &rows)).await?.unwrap_or(rows))
    }
}
