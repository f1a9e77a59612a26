//! Converts queries.

use sql_values::error::{SqlError, SqlResult};
use sql_values::stack::grow_stack;
use sqlparser::ast::{self, SetExpr, SetQuantifier};

use super::{Converter, near, other_dialect, syntax_error};
use crate::name::{self, is_marker};
use crate::parts::ALL_FIELDS;
use crate::rewrite::DISTINCT_SETS;
use crate::syntax::{
    Argument, Body, Cte, Direction, Distinct, Expr, Fields, GroupBy, Grouping, Lock, LockMode,
    LockWait, OrderKey, OrderOptions, Query, Select, SelectItem, SetOperation, SetOperator, Star,
    Step, Value, With,
};

/// A body, and the position at which it begins.
pub(super) type PlacedBody = (Body, Option<u32>);

impl Converter<'_> {
    /// Converts a statement. Returns `None` unless it is a query or changes data.
    pub(crate) fn statement(&mut self, statement: ast::Statement) -> SqlResult<Option<Query>> {
        match statement {
            ast::Statement::Query(query) => self.query(*query).map(Some),
            other => Ok(self.write(other)?.map(|(body, position)| Query::of(body, position))),
        }
    }

    pub(super) fn subquery(&mut self, query: Box<ast::Query>) -> SqlResult<Box<Query>> {
        grow_stack(|| self.query(*query)).map(Box::new)
    }

    pub(super) fn query(&mut self, query: ast::Query) -> SqlResult<Query> {
        let ast::Query {
            with,
            body,
            order_by,
            limit_clause,
            fetch,
            locks,
            for_clause,
            settings,
            format_clause,
            pipe_operators,
        } = query;
        self.refuse(&[(for_clause.is_some(), "for"), (format_clause.is_some(), "format")])?;
        if for_clause.is_some() || settings.is_some() || !pipe_operators.is_empty() {
            return Err(other_dialect());
        }
        let start = with.as_ref().and_then(|with| self.place(with.with_token.0.span));
        let with = with.map(|with| self.with(with)).transpose()?;
        let (body, position) = self.body(body)?;
        if body.writes() {
            self.refuse(&[
                (!locks.is_empty(), "for"),
                (order_by.is_some(), "order"),
                (limit_clause.is_some(), "limit"),
                (fetch.is_some(), "fetch"),
            ])?;
        }
        let mut query = Query { with, ..Query::of(body, start.or(position)) };
        if let Some(ast::OrderBy { kind, interpolate }) = order_by {
            self.refuse(&[(interpolate.is_some(), "interpolate")])?;
            query.order = match kind {
                ast::OrderByKind::Expressions(keys) => self.order(keys)?,
                ast::OrderByKind::All(_) => return Err(SqlError::unsupported("ORDER BY ALL")),
            };
        }
        self.add_limits(&mut query, limit_clause, fetch)?;
        query.locks = self.each(locks, Self::lock)?;
        Ok(query)
    }

    fn with(&mut self, with: ast::With) -> SqlResult<With> {
        let ast::With { with_token: _, recursive, cte_tables } = with;
        let ctes = self.each(cte_tables, |this, cte| {
            let ast::Cte { alias, query, from, materialized, closing_paren_token } = cte;
            this.refuse_types(Some(&alias))?;
            let ast::TableAlias { explicit: _, name, columns, at } = alias;
            this.refuse(&[(from.is_some(), "from"), (at.is_some(), "at")])?;
            Ok(Cte {
                name: this.ident(name),
                columns: this.each(columns, |_, column| Ok(name::into_folded(column.name)))?,
                materialized: materialized.map(|it| it == ast::CteAsMaterialized::Materialized),
                query: match grow_stack(|| this.query(*query)) {
                    Err(error) if this.is_stored => Query::of(Body::Refused(Box::new(error)), None),
                    query => query?,
                },
                recursion: this.removed.recursion(closing_paren_token.0.span),
            })
        })?;
        Ok(With { recursive, ctes })
    }

    fn add_limits(
        &mut self,
        query: &mut Query,
        limit: Option<ast::LimitClause>,
        fetch: Option<ast::Fetch>,
    ) -> SqlResult<()> {
        match limit {
            None => {}
            Some(ast::LimitClause::LimitOffset { limit, offset, limit_by }) => {
                self.refuse(&[(!limit_by.is_empty(), "by")])?;
                query.limit = self.optional(limit)?;
                query.offset = self.optional(offset.map(|ast::Offset { value, rows: _ }| value))?;
            }
            Some(ast::LimitClause::OffsetCommaLimit { offset: _, limit: _ }) => {
                let error = syntax_error("LIMIT #,# syntax is not supported");
                return Err(error.hint("Use separate LIMIT and OFFSET clauses."));
            }
        }
        let Some(ast::Fetch { with_ties, percent, quantity }) = fetch else { return Ok(()) };
        // `rewrite::fetched` moves a parenthesized FETCH count into a LIMIT.
        let is_moved =
            quantity.is_none() && matches!(query.limit, Some(Expr::Nested(_) | Expr::Subquery(_)));
        self.refuse(&[(query.limit.is_some() && !is_moved, "fetch")])?;
        if percent {
            return Err(near("percent"));
        }
        let count = self.optional(quantity)?.or(query.limit.take());
        query.limit = Some(count.unwrap_or_else(|| Value::Number("1".to_owned()).into()));
        query.with_ties = with_ties;
        Ok(())
    }

    pub(super) fn order(&mut self, keys: Vec<ast::OrderByExpr>) -> SqlResult<Vec<OrderKey>> {
        self.each(keys, |this, ast::OrderByExpr { expr, options, with_fill }| {
            this.refuse(&[(with_fill.is_some(), "with")])?;
            let ast::OrderByOptions { sort, nulls_first } = options;
            let direction = match sort {
                None | Some(ast::OrderBySort::Asc) => Direction::Ascending,
                Some(ast::OrderBySort::Desc) => Direction::Descending,
                Some(ast::OrderBySort::Using(operator)) => {
                    Direction::Using(name::parts(&operator)?.pop().unwrap_or_default())
                }
            };
            let options = OrderOptions { direction, nulls_first };
            Ok(OrderKey { expr: this.expr(expr)?, options })
        })
    }

    fn lock(&mut self, lock: ast::LockClause) -> SqlResult<Lock> {
        let ast::LockClause { lock_type, of, nonblock } = lock;
        let weaker = of.as_ref().and_then(|name| self.removed.weaker_lock(name));
        let mode = match (lock_type, weaker) {
            (ast::LockType::Update, None) => LockMode::Update,
            (ast::LockType::Update, Some(_)) => LockMode::NoKeyUpdate,
            (ast::LockType::Share, None) => LockMode::Share,
            (ast::LockType::Share, Some(_)) => LockMode::KeyShare,
        };
        let is_placeholder = weaker == Some(true);
        let of = of.filter(|_| !is_placeholder).map(|name| self.name(name)).transpose()?;
        if let Some(name) = of.as_ref().filter(|name| name.schema.is_some()) {
            let text = format!("{} must specify unqualified relation names", mode.keywords());
            return Err(syntax_error(text).at_if(name.position));
        }
        let wait = match nonblock {
            None => LockWait::Wait,
            Some(ast::NonBlock::Nowait) => LockWait::NoWait,
            Some(ast::NonBlock::SkipLocked) => LockWait::SkipLocked,
        };
        Ok(Lock { mode, of, wait })
    }

    /// Converts a body. A chain of set operations, which is as deep as it is long, needs no
    /// recursion.
    fn body(&mut self, mut body: Box<SetExpr>) -> SqlResult<PlacedBody> {
        let mut operations = Vec::new();
        let (mut left, position) = loop {
            break match *body {
                SetExpr::SetOperation { left, op, set_quantifier, right } => {
                    operations.push((op, set_quantifier, right));
                    body = left;
                    continue;
                }
                SetExpr::Select(select) => self.select(select)?,
                SetExpr::Query(query) => {
                    let query = self.subquery(query)?;
                    let position = query.position;
                    (Body::Nested(query), position)
                }
                SetExpr::Values(values) => {
                    let first = values.rows.first().map(|row| row.opening_token.0.span);
                    let position = first.and_then(|span| self.place(span));
                    (Body::Values(self.values(values)?), position)
                }
                SetExpr::Insert(write)
                | SetExpr::Update(write)
                | SetExpr::Delete(write)
                | SetExpr::Merge(write) => self.write(write)?.ok_or_else(other_dialect)?,
                SetExpr::Table(table) => {
                    return Err(SqlError::unsupported(format!("the query {table}")));
                }
            };
        };
        for (op, quantifier, right) in operations.into_iter().rev() {
            let operator = match op {
                ast::SetOperator::Union => SetOperator::Union,
                ast::SetOperator::Intersect => SetOperator::Intersect,
                ast::SetOperator::Except => SetOperator::Except,
                ast::SetOperator::Minus => return Err(near("minus")),
            };
            let all = match quantifier {
                SetQuantifier::All => true,
                SetQuantifier::None | SetQuantifier::Distinct => false,
                SetQuantifier::ByName
                | SetQuantifier::AllByName
                | SetQuantifier::DistinctByName => {
                    return Err(near("BY"));
                }
            };
            let (right, _) = grow_stack(|| self.body(right))?;
            left = Body::SetOperation(Box::new(SetOperation { left, operator, all, right }));
        }
        Ok((left, position))
    }

    pub(super) fn values(&mut self, values: ast::Values) -> SqlResult<Vec<Vec<Expr>>> {
        let ast::Values { explicit_row: _, value_keyword: _, rows } = values;
        self.each(rows, |this, row| this.exprs(row.content))
    }

    fn select(&mut self, select: Box<ast::Select>) -> SqlResult<PlacedBody> {
        let ast::Select {
            select_token,
            // Hints are comments.
            optimizer_hints: _,
            distinct,
            select_modifiers,
            top,
            top_before_distinct: _,
            projection,
            exclude,
            into,
            from,
            lateral_views,
            prewhere,
            selection,
            connect_by,
            group_by,
            cluster_by,
            distribute_by,
            sort_by,
            having,
            named_window,
            qualify,
            window_before_qualify: _,
            value_table_mode,
            flavor,
        } = *select;
        self.refuse_any(select_modifiers)?;
        self.refuse(&[
            (flavor != ast::SelectFlavor::Standard, "from"),
            (value_table_mode.is_some(), "as"),
            (exclude.is_some(), "exclude"),
            (!cluster_by.is_empty(), "cluster"),
            (!distribute_by.is_empty(), "distribute"),
            (!sort_by.is_empty(), "sort"),
        ])?;
        let unsupported = [
            (into.is_some(), "SELECT INTO"),
            (top.is_some(), "TOP"),
            (!lateral_views.is_empty(), "LATERAL VIEW"),
            (prewhere.is_some(), "PREWHERE"),
            (qualify.is_some(), "QUALIFY"),
            (!connect_by.is_empty(), "CONNECT BY"),
        ];
        if let Some((_, what)) = unsupported.iter().find(|(is_present, _)| *is_present) {
            return Err(SqlError::unsupported(what));
        }
        let position = self.place(select_token.0.span);
        let select = Select {
            distinct: match distinct {
                None | Some(ast::Distinct::All) => None,
                Some(ast::Distinct::Distinct) => Some(Distinct::Rows),
                Some(ast::Distinct::On(keys)) => Some(Distinct::On(self.exprs(keys)?)),
            },
            items: self.each(projection, Self::select_item)?,
            from: self.each(from, Self::join_tree)?,
            filter: self.optional(selection)?,
            group_by: self.group_by(group_by)?,
            having: self.optional(having)?,
            windows: self.each(
                named_window,
                |this, ast::NamedWindowDefinition(name, window)| {
                    let ast::NamedWindowExpr::WindowSpec(spec) = window else {
                        return Err(syntax_error("a window definition without parentheses"));
                    };
                    Ok((this.ident(name), this.window(spec)?))
                },
            )?,
        };
        Ok((Body::Select(Box::new(select)), position))
    }

    pub(super) fn select_item(&mut self, item: ast::SelectItem) -> SqlResult<SelectItem> {
        match item {
            ast::SelectItem::UnnamedExpr(expr) => self.unnamed_item(expr),
            ast::SelectItem::ExprWithAlias { expr, alias } => {
                let expr = self.expr(expr)?;
                Ok(SelectItem::Expr { expr, alias: Some(self.label(alias)?.name) })
            }
            ast::SelectItem::Wildcard(options) => self.star(None, options, 0),
            ast::SelectItem::QualifiedWildcard(
                ast::SelectItemQualifiedWildcardKind::ObjectName(table),
                options,
            ) => self.star(Some(table), options, 0),
            other => Err(SqlError::unsupported(format!("the column {other}"))),
        }
    }

    /// Converts an item without an alias, which expands if it ends in a star, even in parentheses.
    fn unnamed_item(&mut self, written: ast::Expr) -> SqlResult<SelectItem> {
        let mut inner = &written;
        let mut parentheses = 0;
        while let ast::Expr::Nested(next) = inner {
            inner = next;
            parentheses += 1;
        }
        if let ast::Expr::QualifiedWildcard(table, star) = inner {
            let wildcard_token = star.clone();
            let options = ast::WildcardAdditionalOptions { wildcard_token, ..Default::default() };
            return self.star(Some(table.clone()), options, parentheses);
        }
        let expr = self.expr(written)?;
        if let Expr::Access { root, steps } = expr.bare()
            && let [steps @ .., Step::Field(star)] = steps.as_slice()
            && star.is_keyword(ALL_FIELDS)
        {
            return Ok(SelectItem::Fields(Box::new(Fields {
                root: (**root).clone(),
                steps: steps.to_vec(),
                is_enclosed: parentheses > 0,
                position: star.position,
            })));
        }
        Ok(SelectItem::Expr { expr, alias: None })
    }

    fn star(
        &mut self,
        table: Option<ast::ObjectName>,
        options: ast::WildcardAdditionalOptions,
        parentheses: usize,
    ) -> SqlResult<SelectItem> {
        let ast::WildcardAdditionalOptions {
            wildcard_token,
            opt_ilike,
            opt_exclude,
            opt_except,
            opt_replace,
            opt_rename,
            opt_alias,
        } = options;
        self.refuse(&[
            (opt_ilike.is_some(), "ilike"),
            (opt_exclude.is_some(), "exclude"),
            (opt_except.is_some(), "except"),
            (opt_replace.is_some(), "replace"),
            (opt_rename.is_some(), "rename"),
            // A qualified star may have a label, which has no effect in PostgreSQL either.
            (opt_alias.is_some() && table.is_none(), "AS"),
        ])?;
        let span = wildcard_token.0.span;
        let own = self.place(span);
        let table = table.map(|name| self.name(name)).transpose()?;
        Ok(SelectItem::Star(Box::new(Star {
            position: table.as_ref().map_or(own, |table| table.position),
            table,
            // The star that replaces TABLE has that word's span.
            is_implied: span.end.column > span.start.column + 1,
            parentheses,
            end: self.places.end_of(span),
        })))
    }

    fn group_by(&mut self, clause: ast::GroupByExpr) -> SqlResult<GroupBy> {
        let mut items = match clause {
            ast::GroupByExpr::Expressions(items, modifiers) if modifiers.is_empty() => items,
            _ => return Err(SqlError::unsupported("GROUP BY ALL")),
        };
        let is_distinct = matches!(items.first(),
            Some(ast::Expr::Identifier(first)) if is_marker(first, DISTINCT_SETS));
        items.drain(..usize::from(is_distinct));
        Ok(GroupBy { is_distinct, items: self.each(items, Self::grouping)? })
    }

    fn grouping(&mut self, item: ast::Expr) -> SqlResult<Grouping> {
        Ok(match item {
            ast::Expr::Rollup(elements) => Grouping::Rollup(self.each(elements, Self::exprs)?),
            ast::Expr::Cube(elements) => Grouping::Cube(self.each(elements, Self::exprs)?),
            ast::Expr::GroupingSets(sets) => {
                Grouping::Sets(self.each(sets, |this, keys| match <[_; 1]>::try_from(keys) {
                    Ok([only]) => this.grouping(only),
                    Err(keys) => Ok(Grouping::Key(Expr::Row(this.exprs(keys)?))),
                })?)
            }
            key => {
                let key = self.expr(key)?;
                nested_grouping(&key).unwrap_or(Grouping::Key(key))
            }
        })
    }
}

/// Matches ROLLUP or CUBE inside GROUPING SETS, which sqlparser takes for calls.
fn nested_grouping(key: &Expr) -> Option<Grouping> {
    let Expr::Call(call) = key else { return None };
    let build = match call.name.name.as_str() {
        _ if call.has_modifiers() => return None,
        "rollup" => Grouping::Rollup,
        "cube" => Grouping::Cube,
        _ => return None,
    };
    let elements = call.args.iter().map(|argument| match argument {
        Argument::Value(Expr::Row(keys)) => Some(keys.clone()),
        Argument::Value(key) => Some(vec![key.clone()]),
        _ => None,
    });
    elements.collect::<Option<_>>().map(build)
}
