//! Deparses WITH, SELECT, set operations and their trailing clauses.

use sql_parse::syntax::RowLockMode;
use sql_parse::{Recursion, name, syntax};
use sql_plan::WaitPolicy;
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use sqlparser::ast::{self, Distinct, GroupByExpr, OrderByKind, SetExpr, SetOperator};

use super::from::keep_column_names;
use super::list::{Twins, has_logic_key, output_expression};
use super::{CLAUSE, Fragment, ITEM, Printer, Shape, identifiers, own_name, unknown};
use crate::bind::level::{Clause, Level};
use crate::bind::lock::{Locking, shown};
use crate::bind::scope::Scope;
use crate::bind::with::pop_with;

/// The clauses after a query's body.
#[derive(Default)]
struct Tail<'q> {
    order: &'q [ast::OrderByExpr],
    limit: Option<&'q ast::Expr>,
    offset: Option<&'q ast::Expr>,
    ties: bool,
    /// FETCH has no count, which means one row.
    fetches_one: bool,
    locks: &'q [ast::LockClause],
}

fn tail(query: &ast::Query) -> SqlResult<Tail<'_>> {
    let order = match &query.order_by {
        None => &[][..],
        Some(ast::OrderBy { kind: OrderByKind::Expressions(list), .. }) => list,
        Some(_) => return Err(unknown("ORDER BY ALL")),
    };
    let syntax::RowLimits { count: limit, offset } =
        syntax::row_limits(query).map_err(|_| unknown("this LIMIT"))?;
    let ties = query.fetch.as_ref().is_some_and(|fetch| fetch.with_ties);
    let fetches_one = query.fetch.is_some() && limit.is_none();
    Ok(Tail { order, limit, offset, ties, fetches_one, locks: &query.locks })
}

/// True if a query has no clauses besides its body.
fn is_plain(query: &ast::Query) -> bool {
    query.with.is_none() && query.order_by.is_none() && !has_limits(query)
}

fn has_limits(query: &ast::Query) -> bool {
    query.limit_clause.is_some() || query.fetch.is_some() || !query.locks.is_empty()
}

/// True if the clauses of a query and of its parenthesized body need no parentheses between them.
fn can_merge(outer: &ast::Query, inner: &ast::Query) -> bool {
    is_plain(outer)
        || outer.order_by.is_none()
            && !matches!(*inner.body, SetExpr::Query(_))
            && (outer.with.is_none() || inner.with.is_none())
            && !(has_limits(outer) && has_limits(inner))
}

impl Printer<'_, '_> {
    /// Prints a query, using `names` for its columns if given.
    pub(super) fn query(
        &mut self,
        query: &ast::Query,
        names: Option<&[String]>,
    ) -> SqlResult<String> {
        let outer = std::mem::take(&mut self.result_types);
        let printed = self.operand_query(query, names);
        self.result_types = outer;
        printed
    }

    /// Prints a query whose untyped outputs take the types of the enclosing set operation.
    fn operand_query(&mut self, query: &ast::Query, names: Option<&[String]>) -> SqlResult<String> {
        let indent = self.indent;
        let before = self.binder.push_with(query.with.as_ref())?;
        let printed = self.whole(query, names);
        pop_with(&mut self.binder.subplans, before);
        self.indent = indent;
        printed
    }

    /// Prints a subquery expression, whose column names are not visible.
    pub(super) fn inner(&mut self, query: &ast::Query) -> SqlResult<String> {
        let visible = std::mem::replace(&mut self.visible, false);
        let printed = self.query(query, None);
        self.visible = visible;
        printed
    }

    fn whole(&mut self, query: &ast::Query, names: Option<&[String]>) -> SqlResult<String> {
        let mut text = String::new();
        let tail = tail(query)?;
        // The main query's tables are named before those in WITH.
        let scope = match &*query.body {
            SetExpr::Select(select) => self.tables(&select.from)?,
            _ => {
                self.seen.push((self.binder.levels.len(), Vec::new()));
                Scope::default()
            }
        };
        if let Some(with) = &query.with {
            self.with(with, &mut text)?;
        }
        let printed = self.body(query, scope, &tail, names, &mut text);
        self.seen.pop();
        printed.map(|()| text)
    }

    /// Binds FROM and reserves a unique name for each item.
    pub(super) fn tables(&mut self, from: &[ast::TableWithJoins]) -> SqlResult<Scope> {
        let (_, mut scope) = self.binder.from(from)?;
        let merged = scope.entries.iter().filter(|entry| entry.qualified);
        let merged: Vec<String> = merged.map(|entry| entry.name.clone()).collect();
        keep_column_names(&mut scope, &merged);
        let mut names: Vec<String> = Vec::with_capacity(scope.items.len());
        for item in &scope.items {
            let own = match own_name(item) {
                "" => "unnamed_subquery",
                own => own,
            };
            let is_taken = |name: &String| {
                let mut others = self.seen.iter().flat_map(|(_, names)| names);
                names.contains(name) || others.any(|other| other == name)
            };
            let mut name = own.to_owned();
            let mut number = 0;
            while is_taken(&name) {
                number += 1;
                name = format!("{own}_{number}");
            }
            names.push(name);
        }
        self.seen.push((self.binder.levels.len(), names));
        Ok(scope)
    }

    fn body(
        &mut self,
        query: &ast::Query,
        scope: Scope,
        tail: &Tail<'_>,
        names: Option<&[String]>,
        text: &mut String,
    ) -> SqlResult<()> {
        match &*query.body {
            SetExpr::Select(select) => self.select(select, scope, tail, names, text),
            SetExpr::Query(inner) if can_merge(query, inner) => {
                text.push_str(&self.query(inner, names)?);
                self.tail(tail, text, &mut |_, key| Err(unknown(key)))
            }
            body => {
                let (_, columns) = self.binder.bind_set_expr(body, None)?;
                self.result_types = columns.iter().map(|column| column.ty).collect();
                self.combined(body, names, text)?;

                self.tail(tail, text, &mut |_, key| {
                    // Print sort keys as ordinals.
                    let at = match key {
                        ast::Expr::Identifier(ident) => {
                            let name = name::fold(ident);
                            columns.iter().position(|column| column.name == name).map(|at| at + 1)
                        }
                        ast::Expr::Value(value) => value.value.to_string().parse().ok(),
                        _ => None,
                    };
                    let at = at.ok_or_else(|| unknown(key))?;
                    Ok(at.to_string())
                })
            }
        }
    }

    fn with(&mut self, with: &ast::With, text: &mut String) -> SqlResult<()> {
        self.indent += CLAUSE;
        text.push(' ');
        text.push_str(if with.recursive { "WITH RECURSIVE " } else { "WITH " });
        for (at, cte) in with.cte_tables.iter().enumerate() {
            if at > 0 {
                text.push_str(", ");
            }
            text.push_str(&quoted_identifier(&name::fold(&cte.alias.name)));
            if !cte.alias.columns.is_empty() {
                let columns = cte.alias.columns.iter();
                let columns = columns.map(|column| quoted_identifier(&name::fold(&column.name)));
                text.push_str(&format!("({})", columns.collect::<Vec<_>>().join(", ")));
            }
            text.push_str(match cte.materialized {
                None => " AS (",
                Some(ast::CteAsMaterialized::Materialized) => " AS MATERIALIZED (",
                Some(ast::CteAsMaterialized::NotMaterialized) => " AS NOT MATERIALIZED (",
            });
            text.push_str(&self.line("", 0, 0, 0));
            let visible = std::mem::replace(&mut self.visible, true);
            // Without RECURSIVE, this name and the later ones mean whatever they mean outside.
            let withs = &mut self.binder.subplans.withs;
            let hidden = if with.recursive { 0 } else { with.cte_tables.len() - at };
            let mut hidden = withs.split_off(withs.len().saturating_sub(hidden));
            let query = self.query(&cte.query, None);
            self.binder.subplans.withs.append(&mut hidden);
            self.visible = visible;
            text.push_str(&query?);
            text.push_str(&self.line("", 0, 0, 0));
            text.push(')');
            text.push_str(&recursion(self.binder.origin.source_map.recursion(cte)));
        }
        self.indent -= CLAUSE;
        text.push_str(&self.line("", 0, 0, 0));
        Ok(())
    }

    /// Prints ORDER BY, OFFSET, LIMIT and the locking clauses.
    fn tail(
        &mut self,
        tail: &Tail<'_>,
        text: &mut String,
        key: &mut dyn FnMut(&mut Self, &ast::Expr) -> SqlResult<String>,
    ) -> SqlResult<()> {
        if !tail.order.is_empty() {
            text.push_str(&self.line(" ORDER BY ", -CLAUSE, CLAUSE, 1));
            let order = self.order(tail.order, key)?;
            text.push_str(&order);
        }
        if let Some(offset) = tail.offset {
            text.push_str(&self.line(" OFFSET ", -CLAUSE, CLAUSE, 0));
            text.push_str(&self.bound(offset)?);
        }
        if tail.limit.is_some() || tail.fetches_one {
            let word = if tail.ties { " FETCH FIRST " } else { " LIMIT " };
            text.push_str(&self.line(word, -CLAUSE, CLAUSE, 0));
            let count = tail.limit.map_or(Ok("1".to_owned()), |limit| self.bound(limit))?;
            let is_simple = count.bytes().all(|byte| byte.is_ascii_digit());
            text.push_str(&match count.as_str() {
                "NULL" if !tail.ties => "ALL".to_owned(),
                _ if !tail.ties => count,
                _ if is_simple => format!("{count} ROWS WITH TIES"),
                _ => format!("({count}) ROWS WITH TIES"),
            });
        }
        tail.locks.iter().try_for_each(|lock| self.lock(lock, text))
    }

    fn lock(&mut self, lock: &ast::LockClause, text: &mut String) -> SqlResult<()> {
        let source_map = self.binder.origin.source_map.clone();
        let word = match syntax::lock_mode(lock, &source_map) {
            RowLockMode::Update => " FOR UPDATE",
            RowLockMode::NoKeyUpdate => " FOR NO KEY UPDATE",
            RowLockMode::Share => " FOR SHARE",
            RowLockMode::KeyShare => " FOR KEY SHARE",
        };
        text.push_str(&self.line(word, -CLAUSE, CLAUSE, 0));
        if let Some(table) = syntax::locked_table(lock, &source_map) {
            let table = name::object(table, &source_map)?;
            let (name, _) = self.row_name(&table.name).ok_or_else(|| unknown(lock))?;
            text.push_str(&format!(" OF {name}"));
        }
        text.extend(lock.nonblock.map(|policy| format!(" {policy}")));
        Ok(())
    }

    /// Prints a LIMIT or OFFSET value.
    fn bound(&mut self, value: &ast::Expr) -> SqlResult<String> {
        if matches!(value, ast::Expr::Identifier(word) if word.quote_style.is_none() && name::fold(word) == "all")
        {
            return Ok("NULL".to_owned());
        }
        let level = Level::new(Scope::default(), Clause::Limit);
        Ok(self.at(level, |printer| printer.expr(value))?.text)
    }

    /// Prints with `level` in scope.
    pub(super) fn at<T>(
        &mut self,
        level: Level,
        print: impl FnOnce(&mut Self) -> SqlResult<T>,
    ) -> SqlResult<T> {
        self.binder.levels.push(level);
        let printed = print(self);
        self.binder.levels.pop();
        printed
    }

    /// Prints ORDER BY keys.
    pub(super) fn order(
        &mut self,
        order: &[ast::OrderByExpr],
        key: &mut dyn FnMut(&mut Self, &ast::Expr) -> SqlResult<String>,
    ) -> SqlResult<String> {
        let mut keys = Vec::with_capacity(order.len());
        for item in order {
            let mut text = key(self, &item.expr)?;
            if let Some(ast::OrderBySort::Using(operator)) = &item.options.sort {
                let operator = name::parts(operator)?.pop().unwrap_or_default();
                let is_descending = operator.contains('>');
                if !matches!(operator.as_str(), "<" | ">") {
                    let first = item.options.nulls_first.unwrap_or(is_descending);
                    let nulls = if first { "FIRST" } else { "LAST" };
                    keys.push(format!("{text} USING {operator} NULLS {nulls}"));
                    continue;
                }
            }
            let is_descending = match &item.options.sort {
                None | Some(ast::OrderBySort::Asc) => false,
                Some(ast::OrderBySort::Desc) => true,
                Some(ast::OrderBySort::Using(operator)) => {
                    name::parts(operator)?.last().is_some_and(|operator| operator == ">")
                }
            };
            text.push_str(match (is_descending, item.options.nulls_first) {
                (false, Some(true)) => " NULLS FIRST",
                (false, _) => "",
                (true, Some(false)) => " DESC NULLS LAST",
                (true, _) => " DESC",
            });
            keys.push(text);
        }
        Ok(keys.join(", "))
    }

    /// Prints a sort or group key. Function-like expressions are parenthesized.
    pub(super) fn key(&self, piece: &Fragment) -> String {
        // A bare constant would be read as a position in the select list.
        if piece.is_open() {
            return format!("{}::text", piece.text);
        }
        if piece.shape == Shape::Constant && piece.text.parse::<f64>().is_ok() {
            return format!("{}::{}", piece.text, piece.ty.name());
        }
        let is_bare = matches!(piece.shape, Shape::Column | Shape::Constant);
        match !is_bare && (self.pretty || piece.shape == Shape::Call) {
            true => format!("({})", piece.text),
            false => piece.text.clone(),
        }
    }

    fn select(
        &mut self,
        select: &ast::Select,
        scope: Scope,
        tail: &Tail<'_>,
        names: Option<&[String]>,
        text: &mut String,
    ) -> SqlResult<()> {
        let next = std::mem::take(&mut self.next);
        let outer = self.has_logic_key;
        let twins = std::mem::take(&mut self.twins);
        let lockable = std::mem::take(&mut self.lockable);
        let level = Level::new(scope, Clause::Select);
        let printed = self.at(level, |printer| {
            printer.binder.define_windows(&select.named_window)?;
            printer.parts(select, tail, names, text)
        });
        self.has_logic_key = outer;
        self.twins = twins;
        self.lockable = lockable;
        self.next = next;
        printed
    }

    fn parts(
        &mut self,
        select: &ast::Select,
        tail: &Tail<'_>,
        names: Option<&[String]>,
        text: &mut String,
    ) -> SqlResult<()> {
        self.indent += CLAUSE;
        text.push_str(" SELECT");
        let items = &*self.without_stars(&select.projection)?;
        self.has_logic_key = matches!(&select.group_by,
            GroupByExpr::Expressions(by, _) if by.iter().any(|key| has_logic_key(items, key)));
        let mut targets = String::new();
        let printed = self.targets(items, names, &mut targets)?;
        self.twins = Twins::of(items, &printed, &select.group_by);
        let key = &mut |printer: &mut Self, expr: &ast::Expr| {
            if let Some(ordinal) = printer.twins.sort_key(items, expr) {
                return Ok(ordinal);
            }
            let piece = printer.expr(output_expression(items, expr))?;
            Ok(printer.key(&piece))
        };
        match &select.distinct {
            None | Some(Distinct::All) => {}
            Some(Distinct::Distinct) => text.push_str(" DISTINCT"),
            Some(Distinct::On(exprs)) => {
                let keys = exprs.iter().map(|expr| key(self, expr));
                let keys = keys.collect::<SqlResult<Vec<_>>>()?;
                text.push_str(&format!(" DISTINCT ON ({})", keys.join(", ")));
            }
        }
        text.push_str(&targets);
        self.from(&select.from, text)?;
        if let Some(condition) = &select.selection {
            text.push_str(&self.line(" WHERE ", -CLAUSE, CLAUSE, 1));
            let condition = self.expr(condition)?;
            text.push_str(&condition.text);
        }
        match &select.group_by {
            GroupByExpr::Expressions(by, modifiers) if modifiers.is_empty() => {
                if !by.is_empty() {
                    text.push_str(&self.line(" GROUP BY ", -CLAUSE, CLAUSE, 1));
                    let syntax::GroupBy { is_distinct, items: by } = syntax::group_by(by);
                    text.push_str(if is_distinct { "DISTINCT " } else { "" });
                    let keys = self.group(items, by)?;
                    text.push_str(&if keys.is_empty() { "()".to_owned() } else { keys.join(", ") });
                }
            }
            _ => return Err(unknown("this GROUP BY")),
        }
        if let Some(condition) = &select.having {
            text.push_str(&self.line(" HAVING ", -CLAUSE, CLAUSE, 0));
            let condition = self.expr(condition)?;
            text.push_str(&condition.text);
        }
        if !select.named_window.is_empty() {
            text.push_str(&self.line(" WINDOW ", -CLAUSE, CLAUSE, 1));
            let mut windows = Vec::new();
            for ast::NamedWindowDefinition(name, window) in &select.named_window {
                let ast::NamedWindowExpr::WindowSpec(spec) = window else {
                    return Err(unknown("a window definition without parentheses"));
                };
                let name = quoted_identifier(&name::fold(name));
                windows.push(format!("{name} AS {}", self.window(spec)?));
            }
            text.push_str(&windows.join(", "));
        }
        self.tail(&Tail { locks: &[], ..*tail }, text, key)?;
        for lock in self.table_locks(tail.locks)? {
            text.push_str(&self.line(&lock, -CLAUSE, CLAUSE, 0));
        }
        Ok(())
    }

    /// Returns one locking clause for each locked table or subquery of the current SELECT, as
    /// PostgreSQL prints them.
    fn table_locks(&self, clauses: &[ast::LockClause]) -> SqlResult<Vec<String>> {
        let locking = Locking::new(&self.binder.origin.source_map, clauses)?;
        let mut locked = Vec::new();
        for (written, name) in &self.lockable {
            let Some(lock) = locking.of(written) else { continue };
            let policy = match lock.policy {
                WaitPolicy::Block => "",
                WaitPolicy::Error => " NOWAIT",
                WaitPolicy::Skip => " SKIP LOCKED",
            };
            let clause = format!(" {} OF {}{policy}", shown(lock), quoted_identifier(name));
            locked.push((locking.first_for(written), clause));
        }
        locked.sort_by_key(|(first, _)| *first);
        Ok(locked.into_iter().map(|(_, clause)| clause).collect())
    }

    /// Prints a set operation or one of its operands.
    fn combined(
        &mut self,
        body: &SetExpr,
        names: Option<&[String]>,
        text: &mut String,
    ) -> SqlResult<()> {
        let (left, op, quantifier, right) = match body {
            SetExpr::SetOperation { left, op, set_quantifier, right } => {
                (left, op, set_quantifier, right)
            }
            SetExpr::Select(select) => {
                let indent = self.indent;
                let scope = self.tables(&select.from)?;
                let printed = self.select(select, scope, &Tail::default(), names, text);
                self.seen.pop();
                self.indent = indent;
                return printed;
            }
            SetExpr::Query(query) => {
                if is_plain(query) {
                    return self.combined(&query.body, names, text);
                }
                let query = self.operand_query(query, names)?;
                text.push_str(&format!("({query})"));
                return Ok(());
            }
            SetExpr::Values(values) => {
                let values = self.values(values)?;
                let mut renamed = names.into_iter().flatten().zip(1..);
                if self.visible
                    && renamed.any(|(name, n): (_, usize)| *name != format!("column{n}"))
                {
                    text.push_str(&self.named_values(&values, names.unwrap_or_default()));
                } else {
                    text.push_str(&format!(" {values}"));
                }
                return Ok(());
            }
            other => return Err(unknown(other)),
        };
        let is_all = *quantifier == ast::SetQuantifier::All;
        let of = |side: &SetExpr| -> Option<(SetOperator, bool)> {
            let mut side = side;
            while let SetExpr::Query(query) = side {
                if !is_plain(query) {
                    return None;
                }
                side = &query.body;
            }
            match side {
                SetExpr::SetOperation { op, set_quantifier, .. } => {
                    Some((*op, *set_quantifier == ast::SetQuantifier::All))
                }
                _ => None,
            }
        };
        let is_apart = of(left).is_some_and(|left| left != (*op, is_all));
        if is_apart {
            text.push('(');
            text.push_str(&self.line("", CLAUSE, 0, 0));
        }
        self.combined(left, names, text)?;
        match is_apart {
            true => text.push_str(&self.line(") ", -CLAUSE, 0, 0)),
            false => text.push_str(&self.line("", 0, 0, 0)),
        }
        text.push_str(match op {
            SetOperator::Union => "UNION ",
            SetOperator::Intersect => "INTERSECT ",
            SetOperator::Except => "EXCEPT ",
            SetOperator::Minus => return Err(unknown("MINUS")),
        });
        if is_all {
            text.push_str("ALL ");
        }
        let is_apart = of(right).is_some();
        let further = if is_apart { CLAUSE } else { 0 };
        if is_apart {
            text.push('(');
        }
        text.push_str(&self.line("", further, 0, 0));
        let visible = std::mem::replace(&mut self.visible, false);
        let printed = self.combined(right, names, text);
        self.visible = visible;
        printed?;
        self.indent -= further;
        if is_apart {
            text.push_str(&self.line(")", 0, 0, 0));
        }
        Ok(())
    }

    /// Wraps a VALUES list in a SELECT that names its columns.
    fn named_values(&mut self, values: &str, names: &[String]) -> String {
        let mut text = " SELECT ".to_owned();
        for (at, name) in names.iter().enumerate() {
            if at > 0 {
                text.push(',');
                text.push_str(&self.line("", 0, 0, ITEM));
            }
            text.push_str(&format!("\"*VALUES*\".column{} AS {}", at + 1, quoted_identifier(name)));
        }
        format!("{text}{}({values}) \"*VALUES*\"", self.line(" FROM ", 0, 0, 2))
    }

    /// VALUES.
    pub(super) fn values(&mut self, values: &ast::Values) -> SqlResult<String> {
        let width = values.rows.first().map_or(0, |row| row.content.len());
        let mut rows: Vec<Vec<Fragment>> = Vec::with_capacity(values.rows.len());
        let level = Level::new(Scope::default(), Clause::Values);
        self.at(level, |printer| {
            for row in &values.rows {
                let row = row.content.iter().map(|expr| printer.expr(expr));
                rows.push(row.collect::<SqlResult<_>>()?);
            }
            Ok(())
        })?;
        for column in 0..width {
            let pieces: Vec<Fragment> = rows.iter_mut().map(|row| row.remove(0)).collect();
            // Implicit casts are not shown in VALUES.
            let typed = |piece: &Fragment| (!piece.is_open()).then(|| piece.text.clone());
            let typed: Vec<_> = pieces.iter().map(typed).collect();
            let pieces = self.alike(pieces, "VALUES")?;
            for ((row, piece), typed) in rows.iter_mut().zip(pieces).zip(typed) {
                let text = typed.unwrap_or(piece.text);
                row.push(Fragment { text, ..piece });
            }
            debug_assert!(column < width);
        }
        let rows = rows.iter().map(|row| {
            let row: Vec<&str> = row.iter().map(|piece| piece.text.as_str()).collect();
            format!("({})", row.join(","))
        });
        Ok(format!("VALUES {}", rows.collect::<Vec<_>>().join(", ")))
    }
}

/// Prints the SEARCH and CYCLE clauses of a WITH query.
fn recursion(Recursion { search, cycle }: Recursion) -> String {
    let mut text = String::new();
    if let Some(search) = search {
        let order = if search.depth_first { "DEPTH" } else { "BREADTH" };
        let (by, sequence) = (identifiers(&search.columns), quoted_identifier(&search.sequence));
        text.push_str(&format!(" SEARCH {order} FIRST BY {by} SET {sequence}"));
    }
    if let Some(cycle) = cycle {
        let [mark, path] = [&cycle.mark, &cycle.path].map(|name| quoted_identifier(name));
        // PostgreSQL adds casts to strings here, which its own parser rejects.
        let defaults = (ast::Value::Boolean(true), ast::Value::Boolean(false));
        let values = cycle.values.filter(|values| *values != defaults);
        let values = values.map(|(to, default)| format!(" TO {to} DEFAULT {default}"));
        let (columns, values) = (identifiers(&cycle.columns), values.unwrap_or_default());
        text.push_str(&format!(" CYCLE {columns} SET {mark}{values} USING {path}"));
    }
    text
}
