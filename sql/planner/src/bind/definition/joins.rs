//! Keeps the meaning of a stored join while the row type of a function in it changes.
//!
//! A join's alias names its columns by position. To find the positions after the change, the scope
//! of such a function gets a marker for each column that its type gains or loses. A marker is a
//! NULL constant, which no real column is: an untyped one for a new column, and a typed one in place
//! of a dropped column.

use sql_catalog::system::{row_type, type_of_rows};
use sql_parse::FunctionAlias;
use sql_parse::syntax::{self, JoinCondition, JoinTree, Name};
use sql_plan::Expr;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType, UserType};

use super::ConstantMode;
use crate::bind::scope::{Entry, Scope};
use crate::bind::{Binder, Origin};

/// The joins around the FROM item that is being bound.
#[derive(Clone, Copy, Default)]
pub(crate) struct EnclosingJoins {
    /// The nesting depth of their query.
    depth: usize,
    pub(super) is_natural: bool,
    pub(super) has_alias: bool,
}

impl EnclosingJoins {
    /// Returns the joins of the query at `depth`. Those of an outer query see only its output.
    pub(super) fn at(self, depth: usize) -> EnclosingJoins {
        if self.depth == depth { self } else { EnclosingJoins { depth, ..Default::default() } }
    }
}

/// Marks a new column at position `at` of a function's scope.
pub(super) fn add_column(scope: &mut Scope, at: usize, name: &str) {
    scope.star.insert(at.min(scope.star.len()), scope.entries.len());
    scope.entries.push(Entry {
        table: Some(0),
        name: name.to_owned(),
        expr: Expr::Const(Datum::Null, SqlType::Unknown),
        source: None,
        qualified: false,
        fields: None,
    });
}

/// Marks the column at position `at` of a function's scope as dropped.
pub(super) fn drop_column(scope: &mut Scope, at: usize) {
    if let Some(entry) = scope.star.get(at).and_then(|at| scope.entries.get_mut(*at)) {
        entry.expr = Expr::Const(Datum::Null, entry.expr.ty());
    }
}

fn is_marker(entry: &Entry) -> bool {
    matches!(entry.expr, Expr::Const(Datum::Null, _))
}

fn is_added(entry: &Entry) -> bool {
    is_marker(entry) && entry.expr.ty() == SqlType::Unknown
}

impl Binder<'_> {
    /// Runs `bind` on the items of a join. `has_alias` is true for `(a JOIN b) AS j`.
    pub(crate) fn in_join<T>(
        &mut self,
        join: &JoinTree,
        has_alias: bool,
        bind: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let depth = self.budget.queries;
        let Some(recorder) = self.origin.recorder() else { return bind(self) };
        let before = recorder.joins;
        recorder.joins = before.at(depth);
        recorder.joins.is_natural |=
            join.joins.iter().any(|it| matches!(it.condition, JoinCondition::Natural));
        recorder.joins.has_alias |= has_alias;
        let result = bind(self);
        if let Some(recorder) = self.origin.recorder() {
            recorder.joins = before;
        }
        result
    }

    /// Keeps a column that a table is about to gain out of the joins in a function's body.
    pub(crate) fn record_table_alias(
        &mut self,
        scope: &mut Scope,
        name: &Name,
        alias: Option<&syntax::Alias>,
    ) -> SqlResult<()> {
        self.origin.record_positions(scope, alias);
        let depth = self.budget.queries;
        let is_view = self.origin.view.is_some();
        if is_view {
            self.record_dropped_column(scope, alias);
            return Ok(());
        }
        let Some(recorder) = self.origin.recorder() else { return Ok(()) };
        let joins = recorder.joins.at(depth);
        let grows = matches!(recorder.reading, ConstantMode::Stored(Some(UserType::Composite(new)))
            if new.get().fields.len() > scope.star.len());
        if !(grows && (joins.is_natural || joins.has_alias)) {
            return Ok(());
        }
        let position = match alias {
            Some(alias) => alias.name.position,
            None => name.position,
        };
        let (Some(position), Some(item)) = (position, scope.items.first()) else { return Ok(()) };
        let Some(table) = &item.table else { return Ok(()) };
        let row = type_of_rows(table)?;
        let name = item.name.clone();
        let columns = scope.entries.iter().map(|entry| entry.name.clone()).collect();
        let alias = FunctionAlias { position, is_written: alias.is_some(), name, columns };
        self.record_alias(alias, &[(row, 0)], scope);
        Ok(())
    }

    /// Keeps a view's column aliases on their columns when a table is about to lose an earlier one.
    fn record_dropped_column(&mut self, scope: &mut Scope, alias: Option<&syntax::Alias>) {
        let position = alias.and_then(|alias| alias.name.position);
        let depth = self.budget.queries;
        let written = alias.map_or(0, |alias| alias.columns.len());
        let Some(recorder) = self.origin.recorder() else { return };
        let ConstantMode::Stored(Some(UserType::Composite(new))) = recorder.reading else { return };
        let Some(item) = scope.items.first() else { return };
        let Some(table) = item.table.as_ref().filter(|table| row_type(table) == new.oid()) else {
            return;
        };
        let new = new.get();
        let mut columns = table.columns.iter().filter(|it| !it.hidden).zip(new.fields.iter());
        let Some((dropped, _)) = columns.find(|(_, field)| field.name.is_empty()) else { return };
        let entries = || scope.star.iter().map(|at| &scope.entries[*at]);
        let source = Some((table.id, dropped.id));
        let Some(at) = entries().position(|entry| entry.source == source) else { return };
        if let Some(position) = position.filter(|_| at < written) {
            let kept = entries().filter(|entry| entry.source != source);
            // The list cannot be empty.
            let columns = kept.take((written - 1).max(1)).map(|it| it.name.clone()).collect();
            let name = item.name.clone();
            recorder.aliases.push(FunctionAlias { position, is_written: true, name, columns });
        }
        if recorder.joins.at(depth).has_alias {
            drop_column(scope, at);
        }
    }

    /// Runs `rename`, which applies a join's alias to the present columns, and records the alias
    /// that has the same effect after the change.
    pub(crate) fn rename_join(
        &mut self,
        scope: &mut Scope,
        alias: &syntax::Alias,
        rename: fn(&mut Scope, Option<&syntax::Alias>) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let position = alias.name.position;
        let depth = self.budget.queries;
        let Some(recorder) = self.origin.recorder() else { return rename(scope, Some(alias)) };
        let all = scope.star.clone();
        scope.star.retain(|at| !is_added(&scope.entries[*at]));
        rename(scope, Some(alias))?;
        let last = alias.columns.len().checked_sub(1).and_then(|last| scope.star.get(last));
        let count = all.iter().position(|at| Some(at) == last).map_or(0, |at| at + 1);
        let named = || all[..count].iter().map(|at| &scope.entries[*at]);
        if let (Some(position), Some(item)) = (position, scope.items.first())
            && named().any(is_marker)
        {
            let kept = named().filter(|entry| is_added(entry) || !is_marker(entry));
            let columns = kept.map(|entry| entry.name.clone()).collect();
            let name = item.name.clone();
            recorder.aliases.push(FunctionAlias { position, is_written: true, name, columns });
        }
        let is_enclosed = recorder.joins.at(depth).has_alias;
        self.origin.record_positions(scope, Some(alias));
        // An enclosing join with an alias needs the markers too.
        if is_enclosed {
            scope.star = all;
        }
        Ok(())
    }
}

impl Origin {
    /// Makes a function's body depend on the columns that an alias names by position, since dropping
    /// one would shift the names. A view's aliases are rewritten instead.
    fn record_positions(&mut self, scope: &Scope, alias: Option<&syntax::Alias>) {
        let count = alias.filter(|_| self.view.is_none()).map_or(0, |alias| alias.columns.len());
        for at in scope.star.iter().take(count) {
            let source = scope.entries[*at].source;
            self.record_column(source.filter(|_| !super::is_field(source)));
        }
    }
}
