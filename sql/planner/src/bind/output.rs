//! Result columns: their names, and the order of rows.

use sql_catalog::descriptor::{ColumnId, TableId};
use sql_parse::syntax::{self, Body, Direction, SelectItem, Step, Test};
use sql_plan::{Expr, SortKey};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Derivation, SqlType};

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
pub(crate) fn column_name(expr: &syntax::Expr) -> String {
    named(expr).map_or_else(|| "?column?".to_owned(), |name| name.text)
}

/// A derived column name. `guess` marks a type name or `case`, which an operand's own name
/// overrides.
struct DerivedName {
    text: String,
    guess: bool,
}

fn named(expr: &syntax::Expr) -> Option<DerivedName> {
    use syntax::Expr as E;
    let text: String = match expr {
        E::Identifier(ident) | E::ValueFunction(ident) => ident.name.clone(),
        E::Qualified(idents) => idents.last()?.name.clone(),
        E::Nested(inner) | E::Collate { operand: inner, .. } => return named(inner),
        E::Call(call) => call.name.name.clone(),
        E::Cast { operand, ty, .. } => {
            return match named(operand) {
                Some(name) if !name.guess => Some(name),
                _ => Some(DerivedName { text: ty.typname()?, guess: true }),
            };
        }
        E::TypedLiteral { ty, .. } => {
            return Some(DerivedName { text: ty.typname()?, guess: true });
        }
        E::Interval { .. } => return Some(DerivedName { text: "interval".into(), guess: true }),
        E::Case(case) => {
            return match case.otherwise.as_ref().and_then(named) {
                Some(name) if !name.guess => Some(name),
                _ => Some(DerivedName { text: "case".into(), guess: true }),
            };
        }
        E::Infix { operator, .. } if operator.name == "OVERLAPS" => "overlaps".into(),
        E::Exists { .. } => "exists".into(),
        E::Array(_) | E::ArrayQuery { .. } => "array".into(),
        E::Row(_) => "row".into(),
        E::Is { test: Test::Normalized(_), negated: false, .. } => "is_normalized".into(),
        E::Form(form) => form.kind.function().into(),
        E::Access { root, steps } => {
            let field = steps.iter().rev().find_map(|step| match step {
                Step::Field(field) => Some(field.name.clone()),
                Step::Subscript(_) => None,
            });
            match field {
                Some(field) => field,
                None => return named(root),
            }
        }
        E::Subquery(query) => match &query.body {
            Body::Select(select) => match select.items.as_slice() {
                [SelectItem::Expr { expr, alias: None }] => return named(expr),
                [SelectItem::Expr { alias: Some(alias), .. }] => alias.clone(),
                _ => return None,
            },
            Body::Values(_) => "column1".into(),
            _ => return None,
        },
        _ => return None,
    };
    Some(DerivedName { text, guess: false })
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
    pub(crate) fn sort_key(
        &self,
        expr: Expr,
        options: &syntax::OrderOptions,
    ) -> SqlResult<SortKey> {
        self.resolver.in_database_order(written_key(expr, options)?, None)
    }
}

/// Like [`Binder::sort_key`], without the database's collation.
pub(crate) fn written_key(mut expr: Expr, options: &syntax::OrderOptions) -> SqlResult<SortKey> {
    check_ordered(expr.ty(), "ordering")?;
    let mut ordered_as = None;
    let descending = match &options.direction {
        Direction::Ascending => false,
        Direction::Descending => true,
        Direction::Using(operator) => {
            let is_text = matches!(expr.ty().base(), SqlType::Text | SqlType::Varchar(_));
            match operator.as_str() {
                "<" => false,
                ">" => true,
                // These operators compare bytes and ignore the collation.
                "~<~" | "~>~" if is_text => {
                    if expr.ty().text_order().is_some() {
                        let ty = expr.ty().base();
                        expr = super::collate::labelled(expr, ty);
                    }
                    ordered_as = Some(expr.ty());
                    operator == "~>~"
                }
                _ => {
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
    };
    let nulls_first = options.nulls_first.unwrap_or(descending);
    Ok(SortKey { expr, descending, nulls_first, ordered_as })
}
