//! PL/pgSQL function results.

use std::sync::Arc;

use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_parse::procedural::{Block, Rows};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{datum_bytes, row_bytes};
use sql_values::types::{Datum, Names, Record, SqlType};

use super::{Flow, Interpreter, pace};
use crate::context::nested::Wanted;
use crate::plan_cache::Shape;

impl Interpreter<'_, '_> {
    /// Runs the function body and returns its results.
    pub(super) async fn run(
        &mut self,
        block: &Block,
        routine: &RoutineDescriptor,
    ) -> SqlResult<Vec<Datum>> {
        let flow = self.body(block).await?;
        if routine.is_set {
            return Ok(std::mem::take(&mut self.rows));
        }
        let value = match flow {
            _ if !self.outputs.is_empty() => self.of_outputs(routine.is_procedure),
            _ if self.result == SqlType::Void => Datum::text(""),
            Flow::Return(Some(value)) => value,
            _ => {
                let text = "control reached end of function without RETURN";
                let error = SqlError::new(SqlState::new("2F005"), text);
                return Err(self.frame.locate(error));
            }
        };
        Ok(vec![value])
    }

    /// Builds the result from the output parameters.
    fn of_outputs(&self, is_procedure: bool) -> Datum {
        if let ([only], false) = (self.outputs.as_slice(), is_procedure) {
            return self.variables[*only].value.clone();
        }
        let outputs = self.outputs.iter().map(|at| &self.variables[*at]);
        let names: Names = outputs.clone().map(|output| Arc::from(output.name.as_str())).collect();
        let types = outputs.clone().map(|output| output.ty);
        let values = outputs.map(|output| output.value.clone()).collect();
        Datum::Record(Arc::new(Record::named(values, Some(names)).with_types(types)))
    }

    /// Evaluates an expression as the function's result type.
    pub(super) async fn returned(&mut self, text: &str) -> SqlResult<Datum> {
        let is_trigger = self.result == SqlType::Trigger;
        let Some(columns) = self.columns.clone() else {
            let ty = (!is_trigger).then_some(self.result);
            return Ok(self.value(text, ty).await?.0);
        };
        let (value, ty) = self.value(text, None).await?;
        let Datum::Record(row) = &value else {
            if value.is_null() {
                return Ok(value);
            }
            let text = "cannot return non-composite value from function returning composite type";
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text));
        };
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
            *value = self.cx.cast(std::mem::replace(value, Datum::Null), *from, *to).await?;
        }
        if let SqlType::Composite(ty) = self.result.underlying() {
            return Ok(ty.row(values));
        }
        Ok(Datum::Record(Arc::new(Record::named(values, names).with_types(to.iter().copied()))))
    }

    /// RETURN NEXT.
    pub(super) async fn return_next(&mut self, value: Option<&str>) -> SqlResult<()> {
        let value = match value {
            Some(value) => self.returned(value).await?,
            None => self.of_outputs(false),
        };
        self.add_row(value)
    }

    fn add_row(&mut self, value: Datum) -> SqlResult<()> {
        // The list has up to twice the capacity that it needs.
        self.held.grow(size_of::<Datum>() + datum_bytes(&value))?;
        self.rows.push(value);
        Ok(())
    }

    /// RETURN QUERY.
    pub(super) async fn return_query(&mut self, rows: &Rows) -> SqlResult<()> {
        let outcome = self.rows_of(rows, Shape::Plain, Wanted::All).await?.1;
        let (columns, rows, mut held) = (outcome.columns, outcome.rows, outcome.held);
        let from: Vec<SqlType> = columns.iter().map(|(_, ty)| *ty).collect();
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
        let names: Names = columns.iter().map(|(name, _)| Arc::from(name.as_str())).collect();
        let count = rows.len() as u64;
        for mut row in rows {
            pace(self.cx.session.interrupt).await?;
            let bytes = row_bytes(&row);
            row.truncate(from.len());
            let value = match &self.columns {
                None => {
                    let value = row.pop().unwrap_or(Datum::Null);
                    self.cx.cast(value, from[0], wanted[0]).await?
                }
                Some(_) => self.row(row, &from, &wanted, Some(names.clone())).await?,
            };
            held.shrink(bytes);
            self.add_row(value)?;
        }
        self.set_row_count(count)
    }
}
