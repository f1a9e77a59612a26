//! Joins one batch of probe rows with a table.

use std::collections::VecDeque;

use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult};

use super::sides::{Alone, Sides};
use super::table::Table;
use crate::batch::{Batch, FULL_BYTES, MAX_ROWS, NONE};
use crate::context::Run;
use crate::op::join_output::{before_failure, holds_until};
use crate::spill::pace;

/// A batch of probe rows, and how far it was joined.
pub(super) struct Probe {
    pub(super) batch: Batch,
    /// In a partitioned join, the row numbers, which are appended to the output.
    pub(super) numbers: Option<Batch>,
    /// Which rows have found a match, in this table or an earlier one.
    pub(super) found: Vec<bool>,
    /// False if the rows will be joined with another table, so that none is known to be unmatched.
    pub(super) is_last: bool,
    widths: Vec<u32>,
    /// The next build row to try for each row, or [`NONE`].
    candidates: Vec<u32>,
    row: usize,
    /// The error of the pair that follows the last output.
    failure: Option<SqlError>,
}

/// Candidate row pairs. In outer joins, a build row of [`NONE`] marks the end of a probe row's
/// pairs.
#[derive(Default)]
struct Pairs {
    probe: Vec<u32>,
    build: Vec<u32>,
    bytes: usize,
}

impl Pairs {
    fn len(&self) -> usize {
        self.probe.len()
    }

    fn is_full(&self) -> bool {
        self.len() >= MAX_ROWS || self.bytes >= FULL_BYTES
    }
}

impl Probe {
    pub(super) async fn new(
        batch: Batch,
        table: &mut Table,
        sides: &Sides<'_>,
        run: &mut Run<'_>,
    ) -> SqlResult<Probe> {
        let candidates = table.candidates(&batch, sides, run).await?;
        let found = vec![false; batch.len()];
        let widths = batch.widths();
        Ok(Probe {
            batch,
            numbers: None,
            found,
            is_last: true,
            widths,
            candidates,
            row: 0,
            failure: None,
        })
    }

    /// Returns the next output rows, or `None` when the batch is done.
    pub(super) async fn next(
        &mut self,
        table: &mut Table,
        sides: &Sides<'_>,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        while self.failure.is_none() && self.row < self.batch.len() {
            if sides.emits_pairs {
                if let Some(batch) = self.join_pairs(table, sides, run).await? {
                    return Ok(Some(batch));
                }
            } else if sides.probe_alone == Alone::Never {
                Box::pin(self.match_build_rows(table, sides, run)).await?;
            } else {
                Box::pin(self.match_probe_rows(table, sides, run)).await?;
                let rows = self.numbers.take().into_iter().fold(self.batch.clone(), Batch::zip);
                return rows.retain(|row| self.is_last && sides.probe_alone.emits(self.found[row]));
            }
        }
        self.failure.take().map_or(Ok(None), Err)
    }

    /// Pairs a row with its candidate, and advances the candidate.
    #[inline(always)]
    fn pair(&mut self, row: usize, table: &Table, pairs: &mut Pairs) {
        let build = self.candidates[row];
        pairs.probe.push(row as u32);
        pairs.build.push(build);
        pairs.bytes += self.widths[row] as usize;
        if build != NONE {
            pairs.bytes += table.widths[build as usize] as usize;
            self.candidates[row] = table.next[build as usize];
        }
    }

    /// Builds the joined rows. Returns `None` if there are no pairs.
    async fn gather(
        &self,
        pairs: &Pairs,
        table: &Table,
        sides: &Sides<'_>,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        pace(pairs.len(), &run.ctx.eval).await?;
        if pairs.len() == 0 {
            return Ok(None);
        }
        let probe = self.batch.take(&pairs.probe, &run.shared.pool)?;
        Ok(Some(sides.combine(probe, table.rows.take(&pairs.build, &run.shared.pool)?)))
    }

    /// Joins the next batch of pairs for an inner or outer join. Returns `None` if it yields no
    /// rows.
    async fn join_pairs(
        &mut self,
        table: &mut Table,
        sides: &Sides<'_>,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let is_outer = self.is_last && sides.probe_alone == Alone::Unmatched;
        let most = if run.shared.pace.evaluates_singly(sides.condition) { 1 } else { MAX_ROWS };
        let mut pairs = Pairs::default();
        while pairs.len() < most && !pairs.is_full() && self.row < self.batch.len() {
            if self.candidates[self.row] != NONE {
                self.pair(self.row, table, &mut pairs);
                self.found[self.row] |= sides.condition.is_none();
                continue;
            }
            if is_outer && !self.found[self.row] {
                self.pair(self.row, table, &mut pairs);
            }
            self.row += 1;
        }
        let Some(mut batch) = self.gather(&pairs, table, sides, run).await? else {
            return Ok(None);
        };
        let mut results = Vec::new().into_iter();
        let mut end = pairs.len();
        if let Some(condition) = sides.condition
            && let Some(real) = batch.clone().retain(|at| pairs.build[at] != NONE)?
        {
            results =
                holds_until(condition, &real, Some(&mut self.failure), run).await?.into_iter();
            end = before_failure(pairs.build.iter().copied(), results.len());
        }
        if let Some(numbers) = &self.numbers {
            batch = batch.zip(numbers.take(&pairs.probe, &run.shared.pool)?);
        }
        let marks_build = sides.build_alone != Alone::Never;
        if sides.condition.is_none() && !marks_build {
            return Ok(Some(batch));
        }
        batch.retain(|at| {
            let found = &mut self.found[pairs.probe[at] as usize];
            if at >= end || pairs.build[at] == NONE {
                return at < end && !*found;
            }
            let holds = results.next().unwrap_or(true);
            *found |= holds;
            if holds && marks_build {
                table.matched[pairs.build[at] as usize] = true;
            }
            holds
        })
    }

    /// Marks the build rows that the next batch of pairs matches.
    async fn match_build_rows(
        &mut self,
        table: &mut Table,
        sides: &Sides<'_>,
        run: &mut Run<'_>,
    ) -> SqlResult<()> {
        let mut pairs = Pairs::default();
        while !pairs.is_full() && self.row < self.batch.len() {
            self.candidates[self.row] = table.skip_matched(self.candidates[self.row]);
            match self.candidates[self.row] {
                NONE => self.row += 1,
                build if sides.condition.is_none() => table.matched[build as usize] = true,
                _ => self.pair(self.row, table, &mut pairs),
            }
        }
        match sides.condition.zip(self.gather(&pairs, table, sides, run).await?) {
            Some((test, batch)) => mark(test, &batch, &pairs.build, &mut table.matched, run).await,
            None => Ok(()),
        }
    }

    /// Marks all probe rows that have a match (JOIN-3).
    async fn match_probe_rows(
        &mut self,
        table: &Table,
        sides: &Sides<'_>,
        run: &mut Run<'_>,
    ) -> SqlResult<()> {
        self.row = self.batch.len();
        let is_open =
            |probe: &Probe, row: usize| !probe.found[row] && probe.candidates[row] != NONE;
        let mut waiting: VecDeque<usize> =
            (0..self.row).filter(|row| is_open(self, *row)).collect();
        let Some(condition) = sides.condition else {
            waiting.into_iter().for_each(|row| self.found[row] = true);
            return Ok(());
        };
        let mut quota = 1;
        while !waiting.is_empty() {
            let mut pairs = Pairs::default();
            let mut tried = Vec::new();
            while !pairs.is_full()
                && let Some(row) = waiting.pop_front()
            {
                let end = pairs.len() + quota;
                while pairs.len() < end && !pairs.is_full() && self.candidates[row] != NONE {
                    self.pair(row, table, &mut pairs);
                }
                tried.push(row);
            }
            if let Some(batch) = self.gather(&pairs, table, sides, run).await? {
                mark(condition, &batch, &pairs.probe, &mut self.found, run).await?;
            }
            waiting.extend(tried.into_iter().filter(|row| is_open(self, *row)));
            if !run.shared.pace.evaluates_singly([condition]) {
                quota = (quota * 2).min(MAX_ROWS);
            }
        }
        Ok(())
    }
}

/// Marks in `found` the rows of the pairs that satisfy the condition.
async fn mark(
    condition: &Expr,
    pairs: &Batch,
    rows: &[u32],
    found: &mut [bool],
    run: &mut Run<'_>,
) -> SqlResult<()> {
    match holds_until(condition, pairs, None, run).await {
        Ok(holds) => rows.iter().zip(holds).for_each(|(row, holds)| found[*row as usize] |= holds),
        Err(error) if condition.has_effects() => return Err(error),
        // The error may come from a pair after a row's first match, so retry pair by pair.
        Err(_) => {
            for (at, row) in rows.iter().enumerate() {
                if !found[*row as usize] {
                    found[*row as usize] = run.holds(condition, &pairs.row(at)?).await?;
                }
            }
        }
    }
    Ok(())
}
