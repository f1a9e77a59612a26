//! The steps of a short query that need all their input: ORDER BY, DISTINCT and aggregates.
//!
//! They find equal keys by a stable sort, which needs no allocation for each row.

use std::cmp::Ordering;

use sql_catalog::function::Accumulator;
use sql_plan::{Expr, SortKey};
use sql_values::memory::heap_bytes;
use sql_values::types::{Datum, SqlType};

use super::frame::{Frame, Step, Stop};
use super::rows::RowList;

/// Expressions by which rows are ordered or told apart.
pub(super) struct Keys {
    exprs: Vec<Expr>,
    /// Each key's type, whether it descends, and whether its NULLs come first.
    orders: Vec<(SqlType, bool, bool)>,
}

impl Keys {
    pub(super) fn ordering(keys: &[SortKey]) -> Keys {
        Keys {
            exprs: keys.iter().map(|key| key.expr.clone()).collect(),
            orders: keys
                .iter()
                .map(|key| (key.expr.ty(), key.descending, key.nulls_first))
                .collect(),
        }
    }

    pub(super) fn grouping(exprs: Vec<Expr>) -> Keys {
        Keys { orders: exprs.iter().map(|expr| (expr.ty(), false, false)).collect(), exprs }
    }

    fn compare(&self, a: &[Datum], b: &[Datum]) -> Ordering {
        for ((a, b), (ty, descending, nulls_first)) in a.iter().zip(b).zip(&self.orders) {
            let (order, is_reversed) = match (a.is_null(), b.is_null()) {
                (false, false) => (ty.compare(a, b), descending),
                (a, b) => (a.cmp(&b), nulls_first),
            };
            if order.is_ne() {
                return if *is_reversed { order.reverse() } else { order };
            }
        }
        Ordering::Equal
    }

    /// Sorts positions in `values`, which are these keys' values.
    fn sort(&self, positions: &mut [usize], values: &RowList, frame: &Frame<'_>) -> Step<()> {
        frame.spend(positions.len() * self.exprs.len())?;
        positions.sort_by(|a, b| self.compare(values.row(*a), values.row(*b)));
        Ok(())
    }

    /// Keeps the first position of each distinct value. The positions must ascend.
    fn dedup(&self, positions: &mut Vec<usize>, values: &RowList, frame: &Frame<'_>) -> Step<()> {
        self.sort(positions, values, frame)?;
        positions.dedup_by(|a, b| self.compare(values.row(*a), values.row(*b)).is_eq());
        positions.sort_unstable();
        Ok(())
    }

    /// Returns the first `limit` rows in the order of the keys.
    pub(super) async fn sorted(
        &self,
        rows: RowList,
        limit: usize,
        frame: &mut Frame<'_>,
    ) -> Step<RowList> {
        let values = frame.project(&self.exprs, &rows).await?;
        let mut positions: Vec<usize> = (0..rows.len()).collect();
        self.sort(&mut positions, &values, frame)?;
        positions.truncate(limit);
        Ok(rows.pick(&positions))
    }

    /// Returns the first row of each key.
    pub(super) async fn distinct(&self, rows: RowList, frame: &mut Frame<'_>) -> Step<RowList> {
        let values = frame.project(&self.exprs, &rows).await?;
        let mut positions: Vec<usize> = (0..rows.len()).collect();
        self.dedup(&mut positions, &values, frame)?;
        Ok(rows.pick(&positions))
    }
}

/// A call of a built-in aggregate, without ORDER BY.
pub(super) struct Call {
    pub(super) make: fn() -> Box<dyn Accumulator>,
    pub(super) is_strict: bool,
    pub(super) args: Keys,
    pub(super) is_distinct: bool,
    pub(super) filter: Option<Expr>,
}

impl Call {
    /// Aggregates the rows at ascending `positions`.
    async fn over(
        &self,
        rows: &RowList,
        positions: &[usize],
        frame: &mut Frame<'_>,
    ) -> Step<Datum> {
        let mut args = RowList::with_capacity(self.args.exprs.len(), positions.len());
        for at in positions {
            frame.step(1).await?;
            if let Some(filter) = &self.filter
                && !frame.holds(filter, rows.row(*at))?
            {
                continue;
            }
            let values = args.begin_row();
            for expr in &self.args.exprs {
                values.push(frame.value(expr, rows.row(*at))?);
            }
        }
        if self.is_distinct {
            let mut positions: Vec<usize> = (0..args.len()).collect();
            self.args.dedup(&mut positions, &args, frame)?;
            args = args.pick(&positions);
        }
        let (eval, mut state) = (&frame.context()?.eval, (self.make)());
        let mut charged = 0;
        for args in args.iter().filter(|args| !self.is_strict || !args.iter().any(Datum::is_null)) {
            state.add(eval, args).map_err(Stop::of_call)?;
            // One large parameter can be collected once for every row.
            let held = state.held().max(charged);
            frame.charge(held - charged)?;
            charged = held;
        }
        let value = state.finish(eval).map_err(Stop::of_call)?;
        frame.charge(size_of::<Datum>() + heap_bytes(&value))?;
        Ok(value)
    }
}

/// GROUP BY without grouping sets.
pub(super) struct Aggregate {
    pub(super) keys: Keys,
    pub(super) calls: Vec<Call>,
}

impl Aggregate {
    /// Returns the groups in the order of their first rows.
    pub(super) async fn run(&self, rows: &RowList, frame: &mut Frame<'_>) -> Step<RowList> {
        let values = frame.project(&self.keys.exprs, rows).await?;
        let mut positions: Vec<usize> = (0..rows.len()).collect();
        let mut groups: Vec<&[usize]> = Vec::new();
        if self.keys.exprs.is_empty() {
            groups.push(&positions);
        } else {
            self.keys.sort(&mut positions, &values, frame)?;
            let is_same =
                |a: &usize, b: &usize| self.keys.compare(values.row(*a), values.row(*b)).is_eq();
            groups.extend(positions.chunk_by(is_same));
            groups.sort_unstable_by_key(|group| group[0]);
        }
        let mut out = RowList::with_capacity(values.width() + self.calls.len(), groups.len());
        for group in groups {
            let row = out.begin_row();
            row.extend_from_slice(group.first().map_or(&[], |at| values.row(*at)));
            for call in &self.calls {
                row.push(call.over(rows, group, frame).await?);
            }
        }
        Ok(out)
    }
}
