//! The result columns of functions that return rows.

use sql_catalog::function::{Body, Function, ParamType};
use sql_plan::Expr;
use sql_values::types::{Datum, SqlType, TypeId};

/// Returns whether the function parses rows of a caller-specified type from a document. Their
/// fields still need domain checks.
pub(super) fn reads_rows(function: &Function) -> bool {
    let has_column_list = matches!(function.body, Body::Set(_, []))
        && function.result == ParamType::Exact(SqlType::Record);
    function.with_type || has_column_list
}

/// Returns the domain over a row type whose value a call such as `json_populate_record` builds.
pub(super) fn populated_domain(function: &Function, args: &[Expr]) -> Option<SqlType> {
    let is_populated = function.with_type && function.result == ParamType::AnyElement;
    args.first().map(Expr::ty).filter(|ty| is_populated && matches!(ty, SqlType::Domain(_)))
}

/// Encodes a column definition list as two array arguments: names and type numbers.
pub(crate) fn described(columns: &[(String, SqlType)]) -> [Expr; 2] {
    let names = columns.iter().map(|(name, _)| Datum::text(name.as_str()));
    let types = columns.iter().map(|(_, ty)| Datum::Int8(ty.number()));
    [
        Expr::Const(Datum::Array(names.collect()), TypeId::Text.array()),
        Expr::Const(Datum::Array(types.collect()), TypeId::Int8.array()),
    ]
}

/// Returns the column types of a multi-column set. If undeclared, they are text or, as for
/// `_pg_expandarray`, the array argument's element type followed by an integer.
pub(crate) fn set_types(function: &Function, count: usize, args: &[Expr]) -> Vec<SqlType> {
    if !function.columns.is_empty() {
        return function.columns.to_vec();
    }
    let element = args.first().and_then(|arg| arg.ty().element());
    let mut types = vec![element.unwrap_or(SqlType::Text); count];
    if element.is_some()
        && let Some(last) = types.last_mut()
    {
        *last = SqlType::Int4;
    }
    types
}
