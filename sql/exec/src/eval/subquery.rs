//! Runs subqueries in expressions on demand and caches their results.
//!
//! - Q1. A correlated subquery's result is valid for one row. An uncorrelated subquery runs once
//!   per execution, unless it is a [`SubqueryKind::Any`].
//! - Q2. Results are keyed by the address of the plan, which neither moves nor changes during
//!   execution. A subquery shared by several assignments to a row is keyed by its number.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use sql_plan::{Expr, Node, SubqueryKind};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{datum_bytes, row_bytes};
use sql_values::types::{Array, Datum, SqlType};

use super::{Evaluator, Stop, Value, request};
use crate::context::{ExecContext, Run};
use crate::lookup_cache::hash_alike;
use crate::result_cache::{ResultCache, SubqueryResult, address, identity};
use crate::row_set::RowSet;
use crate::spill::pace;

/// Minimum number of untyped records for which IN uses a hash table.
const MANY_RECORDS: usize = 16;

impl Run<'_> {
    /// Evaluates an expression over a row, running any subqueries and asynchronous calls it needs.
    pub(crate) async fn eval(&mut self, expr: &Expr, row: &[Datum]) -> SqlResult<Datum> {
        let interrupt = self.ctx.eval.interrupt;
        let leaf = match expr {
            Expr::Const(value, _) => Some(value),
            Expr::Slot(slot, _) => row.get(*slot),
            Expr::Param(index, _) => self.ctx.params.get(*index),
            _ => None,
        };
        if let Some(value) = leaf.filter(|_| !interrupt.is_due()) {
            interrupt.spend(1)?;
            return Ok(value.clone());
        }
        self.eval_knowing(expr, row, &mut BTreeMap::new()).await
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
                        Box::pin(self.execute_request(request)).await?,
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
            let answer = Box::pin(self.answer(kind, plan)).await;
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
        let is_hashable = |input: &Expr| {
            matches!(plan.types()[..], [ty]
                if ty.base() == input.ty().base() && ty != SqlType::Record || hash_alike(ty, input.ty()))
        };
        match kind {
            SubqueryKind::Hashed { correlated, .. } => {
                return self.hash_rows(plan, *correlated).await;
            }
            SubqueryKind::In { input, .. } if is_hashable(input) => {
                return self.hash_rows(plan, 0).await;
            }
            _ => {}
        }
        let mut op = (self.shared.open)(plan);
        let mut held = self.shared.pool.reserve();
        let (mut values, mut any) = (Vec::new(), Datum::Bool(false));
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
                    return Err(SqlError::new(
                        SqlState::CARDINALITY_VIOLATION,
                        "more than one row returned by a subquery used as an expression",
                    ));
                }
                _ => {}
            }
            for at in 0..batch.len() {
                let value = batch.datum(0, at)?;
                held.grow_row(std::slice::from_ref(&value))?;
                values.push(value);
            }
        }
        Ok(match kind {
            SubqueryKind::Any => SubqueryResult::Value(any),
            SubqueryKind::Exists => SubqueryResult::Value(Datum::Bool(false)),
            SubqueryKind::Scalar | SubqueryKind::Shared(_) => {
                SubqueryResult::Value(values.pop().unwrap_or(Datum::Null))
            }
            SubqueryKind::Array => {
                self.ctx.eval.reserve_elements(values.len())?;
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
                let mut rows = RowSet::new(plan.types(), 0, &self.shared.pool);
                values.into_iter().try_for_each(|value| rows.add(vec![value], &self.ctx.eval))?;
                SubqueryResult::Set(Arc::new(rows))
            }
            SubqueryKind::In { .. } | SubqueryKind::Hashed { .. } => SubqueryResult::List(values),
        })
    }
}
