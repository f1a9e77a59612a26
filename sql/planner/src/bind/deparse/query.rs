//! Deparses WITH, SELECT, set operations and their trailing clauses.

use sql_parse::{name, syntax};
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use sqlparser::ast::{self, Distinct, GroupByExpr, OrderByKind, SetExpr, SetOperator};

use super::{CLAUSE, Fragment, ITEM, Printer, Shape, own_name, unknown};
use crate::bind::level::{Clause, Level};
use crate::bind::output;
use crate::bind::scope::Scope;
use crate::bind::with::pop_with;

/// The clauses after a query's body.
struct Tail<'q> {
    order: &'q [ast::OrderByExpr],
    limit: Option<&'q ast::Expr>,
    offset: Option<&'q ast::Expr>,
    ties: bool,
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
    if query.fetch.is_some() && limit.is_none() {
        return Err(unknown("FETCH without a number"));
    }
    if !query.locks.is_empty() {
        return Err(unknown("row locks"));
    }
    Ok(Tail { order, limit, offset, ties })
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
        let (_, scope) = self.binder.from(from)?;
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
            SetExpr::Query(inner) => {
                text.push_str(&self.query(inner, names)?);
                self.tail(tail, text, &mut |_, key| Err(unknown(key)))
            }
            body => {
                let (_, columns) = self.binder.bind_set_expr(body, None)?;
                self.result_types = columns.iter().map(|column| column.ty).collect();
                self.combined(body, names, text)?;
                let names = first_names(body)?;
                self.tail(tail, text, &mut |_, key| {
                    // Print sort keys as ordinals.
                    let at = match key {
                        ast::Expr::Identifier(ident) => {
                            let name = name::fold(ident);
                            names.iter().position(|known| *known == name).map(|at| at + 1)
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
            if self.binder.origin.source_map.recursion(cte) != sql_parse::Recursion::default() {
                return Err(unknown("SEARCH and CYCLE"));
            }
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
            let query = self.query(&cte.query, None);
            self.visible = visible;
            text.push_str(&query?);
            text.push_str(&self.line("", 0, 0, 0));
            text.push(')');
        }
        self.indent -= CLAUSE;
        text.push_str(&self.line("", 0, 0, 0));
        Ok(())
    }

    /// ORDER BY, OFFSET and LIMIT.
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
        for (word, value) in [(" OFFSET ", tail.offset), (" LIMIT ", tail.limit)] {
            let Some(value) = value else { continue };
            let word = if tail.ties && word == " LIMIT " { " FETCH FIRST " } else { word };
            text.push_str(&self.line(word, -CLAUSE, CLAUSE, 0));
            let value = self.bound(value)?;
            text.push_str(&value);
            if word == " FETCH FIRST " {
                text.push_str(" ROWS WITH TIES");
            }
        }
        Ok(())
    }

    /// Prints a LIMIT or OFFSET value.
    fn bound(&mut self, value: &ast::Expr) -> SqlResult<String> {
        let level = Level::new(Scope::default(), Clause::Limit);
        self.at(level, |printer| printer.expr(value)).map(|piece| match piece.text.as_str() {
            "NULL" => "ALL".to_owned(),
            _ => piece.text,
        })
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
        let level = Level::new(scope, Clause::Select);
        let printed = self.at(level, |printer| {
            printer.binder.define_windows(&select.named_window)?;
            printer.parts(select, tail, names, text)
        });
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
        let key = &mut |printer: &mut Self, expr: &ast::Expr| {
            let piece = printer.expr(output_expression(select, expr, false))?;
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
        self.targets(select, names, text)?;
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
                    let by = by.iter().map(|expr| self.group(select, expr));
                    let by = by.collect::<SqlResult<Vec<_>>>()?;
                    text.push_str(&by.join(", "));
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
        self.tail(tail, text, key)
    }

    fn targets(
        &mut self,
        select: &ast::Select,
        names: Option<&[String]>,
        text: &mut String,
    ) -> SqlResult<()> {
        for (at, item) in select.projection.iter().enumerate() {
            let (expr, alias) = match item {
                ast::SelectItem::UnnamedExpr(expr) => (expr, None),
                ast::SelectItem::ExprWithAlias { expr, alias } => (expr, Some(name::alias(alias)?)),
                other => return Err(unknown(other)),
            };
            let piece = self.expr(expr)?;
            let piece = match self.result_types.get(at).copied() {
                Some(ty) if piece.is_open() => self.converted(piece, ty)?,
                _ => self.settled(piece)?,
            };
            let name = names.and_then(|names| names.get(at)).cloned();
            let name = name.or(alias).unwrap_or_else(|| output::column_name(expr));
            let own = self.column_of(expr);
            text.push_str(if at == 0 { " " } else { ", " });
            if at > 0 && !piece.text.starts_with(super::LINE) {
                text.push_str(&self.line("", -CLAUSE, CLAUSE, ITEM));
            }
            text.push_str(&piece.text);
            if let ast::Expr::Identifier(ident) = expr
                && piece.text.ends_with(".*")
                && let Some((_, Some(table))) = self.row_name(&name::fold(ident))
            {
                text.push_str(&format!("::{}", self.relation(&table)?));
            }
            let known = own.as_deref().or((!self.visible).then_some("?column?"));
            if known != Some(name.as_str()) {
                text.push_str(&format!(" AS {}", quoted_identifier(&name)));
            }
        }
        Ok(())
    }

    /// A part of GROUP BY.
    fn group(&mut self, select: &ast::Select, expr: &ast::Expr) -> SqlResult<String> {
        use ast::Expr as E;
        let (word, items) = match expr {
            E::Rollup(items) => ("ROLLUP", items),
            E::Cube(items) => ("CUBE", items),
            E::GroupingSets(items) => ("GROUPING SETS ", items),
            E::Nested(inner) => return self.group(select, inner),
            E::Tuple(_) => return Err(unknown("a row in GROUP BY")),
            expr => {
                // In GROUP BY, an input column takes precedence over an output of the same name.
                let is_input = match (expr, self.binder.levels.last()) {
                    (E::Identifier(ident), Some(level)) => {
                        let name = name::fold(ident);
                        level
                            .scope
                            .entries
                            .iter()
                            .any(|entry| entry.name == name && !entry.qualified)
                    }
                    _ => false,
                };
                let piece =
                    self.expr(if is_input { expr } else { output_expression(select, expr, true) })?;
                return Ok(self.key(&piece));
            }
        };
        let mut printed = Vec::with_capacity(items.len());
        for item in items {
            let keys = item.iter().map(|expr| self.group(select, expr));
            let keys = keys.collect::<SqlResult<Vec<_>>>()?;
            let is_nested =
                matches!(item.as_slice(), [E::Rollup(_) | E::Cube(_) | E::GroupingSets(_)]);
            printed.push(match keys.as_slice() {
                [only] if word != "GROUPING SETS " || is_nested => only.clone(),
                keys => format!("({})", keys.join(", ")),
            });
        }
        Ok(format!("{word}({})", printed.join(", ")))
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
                let none = Tail { order: &[], limit: None, offset: None, ties: false };
                let indent = self.indent;
                let scope = self.tables(&select.from)?;
                let printed = self.select(select, scope, &none, names, text);
                self.seen.pop();
                self.indent = indent;
                return printed;
            }
            SetExpr::Query(query) => {
                let is_plain = query.with.is_none()
                    && query.order_by.is_none()
                    && query.limit_clause.is_none()
                    && query.fetch.is_none();
                if is_plain {
                    return self.combined(&query.body, names, text);
                }
                let query = self.operand_query(query, names)?;
                text.push_str(&format!("({query})"));
                return Ok(());
            }
            SetExpr::Values(values) => {
                let values = self.values(values)?;
                text.push(' ');
                text.push_str(&values);
                return Ok(());
            }
            other => return Err(unknown(other)),
        };
        let is_all = *quantifier == ast::SetQuantifier::All;
        let of = |side: &SetExpr| -> Option<(SetOperator, bool)> {
            let mut side = side;
            while let SetExpr::Query(query) = side {
                if query.order_by.is_some() || query.limit_clause.is_some() || query.with.is_some()
                {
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

/// Resolves an output name or ordinal to its select list expression.
fn output_expression<'s>(
    select: &'s ast::Select,
    key: &'s ast::Expr,
    is_group: bool,
) -> &'s ast::Expr {
    let expr_of = |item: &'s ast::SelectItem| match item {
        ast::SelectItem::UnnamedExpr(expr) | ast::SelectItem::ExprWithAlias { expr, .. } => {
            Some(expr)
        }
        _ => None,
    };
    let found = match key {
        ast::Expr::Identifier(ident) => {
            let wanted = name::fold(ident);
            select.projection.iter().find_map(|item| match item {
                ast::SelectItem::ExprWithAlias { expr, alias } => {
                    (name::alias(alias).ok()? == wanted).then_some(expr)
                }
                ast::SelectItem::UnnamedExpr(expr) if !is_group => {
                    (output::column_name(expr) == wanted).then_some(expr)
                }
                _ => None,
            })
        }
        ast::Expr::Value(value) => {
            let number = value.value.to_string().parse::<usize>().ok();
            let at = number.and_then(|number| number.checked_sub(1));
            at.and_then(|at| select.projection.get(at)).and_then(expr_of)
        }
        _ => None,
    };
    found.unwrap_or(key)
}

/// Returns the column names of a set operation's first operand.
fn first_names(body: &SetExpr) -> SqlResult<Vec<String>> {
    match body {
        SetExpr::SetOperation { left, .. } => first_names(left),
        SetExpr::Query(query) => first_names(&query.body),
        SetExpr::Select(select) => {
            let name = |item: &ast::SelectItem| match item {
                ast::SelectItem::UnnamedExpr(expr) => Ok(output::column_name(expr)),
                ast::SelectItem::ExprWithAlias { alias, .. } => name::alias(alias),
                other => Err(unknown(other)),
            };
            select.projection.iter().map(name).collect()
        }
        SetExpr::Values(values) => {
            let width = values.rows.first().map_or(0, |row| row.content.len());
            Ok((1..=width).map(|number| format!("column{number}")).collect())
        }
        other => Err(unknown(other)),
    }
}
