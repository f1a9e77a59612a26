//! Subquery expressions.
//!
//! Where IN, ANY and ALL have no direct plan form, their three-valued result is built from EXISTS.
//! For ANY: true if some row compares true, else NULL if some row compares NULL, else false.
//!
//! A volatile left side is computed as often as in PostgreSQL: once for an uncorrelated IN, which
//! PostgreSQL hashes, and otherwise for each row of the subquery until one decides.

use sql_parse::syntax;
use sql_plan::{Expr, Node, OutputColumn, SubqueryKind, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Form, SqlType};

use super::lock::with_boundary;
use super::{Binder, LocatedExpr};

impl Binder<'_> {
    pub(super) fn bind_inner_query(
        &mut self,
        query: &syntax::Query,
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        let locking = std::mem::take(&mut self.locking);
        let result = self.subquery(|binder| binder.query(query, None));
        self.locking = locking;
        result
    }

    /// `(SELECT …)`.
    pub(super) fn scalar_subquery(&mut self, query: &syntax::Query) -> SqlResult<Expr> {
        let (plan, columns) = self.bind_inner_query(query)?;
        let [column] = columns.as_slice() else {
            return Err(one_column(query));
        };
        Ok(Expr::Subquery { kind: SubqueryKind::Scalar, plan: Box::new(plan), ty: column.ty })
    }

    /// Binds a single-row subquery for a multi-column assignment.
    pub(super) fn row_subquery(
        &mut self,
        query: &syntax::Query,
        width: usize,
        position: Option<u32>,
    ) -> SqlResult<Vec<Expr>> {
        let (plan, columns) = self.bind_inner_query(query)?;
        if columns.len() != width {
            let text = "number of columns does not match number of values";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
        }
        self.columns_of_row(plan, columns)
    }

    /// Binds a subquery that a row constructor with `width` fields is compared with.
    pub(super) fn compared_subquery(
        &mut self,
        query: &syntax::Query,
        width: usize,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let (plan, columns) = self.bind_inner_query(query)?;
        if let [only] = columns.as_slice()
            && only.ty.form() == Form::Record
        {
            return Ok(Expr::Subquery {
                kind: SubqueryKind::Scalar,
                plan: Box::new(plan),
                ty: only.ty,
            });
        }
        if columns.len() != width {
            let text = format!(
                "subquery has too {} columns",
                if columns.len() > width { "many" } else { "few" }
            );
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
        }
        Ok(Expr::Row(self.columns_of_row(plan, columns)?, None))
    }

    fn columns_of_row(&mut self, plan: Node, columns: Vec<OutputColumn>) -> SqlResult<Vec<Expr>> {
        let width = columns.len();
        if width > 1 && plan.is_volatile() {
            return self.fields_of_one_run(plan, &columns);
        }
        let mut values = Vec::with_capacity(width);
        for (slot, OutputColumn { ty, .. }) in columns.into_iter().enumerate() {
            let input = Box::new(self.budget.copy_plan(&plan)?);
            let exprs = vec![Expr::Slot(slot, ty)];
            let plan = Box::new(Node::Project(node::Project { input, exprs }));
            values.push(Expr::Subquery { kind: SubqueryKind::Scalar, plan, ty });
        }
        Ok(values)
    }

    /// Selects all columns from one execution of a volatile subquery.
    fn fields_of_one_run(&mut self, plan: Node, columns: &[OutputColumn]) -> SqlResult<Vec<Expr>> {
        let slots = columns.iter().enumerate().map(|(slot, column)| Expr::Slot(slot, column.ty));
        let exprs = vec![Expr::Row(slots.collect(), None)];
        let plan = Node::Project(node::Project { input: Box::new(plan), exprs });
        self.subplans.shared += 1;
        let mut fields = Vec::with_capacity(columns.len());
        for (at, column) in columns.iter().enumerate() {
            let kind = SubqueryKind::Shared(self.subplans.shared);
            let plan = Box::new(self.budget.copy_plan(&plan)?);
            let row = Expr::Subquery { kind, plan, ty: SqlType::Record };
            fields.push(Expr::Field(Box::new(row), at, column.ty));
        }
        Ok(fields)
    }

    /// ARRAY(SELECT …).
    pub(super) fn array_subquery(&mut self, query: &syntax::Query) -> SqlResult<Expr> {
        let (plan, columns) = self.bind_inner_query(query)?;
        let [column] = columns.as_slice() else {
            return Err(one_column(query));
        };
        // An array column adds a dimension.
        let is_array = self.adds_dimension(column.ty)?;
        let ty = if is_array { Some(column.ty.underlying()) } else { column.ty.array() };
        let ty = ty.ok_or_else(|| {
            SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!("could not find array type for data type {}", column.ty.name()),
            )
        })?;
        Ok(Expr::Subquery { kind: SubqueryKind::Array, plan: Box::new(plan), ty })
    }

    /// EXISTS.
    pub(super) fn bind_exists(&mut self, query: &syntax::Query, negated: bool) -> SqlResult<Expr> {
        let (mut plan, _) = self.bind_inner_query(query)?;
        drop_select_list(&mut plan, !query.locks.is_empty());
        let exists = exists(plan);
        Ok(if negated { Expr::Not(Box::new(exists)) } else { exists })
    }

    /// `x IN (SELECT …)`.
    pub(super) fn in_subquery(
        &mut self,
        input: &syntax::Expr,
        query: &syntax::Query,
        negated: bool,
    ) -> SqlResult<Expr> {
        let place = input.position();
        let input = self.located(input)?;
        let found = self.quantified_subquery("=", input, query, false, place)?;
        Ok(if negated { Expr::Not(Box::new(found)) } else { found })
    }

    /// `x op ANY (SELECT …)`, `x op ALL (SELECT …)`.
    pub(super) fn quantified_subquery(
        &mut self,
        name: &str,
        input: LocatedExpr,
        query: &syntax::Query,
        all: bool,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let (plan, columns) = self.bind_inner_query(query)?;
        // A correlated subquery may become a join, which tests its conditions again.
        let locks_first = !query.locks.is_empty() && !plan.is_correlated();
        let plan = if locks_first { with_boundary(plan) } else { plan };
        let width = match &input.0 {
            // Only a row constructor is expanded; a whole-row reference is one value.
            Expr::Row(parts, None) => parts.len(),
            _ => 1,
        };
        if columns.len() != width {
            let few = if columns.len() > width { "many" } else { "few" };
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                format!("subquery has too {few} columns"),
            )
            .at_if(position));
        }
        let is_volatile = input.0.is_volatile();
        let is_repeated = is_volatile && (name != "=" || all || plan.is_correlated());
        if let ([column], "=", false) = (columns.as_slice(), name, all)
            && !is_repeated
            && !column.ty.is_geometric()
            && !matches!(input.0, Expr::Row(_, None))
        {
            let other = (Expr::Slot(0, column.ty), None);
            let (equals, input, slot) = self.resolve_equality(input, other, position)?;
            let plan = projected(plan, slot);
            let kind = SubqueryKind::In { input: Box::new(input), equals };
            return Ok(Expr::Subquery { kind, plan: Box::new(plan), ty: SqlType::Bool });
        }
        // With the operand inside it, an uncorrelated subquery would repeat its own volatile calls
        // for each outer row.
        if let [column] = columns.as_slice()
            && input.0.ty() != SqlType::Record
            && is_volatile
            && plan.is_volatile()
            && !plan.is_correlated()
            && !matches!(column.ty.underlying(), SqlType::Array(_))
            && let Some(ty) = column.ty.array()
        {
            let array = Expr::Subquery { kind: SubqueryKind::Array, plan: Box::new(plan), ty };
            return self.quantified_array(name, input, (array, None), all, position);
        }
        // The comparison runs inside the subquery, one correlation level deeper.
        let (mut left, place) = input;
        left.lift(1);
        let fields =
            if is_volatile && !is_repeated { take_volatile(&mut left) } else { Vec::new() };
        let plan = if fields.is_empty() { plan } else { lifted(plan)? };
        self.levels.last_mut().into_iter().for_each(|level| level.reaches_in = true);
        let slots = columns.iter().enumerate();
        let right = if width == 1 && !matches!(left, Expr::Row(_, None)) {
            Expr::Slot(0, columns.first().map_or(SqlType::Unknown, |column| column.ty))
        } else {
            Expr::Row(slots.map(|(slot, column)| Expr::Slot(slot, column.ty)).collect(), None)
        };
        let test = self.compare_or_call(name, (left, place), (right, None), position)?;
        if test.ty() != SqlType::Bool {
            return Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                "op ANY/ALL (subquery) requires operator to yield boolean",
            )
            .at_if(position));
        }
        if is_volatile && fields.is_empty() {
            let not = |expr: Expr| if all { Expr::Not(Box::new(expr)) } else { expr };
            return Ok(not(any(plan, not(test))));
        }
        let again = self.budget.copy(&test)?;
        let decides = if all { Expr::Not(Box::new(again)) } else { again };
        let filtered = |plan: Node, predicate: Expr| {
            exists(Node::Filter(node::Filter { input: Box::new(plan), predicate }))
        };
        let decided = filtered(self.budget.copy_plan(&plan)?, decides);
        let unknown = filtered(plan, Expr::IsNull(Box::new(test)));
        let value = |value: bool| Expr::Const(Datum::Bool(value), SqlType::Bool);
        let null = Expr::Const(Datum::Null, SqlType::Bool);
        let result = Expr::Case {
            branches: vec![(decided, value(!all)), (unknown, null)],
            otherwise: Some(Box::new(value(all))),
            ty: SqlType::Bool,
        };
        if fields.is_empty() {
            return Ok(result);
        }
        let types = fields.iter().map(Expr::ty).collect();
        Ok(any(Node::Values(node::Values { rows: vec![fields], types }), result))
    }
}

/// Takes the volatile fields out of a row constructor, for a row of their own that lies between the
/// outer query and the subquery. The constructor then reads them from that row.
fn take_volatile(row: &mut Expr) -> Vec<Expr> {
    let is_taken = |part: &Expr| part.is_volatile() && part.ty() != SqlType::Record;
    let mut taken = Vec::new();
    if let Expr::Row(parts, None) = row
        && parts.iter().any(is_taken)
    {
        for part in parts {
            if is_taken(part) {
                let field = Expr::Outer { level: 0, slot: taken.len(), ty: part.ty() };
                taken.push(std::mem::replace(part, field));
            } else {
                part.lift(1);
            }
        }
    }
    taken
}

/// Rewrites a subquery's plan for use one correlation level deeper.
fn lifted(plan: Node) -> SqlResult<Node> {
    let mut subquery = exists(plan);
    subquery.lift(1);
    match subquery {
        Expr::Subquery { plan, .. } => Ok(*plan),
        _ => Err(SqlError::internal("expected a subquery expression")),
    }
}

fn any(rows: Node, test: Expr) -> Expr {
    let plan = Node::Project(node::Project { input: Box::new(rows), exprs: vec![test] });
    Expr::Subquery { kind: SubqueryKind::Any, plan: Box::new(plan), ty: SqlType::Bool }
}

/// Removes the select list of an EXISTS query. As in PostgreSQL, calls with side effects remain
/// beside an aggregate, OFFSET or a locking clause.
fn drop_select_list(plan: &mut Node, keeps_effects: bool) {
    match plan {
        Node::Limit(node::Limit { input, offset, ties, .. }) if ties.is_empty() => {
            drop_select_list(input, keeps_effects || offset.is_some());
        }
        Node::Project(node::Project { input, exprs }) => {
            let keeps_effects = keeps_effects
                || matches!(&**input, Node::Aggregate(it) if !it.aggregates.is_empty());
            exprs.retain(|expr| keeps_effects && expr.has_effects());
        }
        _ => {}
    }
}

fn exists(plan: Node) -> Expr {
    Expr::Subquery { kind: SubqueryKind::Exists, plan: Box::new(plan), ty: SqlType::Bool }
}

/// Projects the plan's only column as coerced for the comparison.
fn projected(plan: Node, expr: Expr) -> Node {
    if matches!(expr, Expr::Slot(0, _)) {
        return plan;
    }
    Node::Project(node::Project { input: Box::new(plan), exprs: vec![expr] })
}

fn one_column(query: &syntax::Query) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, "subquery must return only one column")
        .at_if(query.position)
}
