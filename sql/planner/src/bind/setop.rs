//! UNION, INTERSECT, EXCEPT, VALUES.

use sql_catalog::function::CastContext;
use sql_parse::syntax::{self, Body, SetOperation, SetOperator};
use sql_plan::{Expr, Node, OutputColumn, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::Binder;
use super::level::{Clause, Level};
use super::list::check_targets;
use super::order_limit::Tail;
use super::scope::Scope;

impl Binder<'_> {
    /// Binds a set operation, one of its operands, or VALUES.
    pub(super) fn bind_set_expr(
        &mut self,
        body: &Body,
        wanted: Option<&[SqlType]>,
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        self.deeper(|binder| match body {
            Body::Select(select) => {
                let tail = Tail { order: &[], limit: None, offset: None, ties: false, locks: &[] };
                binder.bind_select(select, tail, wanted)
            }
            Body::Nested(query) => binder.query(query, wanted),
            Body::Values(values) => binder.bind_values(values, wanted),
            Body::SetOperation(operation) => binder.bind_set_operation(operation, wanted),
            Body::Refused(error) => Err((**error).clone()),
            Body::Insert(_) | Body::Update(_) | Body::Delete(_) | Body::Merge(_) => {
                Err(SqlError::unsupported("a data-modifying statement in a set operation"))
            }
        })
    }

    /// Binds a left-deep chain of UNION, INTERSECT and EXCEPT iteratively.
    fn bind_set_operation(
        &mut self,
        last: &SetOperation,
        wanted: Option<&[SqlType]>,
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        let mut spine = vec![last];
        let mut first = &last.left;
        while let Body::SetOperation(operation) = first {
            spine.push(operation);
            first = &operation.left;
        }
        // Literals stay of unknown type until both sides are known.
        let wanted = wanted.or(Some(&[]));
        // The joins of different arms do not add to the depth of the plan.
        let joins = self.budget.joins;
        let mut result = self.bind_set_expr(first, wanted)?;
        for SetOperation { operator, all, right, .. } in spine.into_iter().rev() {
            let most = std::mem::replace(&mut self.budget.joins, joins);
            let right = self.bind_set_expr(right, wanted)?;
            self.budget.joins = self.budget.joins.max(most);
            result = self.combine_operands(*operator, *all, result, right)?;
        }
        Ok(result)
    }

    fn combine_operands(
        &mut self,
        op: SetOperator,
        all: bool,
        (left, left_columns): (Node, Vec<OutputColumn>),
        (right, right_columns): (Node, Vec<OutputColumn>),
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        let what = op.keyword();
        if left_columns.len() != right_columns.len() {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                format!("each {what} query must have the same number of columns"),
            ));
        }
        let mut types = Vec::new();
        let mut columns = Vec::new();
        for (one, other) in left_columns.iter().zip(&right_columns) {
            let ty = self.resolver.common_type(&[(one.ty, None), (other.ty, None)], what)?;
            if !(all && op == SetOperator::Union) {
                super::output::check_ordered(ty, "equality")?;
            }
            types.push(ty);
            columns.push(OutputColumn::new(one.name.clone(), ty));
        }
        let left = self.cast_outputs(left, &types, what)?;
        let right = self.cast_outputs(right, &types, what)?;
        let node = match op {
            SetOperator::Union => {
                // Flatten nested unions of the same kind.
                let mut inputs = match left {
                    Node::Append(node::Append { inputs, choice: None }) if all => inputs,
                    Node::Distinct(node::Distinct { input, on }) if !all && on.is_empty() => {
                        match *input {
                            Node::Append(node::Append { inputs, choice: None }) => inputs,
                            input => {
                                vec![Node::Distinct(node::Distinct { input: Box::new(input), on })]
                            }
                        }
                    }
                    left => vec![left],
                };
                inputs.push(right);
                let append = Node::Append(node::Append::of(inputs));
                if all {
                    append
                } else {
                    Node::Distinct(node::Distinct { input: Box::new(append), on: Vec::new() })
                }
            }
            _ => Node::SetOp(node::SetOp {
                left: Box::new(left),
                right: Box::new(right),
                except: op == SetOperator::Except,
                all,
            }),
        };
        Ok((node, columns))
    }

    /// Casts a node's output to `types`. Untyped constants are resolved in place.
    pub(super) fn cast_outputs(
        &mut self,
        node: Node,
        types: &[SqlType],
        what: &str,
    ) -> SqlResult<Node> {
        let now = node.types();
        if now == types {
            return Ok(node);
        }
        match node {
            Node::Project(node::Project { input, exprs }) => {
                let mut cast = Vec::with_capacity(exprs.len());
                for (expr, ty) in exprs.into_iter().zip(types) {
                    cast.push(self.common(expr, *ty, what, None)?);
                }
                Ok(Node::Project(node::Project { input, exprs: cast }))
            }
            Node::Values(node::Values { rows, .. }) => {
                let mut cast = Vec::with_capacity(rows.len());
                for row in rows {
                    let mut exprs = Vec::with_capacity(row.len());
                    for (expr, ty) in row.into_iter().zip(types) {
                        exprs.push(self.common(expr, *ty, what, None)?);
                    }
                    cast.push(exprs);
                }
                Ok(Node::Values(node::Values { rows: cast, types: types.to_vec() }))
            }
            node => {
                let mut exprs = Vec::with_capacity(now.len());
                for (slot, (from, to)) in now.iter().zip(types).enumerate() {
                    exprs.push(self.common(Expr::Slot(slot, *from), *to, what, None)?);
                }
                Ok(Node::Project(node::Project { input: Box::new(node), exprs }))
            }
        }
    }

    /// VALUES outside of INSERT.
    fn bind_values(
        &mut self,
        values: &[Vec<syntax::Expr>],
        wanted: Option<&[SqlType]>,
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        let level = Level::new(Scope::default(), Clause::Values);
        let (rows, _) = self.within(level, |binder| {
            let mut rows = Vec::new();
            for row in values {
                let mut exprs = Vec::new();
                for expr in row {
                    exprs.push(binder.located(expr)?);
                }
                rows.push(exprs);
            }
            Ok(rows)
        })?;
        let width = rows.first().map_or(0, Vec::len);
        check_targets(width)?;
        if rows.iter().any(|row| row.len() != width) {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "VALUES lists must all be the same length",
            ));
        }
        let mut types = Vec::with_capacity(width);
        for column in 0..width {
            let all: Vec<(SqlType, Option<u32>)> = rows
                .iter()
                .filter_map(|row| row.get(column))
                .map(|(expr, place)| (expr.ty(), *place))
                .collect();
            let unknown = all.iter().all(|(ty, _)| *ty == SqlType::Unknown);
            types.push(match wanted {
                Some(wanted) if unknown => wanted.get(column).copied().unwrap_or(SqlType::Unknown),
                _ => self.resolver.common_type(&all, "VALUES")?,
            });
        }
        let mut bound = Vec::with_capacity(rows.len());
        for row in rows {
            let mut exprs = Vec::with_capacity(width);
            for ((expr, place), ty) in row.into_iter().zip(&types) {
                exprs.push(if *ty == SqlType::Unknown {
                    expr
                } else {
                    match self.try_coerce(expr, *ty, CastContext::Implicit, place)? {
                        Some(expr) => expr,
                        None => return Err(SqlError::internal("VALUES without a common type")),
                    }
                });
            }
            bound.push(exprs);
        }
        let columns = types
            .iter()
            .enumerate()
            .map(|(index, ty)| OutputColumn::new(format!("column{}", index + 1), *ty))
            .collect();
        Ok((Node::Values(node::Values { rows: bound, types }), columns))
    }
}
