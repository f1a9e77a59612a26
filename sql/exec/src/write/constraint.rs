//! Row constraint checks and their error messages.

use sql_catalog::descriptor::layout::Transition;
use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, IndexDescriptor, TableDescriptor};
use sql_catalog::function::EvalContext;
use sql_plan::{Expr, WriteRules};
use sql_values::error::{ErrorObject, SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, TextStyle};

use crate::context::{ExecContext, Run};
use crate::eval::{output, truth};

/// Bytes of a value that an error shows.
const SHOWN_BYTES: usize = 64;

impl Run<'_> {
    /// Computes the values of generated columns from the others.
    pub(super) async fn generate(
        &mut self,
        table: &TableDescriptor,
        row: &mut [Datum],
        rules: &WriteRules,
    ) -> SqlResult<()> {
        super::xmin::assign(self.txn, table, row);
        for (at, expr) in &rules.generated {
            let is_carrier =
                |column: &ColumnDescriptor| table.layout.shadow_column(column.id).is_some();
            let value = match &table.layout.transition {
                Some(transition) if table.columns.get(*at).is_some_and(is_carrier) => {
                    Box::pin(self.carried(transition, expr, row)).await?
                }
                _ => self.eval(expr, row).await?,
            };
            let place = row.get_mut(*at);
            *place.ok_or_else(|| SqlError::internal(format!("no column at {at}")))? = value;
        }
        Ok(())
    }

    /// Computes a schema change's shadow column with the job's settings instead of the session's.
    async fn carried(
        &mut self,
        transition: &Transition,
        expr: &Expr,
        row: &[Datum],
    ) -> SqlResult<Datum> {
        let eval = EvalContext {
            time_zone: &transition.time_zone,
            style: TextStyle::DEFAULT,
            statement_time: transition.time.unwrap_or(self.ctx.eval.statement_time),
            transaction_time: transition.time.unwrap_or(self.ctx.eval.transaction_time),
            ..self.ctx.eval
        };
        let ctx = ExecContext { eval, ..*self.ctx };
        Run { txn: self.txn, ctx: &ctx, shared: self.shared, outer: Vec::new() }
            .eval(expr, row)
            .await
    }

    /// NOT NULL and CHECK, over a row about to be written.
    pub(super) fn check(
        &mut self,
        table: &TableDescriptor,
        row: &[Datum],
        rules: &WriteRules,
    ) -> impl Future<Output = SqlResult<()>> {
        self.check_except(table, row, rules, &[])
    }

    /// Like [`Run::check`], but accepts NULL in the `unread` columns.
    pub(super) async fn check_except(
        &mut self,
        table: &TableDescriptor,
        row: &[Datum],
        rules: &WriteRules,
        unread: &[ColumnId],
    ) -> SqlResult<()> {
        let will_refuse =
            |id| table.layout.transition.as_ref().is_some_and(|next| next.not_null.contains(id));
        for (column, value) in table.columns.iter().zip(row) {
            if value.is_null()
                && (column.requires_stored_value() || will_refuse(&column.id))
                && !unread.contains(&column.id)
            {
                return Err(self.null_violation(table, &table.display_name(column), row)?);
            }
        }
        for (at, (name, check)) in rules.checks.iter().enumerate() {
            // NULL satisfies a check.
            if truth(&self.eval(check, row).await?)? == Some(false) {
                if at < rules.not_null_checks {
                    return Err(self.null_violation(table, name, row)?);
                }
                let table_name = &table.name;
                let message = format!(
                    "new row for relation \"{table_name}\" violates check constraint \"{name}\""
                );
                let mut object = object(table);
                object.constraint = Some(name.clone());
                return Err(SqlError::new(SqlState::CHECK_VIOLATION, message)
                    .detail(self.failing(table, row)?)
                    .about(object));
            }
        }
        self.check_partition(table, row, rules).await
    }

    /// Builds the NOT NULL violation (23502).
    fn null_violation(
        &self,
        table: &TableDescriptor,
        column: &str,
        row: &[Datum],
    ) -> SqlResult<SqlError> {
        let message = format!(
            "null value in column \"{column}\" of relation \"{}\" violates not-null constraint",
            table.name
        );
        let object = ErrorObject { column: Some(column.to_owned()), ..object(table) };
        let error = SqlError::new(SqlState::NOT_NULL_VIOLATION, message);
        Ok(error.detail(self.failing(table, row)?).about(object))
    }

    /// Checks the partition constraint.
    pub(super) async fn check_partition(
        &mut self,
        table: &TableDescriptor,
        row: &[Datum],
        rules: &WriteRules,
    ) -> SqlResult<()> {
        let Some(condition) = &rules.partition else { return Ok(()) };
        if truth(&self.eval(condition, row).await?)? != Some(false) {
            return Ok(());
        }
        Err(self.outside_partition(table, row)?)
    }

    /// Builds the partition constraint violation (23514).
    pub(super) fn outside_partition(
        &self,
        table: &TableDescriptor,
        row: &[Datum],
    ) -> SqlResult<SqlError> {
        let text = format!("new row for relation \"{}\" violates partition constraint", table.name);
        let error = SqlError::new(SqlState::CHECK_VIOLATION, text);
        Ok(error.detail(self.failing(table, row)?).about(object(table)))
    }

    /// WITH CHECK OPTION, over a row that was written.
    pub(super) async fn check_demands(
        &mut self,
        table: &TableDescriptor,
        row: &[Datum],
        demands: &[(String, Expr)],
    ) -> SqlResult<()> {
        for (view, demand) in demands {
            if truth(&self.eval(demand, row).await?)? != Some(true) {
                let text = format!("new row violates check option for view \"{view}\"");
                return Err(SqlError::new(SqlState::WITH_CHECK_OPTION_VIOLATION, text)
                    .detail(self.failing(table, row)?)
                    .about(object(table)));
            }
        }
        Ok(())
    }

    fn failing(&self, table: &TableDescriptor, row: &[Datum]) -> SqlResult<String> {
        let mut shown = Vec::new();
        for (column, value) in table.columns.iter().zip(row) {
            if column.hidden {
                continue;
            }
            if value.is_null() {
                shown.push(if column.is_computed_on_read { "virtual" } else { "null" }.to_owned());
                continue;
            }
            let mut text = output(self.ctx, value, column.ty)?;
            if text.len() > SHOWN_BYTES {
                text.truncate(text.floor_char_boundary(SHOWN_BYTES));
                text.push_str("...");
            }
            shown.push(text);
        }
        Ok(format!("Failing row contains ({}).", shown.join(", ")))
    }

    /// Builds the unique violation error for `row`.
    pub(super) fn duplicate(
        &self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
        row: &[Datum],
    ) -> SqlError {
        unique_violation(table, index, row, |value, ty| output(self.ctx, value, ty).ok())
    }
}

/// Builds error 23505 for `row`. `text` formats a value.
pub fn unique_violation(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
    text: impl Fn(&Datum, SqlType) -> Option<String>,
) -> SqlError {
    let index = table.shown_index(index);
    let show = |(id, _): &(ColumnId, bool)| {
        let at = table.position(*id)?;
        let column = &table.columns[at];
        let value = match row.get(at)? {
            Datum::Null => "null".to_owned(),
            value => text(value, column.ty)?,
        };
        Some((table.display_name(column), value))
    };
    let shown: Option<(Vec<_>, Vec<_>)> = index.declared().iter().map(show).collect();
    let mut object = object(table);
    object.constraint = Some(index.name.clone());
    let message = format!("duplicate key value violates unique constraint \"{}\"", index.name);
    let mut error = SqlError::new(SqlState::UNIQUE_VIOLATION, message).about(object);
    if let Some((names, values)) = shown {
        let names = names.join(", ");
        let values = values.join(", ");
        error = error.detail(format!("Key ({names})=({values}) already exists."));
    }
    error
}

fn object(table: &TableDescriptor) -> ErrorObject {
    ErrorObject {
        schema: Some(table.schema.clone()),
        table: Some(table.name.clone()),
        ..ErrorObject::default()
    }
}
