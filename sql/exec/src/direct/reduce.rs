//! The steps of a program that need all their input: ORDER BY, DISTINCT and aggregates.
//!
//! They find equal keys by a stable sort, which needs no allocation for each row.

use std::cmp::Ordering;

use sql_plan::{AggregateCall, Expr, SortKey, node};
use sql_values::memory::heap_bytes;
use sql_values::types::{Datum, SqlType};

use super::frame::{Demand, Frame, Step, Stop};
use super::rows::RowList;
use crate::accumulators::constructor;

/// Each key's type, whether it descends, and whether its NULLs come first.
pub(super) struct Keys(Vec<(SqlType, bool, bool)>);

impl Keys {
    pub(super) fn ordering(keys: &[SortKey]) -> Keys {
        Keys(keys.iter().map(|key| (key.ty(), key.descending, key.nulls_first)).collect())
    }

    pub(super) fn grouping(types: impl IntoIterator<Item = SqlType>) -> Keys {
        Keys(types.into_iter().map(|ty| (ty, false, false)).collect())
    }

    pub(super) fn compare(&self, a: &[Datum], b: &[Datum]) -> Ordering {
        for ((a, b), (ty, descending, nulls_first)) in a.iter().zip(b).zip(&self.0) {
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
    pub(super) fn sort(
        &self,
        positions: &mut [usize],
        values: &RowList,
        frame: &mut Frame<'_>,
    ) -> Step<()> {
        if !self.0.is_empty() {
            frame.spend(positions.len())?;
            positions.sort_by(|a, b| self.compare(values.row(*a), values.row(*b)));
        }
        Ok(())
    }

    /// Returns the first position of each distinct value, in ascending order.
    pub(super) fn distinct(&self, values: &RowList, frame: &mut Frame<'_>) -> Step<Vec<usize>> {
        let mut positions: Vec<usize> = (0..values.len()).collect();
        self.sort(&mut positions, values, frame)?;
        positions.dedup_by(|a, b| self.compare(values.row(*a), values.row(*b)).is_eq());
        positions.sort_unstable();
        Ok(positions)
    }
}

impl Frame<'_> {
    /// Returns input rows that include the first `limit` of a sort.
    pub(super) fn sort_input(&mut self, sort: &node::Sort, limit: usize) -> Step<RowList> {
        let (node::SortMethod::Incremental(count), 1..usize::MAX) = (sort.method, limit) else {
            return self.collect(&sort.input, Demand::All);
        };
        let ordered = &sort.keys[..count];
        let keys = Keys::ordering(ordered);
        let mut all = RowList::default();
        let mut values = RowList::default();
        self.rows(&sort.input, Demand::About(limit + 1), &mut |rows, frame| {
            values.append(frame.project(ordered.iter().map(|key| &key.expr), &rows)?);
            all.append(rows);
            // Only the ties of the last wanted row can still precede it.
            let len = all.len();
            Ok(len <= limit || keys.compare(values.row(limit - 1), values.row(len - 1)).is_eq())
        })?;
        Ok(all)
    }

    /// Returns the groups in the order of their first rows.
    pub(super) fn aggregate(&mut self, node: &node::Aggregate) -> Step<RowList> {
        let rows = self.collect(&node.input, Demand::All)?;
        let mut positions: Vec<usize> = (0..rows.len()).collect();
        let mut groups = Vec::<&[usize]>::new();
        let mut values = None;
        if node.keys.is_empty() {
            groups.push(&positions);
        } else {
            let keys = Keys::grouping(node.keys.iter().map(Expr::ty));
            let values = &*values.insert(self.project(node.keys.iter(), &rows)?);
            keys.sort(&mut positions, values, self)?;
            let is_same =
                |a: &usize, b: &usize| keys.compare(values.row(*a), values.row(*b)).is_eq();
            groups.extend(positions.chunk_by(is_same));
            groups.sort_unstable_by_key(|group| group[0]);
        }
        let mut out = RowList::with_capacity(node.keys.len() + node.aggregates.len(), groups.len());
        self.each(groups.len(), |at, frame| {
            let row = out.begin_row();
            let group = groups[at];
            if let Some(values) = &values {
                row.extend_from_slice(values.row(group[0]));
            }
            frame.each(node.aggregates.len(), |at, frame| {
                frame.call(&node.aggregates[at], &rows, group).map(|value| row.push(value))
            })
        })?;
        Ok(out)
    }

    /// Aggregates the rows at the ascending positions of `group`.
    fn call(&mut self, call: &AggregateCall, rows: &RowList, group: &[usize]) -> Step<Datum> {
        let bytes_left = self.bytes_left;
        let mut args = RowList::with_capacity(call.args.len(), group.len());
        let mut keys = RowList::with_capacity(call.order.len(), group.len());
        self.each(group.len(), |at, frame| {
            let row = rows.row(group[at]);
            if call.filter.as_ref().map_or(Ok(true), |filter| frame.holds(filter, row))? {
                frame.push(call.args.iter(), row, &mut args)?;
                frame.push(call.order.iter().map(|key| &key.expr), row, &mut keys)?;
            }
            Ok(())
        })?;
        if call.distinct || !call.order.is_empty() {
            let mut positions = match call.distinct {
                true => Keys::grouping(call.args.iter().map(Expr::ty)).distinct(&args, self)?,
                false => (0..args.len()).collect(),
            };
            Keys::ordering(&call.order).sort(&mut positions, &keys, self)?;
            args = args.pick(&positions);
        }
        let eval = &self.context()?.eval;
        let mut state = constructor(&call.function)?();
        for args in args.iter().filter(|it| !call.function.strict || !it.iter().any(Datum::is_null))
        {
            state.add(eval, args).map_err(Stop::of_call)?;
            // One large parameter can be collected once for every row.
            if state.held() > self.bytes_left {
                return Err(Stop::Many);
            }
        }
        let value = state.finish(eval).map_err(Stop::of_call)?;
        self.bytes_left = bytes_left;
        self.charge(size_of::<Datum>() + heap_bytes(&value))?;
        Ok(value)
    }
}
