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
pub mod stored;
pub mod template;

use std::sync::Arc;

use sql_catalog::descriptor::{Descriptor, TableDescriptor};
use sql_parse::Query;
use sql_plan::Plan;
pub use sql_plan::{PlanCacheMode, PlanMethod, PlanOptions};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use bind::{Environment, QueryDescription, Writable};
use optimize::StatisticsSource;
pub use optimize::{CustomPlans, Estimate, Estimates, check_slots, estimates, prune_columns};

/// Binds and optimizes a query.
pub fn plan(query: &Query, environment: &Environment<'_>) -> SqlResult<Plan> {
    plan_with(query, Output::Plain, &PlanOptions::default(), environment)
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

/// What a plan yields.
#[derive(Clone, Copy)]
pub enum Output<'a> {
    /// The query's own columns.
    Plain,
    /// The same, with one optimization disabled.
    Without(DisabledOptimization),
    /// For a cursor. A single-table query also yields the primary key after its columns.
    WithKeys,
    /// See [`plan_as`].
    As(&'a [SqlType]),
    /// See [`plan_value`].
    Value(SqlType),
}

/// Like [`plan`], with a choice of output, settings and hints.
pub fn plan_with(
    query: &Query,
    output: Output<'_>,
    options: &PlanOptions,
    environment: &Environment<'_>,
) -> SqlResult<Plan> {
    let mut plan = match output {
        Output::Plain | Output::Without(_) => bind::bind(query, environment)?,
        Output::WithKeys => bind::bind_rows(query, environment, true)?.0,
        Output::As(types) => bind::bind_as(query, types, environment)?,
        Output::Value(ty) => bind::bind_typed(query, ty, environment)?,
    };
    if matches!(output, Output::As(_) | Output::Value(_)) {
        plan.check_keepable()?;
    }
    plan.options = options.clone();
    plan.in_batches |= matches!(output, Output::Without(DisabledOptimization::DirectOperators));
    let source = match output {
        Output::Without(DisabledOptimization::Rules) => return Ok(plan),
        Output::Without(DisabledOptimization::Statistics) => StatisticsSource::Defaults,
        Output::Without(DisabledOptimization::RealStatistics) => {
            StatisticsSource::Random(plan.root.size() as u64)
        }
        _ => StatisticsSource::Catalog,
    };
    optimize::with_variants(&mut plan, source, environment)?;
    Ok(plan)
}

/// Plans a function's final statement, coercing its columns to `types`.
pub fn plan_as(query: &Query, types: &[SqlType], environment: &Environment<'_>) -> SqlResult<Plan> {
    plan_with(query, Output::As(types), &PlanOptions::default(), environment)
}

/// Plans an expression and converts its value to `ty`, through text if necessary.
pub fn plan_value(query: &Query, ty: SqlType, environment: &Environment<'_>) -> SqlResult<Plan> {
    plan_with(query, Output::Value(ty), &PlanOptions::default(), environment)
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
    plan.check_keepable()?;
    optimize::optimize(&mut plan, environment)?;
    Ok(plan)
}
