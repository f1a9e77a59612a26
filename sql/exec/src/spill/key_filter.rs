//! Filters rows by how often their keys have occurred: DISTINCT, INTERSECT and EXCEPT.
//!
//! A full hash table takes no more keys. Rows with other keys go to partitions, which are filtered
//! in the same way after the input ends.

use std::ops::Range;

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use sql_catalog::function::EvalContext;
use sql_values::error::SqlResult;
use sql_values::memory::{Pool, Reservation};
use sql_values::types::SqlType;

use super::partitions::{Partition, Partitions, RowNumbers};
use super::sorter::Sorter;
use super::{Threshold, pace};
use crate::batch::{Batch, NONE};
use crate::key_index::KeyIndex;

/// A set operation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rule {
    /// EXCEPT instead of INTERSECT.
    pub(crate) except: bool,
    pub(crate) all: bool,
}

impl Rule {
    /// DISTINCT is EXCEPT without right rows.
    pub(crate) const DISTINCT: Rule = Rule { except: true, all: false };

    /// Decides on a left row, and updates the number of right rows that remain for its key.
    fn keeps(self, count: &mut u64) -> bool {
        let keeps = (*count > 0) != self.except;
        *count = if self.all { count.saturating_sub(1) } else { self.except.into() };
        keeps
    }
}

/// Takes all right rows, then returns the left rows that its [`Rule`] keeps, in their order.
pub(crate) struct KeyFilter {
    rule: Rule,
    types: Vec<SqlType>,
    key: Range<usize>,
    threshold: Threshold,
    index: KeyIndex,
    /// The most keys that `index` may hold.
    capacity: usize,
    counts: Vec<u64>,
    held: Reservation,
    /// Numbers the left rows after the table is full. Right rows get negative numbers.
    numbers: RowNumbers,
    overflow: Option<Partitions>,
    /// The rows kept since the first row spilled.
    output: Option<Box<Sorter>>,
}

impl KeyFilter {
    /// Filters rows of `types` by the slots in `key`.
    pub(crate) fn new(
        rule: Rule,
        types: Vec<SqlType>,
        key: Range<usize>,
        threshold: Threshold,
        pool: &Pool,
    ) -> SqlResult<KeyFilter> {
        Ok(KeyFilter {
            index: KeyIndex::new(&types[key.clone()], pool)?,
            capacity: threshold.first_capacity(pool),
            counts: Vec::new(),
            held: pool.reserve(),
            numbers: RowNumbers::default(),
            overflow: None,
            output: None,
            rule,
            types,
            key,
            threshold,
        })
    }

    pub(crate) async fn push_right(&mut self, rows: Batch, ctx: &EvalContext<'_>) -> SqlResult<()> {
        let rows = RowNumbers(i64::MIN).append_to(rows.with_types(&self.types)?);
        self.filter(rows, true, 0, ctx).await.map(drop)
    }

    /// Returns the left rows that are known to be next. Others follow from [`KeyFilter::drain`].
    pub(crate) async fn push(
        &mut self,
        rows: Batch,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<Option<Batch>> {
        let mut rows = rows.with_types(&self.types)?;
        if self.capacity < usize::MAX {
            rows = self.numbers.append_to(rows);
        }
        Ok(self.filter(rows, false, 0, ctx).await?.map(|kept| kept.truncate(self.types.len())))
    }

    async fn filter(
        &mut self,
        rows: Batch,
        is_right: bool,
        depth: u64,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<Option<Batch>> {
        pace(rows.len(), ctx).await?;
        let keys = self.index.encode(&rows.project(self.key.clone()), ctx)?;
        let inserts = is_right || self.rule == Rule::DISTINCT;
        let numbers = self.index.number(&keys, if inserts { self.capacity } else { 0 })?;
        self.counts.resize(self.index.len(), 0);
        self.held.set(self.counts.capacity() * size_of::<u64>())?;
        if inserts && self.overflow.is_none() && numbers.contains(&NONE) {
            self.overflow = Some(Partitions::new(rows.types(), depth, ctx.memory));
            if self.output.is_none() {
                self.output = Some(Box::new(Sorter::by_row_number(&self.types, ctx.memory)?));
            }
        }
        if let Some(overflow) = &mut self.overflow {
            let absent = (0..rows.len()).filter(|row| numbers[*row] == NONE);
            overflow.push(&rows, absent.map(|row| (row, keys.hash(row))), ctx.memory)?;
        }
        if self.threshold.is_reached(self.index.bytes() + self.held.bytes(), ctx.memory) {
            self.capacity = 0;
        }
        let kept = rows.retain(|row| match self.counts.get_mut(numbers[row] as usize) {
            Some(count) if is_right => {
                *count += 1;
                false
            }
            Some(count) => self.rule.keeps(count),
            None => self.overflow.is_none() && self.rule.keeps(&mut 0),
        })?;
        match (kept, &mut self.output) {
            (Some(kept), Some(output)) => Box::pin(output.push(kept, ctx)).await.map(|()| None),
            (kept, _) => Ok(kept),
        }
    }

    /// Returns the remaining rows after the input has ended, then `None`.
    pub(crate) async fn drain(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Option<Batch>> {
        if self.overflow.is_some() {
            Box::pin(self.filter_partitions(ctx)).await?;
        }
        let Some(output) = &mut self.output else { return Ok(None) };
        Ok(Box::pin(output.next(ctx)).await?.map(|rows| rows.truncate(self.types.len())))
    }

    async fn filter_partitions(&mut self, ctx: &EvalContext<'_>) -> SqlResult<()> {
        let mut waiting = Vec::new();
        loop {
            if let Some(overflow) = self.overflow.take() {
                waiting.extend(overflow.finish()?);
            }
            self.index = KeyIndex::new(&self.types[self.key.clone()], ctx.memory)?;
            self.counts = Vec::new();
            self.capacity = usize::MAX;
            self.held.clear();
            let Some(Partition { rows, depth }) = waiting.pop() else { return Ok(()) };
            let mut cursor = 0;
            while let Some(batch) = rows.next(&mut cursor)? {
                let numbers = batch.columns()[self.types.len()].as_primitive::<Int64Type>();
                let right = numbers.values().partition_point(|number| *number < 0);
                if let Some(rows) = batch.slice(0, right) {
                    self.filter(rows, true, depth, ctx).await?;
                }
                if let Some(rows) = batch.slice(right, batch.len()) {
                    self.filter(rows, false, depth, ctx).await?;
                }
            }
        }
    }
}
