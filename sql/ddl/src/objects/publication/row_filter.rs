//! Binds row filters. The sender evaluates them without a session or a catalog, so they may use
//! nothing that a user has defined, and nothing that depends on settings.

use sql_catalog::descriptor::ColumnId;
use sql_catalog::descriptor::definition::{
    FIRST_USER_OID, map_oid_constants, providers, references,
};
use sql_catalog::descriptor::extension::Provider;
use sql_plan::Expr;
use sql_planner::bind::Usage;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;

use crate::change::Table;
use crate::columns::{SYSTEM_COLUMNS, columns_in};
use crate::definition;
use crate::errors::not_supported;

const OTHER: &str = "Only columns, constants, built-in operators, built-in data types, built-in collations, and immutable built-in functions are allowed.";
const FUNCTIONS: &str = "User-defined or built-in mutable functions are not allowed.";
const TYPES: &str = "User-defined types are not allowed.";
const COLLATIONS: &str = "User-defined collations are not allowed.";

fn invalid(detail: &str) -> SqlError {
    not_supported("invalid publication WHERE expression").detail(detail)
}

/// Rewords an error of the binder, which takes the filter for a check constraint.
fn reworded(error: SqlError) -> SqlError {
    if error.message.contains("subquery in check") {
        return invalid(OTHER);
    }
    let message = error.message.replace("check constraints", "WHERE");
    SqlError { message: message.replace("of CHECK", "of PUBLICATION WHERE"), ..error }
}

fn is_user_defined(ty: SqlType) -> bool {
    let ty = ty.uncollated();
    ty.oid() >= FIRST_USER_OID || ty.element().unwrap_or(ty).extension().is_some()
}

/// Returns the filter as bound SQL, and the columns that it names.
pub(super) async fn bind(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
    text: &str,
) -> SqlResult<(String, Vec<ColumnId>)> {
    let text = sql_parse::without_parentheses(text);
    let is_system = |name: &&str| {
        sql_parse::mentions_column(text, name)
            && table.columns.iter().all(|column| column.hidden || column.name != *name)
    };
    if SYSTEM_COLUMNS.iter().any(is_system) {
        return Err(invalid("System columns are not allowed."));
    }
    let bound = definition::bind_new(cx, text, Usage::Check(table)).await.map_err(reworded)?;
    let named = crate::virtual_column::unexpanded(table);
    let expr = cx.bind_condition(&bound.text, &named).await.map_err(reworded)?;

    let mut columns = columns_in(&expr, table);
    columns.extend(bound.columns.iter().filter(|it| it.0 == table.id).map(|it| it.1));
    columns.sort_unstable();
    columns.dedup();
    let read = table.columns.iter().filter(|column| columns.contains(&column.id));
    let types: Vec<SqlType> = read.map(|it| it.ty).chain(bound.constant_types.clone()).collect();
    let has_type = |is_wanted: &dyn Fn(SqlType) -> bool| {
        types.iter().any(|ty| is_wanted(*ty)) || expr.any(&mut |part| is_wanted(part.ty()))
    };
    // The text also has what the binder has inlined or folded away.
    let named = references(&bound.text);
    let mut names_object = false;
    map_oid_constants(&bound.text, |_, oid| {
        names_object |= oid >= FIRST_USER_OID;
        None
    });
    let is_whole_row = |part: &Expr| matches!(part, Expr::Row(_, Some(_)));
    let detail = match () {
        () if expr.has_subquery() => OTHER,
        () if has_type(&is_user_defined) || expr.any(&mut |part| is_whole_row(part)) => TYPES,
        () if named.iter().any(|it| it.routine.is_some())
            || providers(&bound.text).iter().any(|it| *it != Provider::Core)
            || !bound.operators_of.is_empty()
            || !bound.casts.is_empty()
            || !expr.is_immutable() =>
        {
            FUNCTIONS
        }
        () if has_type(&|ty| ty.collation_oid() >= FIRST_USER_OID) => COLLATIONS,
        () if !named.is_empty() || names_object => OTHER,
        // The decoder has no values for hidden columns.
        () if table.columns.iter().any(|it| it.hidden && columns.contains(&it.id)) => OTHER,
        () => return Ok((sql_parse::with_type_names(&bound.text)?, columns)),
    };
    Err(invalid(detail))
}
