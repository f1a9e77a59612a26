//! PL/pgSQL function results.

use std::sync::Arc;

use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::row_bytes;
use sql_values::types::{Datum, Names, Record, SqlType};

use super::{Interpreter, pace};
use crate::context::routines::nested::Wanted;
use crate::plan_cache::Shape;
use crate::plpgsql_code::bindings::is_same;
use crate::plpgsql_code::program::{Rows, Source};

impl Interpreter<'_, '_> {
    /// Returns the results of a function whose body has ended.
    pub(super) fn results(&mut self, routine: &RoutineDescriptor) -> SqlResult<Vec<Datum>> {
        if routine.is_set {
            return Ok(std::mem::take(&mut self.state.rows));
        }
        let value = match self.state.returned.take() {
            _ if !self.outputs.is_empty() => self.of_outputs(routine.is_procedure),
            _ if self.result == SqlType::Void => Datum::text(""),
            Some(value) => value,
            None => {
                let text = "control reached end of function without RETURN";
                return Err(self.locate(SqlError::new(SqlState::new("2F005"), text)));
            }
        };
        Ok(vec![value])
    }

    /// Builds the result from the output parameters.
    fn of_outputs(&mut self, is_procedure: bool) -> Datum {
        let variables = &mut self.state.variables;
        if let ([only], false) = (self.outputs.as_slice(), is_procedure) {
            return variables.get(*only).clone();
        }
        let name = |slot: &usize| Arc::from(self.instance.program.variables[*slot].name.as_str());
        let names =
            self.output_names.get_or_insert_with(|| self.outputs.iter().map(name).collect());
        let values = self.outputs.iter().map(|slot| variables.get(*slot).clone()).collect();
        let types = self.outputs.iter().map(|slot| variables.types()[*slot]);
        Datum::Record(Arc::new(Record::named(values, Some(names.clone())).with_types(types)))
    }

    /// Evaluates an expression as the function's result type.
    pub(super) async fn returned(&mut self, source: &Source) -> SqlResult<Datum> {
        let (value, ty) = self.value(source, self.state.scalar_result).await?;
        match &self.columns {
            Some(_) if !self.state.row_result.is_some_and(|row| is_same(row, ty)) => {
                Box::pin(self.returned_row(value, ty)).await
            }
            _ => Ok(value),
        }
    }

    /// Converts a row to the function's result columns.
    async fn returned_row(&mut self, value: Datum, ty: SqlType) -> SqlResult<Datum> {
        let is_trigger = self.result == SqlType::Trigger;
        let columns = self.columns.clone();
        let columns = columns.unwrap_or_default();
        let Datum::Record(row) = &value else {
            if value.is_null() {
                return Ok(value);
            }
            let text = "cannot return non-composite value from function returning composite type";
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text));
        };
        ty.check_field_positions(self.result)?;
        if row.len() != columns.len() {
            let text = match is_trigger {
                true => {
                    "returned row structure does not match the structure of the triggering table"
                }
                false => "returned record type does not match expected record type",
            };
            let detail = format!(
                "Number of returned columns ({}) does not match expected column count ({}).",
                row.len(),
                columns.len()
            );
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text).detail(detail));
        }
        let from: Vec<SqlType> = match ty.underlying() {
            SqlType::Composite(ty) => ty.get().fields.iter().map(|field| field.ty).collect(),
            _ => row.iter().map(Datum::natural_type).collect(),
        };
        self.row(row.to_vec(), &from, &columns, row.names().cloned()).await
    }

    async fn row(
        &mut self,
        mut values: Vec<Datum>,
        from: &[SqlType],
        to: &[SqlType],
        names: Option<Names>,
    ) -> SqlResult<Datum> {
        for (value, (from, to)) in values.iter_mut().zip(from.iter().zip(to)) {
            *value = self.convert(std::mem::replace(value, Datum::Null), *from, *to).await?;
        }
        if let SqlType::Composite(ty) = self.result.underlying() {
            return Ok(ty.row(values));
        }
        Ok(Datum::Record(Arc::new(Record::named(values, names).with_types(to.iter().copied()))))
    }

    /// RETURN NEXT.
    pub(super) async fn return_next(&mut self, value: Option<&Source>) -> SqlResult<()> {
        let value = match value {
            Some(value) => self.returned(value).await?,
            None => self.of_outputs(false),
        };
        self.state.add_row(value)
    }

    /// RETURN QUERY.
    pub(super) async fn return_query(&mut self, rows: &Rows) -> SqlResult<()> {
        let mut outcome = self.rows_of(rows, Shape::Plain, Wanted::All).await?.1;
        let rows = std::mem::take(&mut outcome.rows);
        let from: Vec<SqlType> = outcome.columns().iter().map(|column| column.ty).collect();
        let wanted = self.columns.clone().unwrap_or_else(|| vec![self.result]);
        if from.len() != wanted.len() {
            let text = "structure of query does not match function result type";
            let detail = format!(
                "Number of returned columns ({}) does not match expected column count ({}).",
                from.len(),
                wanted.len()
            );
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text).detail(detail));
        }
        let names: Names = outcome.columns().iter().map(|it| Arc::from(it.name.as_str())).collect();
        let count = rows.len() as u64;
        for mut row in rows {
            pace(self.cx.session.interrupt).await?;
            let bytes = row_bytes(&row);
            row.truncate(from.len());
            let value = match &self.columns {
                None => {
                    let value = row.pop().unwrap_or(Datum::Null);
                    self.convert(value, from[0], wanted[0]).await?
                }
                Some(_) => self.row(row, &from, &wanted, Some(names.clone())).await?,
            };
            outcome.held.shrink(bytes);
            self.state.add_row(value)?;
        }
        self.set_row_count(count);
        Ok(())
    }
}
