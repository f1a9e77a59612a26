//! Deparses WITH, SELECT, set operations and their trailing clauses.

use sql_parse::syntax::{
    self, Body, Direction, Distinct, JoinTree, LockWait, Recursion, SetOperation, SetOperator,
    Value,
};
use sql_plan::WaitPolicy;
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;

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
    order: &'q [syntax::OrderKey],
    limit: Option<&'q syntax::Expr>,
    offset: Option<&'q syntax::Expr>,
    ties: bool,

    locks: &'q [syntax::Lock],
}

fn tail(query: &syntax::Query) -> Tail<'_> {
    let limit = query.limit.as_ref();
    let offset = query.offset.as_ref();
    Tail { order: &query.order, limit, offset, ties: query.with_ties, locks: &query.locks }
}

/// True if a query has no clauses besides its body.
fn is_plain(query: &syntax::Query) -> bool {
    query.with.is_none() && query.order.is_empty() && !has_limits(query)
}

fn has_limits(query: &syntax::Query) -> bool {
    query.is_limited() || !query.locks.is_empty()
}

/// True if the clauses of a query and of its parenthesized body need no parentheses between them.
fn can_merge(outer: &syntax::Query, inner: &syntax::Query) -> bool {
    is_plain(outer)
        || outer.order.is_empty()
            && !matches!(inner.body, Body::Nested(_))
            && (outer.with.is_none() || inner.with.is_none())
            && !(has_limits(outer) && has_limits(inner))
}

impl Printer<'_, '_> {
    /// Prints a query, using `names` for its columns if given.
    pub(super) fn query(
        &mut self,
        query: &syntax::Query,
        names: Option<&[String]>,
    ) -> SqlResult<String> {
        let outer = std::mem::take(&mut self.result_types);
        let printed = self.operand_query(query, names);
        self.result_types = outer;
        printed
    }

    /// Prints a query whose untyped outputs take the types of the enclosing set operation.
    fn operand_query(
        &mut self,
        query: &syntax::Query,
        names: Option<&[String]>,
    ) -> SqlResult<String> {
        let indent = self.indent;
        let before = self.binder.push_with(query.with.as_ref())?;
        let printed = self.whole(query, names);
        pop_with(&mut self.binder.subplans, before);
        self.indent = indent;
        printed
    }

    /// Prints a subquery expression, whose column names are not visible.
    pub(super) fn inner(&mut self, query: &syntax::Query) -> SqlResult<String> {
        let visible = std::mem::replace(&mut self.visible, false);
        let printed = self.query(query, None);
        self.visible = visible;
        printed
    }

    fn whole(&mut self, query: &syntax::Query, names: Option<&[String]>) -> SqlResult<String> {
        let mut text = String::new();
        let tail = tail(query);
        // The main query's tables are named before those in WITH.
        let scope = match &query.body {
            Body::Select(select) => self.tables(&select.from)?,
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
    pub(super) fn tables(&mut self, from: &[JoinTree]) -> SqlResult<Scope> {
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
        query: &syntax::Query,
        scope: Scope,
        tail: &Tail<'_>,
        names: Option<&[String]>,
        text: &mut String,
    ) -> SqlResult<()> {
        match &query.body {
            Body::Select(select) => self.select(select, scope, tail, names, text),
            Body::Nested(inner) if can_merge(query, inner) => {
                text.push_str(&self.query(inner, names)?);
                self.tail(tail, text, &mut |_, _| Err(unknown("this sort key")))
            }
            body => {
                let (_, columns) = self.binder.bind_set_expr(body, None)?;
                self.result_types = columns.iter().map(|column| column.ty).collect();
                self.combined(body, names, text)?;

                self.tail(tail, text, &mut |_, key| {
                    // Print sort keys as ordinals.
                    let at = match key {
                        syntax::Expr::Identifier(ident) => columns
                            .iter()
                            .position(|column| column.name == ident.name)
                            .map(|at| at + 1),
                        syntax::Expr::Literal(value) => value.value.to_string().parse().ok(),
                        _ => None,
                    };
                    let at = at.ok_or_else(|| unknown("this sort key"))?;
                    Ok(at.to_string())
                })
            }
        }
    }

    fn with(&mut self, with: &syntax::With, text: &mut String) -> SqlResult<()> {
        self.indent += CLAUSE;
        text.push(' ');
        text.push_str(if with.recursive { "WITH RECURSIVE " } else { "WITH " });
        for (at, cte) in with.ctes.iter().enumerate() {
            if at > 0 {
                text.push_str(", ");
            }
            text.push_str(&quoted_identifier(&cte.name.name));
            if !cte.columns.is_empty() {
                text.push_str(&format!("({})", identifiers(&cte.columns)));
            }
            text.push_str(match cte.materialized {
                None => " AS (",
                Some(true) => " AS MATERIALIZED (",
                Some(false) => " AS NOT MATERIALIZED (",
            });
            text.push_str(&self.line("", 0, 0, 0));
            let visible = std::mem::replace(&mut self.visible, true);
            // Without RECURSIVE, this name and the later ones mean whatever they mean outside.
            let withs = &mut self.binder.subplans.withs;
            let hidden = if with.recursive { 0 } else { with.ctes.len() - at };
            let mut hidden = withs.split_off(withs.len().saturating_sub(hidden));
            let query = self.query(&cte.query, None);
            self.binder.subplans.withs.append(&mut hidden);
            self.visible = visible;
            text.push_str(&query?);
            text.push_str(&self.line("", 0, 0, 0));
            text.push(')');
            text.push_str(&recursion(&cte.recursion));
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
        key: &mut dyn FnMut(&mut Self, &syntax::Expr) -> SqlResult<String>,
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
        if let Some(limit) = tail.limit {
            let word = if tail.ties { " FETCH FIRST " } else { " LIMIT " };
            text.push_str(&self.line(word, -CLAUSE, CLAUSE, 0));
            let count = self.bound(limit)?;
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

    fn lock(&mut self, lock: &syntax::Lock, text: &mut String) -> SqlResult<()> {
        text.push_str(&self.line(&format!(" {}", lock.mode.keywords()), -CLAUSE, CLAUSE, 0));
        if let Some(table) = &lock.of {
            let (name, _) = self.row_name(&table.name).ok_or_else(|| unknown(&table.name))?;
            text.push_str(&format!(" OF {name}"));
        }
        text.push_str(match lock.wait {
            LockWait::Wait => "",
            LockWait::NoWait => " NOWAIT",
            LockWait::SkipLocked => " SKIP LOCKED",
        });
        Ok(())
    }

    /// Prints a LIMIT or OFFSET value.
    fn bound(&mut self, value: &syntax::Expr) -> SqlResult<String> {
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
        order: &[syntax::OrderKey],
        key: &mut dyn FnMut(&mut Self, &syntax::Expr) -> SqlResult<String>,
    ) -> SqlResult<String> {
        let mut keys = Vec::with_capacity(order.len());
        for item in order {
            let mut text = key(self, &item.expr)?;
            let is_descending = match &item.options.direction {
                Direction::Ascending => false,
                Direction::Descending => true,
                Direction::Using(operator) if operator == "<" || operator == ">" => operator == ">",
                Direction::Using(operator) => {
                    let first = item.options.nulls_first.unwrap_or(operator.contains('>'));
                    let nulls = if first { "FIRST" } else { "LAST" };
                    keys.push(format!("{text} USING {operator} NULLS {nulls}"));
                    continue;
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
        select: &syntax::Select,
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
            printer.binder.define_windows(&select.windows)?;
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
        select: &syntax::Select,
        tail: &Tail<'_>,
        names: Option<&[String]>,
        text: &mut String,
    ) -> SqlResult<()> {
        self.indent += CLAUSE;
        text.push_str(" SELECT");
        let items = &*self.without_stars(&select.items)?;
        self.has_logic_key = select.group_by.items.iter().any(|key| has_logic_key(items, key));
        let mut targets = String::new();
        let printed = self.targets(items, names, &mut targets)?;
        self.twins = Twins::of(items, &printed, &select.group_by);
        let key = &mut |printer: &mut Self, expr: &syntax::Expr| {
            if let Some(ordinal) = printer.twins.sort_key(items, expr) {
                return Ok(ordinal);
            }
            let piece = printer.expr(output_expression(items, expr))?;
            Ok(printer.key(&piece))
        };
        match &select.distinct {
            None => {}
            Some(Distinct::Rows) => text.push_str(" DISTINCT"),
            Some(Distinct::On(exprs)) => {
                let keys = exprs.iter().map(|expr| key(self, expr));
                let keys = keys.collect::<SqlResult<Vec<_>>>()?;
                text.push_str(&format!(" DISTINCT ON ({})", keys.join(", ")));
            }
        }
        text.push_str(&targets);
        self.from(&select.from, text)?;
        if let Some(condition) = &select.filter {
            text.push_str(&self.line(" WHERE ", -CLAUSE, CLAUSE, 1));
            let condition = self.expr(condition)?;
            text.push_str(&condition.text);
        }
        if !select.group_by.items.is_empty() {
            text.push_str(&self.line(" GROUP BY ", -CLAUSE, CLAUSE, 1));
            text.push_str(if select.group_by.is_distinct { "DISTINCT " } else { "" });
            let keys = self.group(items, &select.group_by.items)?;
            text.push_str(&if keys.is_empty() { "()".to_owned() } else { keys.join(", ") });
        }
        if let Some(condition) = &select.having {
            text.push_str(&self.line(" HAVING ", -CLAUSE, CLAUSE, 0));
            let condition = self.expr(condition)?;
            text.push_str(&condition.text);
        }
        if !select.windows.is_empty() {
            text.push_str(&self.line(" WINDOW ", -CLAUSE, CLAUSE, 1));
            let mut windows = Vec::new();
            for (name, spec) in &select.windows {
                let name = quoted_identifier(&name.name);
                windows.push(format!("{name} AS {}", self.window(spec)?));
            }
            text.push_str(&windows.join(", "));
        }
        self.tail(&Tail { locks: &[], ..*tail }, text, key)?;
        for lock in self.table_locks(tail.locks) {
            text.push_str(&self.line(&lock, -CLAUSE, CLAUSE, 0));
        }
        Ok(())
    }

    /// Returns one locking clause for each locked table or subquery of the current SELECT, as
    /// PostgreSQL prints them.
    fn table_locks(&self, clauses: &[syntax::Lock]) -> Vec<String> {
        let locking = Locking::new(clauses);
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
        locked.into_iter().map(|(_, clause)| clause).collect()
    }

    /// Prints a set operation or one of its operands.
    fn combined(
        &mut self,
        body: &Body,
        names: Option<&[String]>,
        text: &mut String,
    ) -> SqlResult<()> {
        let SetOperation { left, operator, all, right } = match body {
            Body::SetOperation(operation) => &**operation,
            Body::Select(select) => {
                let indent = self.indent;
                let scope = self.tables(&select.from)?;
                let printed = self.select(select, scope, &Tail::default(), names, text);
                self.seen.pop();
                self.indent = indent;
                return printed;
            }
            Body::Nested(query) => {
                if is_plain(query) {
                    return self.combined(&query.body, names, text);
                }
                let query = self.operand_query(query, names)?;
                text.push_str(&format!("({query})"));
                return Ok(());
            }
            Body::Values(values) => {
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
            Body::Refused(error) => return Err((**error).clone()),
            Body::Insert(_) | Body::Update(_) | Body::Delete(_) | Body::Merge(_) => {
                return Err(unknown("a data-modifying statement"));
            }
        };
        let of = |side: &Body| -> Option<(SetOperator, bool)> {
            let mut side = side;
            while let Body::Nested(query) = side {
                if !is_plain(query) {
                    return None;
                }
                side = &query.body;
            }
            match side {
                Body::SetOperation(it) => Some((it.operator, it.all)),
                _ => None,
            }
        };
        let is_apart = of(left).is_some_and(|left| left != (*operator, *all));
        if is_apart {
            text.push('(');
            text.push_str(&self.line("", CLAUSE, 0, 0));
        }
        self.combined(left, names, text)?;
        match is_apart {
            true => text.push_str(&self.line(") ", -CLAUSE, 0, 0)),
            false => text.push_str(&self.line("", 0, 0, 0)),
        }
        text.push_str(operator.keyword());
        text.push_str(if *all { " ALL " } else { " " });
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
    pub(super) fn values(&mut self, values: &[Vec<syntax::Expr>]) -> SqlResult<String> {
        let width = values.first().map_or(0, Vec::len);
        let mut rows: Vec<Vec<Fragment>> = Vec::with_capacity(values.len());
        let level = Level::new(Scope::default(), Clause::Values);
        self.at(level, |printer| {
            for row in values {
                let row = row.iter().map(|expr| printer.expr(expr));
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
fn recursion(Recursion { search, cycle }: &Recursion) -> String {
    let mut text = String::new();
    if let Some(search) = search {
        let order = if search.depth_first { "DEPTH" } else { "BREADTH" };
        let by = identifiers(&search.columns);
        let sequence = quoted_identifier(&search.sequence);
        text.push_str(&format!(" SEARCH {order} FIRST BY {by} SET {sequence}"));
    }
    if let Some(cycle) = cycle {
        let [mark, path] = [&cycle.mark, &cycle.path].map(|name| quoted_identifier(name));
        // PostgreSQL adds casts to strings here, which its own parser rejects.
        let defaults = (Value::Boolean(true), Value::Boolean(false));
        let values = cycle.values.as_ref().filter(|values| **values != defaults);
        let values = values.map(|(to, default)| format!(" TO {to} DEFAULT {default}"));
        let columns = identifiers(&cycle.columns);
        let values = values.unwrap_or_default();
        text.push_str(&format!(" CYCLE {columns} SET {mark}{values} USING {path}"));
    }
    text
}
