//! From syntax trees to plans.
//!
//! ```text
//!  Query ─▶ bind (names, types, overloads, casts) ─▶ Plan as it was written ─▶ optimize (rules) ─▶ Plan to be run
//!             ▲ Environment: catalog, functions                                                     │
//!             └ what parameters there are                                                           ┘
//! ```
//!
//! Reads the catalog through [`sql_catalog::CatalogView`] alone, and knows no transaction. The modules
//! stand in reading order.

pub mod bind;
mod optimize;

use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_parse::Query;
use sql_plan::Plan;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use bind::{Described, Environment, Writable};

/// Binds a query and makes its plan as good as the rules know.
pub fn plan(query: &Query, environment: &Environment<'_>) -> SqlResult<Plan> {
    let mut plan = bind::bind(query, environment)?;
    optimize::optimize(&mut plan, environment)?;
    Ok(plan)
}

/// What is left out of the usual way to run a query. It gives the same rows then, which whoever doubts it can compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Without {
    /// The plan is as the query was written.
    Rules,
    /// Single rows are batches as well.
    DirectOperators,
}

/// As [`plan`], but for something.
pub fn plan_without(
    query: &Query,
    what: Without,
    environment: &Environment<'_>,
) -> SqlResult<Plan> {
    match what {
        Without::Rules => bind::bind(query, environment),
        Without::DirectOperators => {
            let mut plan = plan(query, environment)?;
            plan.in_batches = true;
            Ok(plan)
        }
    }
}

/// As [`plan`], for a cursor: the rows of a query of one table have the keys of the table's rows behind their columns.
pub fn plan_with_keys(query: &Query, environment: &Environment<'_>) -> SqlResult<Plan> {
    let (mut plan, _) = bind::bind_rows(query, environment, true)?;
    optimize::optimize(&mut plan, environment)?;
    Ok(plan)
}

/// The same for the last statement of a function, which gives values of these types.
pub fn plan_as(query: &Query, types: &[SqlType], environment: &Environment<'_>) -> SqlResult<Plan> {
    let mut plan = bind::bind_as(query, types, environment)?;
    optimize::optimize(&mut plan, environment)?;
    Ok(plan)
}

/// The same for an expression whose value becomes one of this type, by its text if there is no other way.
pub fn plan_value(query: &Query, ty: SqlType, environment: &Environment<'_>) -> SqlResult<Plan> {
    let mut plan = bind::bind_typed(query, ty, environment)?;
    optimize::optimize(&mut plan, environment)?;
    Ok(plan)
}

/// Binds a query that gets a name: what it gives, and what it is made of.
pub fn describe(query: &Query, environment: &Environment<'_>) -> SqlResult<Described> {
    let environment = &Environment { keeps_calls: true, ..*environment };
    let (plan, named) = bind::bind_with_names(query, environment)?;
    // Whoever uses it has parameters of their own.
    if !plan.parameters.is_empty() {
        return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, "there is no parameter $1"));
    }
    bind::described(&plan, named)
}

/// The text of a query that gets a name, with `*` and columns without their tables written out: what it means must not change
/// when tables do.
pub fn spelled_out(text: &str, environment: &Environment<'_>) -> SqlResult<String> {
    bind::spelled_out(text, &Environment { keeps_calls: true, ..*environment })
}

/// Finds out what can be written through a view.
pub fn writable(view: &Arc<TableDescriptor>, environment: &Environment<'_>) -> SqlResult<Writable> {
    bind::writable(view, &Environment { keeps_calls: true, ..*environment })
}

/// The query of a view as people read it, from what its names mean now. 0A000 for what is not known to be the same when it is
/// read again.
pub fn shown_view(
    view: &TableDescriptor,
    pretty: bool,
    environment: &Environment<'_>,
) -> SqlResult<String> {
    bind::shown_view(view, pretty, environment)
}

/// The same of an expression over a table's columns, or over a domain's value.
pub fn shown_expression(
    table: &TableDescriptor,
    text: &str,
    pretty: bool,
    environment: &Environment<'_>,
) -> SqlResult<String> {
    bind::shown_expression(table, text, pretty, environment)
}

/// What a view gives now.
pub fn rows_of_view(view: &Arc<TableDescriptor>, environment: &Environment<'_>) -> SqlResult<Plan> {
    let mut plan = bind::bind_view(view, environment)?;
    optimize::optimize(&mut plan, environment)?;
    Ok(plan)
}

#[cfg(test)]
mod golden;
