//! The implicit cast from the row of a partition or child to the row type of an ancestor.

use sql_catalog::descriptor::{TableId, table_of_row_type};
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::operand::SharedOperand;
use super::udf::refresh_row_type;
use super::{Binder, Resolver};

fn table_of(ty: SqlType) -> Option<TableId> {
    let SqlType::Composite(row) = ty.underlying() else { return None };
    table_of_row_type(row.oid()).map(|(table, _)| TableId(table))
}

impl Resolver<'_> {
    /// True if `from` is the row type of a descendant of the table whose row type is `to`.
    pub(super) fn inherits(&self, from: SqlType, to: SqlType) -> bool {
        let (Some(child), Some(ancestor)) = (table_of(from), table_of(to)) else { return false };
        let mut found = vec![child];
        let mut next = 0;
        while let Some(id) = found.get(next) {
            let table = self.catalog.table_by_id(*id).ok().flatten();
            for parent in table.iter().flat_map(|table| &table.family.parents) {
                if !found.contains(parent) {
                    found.push(*parent);
                }
            }
            next += 1;
        }
        found[1..].contains(&ancestor)
    }
}

impl Binder<'_> {
    /// Converts a row to a type that it [inherits](Resolver::inherits). Columns match by name.
    pub(super) fn as_ancestor(&mut self, mut row: Expr, to: SqlType) -> SqlResult<Expr> {
        let (SqlType::Composite(child), SqlType::Composite(ancestor)) = (row.ty().underlying(), to)
        else {
            return Err(SqlError::internal("two row types were expected"));
        };
        // The plan must end when the table leaves its parent.
        refresh_row_type(&mut self.resolver, SqlType::Composite(child))?;
        let shared = SharedOperand::take(&mut row);
        let own = child.get();
        let mut fields = Vec::new();
        for field in ancestor.get().fields.iter() {
            let Some(at) = own.fields.iter().position(|it| it.name == field.name) else {
                let text = format!(
                    "could not convert row type: {} has no attribute \"{}\"",
                    row.ty().name(),
                    field.name
                );
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text));
            };
            fields.push(Expr::Field(Box::new(self.budget.copy(&row)?), at, own.fields[at].ty));
        }
        let context = sql_catalog::function::CastContext::Implicit;
        let converted = self.cast_row(Expr::Row(fields, None), ancestor, context, None)?;
        let branches = vec![(Expr::IsNull(Box::new(row)), Expr::Const(Datum::Null, to))];
        Ok(shared.around(Expr::Case { branches, otherwise: Some(Box::new(converted)), ty: to }))
    }
}
