//! Queries: WITH, a body, ORDER BY, LIMIT, locks.

use sql_catalog::function::CastContext;
use sql_parse::syntax::{self, Body, LockWait};
use sql_plan::{Expr, Node, OutputColumn, SortKey};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::Binder;
use super::level::{Clause, Level};
use super::lock::not_lockable;
use super::order_limit::{Tail, limited, ordinal, sorted};
use super::scope::Scope;

impl Binder<'_> {
    /// Binds a query. `wanted` holds the destination column types, which untyped literals adopt.
    pub(crate) fn query(
        &mut self,
        query: &syntax::Query,
        wanted: Option<&[SqlType]>,
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        super::with::check_subquery(query)?;
        self.query_or_write(query, wanted)
    }

    /// Like `query`, for a whole statement or a WITH query, which may also write.
    pub(super) fn query_or_write(
        &mut self,
        query: &syntax::Query,
        wanted: Option<&[SqlType]>,
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        self.budget.queries += 1;
        let result = self.deeper(|binder| {
            binder.with_ctes(query.with.as_ref(), &mut |binder| binder.body(query, wanted))
        });
        self.budget.queries -= 1;
        result
    }

    fn body(
        &mut self,
        query: &syntax::Query,
        wanted: Option<&[SqlType]>,
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        let order = query.order.as_slice();
        let ties = query.with_ties;
        let limit = self.limit(query.limit.as_ref(), "LIMIT")?;
        let offset = self.limit(query.offset.as_ref(), "OFFSET")?;
        if ties && order.is_empty() {
            let text = "WITH TIES cannot be specified without ORDER BY clause";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        }
        let skips = |lock: &syntax::Lock| lock.wait == LockWait::SkipLocked;
        if ties && query.locks.iter().any(skips) {
            let text = "SKIP LOCKED and WITH TIES options cannot be used together";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        }
        let tail = Tail { order, limit, offset, ties, locks: &query.locks };
        match &query.body {
            Body::Select(select) => self.bind_select(select, tail, wanted),
            Body::Nested(inner)
                if tail.order.is_empty()
                    && tail.limit.is_none()
                    && tail.offset.is_none()
                    && tail.locks.is_empty() =>
            {
                self.query_or_write(inner, wanted)
            }
            Body::Insert(insert) => self.bind_insert(insert),
            Body::Update(update) => self.bind_update(update),
            Body::Delete(delete) => self.bind_delete(delete),
            Body::Merge(merge) => self.bind_merge(merge),
            body => {
                if !tail.locks.is_empty() {
                    return Err(not_lockable(tail.locks, "UNION/INTERSECT/EXCEPT"));
                }
                let (node, columns) = self.bind_set_expr(body, wanted)?;
                let keys = self.order_by_outputs(&columns, tail.order)?;
                let node = sorted(node, &keys);
                Ok((limited(node, tail, keys), columns))
            }
        }
    }

    /// Binds the count of LIMIT, FETCH or OFFSET: a bigint without slots.
    fn limit(&mut self, expr: Option<&syntax::Expr>, what: &str) -> SqlResult<Option<Expr>> {
        let Some(expr) = expr else { return Ok(None) };
        let position = expr.position();
        let level = Level::new(Scope::default(), Clause::Limit);
        let (bound, _) = self.within(level, |binder| {
            let bound = binder.expr(expr)?;
            let ty = bound.ty();
            match binder.try_coerce(bound, SqlType::Int8, CastContext::Assignment, position)? {
                Some(bound) => Ok(bound),
                None => Err(SqlError::new(
                    SqlState::DATATYPE_MISMATCH,
                    format!("argument of {what} must be type bigint, not type {}", ty.name()),
                )
                .at_if(position)),
            }
        })?;
        if !bound.slots().is_empty() {
            return Err(SqlError::new(
                SqlState::INVALID_COLUMN_REFERENCE,
                format!("argument of {what} must not contain variables"),
            )
            .at_if(position));
        }
        // The executor has no input row here. Outer references need no adjustment, because an empty
        // level stood in for it during binding.
        match bound {
            Expr::Const(Datum::Null, _) => Ok(None),
            bound => Ok(Some(bound)),
        }
    }

    /// Binds ORDER BY for a body other than SELECT, which allows only output names and ordinals.
    fn order_by_outputs(
        &mut self,
        columns: &[OutputColumn],
        order: &[syntax::OrderKey],
    ) -> SqlResult<Vec<SortKey>> {
        let mut keys: Vec<SortKey> = Vec::new();
        for key in order {
            let position = key.expr.position();
            let slot = match &key.expr {
                syntax::Expr::Identifier(ident) => {
                    let name = ident.name.as_str();
                    let mut found =
                        columns.iter().enumerate().filter(|(_, column)| column.name == name);
                    match (found.next(), found.next()) {
                        (Some((slot, _)), None) => Some(slot),
                        (Some(_), Some(_)) => {
                            return Err(SqlError::new(
                                SqlState::AMBIGUOUS_COLUMN,
                                format!("ORDER BY \"{name}\" is ambiguous"),
                            )
                            .at_if(position));
                        }
                        (None, _) => {
                            return Err(SqlError::new(
                                SqlState::UNDEFINED_COLUMN,
                                format!("column \"{name}\" does not exist"),
                            )
                            .at_if(position));
                        }
                    }
                }
                expr => ordinal(expr, columns.len(), "ORDER BY", position)?,
            };
            let Some(slot) = slot else {
                return Err(SqlError::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "invalid UNION/INTERSECT/EXCEPT ORDER BY clause",
                )
                .detail("Only result column names can be used, not expressions or functions.")
                .hint("Add the expression/function to every SELECT, or move the UNION into a FROM clause.")
                .at_if(position));
            };
            let ty = columns.get(slot).map_or(SqlType::Unknown, |column| column.ty);
            keys.push(self.sort_key(Expr::Slot(slot, ty), &key.options)?);
        }
        Ok(keys)
    }
}
