//! Lookup join: an Apply over an index scan that reads for many outer rows in each request.
//!
//! The rows and their order are those of the row-by-row Apply. Groups of outer rows start small and
//! grow, so that a LIMIT above causes few needless reads. Memory does not depend on the number of
//! matches.

use sql_plan::{Expr, JoinKind, node};
use sql_rows::of_table;
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::rows::Rows;

use super::Op;
use super::join_output::{JoinOutput, holds_until};
use crate::batch::{Batch, MAX_ROWS};
use crate::context::Run;
use crate::eval::is_deferrable;
use crate::read::{self, EntryDecoder, FIRST_LOOKUPS, LookupQueue, ReadMode};

/// The entries that a semi or anti join first tries for each row, if a condition may reject them.
const FIRST_CANDIDATES: usize = 8;

/// A lookup join that is being run.
pub(crate) struct LookupJoin {
    input: Op,
    /// Outer rows that are in no group yet.
    waiting: Option<Batch>,
    /// The current group of outer rows.
    output: Option<JoinOutput>,
    inner: InnerRows,
    /// The size of the current group until its first read, for EXPLAIN ANALYZE.
    new_lookups: usize,
}

/// The reads for a group of outer rows.
struct InnerRows {
    needs_one_match: bool,
    queue: LookupQueue,
    decoder: EntryDecoder,
    /// The number of entries whose rows are fetched at once.
    fetch: usize,
    /// Fetched rows, and the outer row of each.
    rows: Rows,
    owners: Vec<u32>,
}

impl LookupJoin {
    pub(super) fn open(node: &node::Apply, scan: &node::Scan) -> Self {
        let needs_one_match = matches!(node.kind, JoinKind::Semi | JoinKind::Anti);
        let inner = InnerRows {
            needs_one_match,
            queue: LookupQueue::new(scan, !needs_one_match),
            decoder: EntryDecoder::new(scan),
            fetch: 2 * FIRST_LOOKUPS,
            rows: Rows::default(),
            owners: Vec::new(),
        };
        LookupJoin {
            input: Op::open(&node.input),
            waiting: None,
            output: None,
            inner,
            new_lookups: 0,
        }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Apply,
        scan: &node::Scan,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        loop {
            run.step().await?;
            let batch = match &mut self.output {
                Some(output) if output.has_pairs() => {
                    output.next(node.condition.as_ref(), run).await?
                }
                Some(output) if !output.is_complete() => {
                    let measurement = run.begin_measuring();
                    let read = self.inner.read(scan, output, run).await;
                    let rows = read.map_err(|error| of_table(error, &scan.table.name))?;
                    let loops = std::mem::take(&mut self.new_lookups);
                    run.end_measuring(measurement, &node.inner, loops, rows);
                    continue;
                }
                Some(_) => JoinOutput::finish(&mut self.output)?,
                None => {
                    if self.waiting.is_none() {
                        self.waiting = self.input.next(&node.input, run).await?;
                    }
                    let Some(outer) = self.waiting.take() else { return Ok(None) };
                    self.start_group(outer, node, scan, run).await?;
                    continue;
                }
            };
            if batch.is_some() {
                return Ok(batch);
            }
        }
    }

    /// Queues the lookups for the first rows of `outer`.
    async fn start_group(
        &mut self,
        outer: Batch,
        node: &node::Apply,
        scan: &node::Scan,
        run: &mut Run<'_>,
    ) -> SqlResult<()> {
        let mut slots = Vec::new();
        for expr in scan.spans.iter().flat_map(|span| span.exprs()) {
            expr.look(&mut |part, _| {
                if let Expr::Outer { level: 0, slot, .. } = part {
                    slots.push(*slot);
                }
            });
        }
        let queue = &mut self.inner.queue;
        if self.inner.needs_one_match {
            let may_reject = scan.filter.is_some() || node.condition.is_some();
            queue.set_entries_per_span(if may_reject { FIRST_CANDIDATES } else { 1 });
        }
        let index = read::index_of(scan)?;
        let scratch = run.shared.pool.scratch();
        let mut row = vec![Datum::Null; outer.types().len()];
        let mut count = 0;
        while count < outer.len() && !queue.is_full() {
            for slot in &slots {
                row[*slot] = outer.datum(*slot, count)?;
            }
            run.outer.push(row);
            let keys = read::keys(scan, index, run).await;
            row = run.outer.pop().unwrap_or_default();
            run.shared.pool.set_scratch(scratch);
            let exprs = scan.spans.iter().flat_map(|span| span.exprs());
            if count > 0 && keys.as_ref().is_err_and(|error| is_deferrable(error, exprs)) {
                // This row begins the next group, which then raises the error.
                break;
            }
            queue.extend(count as u32, keys?);
            count += 1;
        }
        run.ctx.eval.interrupt.spend(count as u32)?;
        self.new_lookups = count;
        run.ctx.changes.count_reads(scan, count, 0);
        self.waiting = outer.slice(count, outer.len());
        self.output = outer.slice(0, count).map(|group| JoinOutput::new(node.kind, group));
        Ok(())
    }
}

impl InnerRows {
    /// Gives `output` its next candidate pairs, or completes it. Returns the number of pairs.
    async fn read(
        &mut self,
        scan: &node::Scan,
        output: &mut JoinOutput,
        run: &mut Run<'_>,
    ) -> SqlResult<usize> {
        if self.rows.is_empty() {
            if self.needs_one_match {
                self.queue.cancel(output.found());
            }
            let Some((entries, owners)) = self.queue.next(self.fetch, run).await? else {
                return output.complete(&scan.types(), run).map(|()| 0);
            };
            self.rows = self.decoder.fetch(scan, entries, ReadMode::Plain, run).await?;
            self.fetch = read::next_count(self.fetch, &self.rows, MAX_ROWS);
            self.owners = owners;
        }
        let Some(batch) = self.decoder.batch(scan, &mut self.rows, run).await? else {
            return Ok(0);
        };
        run.ctx.changes.count_reads(scan, 0, batch.len());
        let mut failure = None;
        // The planner gives the scan of a semi or anti join no filter that can fail.
        let place = (!self.needs_one_match).then_some(&mut failure);
        let passes = match &scan.filter {
            Some(filter) => holds_until(filter, &batch, place, run).await?,
            None => vec![true; batch.len()],
        };
        let pairs = self.owners.drain(..passes.len()).zip(0..);
        output.add(batch, pairs.filter(|(_, row)| passes[*row as usize]));
        if let Some(error) = failure {
            output.fail(self.owners[0], of_table(error, &scan.table.name));
        }
        Ok(passes.iter().filter(|passes| **passes).count())
    }
}
