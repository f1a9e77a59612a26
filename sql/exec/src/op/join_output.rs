//! Turns the candidate pairs of a lookup or merge join into its rows, for one batch of left rows.

use std::collections::VecDeque;

use arrow_array::BooleanArray;
use arrow_array::cast::AsArray;
use sql_plan::{Expr, JoinKind};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};

use crate::batch::{Batch, BatchBuilder, FULL_BYTES, MAX_ROWS, NONE};
use crate::context::Run;
use crate::eval::is_deferrable;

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
    /// The first left row for which a pair has failed. Its error follows the earlier rows.
    failure: Option<(u32, SqlError)>,
    /// The rows of a semi or anti join have been returned.
    is_finished: bool,
}

impl JoinOutput {
    pub(super) fn new(kind: JoinKind, left: Batch) -> Self {
        let found = vec![false; left.len()];
        let left = Side::new(left);
        let pairs = VecDeque::new();
        JoinOutput {
            kind,
            left,
            right: None,
            pairs,
            ended: 0,
            is_complete: false,
            found,
            failure: None,
            is_finished: false,
        }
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

    /// Ends the pairs of an inner or left join with the error of a left row's next candidate.
    pub(super) fn fail(&mut self, row: u32, error: SqlError) {
        debug_assert!(!self.needs_one_match(), "the row may have a match among the queued pairs");
        self.end_rows_before(row);
        self.failure = Some((row, error));
        self.is_complete = true;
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
        let mut pairs = Vec::new();
        let mut bytes = 0;
        while pairs.len() < MAX_ROWS
            && bytes < FULL_BYTES
            && let Some(pair) = self.pairs.pop_front()
        {
            bytes += self.width(pair);
            pairs.push(pair);
        }
        if let Some(condition) = condition {
            let real: Vec<_> = pairs.iter().copied().filter(|pair| pair.1 != NONE).collect();
            let holds = self.test(condition, &real, run).await?;
            pairs.truncate(before_failure(pairs.iter().map(|pair| pair.1), holds.len()));
            let mut holds = holds.into_iter();
            pairs.retain(|pair| pair.1 == NONE || holds.next() == Some(true));
        }
        pairs.retain(|(left, right)| {
            let found = &mut self.found[*left as usize];
            *found |= *right != NONE;
            *right != NONE || !*found
        });
        if self.needs_one_match() { Ok(None) } else { self.joined(&pairs, run) }
    }

    /// Call this after all pairs are used up, until it has removed the `output`. Returns the rows of a
    /// semi or anti join, and then the condition's error.
    pub(super) fn finish(output: &mut Option<Self>) -> SqlResult<Option<Batch>> {
        let mut rows = None;
        if let Some(own) = output.as_mut().filter(|it| it.needs_one_match() && !it.is_finished) {
            let end = own.failed_row();
            let is_semi = own.kind == JoinKind::Semi;
            let keep = own.found.iter().zip(0..).map(|(found, row)| row < end && *found == is_semi);
            rows = own.left.batch.clone().filter(&BooleanArray::from(keep.collect::<Vec<_>>()))?;
            own.is_finished = true;
            if rows.is_some() && own.failure.is_some() {
                return Ok(rows);
            }
        }
        output.take().and_then(|own| own.failure).map_or(Ok(rows), |(_, error)| Err(error))
    }

    fn failed_row(&self) -> u32 {
        self.failure.as_ref().map_or(NONE, |(row, _)| *row)
    }

    fn needs_one_match(&self) -> bool {
        matches!(self.kind, JoinKind::Semi | JoinKind::Anti)
    }

    fn width(&self, (left, right): (u32, u32)) -> usize {
        self.left.width(left) + self.right.as_ref().map_or(0, |side| side.width(right))
    }

    /// Returns whether the condition holds for each pair. An inner or left join ends at a failure.
    async fn test(
        &mut self,
        condition: &Expr,
        pairs: &[(u32, u32)],
        run: &mut Run<'_>,
    ) -> SqlResult<Vec<bool>> {
        let Some(batch) = self.joined(pairs, run)? else { return Ok(Vec::new()) };
        if !self.needs_one_match() {
            let mut failure = None;
            let holds = holds_until(condition, &batch, Some(&mut failure), run).await?;
            if let Some(error) = failure {
                self.failure = Some((pairs[holds.len()].0, error));
                self.pairs.clear();
                self.is_complete = true;
            }
            return Ok(holds);
        }
        if let Ok(holds) = holds_until(condition, &batch, None, run).await {
            return Ok(holds);
        }
        // The error may come from a pair after a row's first match, so retry pair by pair.
        let mut holds = Vec::with_capacity(pairs.len());
        for (at, (left, _)) in pairs.iter().enumerate() {
            let row = *left as usize;
            if !self.found[row] && *left < self.failed_row() {
                match run.holds(condition, &batch.row(at)?).await {
                    Ok(holds) => self.found[row] = holds,
                    Err(error) if is_deferrable(&error, [condition]) => {
                        self.failure = Some((*left, error));
                    }
                    Err(error) => return Err(error),
                }
            }
            holds.push(self.found[row]);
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

/// Returns how many pairs precede the one whose test has failed, given their right rows and the number
/// of completed tests. A right row of [`NONE`] needs no test.
pub(super) fn before_failure(right: impl Iterator<Item = u32>, mut tested: usize) -> usize {
    let is_done = |row: &u32| {
        let rest = tested.checked_sub(usize::from(*row != NONE));
        rest.map(|rest| tested = rest).is_some()
    };
    right.take_while(is_done).count()
}

/// Returns whether the condition is true for each row. Given a place for a `failure`, stops at a row
/// whose error is [deferrable](is_deferrable), and stores that error.
pub(super) async fn holds_until(
    condition: &Expr,
    batch: &Batch,
    mut failure: Option<&mut Option<SqlError>>,
    run: &mut Run<'_>,
) -> SqlResult<Vec<bool>> {
    let scratch = run.shared.pool.scratch();
    let values = run.eval_rows(condition, batch, failure.as_deref_mut()).await;
    run.shared.pool.set_scratch(scratch);
    let values = match (values, failure) {
        // An outer join may have rows even before its first pair.
        (Err(error), Some(failure)) if is_deferrable(&error, [condition]) => {
            *failure = Some(error);
            return Ok(Vec::new());
        }
        (values, _) => values?,
    };
    let values = values.as_boolean_opt();
    let values = values.ok_or_else(|| SqlError::internal("condition is not a boolean"))?;
    Ok(values.iter().map(|value| value == Some(true)).collect())
}
