//! Computes a generated column or an index expression for a job that has no session.

use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_exec::scalar::{self, NoCatalog};
use sql_plan::Expr;
use sql_planner::bind::{bind_any, bind_generated};
use sql_settings::view::for_definitions;
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use sql_values::memory::Pool;
use sql_values::types::{DatabaseLocale, Datum};

/// The work units and the memory that the value for one row may take.
const MAX_WORK: u32 = 100_000_000;
const MAX_BYTES: usize = 256 << 20;

/// True unless a stored expression over a table is known to give the same results under `locale`.
pub fn may_differ_under(table: &TableDescriptor, text: &str, locale: &DatabaseLocale) -> bool {
    let bind = |locale: &DatabaseLocale| {
        let table = Arc::new(TableDescriptor { locale: locale.clone(), ..table.clone() });
        let parsed = sql_parse::parse_expression(text).ok()?;
        bind_any(&parsed, &table, &for_definitions(&NoCatalog)).ok()
    };
    match bind(&table.locale).zip(bind(locale)) {
        Some((old, new)) => old != new,
        // It names a user's function or type, which may do anything with the strings that it gets.
        None => table.columns.iter().any(|column| {
            let has_strings = column.ty.is_collatable()
                || table.locale.affects(column.ty)
                || locale.affects(column.ty);
            has_strings && sql_parse::mentions_column(text, &column.name)
        }),
    }
}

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
        let interrupt = Interrupt::bounded(MAX_WORK);
        let memory = Pool::new(MAX_BYTES);
        let context = scalar::detached_context(sql_functions::registry(), &interrupt, &memory);
        scalar::evaluate(&self.0, context, row)
    }
}
