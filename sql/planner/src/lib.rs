//! Turns syntax trees into executable plans.
//!
//! ```text
//!  Query ─▶ bind (names, types, overloads, casts) ─▶ Plan ─▶ optimize (rules, costs) ─▶ Plan
//!            ▲
//!            └ Environment: catalog, functions, parameter types
//! ```
//!
//! The planner reads the catalog only through [`sql_catalog::CatalogView`] and has no access to
//! transactions. The modules are listed in reading order.

pub mod bind;
mod optimize;
pub mod template;

use std::sync::Arc;

use sql_catalog::descriptor::{Descriptor, TableDescriptor};
use sql_parse::Query;
use sql_plan::Plan;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use bind::{Environment, QueryDescription, Writable};
use optimize::StatisticsSource;
pub use optimize::{Estimate, Estimates, check_slots, estimates, prune_columns};

/// Binds and optimizes a query.
pub fn plan(query: &Query, environment: &Environment<'_>) -> SqlResult<Plan> {
    let mut plan = bind::bind(query, environment)?;
    optimize::optimize(&mut plan, environment)?;
    Ok(plan)
}

/// An optimization to disable for differential testing. The results must stay the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DisabledOptimization {
    /// Skip the optimizer rules.
    Rules,
    /// Use batch operators even for single rows.
    DirectOperators,
    /// Plan as if no table had statistics.
    Statistics,
    /// Use random statistics, which depend only on the statement and its tables.
    RealStatistics,
}

/// Like [`plan`], with one optimization disabled.
pub fn plan_without(
    query: &Query,
    what: DisabledOptimization,
    environment: &Environment<'_>,
) -> SqlResult<Plan> {
    match what {
        DisabledOptimization::Rules => bind::bind(query, environment),
        DisabledOptimization::Statistics | DisabledOptimization::RealStatistics => {
            let mut plan = bind::bind(query, environment)?;
            let source = match what {
                DisabledOptimization::Statistics => StatisticsSource::Defaults,
                _ => StatisticsSource::Random(plan.root.size() as u64),
            };
            optimize::optimize_with(&mut plan, source, environment)?;
            Ok(plan)
        }
        DisabledOptimization::DirectOperators => {
            let mut plan = plan(query, environment)?;
            plan.in_batches = true;
            Ok(plan)
        }
    }
}

/// Like [`plan`], for a cursor. A single-table query also yields the primary key after its columns.
pub fn plan_with_keys(query: &Query, environment: &Environment<'_>) -> SqlResult<Plan> {
    let (mut plan, _) = bind::bind_rows(query, environment, true)?;
    optimize::optimize(&mut plan, environment)?;
    Ok(plan)
}

/// Plans a function's final statement, coercing its columns to `types`.
pub fn plan_as(query: &Query, types: &[SqlType], environment: &Environment<'_>) -> SqlResult<Plan> {
    let mut plan = bind::bind_as(query, types, environment)?;
    optimize::optimize(&mut plan, environment)?;
    Ok(plan)
}

/// Plans an expression and converts its value to `ty`, through text if necessary.
pub fn plan_value(query: &Query, ty: SqlType, environment: &Environment<'_>) -> SqlResult<Plan> {
    let mut plan = bind::bind_typed(query, ty, environment)?;
    optimize::optimize(&mut plan, environment)?;
    Ok(plan)
}

/// Returns the columns and tables of a query that defines a relation.
pub fn describe(query: &Query, environment: &Environment<'_>) -> SqlResult<QueryDescription> {
    let environment = &Environment { keeps_calls: true, ..*environment };
    let (plan, named) = bind::bind_with_names(query, environment)?;
    // Parameters would collide with those of the referencing statement.
    if !plan.parameters.is_empty() {
        return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, "there is no parameter $1"));
    }
    bind::described(&plan, named)
}

/// Expands `*` and qualifies columns in a view's query, so that table changes cannot alter its
/// meaning.
pub fn spelled_out(text: &str, environment: &Environment<'_>) -> SqlResult<String> {
    bind::spelled_out(text, &Environment { keeps_calls: true, ..*environment })
}

/// Determines a view's updatability.
pub fn writable(view: &Arc<TableDescriptor>, environment: &Environment<'_>) -> SqlResult<Writable> {
    bind::writable(view, &Environment { keeps_calls: true, ..*environment })
}

/// Deparses a view's query with current names. Fails with 0A000 for syntax that may not round-trip.
pub fn deparse_view(
    view: &TableDescriptor,
    pretty: bool,
    environment: &Environment<'_>,
) -> SqlResult<String> {
    bind::deparse_view(view, pretty, environment)
}

/// Deparses an expression over a table's columns or a domain's value.
pub fn deparse_expression(
    owner: &Descriptor,
    text: &str,
    pretty: bool,
    environment: &Environment<'_>,
) -> SqlResult<String> {
    bind::deparse_expression(owner, text, pretty, environment)
}

/// Plans a view's query.
pub fn rows_of_view(view: &Arc<TableDescriptor>, environment: &Environment<'_>) -> SqlResult<Plan> {
    let mut plan = bind::bind_view(view, environment)?;
    optimize::optimize(&mut plan, environment)?;
    Ok(plan)
}
