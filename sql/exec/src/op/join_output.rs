//! Turns the candidate pairs of a lookup or merge join into its rows, for one batch of left rows.

use std::collections::VecDeque;

use arrow_array::BooleanArray;
use arrow_array::cast::AsArray;
use sql_plan::{Expr, JoinKind};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};

use crate::batch::{Batch, BatchBuilder, FULL_BYTES, MAX_ROWS, NONE};
use crate::context::Run;

/// A batch with the size of each row.
struct Side {
    batch: Batch,
    widths: Vec<u32>,
}

impl Side {
    fn new(batch: Batch) -> Side {
        Side { widths: batch.widths(), batch }
    }

    fn width(&self, row: u32) -> usize {
        self.widths.get(row as usize).map_or(0, |width| *width as usize)
    }
}

pub(super) struct JoinOutput {
    kind: JoinKind,
    left: Side,
    /// The rows that the queued pairs refer to.
    right: Option<Side>,
    /// In a left join, a right row of [`NONE`] ends the pairs of a left row.
    pairs: VecDeque<(u32, u32)>,
    /// The number of left rows whose pairs have ended.
    ended: u32,
    is_complete: bool,
    /// Which left rows have a match.
    found: Vec<bool>,
}

impl JoinOutput {
    pub(super) fn new(kind: JoinKind, left: Batch) -> Self {
        let (found, left, pairs) = (vec![false; left.len()], Side::new(left), VecDeque::new());
        JoinOutput { kind, left, right: None, pairs, ended: 0, is_complete: false, found }
    }

    pub(super) fn found(&self) -> &[bool] {
        &self.found
    }

    pub(super) fn has_pairs(&self) -> bool {
        !self.pairs.is_empty()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Queues pairs once the earlier ones are used up. In a left join, left rows must ascend.
    pub(super) fn add(&mut self, right: Batch, pairs: impl IntoIterator<Item = (u32, u32)>) {
        self.right = Some(Side::new(right));
        for pair in pairs {
            self.end_rows_before(pair.0);
            self.pairs.push_back(pair);
        }
    }

    /// Records that no more pairs will be added.
    pub(super) fn complete(&mut self, right: &[SqlType], run: &Run<'_>) -> SqlResult<()> {
        self.is_complete = true;
        self.end_rows_before(self.found.len() as u32);
        if self.right.is_none() && self.has_pairs() {
            let mut nulls = BatchBuilder::new(right, &run.shared.pool);
            nulls.push(&vec![Datum::Null; right.len()])?;
            self.right = nulls.finish().map(Side::new);
        }
        Ok(())
    }

    fn end_rows_before(&mut self, row: u32) {
        if self.kind == JoinKind::Left {
            self.pairs.extend((self.ended..row).map(|row| (row, NONE)));
            self.ended = row;
        }
    }

    /// Uses up to one batch of pairs. Returns the resulting rows of an inner or left join.
    pub(super) async fn next(
        &mut self,
        condition: Option<&Expr>,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let (mut pairs, mut bytes) = (Vec::new(), 0);
        while pairs.len() < MAX_ROWS
            && bytes < FULL_BYTES
            && let Some(pair) = self.pairs.pop_front()
        {
            bytes += self.width(pair);
            pairs.push(pair);
        }
        if let Some(condition) = condition {
            let real: Vec<_> = pairs.iter().copied().filter(|pair| pair.1 != NONE).collect();
            let mut holds = self.test(condition, &real, run).await?.into_iter();
            pairs.retain(|pair| pair.1 == NONE || holds.next() == Some(true));
        }
        pairs.retain(|(left, right)| {
            let found = &mut self.found[*left as usize];
            *found |= *right != NONE;
            *right != NONE || !*found
        });
        if self.needs_one_match() { Ok(None) } else { self.joined(&pairs, run) }
    }

    /// Returns the rows of a semi or anti join, after all pairs are used up.
    pub(super) fn finish(self) -> SqlResult<Option<Batch>> {
        if !self.needs_one_match() {
            return Ok(None);
        }
        let keep = self.found.iter().map(|found| *found == (self.kind == JoinKind::Semi));
        self.left.batch.filter(&BooleanArray::from(keep.collect::<Vec<_>>()))
    }

    fn needs_one_match(&self) -> bool {
        matches!(self.kind, JoinKind::Semi | JoinKind::Anti)
    }

    fn width(&self, (left, right): (u32, u32)) -> usize {
        self.left.width(left) + self.right.as_ref().map_or(0, |side| side.width(right))
    }

    async fn test(
        &mut self,
        condition: &Expr,
        pairs: &[(u32, u32)],
        run: &mut Run<'_>,
    ) -> SqlResult<Vec<bool>> {
        let Some(batch) = self.joined(pairs, run)? else { return Ok(Vec::new()) };
        let tested = holds_for(condition, &batch, run).await;
        if tested.is_ok() || !self.needs_one_match() {
            return tested;
        }
        // The error may come from a pair after a row's first match, so retry pair by pair.
        let mut holds = Vec::with_capacity(pairs.len());
        for (at, (left, _)) in pairs.iter().enumerate() {
            let found = &mut self.found[*left as usize];
            *found = *found || run.holds(condition, &batch.row(at)?).await?;
            holds.push(*found);
        }
        Ok(holds)
    }

    fn joined(&self, pairs: &[(u32, u32)], run: &Run<'_>) -> SqlResult<Option<Batch>> {
        let Some(right) = self.right.as_ref().filter(|_| !pairs.is_empty()) else {
            return Ok(None);
        };
        let (left_rows, right_rows): (Vec<u32>, Vec<u32>) = pairs.iter().copied().unzip();
        let mut columns = self.left.batch.pick(&left_rows)?;
        columns.extend(right.batch.pick(&right_rows)?);
        let types = [self.left.batch.types(), right.batch.types()].concat();
        let bytes = pairs.iter().map(|pair| self.width(*pair)).sum();
        Batch::of_columns(pairs.len(), types, columns, bytes, &run.shared.pool).map(Some)
    }
}

/// Returns whether the condition is true for each row.
pub(super) async fn holds_for(
    condition: &Expr,
    batch: &Batch,
    run: &mut Run<'_>,
) -> SqlResult<Vec<bool>> {
    let scratch = run.shared.pool.scratch();
    let values = run.eval_batch(condition, batch).await;
    run.shared.pool.set_scratch(scratch);
    let values = values?;
    let values = values.as_boolean_opt();
    let values = values.ok_or_else(|| SqlError::internal("condition is not a boolean"))?;
    Ok(values.iter().map(|value| value == Some(true)).collect())
}
