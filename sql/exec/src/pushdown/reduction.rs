//! Top-N and DISTINCT at the replica.
//!
//! A task drops only rows that the gateway's operator would drop because of other rows of the same
//! task, and keeps the rest in key order. That operator still runs, so a scan may ignore a reduction.

use arrow_schema::SortOptions;
use sql_catalog::function::Registry;
use sql_plan::{Expr, SortKey};
use sql_values::error::SqlResult;
use sql_values::memory::Pool;

use super::expr::WireExpr;
use super::partial::evaluate;
use super::program::{WireKey, WireReduction};
use crate::batch::{Batch, MAX_ROWS, RowBuffer};
use crate::eval::Evaluator;
use crate::key_encoder::KeyEncoder;
use crate::key_index::KeyIndex;

/// Describes the rows that a consumer needs.
#[derive(Clone)]
pub(crate) struct Reduction {
    keys: Vec<Expr>,
    /// The direction of each key.
    order: Vec<SortOptions>,
    /// The number of leading rows, or zero for the first row of each key.
    limit: usize,
}

impl Reduction {
    /// Keeps the leading rows of a stable sort. Returns `None` if they exceed one batch, or if
    /// the database's collation orders them.
    pub(crate) fn top(keys: &[SortKey], limit: usize) -> Option<Self> {
        let options = |key: &SortKey| SortOptions {
            descending: key.descending,
            nulls_first: key.nulls_first,
        };
        let is_plain = keys.iter().all(|key| key.ty() == key.expr.ty());
        (is_plain && (1..=MAX_ROWS).contains(&limit)).then(|| Reduction {
            keys: keys.iter().map(|key| key.expr.clone()).collect(),
            order: keys.iter().map(options).collect(),
            limit,
        })
    }

    /// Keeps the first row of each key.
    pub(crate) fn distinct(keys: Vec<Expr>) -> Self {
        Reduction { order: vec![SortOptions::default(); keys.len()], keys, limit: 0 }
    }

    /// Restates the keys over a projection's input. Returns `None` if the projection computes
    /// something, because it could fail for a dropped row.
    pub(crate) fn below(mut self, exprs: &[Expr]) -> Option<Self> {
        if !exprs.iter().all(|expr| matches!(expr, Expr::Slot(..) | Expr::Const(..))) {
            return None;
        }
        for key in &mut self.keys {
            key.map_slots(&mut |slot, ty| match &exprs[slot] {
                Expr::Slot(slot, _) => Expr::Slot(*slot, ty),
                constant => constant.clone(),
            });
        }
        Some(self)
    }

    /// Returns `None` if a key must be evaluated at the gateway.
    pub(super) fn wire(&self, evaluator: &Evaluator<'_>) -> Option<WireReduction> {
        let key = |(key, order): (&Expr, &SortOptions)| {
            let expr = WireExpr::of(key, evaluator)?;
            Some(WireKey { expr, descending: order.descending, nulls_first: order.nulls_first })
        };
        let keys: Vec<WireKey> =
            self.keys.iter().zip(&self.order).map(key).collect::<Option<_>>()?;
        (!keys.is_empty()).then_some(WireReduction { keys, limit: self.limit as u32 })
    }

    pub(super) fn resolve(wire: &WireReduction, functions: &Registry) -> Option<Self> {
        let options = |key: &WireKey| SortOptions {
            descending: key.descending,
            nulls_first: key.nulls_first,
        };
        let keys = wire.keys.iter().map(|key| key.expr.resolve(functions));
        let keys: Vec<Expr> = keys.collect::<Option<_>>()?;
        let order = wire.keys.iter().map(options).collect();
        let limit = wire.limit as usize;
        (!keys.is_empty() && limit <= MAX_ROWS).then_some(Reduction { keys, order, limit })
    }
}

/// Applies a reduction to the rows of one task.
pub(super) struct Reducer<'a> {
    reduction: &'a Reduction,
    state: State,
}

enum State {
    /// The leading rows so far, in input order, each followed by its keys.
    Top(KeyEncoder, Option<Batch>),
    Distinct(KeyIndex),
}

impl<'a> Reducer<'a> {
    pub(super) fn new(reduction: &'a Reduction, pool: &Pool) -> SqlResult<Self> {
        let types = reduction.keys.iter().map(Expr::ty);
        let state = if reduction.limit == 0 {
            State::Distinct(KeyIndex::new(&types.collect::<Vec<_>>(), pool)?)
        } else {
            let fields: Vec<_> = types.zip(reduction.order.iter().copied()).collect();
            State::Top(KeyEncoder::for_order(&fields)?, None)
        };
        Ok(Reducer { reduction, state })
    }

    /// Returns the rows that are already certain to be part of the output.
    pub(super) fn add(
        &mut self,
        rows: Batch,
        evaluator: &Evaluator<'_>,
    ) -> SqlResult<Option<Batch>> {
        let ctx = &evaluator.ctx.eval;
        let limit = self.reduction.limit;
        let keys = evaluate(&self.reduction.keys, &rows, evaluator)?;
        match &mut self.state {
            State::Distinct(index) => {
                let mut next = index.len() as u32;
                let encoded = index.encode(&keys, ctx)?;
                let numbers = index.number(&encoded, usize::MAX)?;
                rows.retain(|row| {
                    let is_first = numbers[row] == next;
                    next += u32::from(is_first);
                    is_first
                })
            }
            State::Top(encoder, best) => {
                let width = rows.types().len();
                let rows = rows.zip(keys);
                let mut all = RowBuffer::new(rows.types(), ctx.memory);
                for batch in best.take().into_iter().chain([rows]) {
                    all.push(batch)?;
                }
                let all = all.finish()?;
                let mut kept: Vec<u32> = (0..all.len() as u32).collect();
                if kept.len() > limit {
                    let keys = encoder.encode(&all.columns()[width..], ctx)?;
                    // The position breaks ties, as in the gateway's stable sort.
                    kept.select_nth_unstable_by_key(limit, |row| (keys.row(*row as usize), *row));
                    kept.truncate(limit);
                    kept.sort_unstable();
                }
                *best = Some(all.take(&kept, ctx.memory)?);
                Ok(None)
            }
        }
    }

    /// Returns the rows that were held back.
    pub(super) fn finish(self) -> Option<Batch> {
        let State::Top(_, Some(best)) = self.state else { return None };
        let width = best.types().len() - self.reduction.keys.len();
        Some(best.truncate(width))
    }
}
