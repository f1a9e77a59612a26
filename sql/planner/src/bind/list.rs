//! The select list.

use sql_catalog::descriptor::{ColumnId, TableId};
use sql_parse::{name, syntax};
use sql_plan::{Expr, OutputColumn};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;
use sqlparser::ast::{self, SelectItem};

use super::access::{bind_access, field_at, record_fields, row_fields};
use super::output::{self, Output};
use super::qualify::qualify_star;
use super::udf::resolve_argument;
use super::{Binder, Scope};

/// Maximum number of target list entries, including sort and group keys.
const MAX_TARGETS: usize = 1664;

/// Refuses too many columns.
pub(crate) fn check_targets(count: usize) -> SqlResult<()> {
    if count <= MAX_TARGETS {
        return Ok(());
    }
    let text = format!("target lists can have at most {MAX_TARGETS} entries");
    Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, text))
}

impl Output {
    /// Returns the result column description.
    pub(crate) fn column(&self) -> OutputColumn {
        let (name, fields) = (self.name.clone(), self.fields.clone());
        OutputColumn { name, ty: self.expr.ty(), source: self.source, fields }
    }
}

/// For `(t.*)` and `((row).*)`, returns the item without its parentheses, and their number.
fn parenthesized_star(item: &SelectItem) -> Option<(SelectItem, usize)> {
    let SelectItem::UnnamedExpr(ast::Expr::Nested(inner)) = item else { return None };
    let (mut expr, mut count) = (&**inner, 1);
    while let ast::Expr::Nested(inner) = expr {
        (expr, count) = (inner, count + 1);
    }
    let item = match expr {
        ast::Expr::QualifiedWildcard(table, token) => SelectItem::QualifiedWildcard(
            ast::SelectItemQualifiedWildcardKind::ObjectName(table.clone()),
            ast::WildcardAdditionalOptions { wildcard_token: token.clone(), ..Default::default() },
        ),
        ast::Expr::CompoundFieldAccess { .. } => SelectItem::UnnamedExpr(expr.clone()),
        _ => return None,
    };
    Some((item, count))
}

/// Binds a select or RETURNING list, expanding `*`.
pub(super) fn bind_select_list(
    binder: &mut Binder<'_>,
    items: &[SelectItem],
    wanted: Option<&[SqlType]>,
) -> SqlResult<Vec<Output>> {
    let mut outputs = Vec::new();
    for item in items {
        let unwrapped = parenthesized_star(item);
        let (item, parentheses) =
            unwrapped.as_ref().map_or((item, 0), |(item, count)| (item, *count));
        if let Some(fields) = expand_fields(binder, item, parentheses)? {
            outputs.extend(fields);
            check_targets(outputs.len())?;
            continue;
        }
        let (expr, alias) = match item {
            SelectItem::UnnamedExpr(expr) => (expr, None),
            SelectItem::ExprWithAlias { expr, alias } => (expr, Some(name::alias(alias)?)),
            SelectItem::Wildcard(options) => {
                let position = binder.source_map.of_span(options.wildcard_token.0.span);
                let first = outputs.len();
                expand_star(binder, None, position, &mut outputs)?;
                qualify_star(binder, position, options, &outputs[first..], parentheses);
                continue;
            }
            SelectItem::QualifiedWildcard(
                ast::SelectItemQualifiedWildcardKind::ObjectName(table),
                options,
            ) => {
                let table = name::object(table, &binder.source_map)?;
                let first = outputs.len();
                expand_star(binder, Some(&table), table.position, &mut outputs)?;
                qualify_star(binder, table.position, options, &outputs[first..], parentheses);
                continue;
            }
            other => return Err(SqlError::unsupported(format!("the column {other}"))),
        };
        let (bound, position) = binder.located(expr)?;
        let bound = match wanted {
            None => binder.settle(bound, position)?,
            Some(wanted) => match (bound.ty(), wanted.get(outputs.len())) {
                (SqlType::Unknown, Some(ty)) => {
                    let ty = *ty;
                    binder.assign(bound, "", ty, position)?
                }
                _ => bound,
            },
        };
        let plain = matches!(expr, ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_));
        let source = if plain { source_of(binder, &bound) } else { None };
        let name = alias.unwrap_or_else(|| output::column_name(expr));
        let fields = record_fields(binder, &bound);
        outputs.push(Output { expr: bound, name, source, position, fields });
        check_targets(outputs.len())?;
    }
    check_targets(outputs.len())?;
    Ok(outputs)
}

/// Expands `(row).*` or `table.column.*`. Returns `None` for other items.
fn expand_fields(
    binder: &mut Binder<'_>,
    item: &SelectItem,
    parentheses: usize,
) -> SqlResult<Option<Vec<Output>>> {
    let (row, position) = match item {
        SelectItem::UnnamedExpr(expr) if let Some((root, chain)) = syntax::field_wildcard(expr) => {
            let position = binder.pos(root);
            match chain {
                [] => (binder.row_operand(root)?, position),
                chain => (bind_access(binder, root, chain)?, position),
            }
        }
        SelectItem::QualifiedWildcard(
            ast::SelectItemQualifiedWildcardKind::ObjectName(name),
            _,
        ) => {
            let table = name::object(name, &binder.source_map)?;
            let scope = binder.levels.last().map(|level| &level.scope);
            let Some(schema) = &table.schema else {
                if scope.is_none_or(|scope| scope.item(None, &table.name).is_some()) {
                    return Ok(None);
                }
                // Try a function's variable.
                let Some(row) = resolve_argument(binder, None, &table.name, table.position)? else {
                    return Ok(None);
                };
                return fields_as_columns(binder, row, table.position).map(Some);
            };
            let is_table = |scope: &Scope| scope.item(Some(schema), &table.name).is_some();
            let is_column = |scope: &Scope| scope.item(None, schema).is_some();
            if scope.is_none_or(|scope| is_table(scope) || !is_column(scope)) {
                return Ok(None);
            }
            let (schema, column) = (schema.clone(), table.name.clone());
            (binder.qualified_column(None, &schema, &column, table.position)?, table.position)
        }
        _ => return Ok(None),
    };
    if let (SelectItem::UnnamedExpr(expr), 0) = (item, parentheses) {
        binder.record_star(expr, row.ty());
    }
    fields_as_columns(binder, row, position).map(Some)
}

fn fields_as_columns(
    binder: &mut Binder<'_>,
    row: Expr,
    position: Option<u32>,
) -> SqlResult<Vec<Output>> {
    let Some(fields) = record_fields(binder, &row).or_else(|| row_fields(binder, &row)) else {
        let text = match row.ty() {
            SqlType::Record => "record type has not been registered".to_owned(),
            ty => format!("type {} is not composite", ty.name()),
        };
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text).at_if(position));
    };
    let mut outputs = Vec::with_capacity(fields.len());
    for (at, (name, ty)) in fields.into_iter().enumerate() {
        let expr = field_at(binder, &row, at, ty)?;
        let source = source_of(binder, &expr);
        let (fields, expr) = (record_fields(binder, &expr), binder.settle(expr, position)?);
        outputs.push(Output { expr, name, source, position, fields });
    }
    Ok(outputs)
}

/// Returns the table column if `expr` is a plain reference to one.
fn source_of(binder: &Binder<'_>, expr: &Expr) -> Option<(TableId, ColumnId)> {
    let scope = &binder.levels.last()?.scope;
    scope.entries.iter().find(|entry| entry.expr == *expr)?.source
}

/// Expands `t.*` for a table of an outer query.
fn expand_outer_star(
    binder: &mut Binder<'_>,
    table: &sql_parse::Name,
    position: Option<u32>,
    outputs: &mut Vec<Output>,
) -> SqlResult<()> {
    let schema = table.schema.as_deref();
    let mut around = binder.levels.iter().rev().skip(1).filter(|level| !level.closed);
    let columns = around.find_map(|level| {
        let item = level.scope.item(schema, &table.name)?;
        let own = level.scope.entries.iter().filter(|entry| entry.table == Some(item));
        Some(own.map(|entry| entry.name.clone()).collect::<Vec<_>>())
    });
    let Some(columns) = columns else {
        return Err(binder.missing_table(&table.name).at_if(position));
    };
    for name in columns {
        let expr = binder.qualified_column(schema, &table.name, &name, position)?;
        outputs.push(Output { expr, name, source: None, position, fields: None });
    }
    Ok(())
}

fn expand_star(
    binder: &mut Binder<'_>,
    table: Option<&sql_parse::Name>,
    position: Option<u32>,
    outputs: &mut Vec<Output>,
) -> SqlResult<()> {
    let scope = match binder.levels.last() {
        Some(level) => &level.scope,
        None => return Err(SqlError::internal("a select list outside of a query")),
    };
    let mut entries = Vec::new();
    match table {
        None if scope.items.is_empty() => {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "SELECT * with no tables specified is not valid",
            )
            .at_if(position));
        }
        None => {
            for index in &scope.star {
                entries.extend(scope.entries.get(*index).cloned());
            }
        }
        Some(table) => {
            table.within(binder.catalog.database())?;
            let Some(item) = scope.item(table.schema.as_deref(), &table.name) else {
                return expand_outer_star(binder, table, position, outputs);
            };
            if table.schema.is_none() {
                binder.check_unique_table(0, &table.name, position)?;
            }
            entries.extend(scope.entries.iter().filter(|e| e.table == Some(item)).cloned());
        }
    }
    let items: Vec<String> = scope.items.iter().map(|item| item.name.clone()).collect();
    if let Some(level) = binder.levels.last_mut() {
        for entry in &entries {
            if let Expr::Slot(slot, _) = entry.expr {
                let table = entry.table.and_then(|table| items.get(table));
                let shown = match table {
                    Some(table) => format!("{table}.{}", entry.name),
                    None => entry.name.clone(),
                };
                level.reads.push((slot, shown, position));
            }
        }
    }
    for entry in entries {
        binder.require_column(entry.source);
        outputs.push(Output {
            expr: entry.expr,
            name: entry.name,
            source: entry.source,
            position,
            fields: entry.fields,
        });
    }
    Ok(())
}
