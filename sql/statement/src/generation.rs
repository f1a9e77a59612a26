//! Computes a generated column or an index expression for a job that has no session.

use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_exec::scalar::{self, NoCatalog};
use sql_plan::Expr;
use sql_planner::bind::bind_generated;
use sql_system::view::for_definitions;
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use sql_values::memory::Pool;
use sql_values::types::Datum;

/// The work units and the memory that the value for one row may take.
const MAX_WORK: u32 = 100_000_000;
const MAX_BYTES: usize = 256 << 20;

/// A column's expression, whose parameters are the columns of a row.
pub struct Generation(Expr);

impl Generation {
    /// Compiles the expression of column `at`, if it needs nothing but immutable built-ins.
    pub fn of(table: &TableDescriptor, at: usize) -> Option<Self> {
        let environment = for_definitions(&NoCatalog);
        let column = table.columns.get(at)?;
        let parsed = sql_parse::parse_expression(&table.generation(column)?).ok()?;
        let table = Arc::new(table.clone());
        let mut expr =
            bind_generated(&parsed, &table, &column.name, column.ty, &environment).ok()?;
        if expr.is_guarded() || expr.waits() || !expr.is_immutable() {
            return None;
        }
        expr.map_slots(&mut Expr::Param);
        Some(Generation(expr))
    }

    /// Returns the column's value for a row.
    pub fn evaluate(&self, row: &[Datum]) -> SqlResult<Datum> {
        let (interrupt, memory) = (Interrupt::bounded(MAX_WORK), Pool::new(MAX_BYTES));
        let context = scalar::detached_context(sql_functions::registry(), &interrupt, &memory);
        scalar::evaluate(&self.0, context, row)
    }
}
