//! Runs subqueries in expressions on demand and caches their results.
//!
//! - SUBQUERY-1. A correlated subquery's result is valid for one row. An uncorrelated subquery runs
//!   once per execution, unless it is a [`SubqueryKind::Any`].
//! - SUBQUERY-2. Results are keyed by the address of the plan, which neither moves nor changes
//!   during execution. A subquery shared by several assignments to a row is keyed by its number.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use sql_catalog::function::EvalContext;
use sql_plan::{Expr, Node, SubqueryKind};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{datum_bytes, row_bytes};
use sql_values::stack::{grow_stack, pin_in_place};
use sql_values::types::{Array, Datum, SqlType};

use super::{Evaluator, Stop, Value, request};
use crate::batch::Batch;
use crate::context::{AHEAD_ROWS, ExecContext, Run};
use crate::lookup_cache::hash_alike;
use crate::result_cache::{ResultCache, SubqueryResult, address, identity};
use crate::row_set::RowSet;
use crate::spill::pace;

/// Minimum number of untyped records for which IN uses a hash table.
const MANY_RECORDS: usize = 16;

impl Run<'_> {
    /// Evaluates an expression over a row, running any subqueries and asynchronous calls it needs.
    pub(crate) async fn eval(&mut self, expr: &Expr, row: &[Datum]) -> SqlResult<Datum> {
        match self.eval_leaf(expr, row) {
            Some(value) => value,
            None => self.eval_knowing(expr, row, &mut BTreeMap::new()).await,
        }
    }

    /// Returns a constant, a column or a parameter, unless the task is due to give way.
    pub(crate) fn eval_leaf(&self, expr: &Expr, row: &[Datum]) -> Option<SqlResult<Datum>> {
        let interrupt = self.ctx.eval.interrupt;
        let leaf = match expr {
            Expr::Const(value, _) => Some(value),
            Expr::Slot(slot, _) => row.get(*slot),
            Expr::Param(index, _) => self.ctx.params.get(*index),
            _ => None,
        };
        let value = leaf.filter(|_| !interrupt.is_due())?;
        Some(interrupt.spend(1).map(|()| value.clone()))
    }

    /// Like `eval`, but shares subquery results with the row's other expressions through `local`.
    pub(crate) async fn eval_knowing(
        &mut self,
        expr: &Expr,
        row: &[Datum],
        local: &mut BTreeMap<usize, SubqueryResult>,
    ) -> SqlResult<Datum> {
        let interrupt = self.ctx.eval.interrupt;
        interrupt.spend(1)?;
        if interrupt.is_due() {
            interrupt.give_way().await?;
        }
        let scratch = self.shared.pool.scratch();
        let mut calls = BTreeMap::new();
        loop {
            // Release the scratch memory of the previous, interrupted attempt.
            self.shared.pool.set_scratch(scratch);
            let needed = match self.try_eval(expr, row, local, &mut calls) {
                Ok(value) => return Ok(value),
                Err(Stop::Error(error)) => return Err(error),
                Err(Stop::Subquery(needed)) => needed,
                Err(Stop::Request(call, request)) => {
                    calls.insert(
                        request::address(call),
                        pin_in_place(|| self.execute_request(request)).await?,
                    );
                    // Charge for re-evaluating the expression up to this call.
                    interrupt.spend(u32::try_from(calls.len()).unwrap_or(u32::MAX))?;
                    if interrupt.is_due() {
                        interrupt.give_way().await?;
                    }
                    continue;
                }
            };
            let Expr::Subquery { kind, plan, .. } = needed else {
                return Err(SqlError::internal("expected a subquery expression"));
            };
            let id = identity(kind, plan);
            let lasts = !matches!(kind, SubqueryKind::Any) && !self.is_correlated(plan);
            self.outer.push(row.to_vec());
            let answer = pin_in_place(|| self.answer(kind, plan)).await;
            self.outer.pop();
            let answer = answer?;
            if lasts {
                self.shared.held.grow(match &answer {
                    // A set has its own reservation.
                    SubqueryResult::Set(_) => 0,
                    SubqueryResult::List(values) => row_bytes(values),
                    SubqueryResult::Value(value) => datum_bytes(value),
                })?;
                self.shared.answers.insert(id, answer);
            } else {
                local.insert(id, answer);
            }
        }
    }

    /// Evaluates an expression with the current settings, up to its first wait.
    fn try_eval<'e>(
        &self,
        expr: &'e Expr,
        row: &[Datum],
        local: &BTreeMap<usize, SubqueryResult>,
        calls: &mut BTreeMap<usize, Datum>,
    ) -> Value<'e> {
        let evaluated = RefCell::default();
        let answers = ResultCache::new(&self.shared.answers, local, calls);
        let evaluator = Evaluator {
            ctx: self.ctx,
            outer: &self.outer,
            answers,
            evaluated: Some(&evaluated),
            sets: Some(&self.shared.value_sets),
            operand: None,
        };
        let mut value = None;
        if self.ctx.routines.has_changed_settings() {
            self.ctx.routines.with_current_settings(self.ctx.eval, &mut |eval| {
                let ctx = &ExecContext { eval, ..*self.ctx };
                value = Some(Evaluator { ctx, ..evaluator }.eval(expr, row));
            });
        }
        let value = value.unwrap_or_else(|| evaluator.eval(expr, row));
        if value.is_err() {
            calls.extend(evaluated.into_inner());
        }
        value
    }

    /// True iff a condition is true, neither false nor NULL.
    pub(crate) async fn holds(&mut self, condition: &Expr, row: &[Datum]) -> SqlResult<bool> {
        let scratch = self.shared.pool.scratch();
        let value = self.eval(condition, row).await?;
        self.shared.pool.set_scratch(scratch);
        Ok(super::truth(&value)? == Some(true))
    }

    /// Evaluates several expressions over a row.
    pub(crate) async fn eval_all(&mut self, exprs: &[Expr], row: &[Datum]) -> SqlResult<Row> {
        let mut values = Vec::with_capacity(exprs.len());
        for expr in exprs {
            values.push(match expr {
                // Most values of an inserted row are plain parameters.
                Expr::Param(at, _) if *at < self.ctx.params.len() => self.ctx.params[*at].clone(),
                _ => self.eval(expr, row).await?,
            });
        }
        Ok(values)
    }

    fn is_correlated(&mut self, plan: &Node) -> bool {
        let id = address(plan);
        let varies = || plan.is_correlated() || plan.reads_outer_work_table();
        *self.shared.correlated.entry(id).or_insert_with(varies)
    }

    async fn hash_rows(&mut self, plan: &Node, correlated: usize) -> SqlResult<SubqueryResult> {
        let mut op = (self.shared.open)(plan);
        let mut rows = RowSet::new(plan.types(), correlated, &self.shared.pool);
        while let Some(batch) = op.next(plan, self).await? {
            for at in 0..batch.len() {
                rows.add(batch.row(at)?, &self.ctx.eval)?;
            }
            pace(batch.len(), &self.ctx.eval).await?;
        }
        Ok(SubqueryResult::Set(Arc::new(rows)))
    }

    async fn answer(&mut self, kind: &SubqueryKind, plan: &Node) -> SqlResult<SubqueryResult> {
        let needs_one = *kind == SubqueryKind::Exists && !self.is_correlated(plan);
        let own = if needs_one { 1 } else { u64::MAX };
        let outer = std::mem::replace(&mut self.shared.likely_demand, own);
        let answer = self.compute_answer(kind, plan).await;
        self.shared.likely_demand = outer;
        answer
    }

    async fn compute_answer(
        &mut self,
        kind: &SubqueryKind,
        plan: &Node,
    ) -> SqlResult<SubqueryResult> {
        if let Some(correlated) = hashed_by(kind, plan) {
            return self.hash_rows(plan, correlated).await;
        }
        // A program's rows need not become a batch, except for the counts of a profile.
        if matches!(kind, SubqueryKind::Scalar | SubqueryKind::Exists | SubqueryKind::Array)
            && self.shared.profile.is_none()
            && let Some(rows) = self.compiled_rows(plan).await?
        {
            return result_of_rows(kind, plan, &mut rows.iter().map(Vec::as_slice), &self.ctx.eval);
        }
        let mut op = (self.shared.open)(plan);
        let mut held = self.shared.pool.reserve();
        let mut values = Vec::new();
        let mut any = Datum::Bool(false);
        while let Some(batch) = op.next(plan, self).await? {
            match kind {
                SubqueryKind::Any => {
                    for at in 0..batch.len() {
                        match batch.datum(0, at)? {
                            Datum::Bool(false) => {}
                            Datum::Null => any = Datum::Null,
                            found => return Ok(SubqueryResult::Value(found)),
                        }
                    }
                    continue;
                }
                SubqueryKind::Exists => return Ok(SubqueryResult::Value(Datum::Bool(true))),
                SubqueryKind::Scalar | SubqueryKind::Shared(_)
                    if values.len() + batch.len() > 1 =>
                {
                    return Err(too_many_rows());
                }
                _ => {}
            }
            for at in 0..batch.len() {
                let value = batch.datum(0, at)?;
                held.grow_row(std::slice::from_ref(&value))?;
                values.push(value);
            }
        }
        match kind {
            SubqueryKind::Any => Ok(SubqueryResult::Value(any)),
            _ => result_of_values(kind, plan, values, &self.ctx.eval),
        }
    }

    /// Runs the subqueries that `exprs` will need for the rows of a batch from `first` on, so that
    /// their reads share requests.
    pub(crate) async fn run_ahead(
        &mut self,
        exprs: &[&Expr],
        batch: &Batch,
        first: usize,
    ) -> SqlResult<()> {
        // A single row keeps the results that were computed for its whole batch.
        let programs = self.batched_subprograms().filter(|_| first + 1 < batch.len());
        let Some(programs) = programs else { return Ok(()) };
        // A volatile call must not run ahead, but its arguments may.
        let mut exprs = exprs.to_vec();
        let mut at = 0;
        while let Some(&expr) = exprs.get(at) {
            if let Expr::Call { args, .. } = expr
                && expr.is_volatile()
            {
                exprs.extend(args);
            }
            at += 1;
        }
        let mut reads = |part: &Expr| matches!(part, Expr::Subquery { plan, .. } if programs.reads_for_each_row(plan));
        let mut runs = Vec::new();
        let scratch = self.shared.pool.scratch();
        for expr in exprs.iter().filter(|expr| expr.any(&mut reads) && !expr.is_volatile()) {
            for at in first..batch.len().min(first + AHEAD_ROWS) {
                let row = batch.row(at)?;
                let value = self.try_eval(expr, &row, &BTreeMap::new(), &mut BTreeMap::new());
                self.shared.pool.set_scratch(scratch);
                let Err(Stop::Subquery(needed)) = value else { continue };
                let mut all = vec![needed];
                unconditional_subqueries(expr, &mut |it| {
                    all.extend((!std::ptr::eq(it, needed)).then_some(it))
                });
                for subquery in all {
                    if let Expr::Subquery { plan, .. } = subquery
                        && programs.reads_for_each_row(plan)
                    {
                        runs.push((&**plan, row.clone()));
                    }
                }
            }
        }
        programs.run_ahead(runs, self).await
    }
}

/// Visits the subqueries that every evaluation of `expr` runs.
pub(crate) fn unconditional_subqueries<'e>(expr: &'e Expr, visit: &mut dyn FnMut(&'e Expr)) {
    let parts: &[Expr] = match expr {
        Expr::Subquery { .. } => return visit(expr),
        Expr::Call { args, .. } | Expr::Row(args, _) | Expr::Array(args, _) => args,
        Expr::Coalesce(args, _) | Expr::And(args) | Expr::Or(args) => &args[..args.len().min(1)],
        Expr::Cast { input, .. } | Expr::Not(input) | Expr::IsNull(input) => {
            std::slice::from_ref(&**input)
        }
        _ => return,
    };
    grow_stack(|| parts.iter().for_each(|part| unconditional_subqueries(part, visit)));
}

fn too_many_rows() -> SqlError {
    let text = "more than one row returned by a subquery used as an expression";
    SqlError::new(SqlState::CARDINALITY_VIOLATION, text)
}

/// If a subquery's rows go into a hash table, returns the number of its correlated columns.
fn hashed_by(kind: &SubqueryKind, plan: &Node) -> Option<usize> {
    let is_hashable = |input: &Expr| {
        matches!(plan.types()[..], [ty]
            if ty.base() == input.ty().base() && ty != SqlType::Record || hash_alike(ty, input.ty()))
    };
    match kind {
        SubqueryKind::Hashed { correlated, .. } => Some(*correlated),
        SubqueryKind::In { input, .. } if is_hashable(input) => Some(0),
        _ => None,
    }
}

/// Returns the result of a subquery whose rows a program has computed.
pub(crate) fn result_of_rows(
    kind: &SubqueryKind,
    plan: &Node,
    rows: &mut dyn Iterator<Item = &[Datum]>,
    ctx: &EvalContext<'_>,
) -> SqlResult<SubqueryResult> {
    if let Some(correlated) = hashed_by(kind, plan) {
        let mut set = RowSet::new(plan.types(), correlated, ctx.memory);
        for row in rows {
            set.add(row.to_vec(), ctx)?;
        }
        return Ok(SubqueryResult::Set(Arc::new(set)));
    }
    let mut values = rows.map(|row| row.first().cloned().unwrap_or(Datum::Null));
    match kind {
        SubqueryKind::Exists => Ok(SubqueryResult::Value(Datum::Bool(values.next().is_some()))),
        SubqueryKind::Scalar => match (values.next(), values.next()) {
            (only, None) => Ok(SubqueryResult::Value(only.unwrap_or(Datum::Null))),
            _ => Err(too_many_rows()),
        },
        _ => result_of_values(kind, plan, values.collect(), ctx),
    }
}

/// Returns the result of a subquery that no row has decided early.
fn result_of_values(
    kind: &SubqueryKind,
    plan: &Node,
    mut values: Vec<Datum>,
    ctx: &EvalContext<'_>,
) -> SqlResult<SubqueryResult> {
    Ok(match kind {
        SubqueryKind::Any | SubqueryKind::Exists => SubqueryResult::Value(Datum::Bool(false)),
        SubqueryKind::Scalar | SubqueryKind::Shared(_) => {
            SubqueryResult::Value(values.pop().unwrap_or(Datum::Null))
        }
        SubqueryKind::Array => {
            ctx.reserve_elements(values.len())?;
            let ty = plan.types().first().copied().unwrap_or(SqlType::Unknown);
            let array = match ty.adds_dimension() {
                true => Array::nested(&values)?,
                false => values.into(),
            };
            SubqueryResult::Value(Datum::Array(array))
        }
        // Only the equality function reports records with different fields, so it compares few.
        SubqueryKind::In { input, .. }
            if values.len() >= MANY_RECORDS
                && input.ty() == SqlType::Record
                && plan.types() == [SqlType::Record] =>
        {
            let mut rows = RowSet::new(plan.types(), 0, ctx.memory);
            values.into_iter().try_for_each(|value| rows.add(vec![value], ctx))?;
            SubqueryResult::Set(Arc::new(rows))
        }
        SubqueryKind::In { .. } | SubqueryKind::Hashed { .. } => SubqueryResult::List(values),
    })
}
