//! Result columns: their names, and the order of rows.

use sql_catalog::descriptor::{ColumnId, TableId};
use sql_parse::name;
use sql_plan::{Expr, SortKey};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Derivation, SqlType};
use sqlparser::ast;

use super::Binder;
use super::scope::Field;

/// A column of the select list.
pub(crate) struct Output {
    pub(crate) expr: Expr,
    pub(crate) name: String,
    pub(crate) source: Option<(TableId, ColumnId)>,
    pub(crate) position: Option<u32>,
    /// The fields of a `record`, if known.
    pub(crate) fields: Option<Vec<Field>>,
}

/// The name that PostgreSQL gives to a column without one.
pub(crate) fn column_name(expr: &ast::Expr) -> String {
    named(expr).map_or_else(|| "?column?".to_owned(), |name| name.text)
}

/// A derived column name. `guess` marks a type name or `case`, which an operand's own name
/// overrides.
struct DerivedName {
    text: String,
    guess: bool,
}

fn named(expr: &ast::Expr) -> Option<DerivedName> {
    use ast::Expr as E;
    let text: String = match expr {
        E::Identifier(ident) => name::fold(ident),
        E::CompoundIdentifier(idents) => name::fold(idents.last()?),
        E::Nested(inner) | E::Collate { expr: inner, .. } => return named(inner),
        E::Function(function) => name::parts(&function.name).ok()?.pop()?,
        E::Cast { expr, data_type, .. } => {
            return match named(expr) {
                Some(name) if !name.guess => Some(name),
                _ => Some(DerivedName { text: type_name(data_type)?, guess: true }),
            };
        }
        E::TypedString(typed) => {
            return Some(DerivedName { text: type_name(&typed.data_type)?, guess: true });
        }
        E::Interval(_) => return Some(DerivedName { text: "interval".into(), guess: true }),
        E::Case { else_result, .. } => {
            return match else_result.as_deref().and_then(named) {
                Some(name) if !name.guess => Some(name),
                _ => Some(DerivedName { text: "case".into(), guess: true }),
            };
        }
        E::BinaryOp { op: ast::BinaryOperator::Overlaps, .. } => "overlaps".into(),
        E::Exists { .. } => "exists".into(),
        E::Array(_) => "array".into(),
        E::Tuple(_) => "row".into(),
        E::Extract { .. } => "extract".into(),
        E::Position { .. } => "position".into(),
        E::Substring { shorthand: true, .. } => "substr".into(),
        E::Substring { .. } => "substring".into(),
        E::IsNormalized { negated: false, .. } => "is_normalized".into(),
        E::Overlay { .. } => "overlay".into(),
        E::Ceil { .. } => "ceil".into(),
        E::Floor { .. } => "floor".into(),
        E::AtTimeZone { .. } => "timezone".into(),
        E::Prefixed { .. } if sql_parse::sql_json::postfix(expr)?.1 == ["AT LOCAL"] => {
            "timezone".into()
        }
        E::Trim { trim_where, .. } => match trim_where {
            Some(ast::TrimWhereField::Leading) => "ltrim".into(),
            Some(ast::TrimWhereField::Trailing) => "rtrim".into(),
            _ => "btrim".into(),
        },
        E::CompoundFieldAccess { root, access_chain } => {
            let field = access_chain.iter().rev().find_map(|access| match access {
                ast::AccessExpr::Dot(E::Identifier(field)) => Some(name::fold(field)),
                _ => None,
            });
            match field {
                Some(field) => field,
                None => return named(root),
            }
        }
        E::Subquery(query) => match &*query.body {
            ast::SetExpr::Select(select) => match select.projection.as_slice() {
                [ast::SelectItem::UnnamedExpr(expr)] => return named(expr),
                [ast::SelectItem::ExprWithAlias { alias, .. }] => name::fold(alias),
                _ => return None,
            },
            ast::SetExpr::Values(_) => "column1".into(),
            _ => return None,
        },
        _ => return None,
    };
    Some(DerivedName { text, guess: false })
}

/// Returns the `pg_type` name of a type, or of an array's element type.
fn type_name(ty: &ast::DataType) -> Option<String> {
    let Ok(ty) = sql_parse::types::resolve(ty) else {
        // A user-defined type.
        return sql_parse::types::last_name(ty);
    };
    let scalar = match ty {
        SqlType::Array(element) => element.scalar(),
        other => other,
    };
    Some(scalar.typname())
}

/// Fails if the type lacks the operator class `what`: "equality" or "ordering".
pub(crate) fn check_ordered(ty: SqlType, what: &str) -> SqlResult<()> {
    if ty.is_ordered() {
        return ty.derivation().map_or(Ok(()), Derivation::check);
    }
    let text = format!("could not identify an {what} operator for type {}", ty.name());
    let error = SqlError::new(SqlState::UNDEFINED_FUNCTION, text);
    Err(match what {
        "ordering" => error.hint("Use an explicit ordering operator or modify the query."),
        _ => error,
    })
}

impl Binder<'_> {
    /// Builds a sort key. By default, NULL sorts above all values.
    pub(crate) fn sort_key(&self, expr: Expr, options: &ast::OrderByOptions) -> SqlResult<SortKey> {
        self.resolver.in_database_order(written_key(expr, options)?, None)
    }
}

/// Like [`Binder::sort_key`], without the database's collation.
pub(crate) fn written_key(mut expr: Expr, options: &ast::OrderByOptions) -> SqlResult<SortKey> {
    check_ordered(expr.ty(), "ordering")?;
    let mut ordered_as = None;
    let descending = match &options.sort {
        Some(ast::OrderBySort::Desc) => true,
        Some(ast::OrderBySort::Using(operator)) => {
            let is_text = matches!(expr.ty().base(), SqlType::Text | SqlType::Varchar(_));
            match name::parts(operator)?.last().map(String::as_str) {
                Some("<") => false,
                Some(">") => true,
                // These operators compare bytes and ignore the collation.
                Some(operator @ ("~<~" | "~>~")) if is_text => {
                    if expr.ty().text_order().is_some() {
                        let ty = expr.ty().base();
                        expr = super::collate::labelled(expr, ty);
                    }
                    ordered_as = Some(expr.ty());
                    operator == "~>~"
                }
                other => {
                    let operator = other.unwrap_or_default();
                    return Err(SqlError::new(
                        SqlState::WRONG_OBJECT_TYPE,
                        format!("operator {operator} is not a valid ordering operator"),
                    )
                    .hint(
                        "Ordering operators must be \"<\" or \">\" members of btree operator families.",
                    ));
                }
            }
        }
        _ => false,
    };
    let nulls_first = options.nulls_first.unwrap_or(descending);
    Ok(SortKey { expr, descending, nulls_first, ordered_as })
}
