//! The select list.

use sql_catalog::descriptor::{ColumnId, TableId};
use sql_parse::{name, syntax};
use sql_plan::{Expr, OutputColumn};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;
use sqlparser::ast::{self, SelectItem};

use super::access::{field_at, record_fields, row_fields};
use super::level::Levels;
use super::output::{self, Output};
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

impl Binder<'_> {
    /// Binds a select or RETURNING list, expanding `*`.
    pub(super) fn bind_select_list(
        &mut self,
        items: &[SelectItem],
        wanted: Option<&[SqlType]>,
    ) -> SqlResult<Vec<Output>> {
        let mut outputs = Vec::new();
        for item in items {
            let unwrapped = parenthesized_star(item);
            let (item, parentheses) =
                unwrapped.as_ref().map_or((item, 0), |(item, count)| (item, *count));
            if let Some(fields) = self.expand_fields(item, parentheses)? {
                outputs.extend(fields);
                check_targets(outputs.len())?;
                continue;
            }
            let (expr, alias) = match item {
                SelectItem::UnnamedExpr(expr) => (expr, None),
                SelectItem::ExprWithAlias { expr, alias } => (expr, Some(name::alias(alias)?)),
                SelectItem::Wildcard(options) => {
                    let position = self.origin.source_map.of_span(options.wildcard_token.0.span);
                    let first = outputs.len();
                    self.expand_star(None, position, &mut outputs)?;
                    self.qualify_star(position, options, &outputs[first..], parentheses);
                    continue;
                }
                SelectItem::QualifiedWildcard(
                    ast::SelectItemQualifiedWildcardKind::ObjectName(table),
                    options,
                ) => {
                    let table = name::object(table, &self.origin.source_map)?;
                    let first = outputs.len();
                    self.expand_star(Some(&table), table.position, &mut outputs)?;
                    self.qualify_star(table.position, options, &outputs[first..], parentheses);
                    continue;
                }
                other => return Err(SqlError::unsupported(format!("the column {other}"))),
            };
            let (bound, position) = self.located(expr)?;
            let bound = match wanted {
                None => self.settle(bound, position)?,
                Some(wanted) => match (bound.ty(), wanted.get(outputs.len())) {
                    (SqlType::Unknown, Some(ty)) => {
                        let ty = *ty;
                        self.assign(bound, "", ty, position)?
                    }
                    _ => bound,
                },
            };
            let plain = matches!(expr, ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_));
            let source = if plain { source_of(&self.levels, &bound) } else { None };
            let name = alias.unwrap_or_else(|| output::column_name(expr));
            let fields = record_fields(&self.levels, &bound);
            outputs.push(Output { expr: bound, name, source, position, fields });
            check_targets(outputs.len())?;
        }
        check_targets(outputs.len())?;
        Ok(outputs)
    }

    /// Expands `(row).*` or `table.column.*`. Returns `None` for other items.
    fn expand_fields(
        &mut self,
        item: &SelectItem,
        parentheses: usize,
    ) -> SqlResult<Option<Vec<Output>>> {
        let (row, position) = match item {
            SelectItem::UnnamedExpr(expr)
                if let Some((root, chain)) = syntax::field_wildcard(expr) =>
            {
                let position = self.pos(root);
                match chain {
                    [] => (self.field_operand(root)?, position),
                    chain => (self.bind_access(root, chain)?, position),
                }
            }
            SelectItem::QualifiedWildcard(
                ast::SelectItemQualifiedWildcardKind::ObjectName(name),
                _,
            ) => {
                let table = name::object(name, &self.origin.source_map)?;
                let scope = self.levels.last().map(|level| &level.scope);
                let Some(schema) = &table.schema else {
                    if scope.is_none_or(|scope| scope.item(None, &table.name).is_some()) {
                        return Ok(None);
                    }
                    // Try a function's variable.
                    let Some(row) = self.resolve_argument(None, &table.name, table.position)?
                    else {
                        return Ok(None);
                    };
                    return self.fields_as_columns(row, table.position).map(Some);
                };
                let is_table = |scope: &Scope| scope.item(Some(schema), &table.name).is_some();
                let is_column = |scope: &Scope| scope.item(None, schema).is_some();
                if scope.is_none_or(|scope| is_table(scope) || !is_column(scope)) {
                    return Ok(None);
                }
                let (schema, column) = (schema.clone(), table.name.clone());
                (self.qualified_column(None, &schema, &column, table.position)?, table.position)
            }
            _ => return Ok(None),
        };
        if let (SelectItem::UnnamedExpr(expr), 0) = (item, parentheses) {
            self.origin.record_star(expr, row.ty());
        }
        self.fields_as_columns(row, position).map(Some)
    }

    fn fields_as_columns(&mut self, row: Expr, position: Option<u32>) -> SqlResult<Vec<Output>> {
        let Some(fields) =
            record_fields(&self.levels, &row).or_else(|| row_fields(&self.levels, &row))
        else {
            let text = match row.ty() {
                SqlType::Record => "record type has not been registered".to_owned(),
                ty => format!("type {} is not composite", ty.name()),
            };
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text).at_if(position));
        };
        let mut outputs = Vec::with_capacity(fields.len());
        for (at, (name, ty)) in fields.into_iter().enumerate() {
            let expr = field_at(&mut self.budget, &row, at, ty)?;
            self.origin.record_read_field(row.ty(), &name);
            let source = source_of(&self.levels, &expr);
            let (fields, expr) = (record_fields(&self.levels, &expr), self.settle(expr, position)?);
            outputs.push(Output { expr, name, source, position, fields });
        }
        Ok(outputs)
    }

    /// Expands `t.*` for a table of an outer query.
    fn expand_outer_star(
        &mut self,
        table: &sql_parse::Name,
        position: Option<u32>,
        outputs: &mut Vec<Output>,
    ) -> SqlResult<()> {
        let schema = table.schema.as_deref();
        let mut around = self.levels.iter().rev().skip(1).filter(|level| !level.closed);
        let columns = around.find_map(|level| {
            let item = level.scope.item(schema, &table.name)?;
            let own = level.scope.entries.iter().filter(|entry| entry.table == Some(item));
            Some(own.map(|entry| entry.name.clone()).collect::<Vec<_>>())
        });
        let Some(columns) = columns else {
            return Err(self.levels.missing_table(&table.name).at_if(position));
        };
        for name in columns {
            let expr = self.qualified_column(schema, &table.name, &name, position)?;
            outputs.push(Output { expr, name, source: None, position, fields: None });
        }
        Ok(())
    }

    fn expand_star(
        &mut self,
        table: Option<&sql_parse::Name>,
        position: Option<u32>,
        outputs: &mut Vec<Output>,
    ) -> SqlResult<()> {
        let scope = match self.levels.last() {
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
                table.within(self.resolver.catalog.database())?;
                let Some(item) = scope.item(table.schema.as_deref(), &table.name) else {
                    return self.expand_outer_star(table, position, outputs);
                };
                if table.schema.is_none() {
                    self.check_unique_table(0, &table.name, position)?;
                }
                entries.extend(scope.entries.iter().filter(|e| e.table == Some(item)).cloned());
            }
        }
        let items: Vec<String> = scope.items.iter().map(|item| item.name.clone()).collect();
        if let Some(level) = self.levels.last_mut() {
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
        for mut entry in entries {
            self.require_column(entry.source);
            self.expand_reference(0, &mut entry.expr)?;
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
}

/// Returns the table column if `expr` is a plain reference to one.
fn source_of(levels: &Levels, expr: &Expr) -> Option<(TableId, ColumnId)> {
    let scope = &levels.last()?.scope;
    scope.entries.iter().find(|entry| entry.expr == *expr)?.source
}
