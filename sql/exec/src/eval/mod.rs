//! Row-by-row expression evaluation, shared by batch and direct operators.
//!
//! Invariants:
//!
//! - EVAL-1. Evaluation is synchronous and does no I/O. If it needs an uncached subquery result, it
//!   returns [`Stop::Subquery`]. The driver ([`subquery`]) runs the subquery and restarts the
//!   evaluation. Lazy evaluation therefore has one implementation, and subqueries in untaken
//!   branches never run. Asynchronous calls ([`request`]) work the same way. A restart re-evaluates
//!   everything except volatile calls, whose values are cached.
//! - EVAL-2. AND, OR, CASE and COALESCE short-circuit from left to right. A call evaluates all its
//!   arguments, even if the function is strict and one is NULL.
//! - EVAL-3. Strict functions are never called with a NULL.

mod array;
mod call;
mod domain;
mod logic;
mod membership;
mod request;
mod statistic;
mod subquery;
mod vector;

use std::cell::RefCell;
use std::sync::Arc;

use smallvec::SmallVec;
use sql_catalog::function::{Body, ExecutorRequest, Volatility};
use sql_plan::{Expr, SubqueryKind};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, Record};

use crate::context::ExecContext;
use crate::lookup_cache::{LookupCache, ValueSet};
use crate::result_cache::{ResultCache, SubqueryResult};
pub(crate) use call::output;
pub(crate) use subquery::{result_of_rows, unconditional_subqueries};
pub(crate) use vector::{comparison_of, is_deferrable, packed_bits};

/// The reason that evaluation stopped without a value.
#[derive(Debug)]
pub(crate) enum Stop<'e> {
    /// Evaluation failed.
    Error(SqlError),
    /// This subquery must be run first.
    Subquery(&'e Expr),
    /// This call needs the result of an asynchronous request.
    Request(&'e Expr, ExecutorRequest),
}

impl From<SqlError> for Stop<'_> {
    fn from(error: SqlError) -> Self {
        Stop::Error(error)
    }
}

/// The result of an evaluation.
pub(crate) type Value<'e> = Result<Datum, Stop<'e>>;

/// The values of volatile calls, by address. An expression seldom has several.
type VolatileValues = SmallVec<[(usize, Datum); 1]>;

/// Evaluates expressions within a statement.
#[derive(Clone, Copy)]
pub(crate) struct Evaluator<'a> {
    pub(crate) ctx: &'a ExecContext<'a>,
    /// The rows of enclosing queries, innermost last.
    pub(crate) outer: &'a [Row],
    /// Cached subquery and call results for this row.
    pub(crate) answers: ResultCache<'a>,
    /// Collects the values of volatile calls by address, if the evaluation may be repeated.
    evaluated: Option<&'a RefCell<VolatileValues>>,
    /// The statement's hashed IN lists.
    pub(crate) sets: Option<&'a LookupCache<ValueSet>>,
    /// The value of [`Expr::Operand`].
    operand: Option<&'a Datum>,
}

impl<'a> Evaluator<'a> {
    /// Evaluates expressions that never wait ([`Expr::waits`]).
    pub(crate) fn new(ctx: &'a ExecContext<'a>, outer: &'a [Row]) -> Self {
        let answers = ResultCache::none();
        Evaluator { ctx, outer, answers, evaluated: None, sets: None, operand: None }
    }

    /// Returns an evaluator for an expression that is evaluated again after each call that waits.
    pub(crate) fn repeating(
        self,
        answers: ResultCache<'a>,
        evaluated: &'a RefCell<VolatileValues>,
    ) -> Self {
        Evaluator { answers, evaluated: Some(evaluated), ..self }
    }

    /// Evaluates an expression that never waits.
    pub(crate) fn value(&self, expr: &Expr, row: &[Datum]) -> SqlResult<Datum> {
        self.eval(expr, row).map_err(|stop| match stop {
            Stop::Error(error) => error,
            Stop::Subquery(_) | Stop::Request(..) => {
                SqlError::internal("asynchronous expression in a synchronous context")
            }
        })
    }

    /// Evaluates an expression over a row.
    pub(crate) fn eval<'e>(&self, expr: &'e Expr, row: &[Datum]) -> Value<'e> {
        match expr {
            Expr::Const(datum, _) => Ok(datum.clone()),
            Expr::Slot(slot, _) => Ok(slot_of(row, *slot)?.clone()),
            Expr::Outer { level, slot, .. } => {
                let at = self.outer.len().checked_sub(level + 1);
                let row = at
                    .and_then(|at| self.outer.get(at))
                    .ok_or_else(|| SqlError::internal(format!("no outer row at level {level}")))?;
                Ok(slot_of(row, *slot)?.clone())
            }
            Expr::Param(index, _) => {
                let value = self.ctx.params.get(*index);
                Ok(value.cloned().ok_or_else(|| {
                    SqlError::internal(format!("no value for parameter ${}", index + 1))
                })?)
            }
            _ => grow_stack(|| self.eval_parts(expr, row)),
        }
    }

    /// Evaluates a non-leaf expression.
    fn eval_parts<'e>(&self, expr: &'e Expr, row: &[Datum]) -> Value<'e> {
        match expr {
            Expr::Call { function, args, ty } => match function.body {
                Body::Request(body) => self.request(expr, function, body, args, row),
                Body::UserFunction(_) => self.written(expr, function, args, *ty, row),
                _ if function.volatility == Volatility::Volatile
                    || function.name == "current_setting" =>
                {
                    self.call_once(expr, function, args, row)
                }
                _ => self.call(function, args, row),
            },
            Expr::Cast { input, ty, explicit } => {
                let value = self.eval(input, row)?;
                Ok(self.ctx.eval.cast(value, input.ty(), *ty, *explicit)?)
            }
            Expr::And(parts) => self.and(parts, row),
            Expr::Or(parts) => self.or(parts, row),
            Expr::Not(input) => Ok(match truth(&self.eval(input, row)?)? {
                Some(value) => Datum::Bool(!value),
                None => Datum::Null,
            }),
            Expr::IsNull(input) => Ok(Datum::Bool(self.eval(input, row)?.is_null())),
            Expr::IsDistinct { equals, sides } => self.is_distinct(equals, sides, row),
            Expr::Case { branches, otherwise, .. } => {
                self.case(branches, otherwise.as_deref(), row)
            }
            Expr::WithOperand(parts) => {
                let operand = self.eval(&parts.0, row)?;
                Evaluator { operand: Some(&operand), ..*self }.eval(&parts.1, row)
            }
            Expr::Operand(_) => match self.operand {
                Some(operand) => Ok(operand.clone()),
                None => Err(SqlError::internal("an operand outside its expression").into()),
            },
            Expr::Coalesce(parts, _) => self.coalesce(parts, row),
            Expr::Extreme { args, beats, .. } => self.extreme(args, beats, row),
            Expr::Quantified { .. } | Expr::InList { .. }
                if let Some(value) = self.hashed(expr, row)? =>
            {
                Ok(value)
            }
            Expr::Quantified { input, array, function, all } => {
                self.quantified(input, array, function, *all, row)
            }
            Expr::InList { input, list, equals } => self.in_list(input, list, equals, row),
            Expr::Array(items, ty) => self.array(items, *ty, row),
            Expr::Field(record, at, _) => Ok(match self.eval(record, row)? {
                Datum::Record(fields) => fields.get(*at).cloned().unwrap_or(Datum::Null),
                _ => Datum::Null,
            }),
            // The enclosing call expands the array into arguments.
            Expr::Elements(array) => self.eval(array, row),
            Expr::Guarded(..) => {
                Err(SqlError::internal("an expression with unchecked privileges").into())
            }
            Expr::Checked { input, rule, .. } => {
                let value = self.eval(input, row)?;
                if let Some(rule) = rule {
                    self.demand(rule, &value)?;
                }
                Ok(value)
            }
            Expr::Row(items, names) => {
                let record = Record::named(self.all(items, row)?, names.clone());
                let record = Datum::Record(Arc::new(record.with_types(items.iter().map(Expr::ty))));
                if record.record_depth() > MAX_RECORD_DEPTH {
                    let text = format!("records may be nested {MAX_RECORD_DEPTH} deep at most");
                    return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text).into());
                }
                self.ctx.eval.memory.check_value(sql_values::memory::heap_bytes(&record))?;
                Ok(record)
            }
            Expr::Subscript(array, places, _) => self.subscript(array, places, row),
            Expr::Slice(array, places) => self.slice(array, places, row),
            Expr::Changed { array, places, is_slice, value } => {
                self.changed(array, places, *is_slice, value, row)
            }
            Expr::Subquery { kind, plan, .. } => {
                let Some(answer) = self.answers.of(kind, plan) else {
                    return Err(Stop::Subquery(expr));
                };
                match kind {
                    SubqueryKind::In { input, equals } => {
                        self.in_answer(input, equals, answer, row)
                    }
                    SubqueryKind::Hashed { keys, .. } => match answer {
                        // Without rows, the conditions that the keys come from would never run.
                        SubqueryResult::Set(rows) if rows.is_empty() => Ok(Datum::Bool(false)),
                        SubqueryResult::Set(rows) => {
                            Ok(rows.test(&self.all(keys, row)?, &self.ctx.eval)?)
                        }
                        _ => Ok(answer.value()?),
                    },
                    _ => Ok(answer.value()?),
                }
            }
            Expr::Const(..) | Expr::Slot(..) | Expr::Outer { .. } | Expr::Param(..) => {
                self.eval(expr, row)
            }
        }
    }

    /// True iff a condition is true, neither false nor NULL.
    pub(crate) fn holds<'e>(&self, condition: &'e Expr, row: &[Datum]) -> Result<bool, Stop<'e>> {
        Ok(truth(&self.eval(condition, row)?)? == Some(true))
    }

    fn all<'e>(&self, items: &'e [Expr], row: &[Datum]) -> Result<Vec<Datum>, Stop<'e>> {
        let mut values = Vec::with_capacity(items.len());
        for item in items {
            values.push(self.eval(item, row)?);
        }
        Ok(values)
    }
}

/// Maximum nesting depth of records and arrays of records. In text output, each level doubles the
/// quotation marks inside it.
const MAX_RECORD_DEPTH: usize = 16;

/// Converts a boolean datum, mapping NULL to `None`.
pub(crate) fn truth(datum: &Datum) -> SqlResult<Option<bool>> {
    match datum {
        Datum::Bool(value) => Ok(Some(*value)),
        Datum::Null => Ok(None),
        other => Err(SqlError::internal(format!("condition is not a boolean: {other:?}"))),
    }
}

fn slot_of(row: &[Datum], slot: usize) -> SqlResult<&Datum> {
    row.get(slot).ok_or_else(|| SqlError::internal(format!("a row without slot {slot}")))
}
