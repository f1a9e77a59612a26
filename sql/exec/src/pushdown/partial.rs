//! Aggregates a bounded number of rows in memory. Groups come in first-seen order.

use arrow_array::BooleanArray;
use arrow_array::cast::AsArray;
use sql_catalog::function::EvalContext;
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::{Pool, Reservation};
use sql_values::types::SqlType;

use super::aggregation::{Aggregation, Call};
use crate::accumulators::{GroupStates, group_states, results_of};
use crate::batch::{Batch, BatchBuilder, MAX_ROWS, RowBuffer};
use crate::eval::Evaluator;
use crate::key_index::KeyIndex;

/// A first batch with this many rows and no repeated key suggests that few later keys repeat.
const DISTINCT_PROOF: usize = 256;
/// The number of groups at which a task returns them and begins anew, to stay within its memory.
const FULL_GROUPS: usize = 16 * MAX_ROWS;

pub(super) struct PartialGroups<'a> {
    aggregation: &'a Aggregation,
    index: KeyIndex,
    /// The keys that the index should make room for before the next batch.
    expected: usize,
    keys: RowBuffer,
    states: Vec<Box<dyn GroupStates>>,
    held: Reservation,
}

impl<'a> PartialGroups<'a> {
    pub(super) fn new(aggregation: &'a Aggregation, pool: &Pool) -> SqlResult<Self> {
        let types: Vec<SqlType> = aggregation.keys.iter().map(Expr::ty).collect();
        let states = |call: &Call| group_states(call.function, call.args.first().map(Expr::ty));
        Ok(PartialGroups {
            aggregation,
            index: KeyIndex::new(&types, pool)?,
            expected: 0,
            keys: RowBuffer::new(&types, pool),
            states: aggregation.calls.iter().map(states).collect::<SqlResult<_>>()?,
            held: pool.reserve(),
        })
    }

    pub(super) fn add(&mut self, rows: &Batch, evaluator: &Evaluator<'_>) -> SqlResult<()> {
        let ctx = &evaluator.ctx.eval;
        let groups = self.groups(evaluate(&self.aggregation.keys, rows, evaluator)?, ctx)?;
        for (call, states) in self.aggregation.calls.iter().zip(&mut self.states) {
            states.grow(self.keys.len());
            let Some(filter) = &call.filter else {
                states.add(&evaluate(&call.args, rows, evaluator)?, &groups, ctx)?;
                continue;
            };
            let passes = test(filter, rows, evaluator)?;
            if let Some(rows) = rows.clone().filter(&passes)? {
                let kept = groups.iter().zip(&passes).filter(|(_, passes)| *passes == Some(true));
                let groups: Vec<u32> = kept.map(|(group, _)| *group).collect();
                states.add(&evaluate(&call.args, &rows, evaluator)?, &groups, ctx)?;
            }
        }
        self.held.set(self.states.iter().map(|states| states.bytes()).sum())
    }

    /// Returns the group of each key, and keeps the keys of new groups.
    fn groups(&mut self, keys: Batch, ctx: &EvalContext<'_>) -> SqlResult<Vec<u32>> {
        // Growing in steps would hash each key twice.
        self.index.reserve(std::mem::take(&mut self.expected));
        let groups = match keys.types().is_empty() {
            true => vec![0; keys.len()],
            false => self.index.number(&self.index.encode(&keys, ctx)?, usize::MAX)?,
        };
        let mut next = self.keys.len() as u32;
        if next == 0 && keys.len() >= DISTINCT_PROOF && self.index.len() == keys.len() {
            self.expected = FULL_GROUPS - keys.len();
        }
        let is_first = |row: usize| {
            let is_first = groups[row] == next;
            next += u32::from(is_first);
            is_first
        };
        if self.index.len().max(1) > self.keys.len()
            && let Some(new) = keys.retain(is_first)?
        {
            self.keys.push(new)?;
        }
        Ok(groups)
    }

    /// Returns the groups so far if they are many, and forgets them.
    pub(super) fn take_if_full(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Vec<Batch>> {
        if self.keys.len() < FULL_GROUPS {
            return Ok(Vec::new());
        }
        std::mem::replace(self, PartialGroups::new(self.aggregation, ctx.memory)?).finish(ctx)
    }

    /// Returns one row for each group. Empty input has no groups, even without keys.
    pub(super) fn finish(mut self, ctx: &EvalContext<'_>) -> SqlResult<Vec<Batch>> {
        let keys = self.keys.finish()?;
        let types: Vec<SqlType> = self.aggregation.calls.iter().map(|call| call.ty).collect();
        let mut batches = Vec::new();
        let mut row = Vec::new();
        let mut done = 0;
        while done < keys.len() {
            let start = done;
            let rows = MAX_ROWS.min(keys.len() - done);
            let calls = self.states.iter().map(|it| Some(&**it)).zip(types.iter().copied());
            if let Some(results) = results_of(calls, start..start + rows) {
                batches.extend(keys.slice(start, rows).map(|keys| keys.zip(results)));
                done += rows;
                continue;
            }
            let mut results = BatchBuilder::with_capacity(&types, rows, ctx.memory);
            while done < keys.len() && !results.is_full() {
                row.clear();
                for states in &mut self.states {
                    row.push(states.finish(done, ctx)?);
                }
                results.push(&row)?;
                done += 1;
            }
            let parts = keys.slice(start, done - start).zip(results.finish());
            batches.extend(parts.map(|(keys, results)| keys.zip(results)));
        }
        Ok(batches)
    }
}

/// Returns a batch with the values of `exprs`, which count as scratch memory.
pub(super) fn evaluate(
    exprs: &[Expr],
    rows: &Batch,
    evaluator: &Evaluator<'_>,
) -> SqlResult<Batch> {
    exprs.iter().try_fold(rows.project(0..0), |values, expr| {
        let column = match expr {
            Expr::Slot(slot, _) if let Some(column) = rows.column(*slot) => column.clone(),
            _ => evaluator.eval_batch(expr, rows)?,
        };
        Ok(values.with_column(expr.ty(), column))
    })
}

/// Evaluates a condition for each row.
pub(super) fn test(
    expr: &Expr,
    rows: &Batch,
    evaluator: &Evaluator<'_>,
) -> SqlResult<BooleanArray> {
    let values = evaluator.eval_batch(expr, rows)?;
    values.as_boolean_opt().cloned().ok_or_else(|| SqlError::internal("filter is not a boolean"))
}
