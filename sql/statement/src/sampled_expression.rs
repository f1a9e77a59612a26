//! Evaluates the expressions of statistics objects for ANALYZE.
//!
//! An automatic analysis has no session, and a manual one must not lend its role to the table's
//! owner. An expression is therefore analyzed only if it has nothing but built-in functions.

use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog_store::statistics::CompiledExpression;
use sql_exec::scalar::{self, NoCatalog};
use sql_plan::Expr;
use sql_planner::bind::bind_any;
use sql_settings::view::for_definitions;
use sql_values::interrupt::Interrupt;
use sql_values::memory::Pool;
use sql_values::types::{Datum, SqlType};

/// The work units and the memory that the value for one row may take.
const MAX_WORK: u32 = 10_000;
const MAX_BYTES: usize = 1 << 20;

/// An expression whose parameters are the columns of a row.
struct Compiled(Expr);

/// The [`sql_catalog_store::statistics::Compiler`].
pub(crate) fn compile(
    table: &Arc<TableDescriptor>,
    text: &str,
) -> Option<Box<dyn CompiledExpression>> {
    let environment = for_definitions(&NoCatalog);
    let mut expr = bind_any(&sql_parse::parse_expression(text).ok()?, table, &environment).ok()?;
    let ty = expr.ty().base();
    if matches!(expr, Expr::Guarded(..)) || expr.waits() || SqlType::from_oid(ty.oid()) != Some(ty)
    {
        return None;
    }
    expr.map_slots(&mut Expr::Param);
    Some(Box::new(Compiled(expr)))
}

impl CompiledExpression for Compiled {
    fn ty(&self) -> SqlType {
        self.0.ty().base()
    }

    fn evaluate(&self, row: &[Datum]) -> Datum {
        let interrupt = Interrupt::bounded(MAX_WORK);
        let memory = Pool::new(MAX_BYTES);
        let context = scalar::detached_context(sql_functions::registry(), &interrupt, &memory);
        scalar::evaluate(&self.0, context, row).unwrap_or(Datum::Null)
    }
}
