//! Deparses FROM: tables under their current names, subqueries, functions and joins.

use sql_catalog::descriptor::TableDescriptor;
use sql_parse::{name, syntax};
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use sqlparser::ast::{self, JoinConstraint, JoinOperator, TableAlias, TableFactor, TableWithJoins};

use super::{CLAUSE, ITEM, JOIN, LINE, Printer, unknown};
use crate::bind::join::common_names;
use crate::bind::level::{Clause, Level};
use crate::bind::scope::Scope;

impl Printer<'_, '_> {
    pub(super) fn from(&mut self, from: &[TableWithJoins], text: &mut String) -> SqlResult<()> {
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

    fn joined(&mut self, tables: &TableWithJoins) -> SqlResult<String> {
        let mut text = self.factor(&tables.relation)?;
        for (at, join) in tables.joins.iter().enumerate() {
            let none = &JoinConstraint::None;
            let (word, constraint) = match &join.join_operator {
                JoinOperator::Join(c) | JoinOperator::Inner(c) => (" JOIN ", c),
                JoinOperator::CrossJoin(_) => (" CROSS JOIN ", none),
                JoinOperator::Left(c) | JoinOperator::LeftOuter(c) => (" LEFT JOIN ", c),
                JoinOperator::Right(c) | JoinOperator::RightOuter(c) => (" RIGHT JOIN ", c),
                JoinOperator::FullOuter(c) => (" FULL JOIN ", c),
                _ => return Err(unknown("this kind of join")),
            };
            text.push_str(&self.line(word, -CLAUSE, CLAUSE, JOIN));
            let right = self.factor(&join.relation)?;
            let is_join = matches!(join.relation, TableFactor::NestedJoin { .. });
            text.push_str(&match self.pretty && is_join {
                true => format!("({right})"),
                false => right,
            });
            match constraint {
                JoinConstraint::None => {}
                JoinConstraint::On(on) => {
                    let on = self.expr(on)?;
                    text.push_str(" ON ");
                    text.push_str(&self.enclosed(on.text));
                }
                JoinConstraint::Using(names) => {
                    let alias = self.binder.origin.source_map.join_name(names).cloned();
                    let column = |column: &ast::ObjectName| {
                        let name = name::object(column, &self.binder.origin.source_map)?.name;
                        Ok(quoted_identifier(&name))
                    };
                    let names = names.iter().map(column).collect::<SqlResult<Vec<_>>>()?;
                    if names.iter().any(|name| self.is_renamed(name)) {
                        return Err(unknown("JOIN USING with a renamed column"));
                    }
                    text.push_str(&format!(" USING ({})", names.join(", ")));
                    if alias.is_some() {
                        text.push_str(&format!(" AS {}", quoted_identifier(&self.next_name())));
                    }
                }
                JoinConstraint::Natural => {
                    let names = self.in_common(tables, at)?;
                    text.push_str(&format!(" USING ({})", names.join(", ")));
                }
            }
            text = self.enclosed(text);
        }
        Ok(text)
    }

    /// Returns the common columns of a NATURAL JOIN.
    fn in_common(&mut self, tables: &TableWithJoins, at: usize) -> SqlResult<Vec<String>> {
        let part = |relation: &TableFactor, joins: &[ast::Join]| TableWithJoins {
            relation: relation.clone(),
            joins: joins.to_vec(),
        };
        let (_, left) = self.binder.from(&[part(&tables.relation, &tables.joins[..at])])?;
        let (_, right) = self.binder.from(&[part(&tables.joins[at].relation, &[])])?;
        let names = common_names(&left, &right);
        match names.is_empty() {
            true => Err(unknown("a NATURAL JOIN without common columns")),
            false => Ok(names.iter().map(|name| quoted_identifier(name)).collect()),
        }
    }

    fn factor(&mut self, factor: &TableFactor) -> SqlResult<String> {
        match factor {
            TableFactor::Table { name, alias, args: None, sample: None, .. } => {
                let only = if self.binder.origin.source_map.is_only(name) { "ONLY " } else { "" };
                let relation = name::object(name, &self.binder.origin.source_map)?;
                let is_with = relation.schema.is_none()
                    && self.binder.subplans.withs.iter().any(|with| with.name == relation.name);
                let (text, own) = match is_with {
                    true => (quoted_identifier(&relation.name), relation.name.clone()),
                    false => {
                        let table = self.binder.table(&relation)?;
                        (self.relation(&table)?, table.name.clone())
                    }
                };
                // Columns are printed under their own names, which column aliases would hide.
                let alias = alias.as_ref().filter(|_| !self.has_renamed_column(self.next));
                let name = self.next_name();
                Ok(match alias {
                    None if name == own => format!("{only}{text}"),
                    None => format!("{only}{text} {}", quoted_identifier(&name)),
                    Some(alias) => format!("{only}{text}{}", shown_alias(&name, alias)),
                })
            }
            TableFactor::Derived { lateral, subquery, alias, sample: None } => {
                let name = self.next_name();
                // Without LATERAL, sibling FROM items are not visible.
                let here = self.binder.levels.len().saturating_sub(1);
                let level = self.binder.levels.get_mut(here);
                let before =
                    level.is_some_and(|level| std::mem::replace(&mut level.closed, !lateral));
                let visible = std::mem::replace(&mut self.visible, true);
                let query = self.query(subquery, None);
                self.visible = visible;
                if let Some(level) = self.binder.levels.get_mut(here) {
                    level.closed = before;
                }
                let query = query?;
                let word = if *lateral { "LATERAL " } else { "" };
                Ok(match alias {
                    Some(alias) => format!("{word}({query}){}", shown_alias(&name, alias)),
                    None => format!("{word}({query}) {}", quoted_identifier(&name)),
                })
            }
            TableFactor::Table { name, alias, args: Some(args), with_ordinality, .. } => {
                self.rows_of(name, &args.args, *with_ordinality, alias.as_ref())
            }
            TableFactor::Function { lateral, name, args, with_ordinality, alias } => {
                let rows = self.rows_of(name, args, *with_ordinality, alias.as_ref())?;
                Ok(if *lateral { format!("LATERAL {rows}") } else { rows })
            }
            TableFactor::UNNEST { alias, array_exprs, with_ordinality, .. } => {
                let name = ast::ObjectName(vec![ast::ObjectNamePart::Identifier(ast::Ident::new(
                    "unnest",
                ))]);
                let arg = |array: &ast::Expr| {
                    ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(array.clone()))
                };
                let args: Vec<_> = array_exprs.iter().map(arg).collect();
                self.rows_of(&name, &args, *with_ordinality, alias.as_ref())
            }
            TableFactor::NestedJoin { table_with_joins, alias: None } => {
                self.joined(table_with_joins)
            }
            TableFactor::NestedJoin { table_with_joins, alias: Some(alias) } => {
                let name = self.next_name();
                // The alias hides the join's tables.
                let scope = self.tables(std::slice::from_ref(&**table_with_joins))?;
                let next = std::mem::take(&mut self.next);
                let level = Level::new(scope, Clause::From);
                let joined = self.at(level, |printer| printer.joined(table_with_joins));
                self.next = next;
                self.seen.pop();
                let joined = joined?;
                let joined = if self.pretty { format!("({joined})") } else { joined };
                Ok(joined + &shown_alias(&name, alias))
            }
            other => Err(unknown(other)),
        }
    }

    /// Prints a function in FROM with its alias and all column names.
    fn rows_of(
        &mut self,
        name: &ast::ObjectName,
        args: &[ast::FunctionArg],
        ordinality: bool,
        alias: Option<&TableAlias>,
    ) -> SqlResult<String> {
        if syntax::is_rows_from(name) {
            return Err(unknown("ROWS FROM"));
        }
        if alias.is_some_and(|alias| alias.columns.iter().any(|c| c.data_type.is_some())) {
            return Err(unknown("the columns of a function's rows"));
        }
        let (item, shown) = (self.next, self.next_name());
        let call = self.call_of(name, args)?;
        let columns = |scope: &Scope| -> Vec<String> {
            let own = scope.entries.iter().filter(|entry| entry.table == Some(item));
            own.map(|entry| quoted_identifier(&entry.name)).collect()
        };
        let level = self.binder.levels.last();
        let columns = columns(&level.ok_or_else(|| unknown("rows without a query"))?.scope);
        let word = if ordinality { " WITH ORDINALITY" } else { "" };
        Ok(format!("{}{word} {}({})", call.text, quoted_identifier(&shown), columns.join(", ")))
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
        Ok(match found.is_some_and(|found| found.id == table.id) {
            true => name,
            false => format!("{}.{name}", quoted_identifier(&table.schema)),
        })
    }
}

/// ` alias(columns)`.
fn shown_alias(name: &str, alias: &TableAlias) -> String {
    let name = quoted_identifier(name);
    let columns = alias.columns.iter().map(|c| quoted_identifier(&name::fold(&c.name)));
    match alias.columns.is_empty() {
        true => format!(" {name}"),
        false => format!(" {name}({})", columns.collect::<Vec<_>>().join(", ")),
    }
}
