//! RETURNING, and assignments to columns.

use sql_catalog::descriptor::ColumnDescriptor;
use sql_catalog::descriptor::rights::Privileges;
use sql_parse::syntax::{self, Argument, AssignedColumn, Assignment};

use sql_plan::{Expr, OutputColumn};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::level::{Clause, Level, Levels};
use super::output::Output;
use super::target::{Target, Write};
use super::{Binder, Scope};

/// A bound RETURNING clause.
#[derive(Default)]
pub(super) struct Returning {
    pub(super) exprs: Option<Vec<Expr>>,
    pub(super) columns: Vec<OutputColumn>,
    /// See [`sql_plan::WriteRules::returns_versions`].
    pub(super) reads_versions: bool,
}

impl Binder<'_> {
    /// Binds RETURNING over a scope.
    ///
    /// Without WITH, the names `old` and `new` mean the row's versions only if the list cannot be
    /// bound otherwise. Variables and parameters with these names, as in trigger functions, thus
    /// keep their meaning.
    pub(super) fn bind_returning(
        &mut self,
        target: &Target,
        clause: Option<&syntax::Returning>,
        mut scope: Scope,
    ) -> SqlResult<Returning> {
        let Some(syntax::Returning { aliases, items }) = clause else {
            return Ok(Returning::default());
        };
        let bind =
            |binder: &mut Binder<'_>, scope: Scope, reads_versions| -> SqlResult<Returning> {
                let level = Level::new(scope, Clause::Returning);
                let (outputs, _) =
                    binder.within(level, |binder| binder.bind_select_list(items, None))?;
                let columns = outputs.iter().map(Output::column).collect();
                let exprs = Some(outputs.into_iter().map(|output| output.expr).collect());
                Ok(Returning { exprs, columns, reads_versions })
            };
        let mut first_error = None;
        if aliases.iter().all(Option::is_none) {
            let before = self.clone();
            let unknown_name = [SqlState::UNDEFINED_TABLE, SqlState::UNDEFINED_COLUMN];
            match bind(self, scope.clone(), false) {
                Err(error) if unknown_name.contains(&error.state) => first_error = Some(error),
                bound => return bound,
            }
            *self = before;
        }

        for (alias, default) in aliases.iter().zip(["old", "new"]) {
            let is_taken = |name: &str| scope.item(None, name).is_some();
            let name = match alias {
                Some(alias) if is_taken(alias) => {
                    let text = format!("table name \"{alias}\" specified more than once");
                    return Err(SqlError::new(SqlState::DUPLICATE_ALIAS, text));
                }
                Some(alias) => alias.as_str(),
                None if is_taken(default) || aliases.iter().flatten().any(|it| it == default) => "",
                None => default,
            };
            scope.row_versions.push(scope.items.len());
            scope.append(row_version(target, name))?;
        }
        bind(self, scope, true).map_err(|error| {
            // The first error's hint does not suggest the columns of OLD and NEW.
            first_error.filter(|first| first.message == error.message).unwrap_or(error)
        })
    }

    /// Binds SET in the current scope. Returns new values by column position.
    pub(super) fn bind_assignments(
        &mut self,
        table: &Target,
        assignments: &[Assignment],
    ) -> SqlResult<Vec<(usize, Expr)>> {
        let mut result: Vec<(usize, Expr)> = Vec::new();
        for assignment in assignments {
            match assignment {
                Assignment::Column(column, value) => {
                    self.assign_written(table, column, value, &mut result)?
                }
                Assignment::Columns(columns, row) => {
                    self.assign_row(table, columns, row, &mut result)?
                }
            }
        }
        for (index, (column, _)) in result.iter().enumerate() {
            if result[..index].iter().any(|(before, _)| before == column) {
                let name = table.columns.get(*column).map_or("", |c| c.name.as_str());
                return Err(SqlError::new(
                    SqlState::SYNTAX_ERROR,
                    format!("multiple assignments to same column \"{name}\""),
                ));
            }
        }
        let written: Vec<usize> = result.iter().map(|(column, _)| *column).collect();
        self.require_written(table, Privileges::UPDATE, &written);
        // As in PostgreSQL, calls such as `nextval` run in the order of the table's columns.
        if result.iter().any(|(_, value)| value.has_effects()) {
            result.sort_by_key(|(column, _)| *column);
        }
        Ok(result)
    }

    /// Binds `(columns) = row`.
    fn assign_row(
        &mut self,
        table: &Target,
        columns: &[AssignedColumn],
        row: &syntax::Expr,
        assigned: &mut Vec<(usize, Expr)>,
    ) -> SqlResult<()> {
        use syntax::Expr as E;
        let position = row.position();
        let bound = match row {
            E::Subquery(query) => Some(self.row_subquery(query, columns.len(), position)?),
            // The width of `*` is known only after binding.
            E::Call(call)
                if is_row(call)
                    && call.args.iter().any(|arg| plain_value(arg).is_none())
                    && let Expr::Row(values, _) = self.expr(row)?
                    && values.len() == columns.len() =>
            {
                Some(values)
            }
            _ => None,
        };
        if let Some(values) = bound {
            for (column, value) in columns.iter().zip(values) {
                self.assign_target(table, column, (value, position), assigned)?;
            }
            return Ok(());
        }
        let values = match row {
            E::Row(values) => values.iter().collect(),
            E::Nested(value) => vec![&**value],
            E::Call(call) if is_row(call) => call.args.iter().filter_map(plain_value).collect(),
            value => vec![value],
        };
        if values.len() != columns.len() {
            let text = "number of columns does not match number of values";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
        }
        for (column, value) in columns.iter().zip(values) {
            self.assign_written(table, column, value, assigned)?;
        }
        Ok(())
    }

    /// Like [`Self::assign_target`], for a value that may be DEFAULT.
    fn assign_written(
        &mut self,
        table: &Target,
        name: &AssignedColumn,
        value: &syntax::Expr,
        assigned: &mut Vec<(usize, Expr)>,
    ) -> SqlResult<()> {
        let (index, column) = assigned_column(table, name)?;
        if name.steps.is_empty() && is_default(value) {
            assigned.push((index, self.default_of(&table.with_default(index, column))?));
            return Ok(());
        }
        // This error precedes those of the value.
        self.check_may_update(&column)?;
        let value = self.located(value)?;
        self.assign_target(table, name, value, assigned)
    }

    /// Adds the assignment of a column, or of a field or element of it.
    fn assign_target(
        &mut self,
        table: &Target,
        name: &AssignedColumn,
        (value, place): (Expr, Option<u32>),
        assigned: &mut Vec<(usize, Expr)>,
    ) -> SqlResult<()> {
        let (index, column) = assigned_column(table, name)?;
        self.check_may_update(&column)?;
        if name.steps.is_empty() {
            assigned.push((index, self.assign(value, &column.name, column.ty, place)?));
            return Ok(());
        }
        // Build on any earlier assignment to the same column.
        let before = match assigned.iter().position(|(known, _)| *known == index) {
            Some(at) => assigned.remove(at).1,
            None => old_value(&mut self.levels, table, index)?,
        };
        let target = (column.name.as_str(), column.ty);
        assigned.push((index, self.assign_to_path(target, before, &name.steps, (value, place))?));
        Ok(())
    }
}

/// Returns the scope of OLD or NEW.
fn row_version(target: &Target, name: &str) -> Scope {
    let mut scope = target.scope(target.aliased(name.to_owned()));
    let exists = scope.width;
    scope.width += 1;
    scope.star.clear();
    for item in &mut scope.items {
        item.real = None;
        item.nullable = true;
        item.witness = Some(exists);
    }
    for entry in &mut scope.entries {
        entry.qualified = true;
        // A view's expression need not be NULL for a row of NULLs.
        if !matches!(entry.expr, Expr::Slot(..)) {
            let ty = entry.expr.ty();
            let branches = vec![(Expr::Slot(exists, SqlType::Bool), entry.expr.clone())];
            entry.expr = Expr::Case { branches, otherwise: None, ty };
        }
    }
    scope.virtual_values.require(exists);
    scope.shadow_columns.clear();
    scope
}

/// Returns a target column's old value.
fn old_value(levels: &mut Levels, table: &Target, index: usize) -> SqlResult<Expr> {
    let (relation, columns) = table.named_columns(&[index]);
    let source = columns.first().map(|column| (relation, *column));
    let scope = levels.last().map(|level| &level.scope);
    let found = scope
        .and_then(|scope| scope.entries.iter().find(|e| source.is_some() && e.source == source));
    let found = found.map(|entry| entry.expr.clone());
    found.ok_or_else(|| SqlError::internal("the target column is not in scope"))
}

/// The column that SET names.
fn assigned_column(
    table: &Target,
    assigned: &AssignedColumn,
) -> SqlResult<(usize, ColumnDescriptor)> {
    let name = &assigned.column.name;
    let position = assigned.column.position;
    if assigned.last_of_dotted().is_some() && table.find(name).is_none() {
        let text = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
        return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, text)
            .hint("SET target columns cannot be qualified with the relation name.")
            .at_if(position));
    }
    let index = table.column(name, position, Write::Update)?;
    match table.columns.get(index) {
        Some(column) => Ok((index, column.clone())),
        None => Err(SqlError::internal("column position out of range")),
    }
}

/// DEFAULT in place of a value.
pub(crate) fn is_default(expr: &syntax::Expr) -> bool {
    matches!(expr, syntax::Expr::Identifier(ident)
        if ident.is_keyword("default"))
}

fn is_row(call: &syntax::Call) -> bool {
    call.name.unqualified() == Some("row")
}

fn plain_value(argument: &Argument) -> Option<&syntax::Expr> {
    if let Argument::Value(value) = argument { Some(value) } else { None }
}
