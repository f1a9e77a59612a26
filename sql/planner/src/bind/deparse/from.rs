//! Deparses FROM: tables under their current names, subqueries, functions and joins.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::resolve::CORE;
use sql_catalog::system::PUBLIC;
use sql_parse::syntax::{
    self, Alias, AliasColumn, FromItem, FunctionItem, FunctionSource, JoinCondition, JoinKind,
    JoinTree, Name, Sample,
};
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;

use super::{CLAUSE, ITEM, JOIN, LINE, Printer, identifiers, unknown};
use crate::bind::home::{STATEMENTS, home_of_statements};
use crate::bind::join::common_names;
use crate::bind::level::{Clause, Level};
use crate::bind::lock::subquery_name;
use crate::bind::scope::Scope;

impl Printer<'_, '_> {
    pub(super) fn from(&mut self, from: &[JoinTree], text: &mut String) -> SqlResult<()> {
        for (at, tables) in from.iter().enumerate() {
            if at == 0 {
                text.push_str(&self.line(" FROM ", -CLAUSE, CLAUSE, 2));
            } else {
                text.push_str(", ");
            }
            let item = self.joined(tables)?;
            if at > 0 && !item.starts_with(LINE) {
                text.push_str(&self.line("", -CLAUSE, CLAUSE, ITEM));
            }
            text.push_str(&item);
        }
        Ok(())
    }

    /// Prints a part of FROM that sees only the items in `visible`. The others must not capture its
    /// references to an outer query.
    fn seeing<T>(
        &mut self,
        visible: Range<usize>,
        print: impl FnOnce(&mut Self) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let Some(Level { scope, .. }) = self.binder.levels.last_mut() else { return print(self) };
        let whole = scope.clone();
        for (place, item) in scope.items.iter_mut().enumerate() {
            if !visible.contains(&place) {
                item.name.clear();
            }
        }
        for entry in &mut scope.entries {
            entry.qualified |= entry.table.is_some_and(|place| !visible.contains(&place));
        }
        let printed = print(self);
        if let Some(level) = self.binder.levels.last_mut() {
            level.scope = whole;
        }
        printed
    }

    fn joined(&mut self, tables: &JoinTree) -> SqlResult<String> {
        let first = self.next;
        let mut text = self.factor(&tables.first)?;
        for (at, join) in tables.joins.iter().enumerate() {
            let word = match (join.kind, &join.condition) {
                (_, JoinCondition::Cross) => " CROSS JOIN ",
                (JoinKind::Inner, _) => " JOIN ",
                (JoinKind::Left, _) => " LEFT JOIN ",
                (JoinKind::Right, _) => " RIGHT JOIN ",
                (JoinKind::Full, _) => " FULL JOIN ",
            };
            text.push_str(&self.line(word, -CLAUSE, CLAUSE, JOIN));
            let right = self.factor(&join.item)?;
            let is_join = matches!(join.item, FromItem::Joined { .. });
            text.push_str(&match self.pretty && is_join {
                true => format!("({right})"),
                false => right,
            });
            match &join.condition {
                JoinCondition::Cross => {}
                JoinCondition::On(on) => {
                    let on = self.seeing(first..self.next, |printer| printer.expr(on))?;
                    text.push_str(" ON ");
                    text.push_str(&self.enclosed(on.text));
                }
                JoinCondition::Using { columns, alias } => {
                    text.push_str(&format!(" USING ({})", identifiers(columns)));
                    if alias.is_some() {
                        text.push_str(&format!(" AS {}", quoted_identifier(&self.next_name())));
                    }
                }
                JoinCondition::Natural => match self.in_common(tables, at)?.as_slice() {
                    [] => text.push_str(" ON TRUE"),
                    names => text.push_str(&format!(" USING ({})", identifiers(names))),
                },
            }
            text = self.enclosed(text);
        }
        Ok(text)
    }

    /// Returns the common columns of a NATURAL JOIN.
    fn in_common(&mut self, tables: &JoinTree, at: usize) -> SqlResult<Vec<String>> {
        let part = |first: &FromItem, joins: &[syntax::Join]| JoinTree {
            first: first.clone(),
            joins: joins.to_vec(),
        };
        let (_, left) = self.binder.from(&[part(&tables.first, &tables.joins[..at])])?;
        let (_, right) = self.binder.from(&[part(&tables.joins[at].item, &[])])?;
        Ok(common_names(&left, &right))
    }

    fn factor(&mut self, factor: &FromItem) -> SqlResult<String> {
        match factor {
            FromItem::Table(table) => {
                Ok(self.table(table)? + &self.sample(table.sample.as_deref())?)
            }
            FromItem::Subquery { is_lateral: lateral, query: subquery, alias } => {
                let place = self.next;
                let name = self.next_name();
                // Without LATERAL, sibling FROM items are not visible.
                let here = self.binder.levels.len().saturating_sub(1);
                let level = self.binder.levels.get_mut(here);
                let before =
                    level.is_some_and(|level| std::mem::replace(&mut level.closed, !lateral));
                let visible = std::mem::replace(&mut self.visible, true);
                let query = self.seeing(0..place, |printer| printer.query(subquery, None));
                self.visible = visible;
                if let Some(level) = self.binder.levels.get_mut(here) {
                    level.closed = before;
                }
                let query = query?;
                self.lockable.push((subquery_name(alias.as_ref()), name.clone()));
                let word = if *lateral { "LATERAL " } else { "" };
                Ok(match alias {
                    Some(alias) => format!("{word}({query}){}", shown_alias(&name, alias)),
                    None => format!("{word}({query}) {}", quoted_identifier(&name)),
                })
            }
            FromItem::Function(item) => {
                let rows = self.rows_of(item)?;
                Ok(if item.is_lateral { format!("LATERAL {rows}") } else { rows })
            }
            FromItem::Joined { tree, alias: None } => self.joined(tree),
            FromItem::Joined { tree, alias: Some(alias) } => {
                let place = self.next;
                let name = self.next_name();
                let joined = self.seeing(0..place, |printer| printer.aliased_join(tree))?;
                let joined = if self.pretty { format!("({joined})") } else { joined };
                Ok(joined + &shown_alias(&name, alias))
            }
        }
    }

    /// Prints a join whose alias hides its tables from the rest of the query.
    fn aliased_join(&mut self, tables: &JoinTree) -> SqlResult<String> {
        let mut scope = self.tables(std::slice::from_ref(tables))?;
        let names: Vec<_> = scope.entries.iter().map(|it| it.name.clone()).collect();
        keep_column_names(&mut scope, &names);
        let next = std::mem::take(&mut self.next);
        let joined = self.at(Level::new(scope, Clause::From), |printer| printer.joined(tables));
        self.next = next;
        self.seen.pop();
        joined
    }

    /// Prints a table, a WITH query or a function without parentheses, such as CURRENT_USER.
    fn table(&mut self, from: &syntax::Table) -> SqlResult<String> {
        let written = &from.name;
        let alias = from.alias.as_ref();
        let only = if from.is_only { "ONLY " } else { "" };
        let place = self.next;
        let shown = self.next_name();
        let item = self.binder.levels.last().and_then(|level| level.scope.items.get(place));
        let item = item.cloned().ok_or_else(|| unknown(&written.name))?;
        let Some(printed) = &item.table else {
            if item.is_scalar {
                let function = written.name.to_uppercase();
                let columns = self.columns_of(place);
                return Ok(format!("{function} {}({columns})", quoted_identifier(&shown)));
            }
            return Ok(
                quoted_identifier(&written.name) + &table_alias(&written.name, &shown, alias)
            );
        };
        self.lockable.push((item.name.clone(), shown.clone()));
        let table = self.binder.table(written)?;
        let text = format!("{only}{}", self.relation(&table)?);
        let names = |table: &TableDescriptor| -> Vec<String> {
            let visible = table.columns.iter().filter(|column| !column.hidden);
            visible.map(|column| column.name.clone()).collect()
        };
        let kept = names(printed);
        if kept != names(&table) {
            return Ok(format!("{text} {}({})", quoted_identifier(&shown), identifiers(&kept)));
        }
        // Columns are printed under their own names, which column aliases would hide.
        let alias = alias.filter(|_| !self.has_renamed_column(place));
        Ok(text + &table_alias(&table.name, &shown, alias))
    }

    fn sample(&mut self, sample: Option<&Sample>) -> SqlResult<String> {
        let Some(Sample { method, percent, seed }) = sample else { return Ok(String::new()) };
        let level = Level::new(Scope::default(), Clause::From);
        let percent = self.at(level, |printer| printer.expr(percent))?.text;
        let seed = seed.as_ref().map(|seed| format!(" REPEATABLE ({})", seed.value));
        Ok(format!(" TABLESAMPLE {method} ({percent}){}", seed.unwrap_or_default()))
    }

    /// Prints a function in FROM with its alias and all column names.
    fn rows_of(&mut self, item: &FunctionItem) -> SqlResult<String> {
        let place = self.next;
        let shown = self.next_name();
        let text = self.seeing(0..place, |printer| match &item.source {
            FunctionSource::RowsFrom { functions, .. } => printer.rows_from(functions),
            FunctionSource::Call(call) => {
                let text = printer.call_of(call)?.text;
                let arrays = unnested(&call.name, &text).filter(|_| call.args.len() > 1);
                Ok(arrays.map(|arrays| format!("UNNEST({arrays})")).unwrap_or(text))
            }
        })?;
        let typed = self.typed_columns(item.alias.as_ref().map_or(&[], |alias| &alias.columns))?;
        let columns = typed.unwrap_or_else(|| self.columns_of(place));
        let word = if item.ordinality { " WITH ORDINALITY" } else { "" };
        let (text, columns) = match &item.source {
            FunctionSource::Call(call) => self.for_postgres(&call.name, text, &columns),
            FunctionSource::RowsFrom { .. } => (text, columns.as_str()),
        };
        Ok(format!("{text}{word} {}({columns})", quoted_identifier(&shown)))
    }

    /// Qualifies a call of `pg_stat_statements`, and omits the aliases of the columns that PostgreSQL
    /// lacks. Returns any other call as it is.
    fn for_postgres<'c>(&self, name: &Name, call: String, columns: &'c str) -> (String, &'c str) {
        // Bound SQL qualifies a user's function with its ID.
        let is_built_in = name.name == STATEMENTS
            && name.database.is_none()
            && name.schema.as_deref().is_none_or(|schema| schema == CORE || schema == PUBLIC);
        let Some(start) = call.find('(').filter(|_| is_built_in) else {
            return (call, columns);
        };
        let common = columns.strip_suffix(", retries, sample_plan").unwrap_or(columns);
        match home_of_statements(&self.binder.resolver) {
            Some(home) => {
                (format!("{}.{STATEMENTS}{}", quoted_identifier(&home), &call[start..]), common)
            }
            None => (call, common),
        }
    }

    fn rows_from(&mut self, functions: &[(syntax::Expr, Vec<AliasColumn>)]) -> SqlResult<String> {
        let mut calls = Vec::with_capacity(functions.len());
        let mut arrays = Vec::new();
        for (expr, columns) in functions {
            let syntax::Expr::Call(written) = expr else {
                let value = self.expr(expr)?;
                calls.push(match expr {
                    // FROM does not accept a cast written with `::`.
                    syntax::Expr::Cast { .. } => {
                        format!("CAST({} AS {})", value.text, self.type_name(value.ty)?)
                    }
                    _ => value.text,
                });
                continue;
            };
            let name = &written.name;
            let call = self.call_of(written)?.text;
            calls.push(match self.typed_columns(columns)? {
                Some(columns) => format!("{call} AS ({columns})"),
                // One call needs ROWS FROM only to hold its column list.
                None if functions.len() == 1
                    && (written.args.len() == 1 || unnested(name, &call).is_none()) =>
                {
                    return Ok(call);
                }
                None => {
                    arrays.extend(unnested(name, &call).map(str::to_owned));
                    call
                }
            });
        }
        if arrays.len() == calls.len() {
            return Ok(format!("UNNEST({})", arrays.join(", ")));
        }
        Ok(format!("ROWS FROM({})", calls.join(", ")))
    }

    /// Prints a column definition list. Returns `None` for a list without types.
    fn typed_columns(&mut self, columns: &[AliasColumn]) -> SqlResult<Option<String>> {
        let mut printed = Vec::with_capacity(columns.len());
        for column in columns {
            let Some(ty) = &column.ty else { return Ok(None) };
            let ty = self.binder.type_of(ty)?;
            let name = quoted_identifier(&column.name);
            printed.push(format!("{name} {}", self.type_name(ty)?));
        }
        Ok((!printed.is_empty()).then(|| printed.join(", ")))
    }

    /// Prints the column names of a FROM item.
    fn columns_of(&self, place: usize) -> String {
        let entries = self.binder.levels.last().into_iter().flat_map(|level| &level.scope.entries);
        let own = entries.filter(|entry| entry.table == Some(place));
        identifiers(&own.map(|entry| entry.name.clone()).collect::<Vec<_>>())
    }

    /// Returns the printed name of the next FROM item.
    fn next_name(&mut self) -> String {
        let place = self.next;
        self.next += 1;
        let names = self.seen.last().map(|(_, names)| names);
        names.and_then(|names| names.get(place)).cloned().unwrap_or_default()
    }

    /// Returns a table's name, schema-qualified if necessary.
    pub(super) fn relation(&self, table: &TableDescriptor) -> SqlResult<String> {
        let found = self.binder.resolver.catalog.table(None, &table.name)?;
        let name = quoted_identifier(&table.name);
        if let Some(home) = crate::bind::home::home_of_view(&self.binder.resolver, table)? {
            return Ok(format!("{}.{name}", quoted_identifier(&home)));
        }
        let is_hidden = self.binder.subplans.withs.iter().any(|with| with.name == table.name);
        Ok(match !is_hidden && found.is_some_and(|found| found.id == table.id) {
            true => name,
            false => format!("{}.{name}", quoted_identifier(&table.schema)),
        })
    }
}

/// Makes tables keep the column names that the query uses, if a column that was renamed or added
/// since would change the meaning of the names in `fixed`. Joins refer to columns by such names.
///
/// The item gets a copy of its table with the names to print, and `Printer::table` lists them as
/// column aliases.
pub(super) fn keep_column_names(scope: &mut Scope, fixed: &[String]) {
    if fixed.is_empty() {
        return;
    }
    let Scope { items, entries, .. } = scope;
    for (place, item) in items.iter_mut().enumerate() {
        let Some(table) = &mut item.table else { continue };
        let own = entries.iter().filter(|entry| entry.table == Some(place));
        let written: BTreeMap<_, _> =
            own.filter_map(|entry| Some((entry.source?.1, &entry.name))).collect();
        let mut visible = table.columns.iter().filter(|column| !column.hidden);
        let is_affected = visible.any(|column| match written.get(&column.id) {
            Some(name) if **name == column.name => false,
            name => fixed.contains(&column.name) || name.is_some_and(|name| fixed.contains(name)),
        });
        if !is_affected {
            continue;
        }
        let mut taken: BTreeSet<String> = entries.iter().map(|entry| entry.name.clone()).collect();
        for column in Arc::make_mut(table).columns.iter_mut().filter(|column| !column.hidden) {
            if let Some(name) = written.get(&column.id) {
                column.name.clone_from(name);
                continue;
            }
            let own = column.name.clone();
            let mut number = 0;
            while !taken.insert(column.name.clone()) {
                number += 1;
                column.name = format!("{own}_{number}");
            }
        }
    }
}

/// Returns the printed arguments of a call of the built-in `unnest`. Bound SQL qualifies the name of
/// a user's function.
fn unnested<'c>(name: &Name, call: &'c str) -> Option<&'c str> {
    call.strip_prefix("unnest(")?.strip_suffix(')').filter(|_| name.schema.is_none())
}

/// Prints the alias of a table that is called `own`, if it has or needs one.
fn table_alias(own: &str, shown: &str, alias: Option<&Alias>) -> String {
    match alias {
        None if shown == own => String::new(),
        None => format!(" {}", quoted_identifier(shown)),
        Some(alias) => shown_alias(shown, alias),
    }
}

/// ` alias(columns)`.
fn shown_alias(name: &str, alias: &Alias) -> String {
    let name = quoted_identifier(name);
    let columns = alias.columns.iter().map(|c| quoted_identifier(&c.name));
    match alias.columns.is_empty() {
        true => format!(" {name}"),
        false => format!(" {name}({})", columns.collect::<Vec<_>>().join(", ")),
    }
}
