//! The select list.

use sql_catalog::descriptor::{ColumnId, TableId};
use sql_parse::syntax::{self, SelectItem};
use sql_plan::{Expr, OutputColumn};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::Binder;
use super::access::{field_at, record_fields, row_fields};
use super::level::{Level, Levels};
use super::output::{self, Output};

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
        let name = self.name.clone();
        let fields = self.fields.clone();
        OutputColumn { name, ty: self.expr.ty(), source: self.source, fields }
    }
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
            let (expr, alias) = match item {
                SelectItem::Expr { expr, alias } => (expr, alias),
                SelectItem::Fields(fields) => {
                    outputs.extend(self.expand_fields(fields)?);
                    check_targets(outputs.len())?;
                    continue;
                }
                SelectItem::Star(star) => {
                    self.bind_star(star, &mut outputs)?;
                    check_targets(outputs.len())?;
                    continue;
                }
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
            let plain = matches!(expr, syntax::Expr::Identifier(_) | syntax::Expr::Qualified(_));
            let source = if plain { source_of(&self.levels, &bound) } else { None };
            let name = alias.clone().unwrap_or_else(|| output::column_name(expr));
            let fields = record_fields(&self.levels, &bound);
            outputs.push(Output { expr: bound, name, source, position, fields });
            check_targets(outputs.len())?;
        }
        Ok(outputs)
    }

    /// Expands `(row).*`.
    fn expand_fields(&mut self, item: &syntax::Fields) -> SqlResult<Vec<Output>> {
        let row = match item.steps.as_slice() {
            [] => self.field_operand(&item.root)?,
            steps => self.bind_access(&item.root, steps)?,
        };
        self.origin.record_star(item, row.ty());
        self.fields_as_columns(row, item.root.position())
    }

    /// Expands `*` or `name.*`.
    fn bind_star(&mut self, star: &syntax::Star, outputs: &mut Vec<Output>) -> SqlResult<()> {
        if let Some(name) = &star.table
            && let Some(row) = self.row_before_star(name)?
        {
            outputs.extend(self.fields_as_columns(row, star.position)?);
            return Ok(());
        }
        let first = outputs.len();
        self.expand_star(star.table.as_ref(), star.position, outputs)?;
        self.qualify_star(star, &outputs[first..]);
        Ok(())
    }

    /// Binds the name in `variable.*` or `table.column.*`. Returns `None` for any other name.
    fn row_before_star(&mut self, name: &sql_parse::Name) -> SqlResult<Option<Expr>> {
        let Some(Level { scope, .. }) = self.levels.last() else { return Ok(None) };
        if scope.item(name.schema.as_deref(), &name.name).is_some() {
            return Ok(None);
        }
        match &name.schema {
            None => self.resolve_argument(None, &name.name, name.position),
            Some(table) if scope.item(None, table).is_some() => {
                self.qualified_column(None, table, &name.name, name.position).map(Some)
            }
            Some(_) => Ok(None),
        }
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
            let fields = record_fields(&self.levels, &expr);
            let expr = self.settle(expr, position)?;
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
