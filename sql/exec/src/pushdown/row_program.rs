//! The program of a row call: an INSERT, UPDATE or DELETE of one row, which its leaseholder evaluates.
//!
//! The program does everything that can fail, including the RETURNING expressions, and declines if
//! anything does (D2 of `pushdown`). Columns that it does not read are copied without decoding, so
//! they may have any type.

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::ColumnId;
use sql_catalog::descriptor::layout::XMIN;
use sql_catalog::function::Registry;
use sql_rows::row::{self, Projection, decode_datum, encode_datum};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;
use txn::processor::RowChange;

use super::expr::{WireExpr, WireType};
use super::task_context::TaskContext;
use crate::eval::Evaluator;

/// The version of row programs. A node declines any other.
pub(super) const VERSION: u32 = 1;

/// Slots are positions in `columns`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct RowProgram {
    #[prost(uint32, tag = "500")]
    pub(super) version: u32,
    /// All columns of the table.
    #[prost(message, repeated, tag = "501")]
    pub(super) columns: Vec<RowColumn>,
    /// The row is left alone unless all are true.
    #[prost(message, repeated, tag = "502")]
    pub(super) filter: Vec<WireExpr>,
    /// Evaluated over the old row.
    #[prost(message, repeated, tag = "503")]
    pub(super) assignments: Vec<Assignment>,
    /// Evaluated in order over the new row.
    #[prost(message, repeated, tag = "504")]
    pub(super) generated: Vec<Assignment>,
    /// All must be true for the new row.
    #[prost(message, repeated, tag = "505")]
    pub(super) checks: Vec<WireExpr>,
    /// Must not fail for the row that the gateway receives.
    #[prost(message, repeated, tag = "506")]
    pub(super) returning: Vec<WireExpr>,
    /// The encoded `xmin` of the new row. Without it, the row is deleted.
    #[prost(bytes = "bytes", optional, tag = "507")]
    pub(super) xmin: Option<Bytes>,
    /// A row to insert if the key is free, instead of all the above. If it is taken, a program with
    /// `xmin` updates that row.
    #[prost(bytes = "bytes", optional, tag = "515")]
    pub(super) insert: Option<Bytes>,
    /// A program without `xmin` keeps the row that has the key of `insert`, instead of declining.
    #[prost(bool, tag = "720")]
    pub(super) keeps_existing: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct RowColumn {
    /// The ID under which rows store the column.
    #[prost(uint32, tag = "508")]
    pub(super) stored: u32,
    /// The encoded value for rows that lack the column, unless that is NULL.
    #[prost(bytes = "bytes", optional, tag = "509")]
    pub(super) missing: Option<Bytes>,
    /// Set if an expression reads the column.
    #[prost(message, optional, tag = "510")]
    pub(super) ty: Option<WireType>,
    #[prost(bool, tag = "511")]
    pub(super) not_null: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Assignment {
    #[prost(uint32, tag = "512")]
    pub(super) slot: u32,
    #[prost(message, optional, tag = "513")]
    pub(super) expr: Option<WireExpr>,
    /// Without `expr`: the encoded value, which may have any type.
    #[prost(bytes = "bytes", tag = "514")]
    pub(super) value: Bytes,
}

/// Runs a program on a stored row. Returns `None` to decline.
pub(super) fn modify(
    program: &Bytes,
    stored: Option<&Bytes>,
    functions: &'static Registry,
) -> Option<RowChange> {
    let program = RowProgram::decode(program.clone()).ok().filter(|it| it.version == VERSION)?;
    let Some(stored) = stored else {
        return Some(program.insert.map_or(RowChange::Keep, RowChange::Put));
    };
    if program.insert.is_some() && program.xmin.is_none() {
        return program.keeps_existing.then_some(RowChange::KeepLocked);
    }
    // Only the ordinary path writes and deletes large values.
    let change = TaskContext::new(functions).run(|evaluator| program.run(stored, evaluator))?;
    let is_large = matches!(&change, RowChange::Put(new) if new.len() > row::LARGE_BYTES);
    (!is_large && !row::is_partial(stored)).then_some(change)
}

/// Returns the row that an UPDATE's program writes in place of `stored`, unless it keeps the row or
/// fails.
pub(crate) fn updated_row(
    program: &Bytes,
    stored: &Bytes,
    functions: &'static Registry,
) -> Option<Bytes> {
    match modify(program, Some(stored), functions)? {
        RowChange::Put(row) => Some(row),
        RowChange::Keep | RowChange::KeepLocked | RowChange::Delete => None,
    }
}

fn decline() -> SqlError {
    SqlError::internal("the row program is declined")
}

/// A row's encoded columns, and the values of those that expressions read.
struct WorkingRow {
    encoded: Vec<Bytes>,
    values: Vec<Datum>,
}

impl WorkingRow {
    fn evaluate(&self, expr: &WireExpr, evaluator: &Evaluator<'_>) -> SqlResult<Datum> {
        let expr = expr.resolve(evaluator.ctx.eval.functions).ok_or_else(decline)?;
        // Cached IN lists are keyed by address, which the next expression may reuse.
        Evaluator::new(evaluator.ctx, &[]).value(&expr, &self.values)
    }

    fn satisfies(&self, conditions: &[WireExpr], evaluator: &Evaluator<'_>) -> SqlResult<bool> {
        for condition in conditions {
            if self.evaluate(condition, evaluator)? != Datum::Bool(true) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn assigned(&self, assignment: &Assignment, evaluator: &Evaluator<'_>) -> SqlResult<Bytes> {
        match &assignment.expr {
            Some(expr) => encode_datum(&self.evaluate(expr, evaluator)?),
            None => Ok(assignment.value.clone()),
        }
    }

    fn set(&mut self, columns: &[RowColumn], slot: usize, encoded: Bytes) -> SqlResult<()> {
        if let Some(ty) = columns.get(slot).ok_or_else(decline)?.ty {
            self.values[slot] = ty.resolve().ok_or_else(decline)?.adopt(decode_datum(&encoded)?);
        }
        self.encoded[slot] = encoded;
        Ok(())
    }
}

impl RowProgram {
    fn run(&self, stored: &[u8], evaluator: &Evaluator<'_>) -> SqlResult<RowChange> {
        let id = |column: &RowColumn| column.stored.try_into().map(ColumnId).map_err(|_| decline());
        let ids: Vec<ColumnId> = self.columns.iter().map(id).collect::<SqlResult<_>>()?;
        let null = encode_datum(&Datum::Null)?;
        let mut row = self.read(stored, &ids, &null)?;
        if !row.satisfies(&self.filter, evaluator)? {
            // Unlike UPDATE and DELETE, ON CONFLICT locks the row before it tests its condition.
            return Ok(if self.insert.is_some() { RowChange::KeepLocked } else { RowChange::Keep });
        }
        let change = match &self.xmin {
            Some(xmin) => {
                self.update(&mut row, &null, evaluator)?;
                let columns = ids.iter().copied().zip(&row.encoded).chain([(XMIN, xmin)]);
                RowChange::Put(row::of_encoded(columns.map(|(id, value)| (id, &value[..]))))
            }
            None => RowChange::Delete,
        };
        for expr in &self.returning {
            row.evaluate(expr, evaluator)?;
        }
        Ok(change)
    }

    fn read(&self, stored: &[u8], ids: &[ColumnId], null: &Bytes) -> SqlResult<WorkingRow> {
        let missing = |column: &RowColumn| column.missing.as_ref().unwrap_or(null).clone();
        let mut found: Vec<Bytes> = self.columns.iter().map(missing).collect();
        Projection::new(ids).each(stored, &mut |at, value| {
            found[at] = Bytes::copy_from_slice(value.0);
            Ok(())
        })?;
        let (encoded, values) = (vec![Bytes::new(); ids.len()], vec![Datum::Null; ids.len()]);
        let mut row = WorkingRow { encoded, values };
        for (slot, encoded) in found.into_iter().enumerate() {
            row.set(&self.columns, slot, encoded)?;
        }
        Ok(row)
    }

    fn update(
        &self,
        row: &mut WorkingRow,
        null: &Bytes,
        evaluator: &Evaluator<'_>,
    ) -> SqlResult<()> {
        let values = self.assignments.iter().map(|assignment| row.assigned(assignment, evaluator));
        let values: Vec<Bytes> = values.collect::<SqlResult<_>>()?;
        for (assignment, value) in self.assignments.iter().zip(values) {
            row.set(&self.columns, assignment.slot as usize, value)?;
        }
        for generated in &self.generated {
            let value = row.assigned(generated, evaluator)?;
            row.set(&self.columns, generated.slot as usize, value)?;
        }
        let mut columns = self.columns.iter().zip(&row.encoded);
        let lacks_value = columns.any(|(column, value)| column.not_null && value == null);
        if lacks_value || !row.satisfies(&self.checks, evaluator)? {
            Err(decline())
        } else {
            Ok(())
        }
    }
}
