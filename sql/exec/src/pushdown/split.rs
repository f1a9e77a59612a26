//! Splits an aggregation into partial aggregates, their merge, and final expressions.
//!
//! Sums of floats are not split, because their rounding depends on the order of the additions.

use sql_catalog::function::{Function, Registry};
use sql_plan::{AggregateCall, Expr, Node, node};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, Form, SqlType};

use super::aggregation::{Aggregation, WireAggregation, WireCall};
use super::expr::{WireExpr, WireType};
use super::partial::{PartialGroups, evaluate};
use crate::batch::Batch;
use crate::eval::Evaluator;

// PostgreSQL's function OIDs.
const COUNT: u32 = 2147;
const SUM_INT2: u32 = 2109;
const SUM_INT4: u32 = 2108;
const SUM_INT8: u32 = 2107;
const SUM_NUMERIC: u32 = 2114;
const NUMERIC_DIV: u32 = 1727;
const NUMERIC_TO_INT8: u32 = 1779;

const NUMERIC: SqlType = SqlType::Numeric(None);

pub(crate) struct SplitAggregate {
    pub(super) wire: WireAggregation,
    pub(super) partial: Aggregation,
    /// Merges partial rows. Its input node only supplies their types.
    pub(crate) merge: node::Aggregate,
    /// The original output, over the slots of `merge`.
    results: Vec<Expr>,
}

impl SplitAggregate {
    /// Returns `None` unless all keys and calls can be pushed down.
    pub(crate) fn of(node: &node::Aggregate, evaluator: &Evaluator<'_>) -> Option<Self> {
        if !node.sets.is_empty() {
            return None;
        }
        let functions = evaluator.ctx.eval.functions;
        let wire = WireAggregation { keys: all(&node.keys, evaluator)?, calls: Vec::new() };
        let keys: Vec<Expr> =
            node.keys.iter().zip(0..).map(|(k, at)| Expr::Slot(at, k.ty())).collect();
        let mut splitter = Splitter { evaluator, functions, wire, merges: Vec::new() };
        let mut results = keys.clone();
        for call in &node.aggregates {
            results.push(splitter.split(call)?);
        }
        let Splitter { wire, merges: aggregates, .. } = splitter;
        let partial = wire.resolve(functions)?;
        let input = Node::Values(node::Values { rows: Vec::new(), types: partial.types() }).into();
        let merge = node::Aggregate { input, keys, sets: Vec::new(), aggregates };
        Some(SplitAggregate { wire, partial, merge, results })
    }

    /// Computes the partial rows for input that an ordinary scan has read.
    pub(crate) fn partial_rows(
        &self,
        rows: &Batch,
        evaluator: &Evaluator<'_>,
    ) -> SqlResult<Vec<Batch>> {
        let mut groups = PartialGroups::new(&self.partial, evaluator.ctx.eval.memory)?;
        groups.add(rows, evaluator)?;
        groups.finish(&evaluator.ctx.eval)
    }

    /// Turns merged groups into the rows of the original aggregation.
    pub(crate) fn finish(&self, merged: &Batch, evaluator: &Evaluator<'_>) -> SqlResult<Batch> {
        evaluate(&self.results, merged, evaluator)
    }
}

fn all(exprs: &[Expr], evaluator: &Evaluator<'_>) -> Option<Vec<WireExpr>> {
    exprs.iter().map(|expr| WireExpr::of(expr, evaluator)).collect()
}

struct Splitter<'a> {
    evaluator: &'a Evaluator<'a>,
    functions: &'static Registry,
    wire: WireAggregation,
    /// The call that merges each call of `wire`.
    merges: Vec<AggregateCall>,
}

impl Splitter<'_> {
    /// Returns the expression for a call's result.
    fn split(&mut self, call: &AggregateCall) -> Option<Expr> {
        if call.distinct || call.fold.is_some() || !call.order.is_empty() {
            return None;
        }
        let functions = self.functions;
        let ty = call.ty;
        let apply =
            |oid, args| Some(Expr::Call { function: functions.function(oid)?.into(), args, ty });
        match &*call.function.name {
            "count" => {
                let total = self.total(call, call.function.oid, SqlType::Int8)?;
                let zero = Expr::Const(Datum::Int8(0), ty);
                Some(Expr::Coalesce(vec![apply(NUMERIC_TO_INT8, vec![total])?, zero], ty))
            }
            "sum" if ty == SqlType::Int8 => apply(NUMERIC_TO_INT8, vec![self.sum(call)?]),
            "sum" => self.sum(call),
            "avg" => {
                apply(NUMERIC_DIV, vec![self.sum(call)?, self.total(call, COUNT, SqlType::Int8)?])
            }
            "min" | "max" | "bool_and" | "bool_or" | "every" => {
                let function = call.function.built_in()?;
                self.add(call, (function.oid, ty), (function, ty))
            }
            _ => None,
        }
    }

    /// Returns the sum of the call's argument, as a numeric.
    fn sum(&mut self, call: &AggregateCall) -> Option<Expr> {
        if call.ty != SqlType::Int8 && call.ty != NUMERIC {
            return None;
        }
        match call.args.first()?.ty().form() {
            Form::Int2 => self.total(call, SUM_INT2, SqlType::Int8),
            Form::Int4 => self.total(call, SUM_INT4, SqlType::Int8),
            Form::Int8 => self.total(call, SUM_INT8, NUMERIC),
            Form::Numeric => self.total(call, SUM_NUMERIC, NUMERIC),
            _ => None,
        }
    }

    /// Adds a partial call whose results are merged by addition.
    fn total(&mut self, call: &AggregateCall, partial: u32, ty: SqlType) -> Option<Expr> {
        let merge = self.functions.function(if ty == NUMERIC { SUM_NUMERIC } else { SUM_INT8 })?;
        self.add(call, (partial, ty), (merge, NUMERIC))
    }

    /// Adds a partial call over the input of `call`, unless it exists. Returns its merged slot.
    fn add(
        &mut self,
        call: &AggregateCall,
        (partial, partial_ty): (u32, SqlType),
        (function, ty): (&'static Function, SqlType),
    ) -> Option<Expr> {
        let wire = WireCall {
            function: partial,
            args: all(&call.args, self.evaluator)?,
            filter: all(call.filter.as_slice(), self.evaluator)?.pop(),
            ty: WireType::of(partial_ty)?,
        };
        let known = self.wire.calls.iter().position(|known| *known == wire);
        let slot = self.wire.keys.len() + known.unwrap_or(self.merges.len());
        if known.is_none() {
            let args = vec![Expr::Slot(slot, partial_ty)];
            self.wire.calls.push(wire);
            self.merges.push(AggregateCall {
                function: function.into(),
                args,
                filter: None,
                ty,
                ..call.clone()
            });
        }
        Some(Expr::Slot(slot, ty))
    }
}
