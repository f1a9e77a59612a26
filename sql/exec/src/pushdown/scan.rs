//! Decides when a scan is pushed down, and receives its results.
//!
//! A scan begins with ordinary pages, so a short one neither builds a program nor reads a whole
//! chunk. It returns to ordinary pages wherever the stream stops, for longer each time that pushing
//! down achieves nothing.
//!
//! A scan of a distributed table has a span in each slot. It starts the streams of the next ones early, so
//! that their nodes work at once.
//!
//! A locking scan pushes down only the search for its rows. It then reads and locks them by their keys,
//! which pays only while few rows match.

use std::collections::VecDeque;

use bytes::Bytes;
use sql_plan::{Expr, node};
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::Reservation;
use txn::db::ScanStream;

use super::compile::{Compiled, Omissions, compile};
use super::output::Batches;
use super::reduction::Reduction;
use super::split::SplitAggregate;
use super::stages::WireStage;
use crate::batch::Batch;
use crate::context::Run;
use crate::eval::Evaluator;
use crate::spans::{Keys, index_of};

/// The chunk size under `scan_pushdown = always`, which tests with small tables use.
const TINY_CHUNK_ROWS: u32 = 5;
/// A scan without a limit is pushed down after this fraction of a chunk.
const SHORT_SCAN_DIVISOR: u32 = 10;
/// A stream reads ahead once its consumer has taken this many outputs.
const READ_AHEAD_AFTER: usize = 2;
/// The number of later spans whose streams run. Each buffers as much as one range that is read ahead.
const SPANS_AHEAD: usize = 16;

/// A locking scan reads ordinary pages if more than one of this many rows matches.
const SPARSE_ROWS: usize = 8;

/// What the scan operator does next.
pub(crate) enum Step {
    /// Return rows that have passed the filter.
    Rows(Batch),
    /// Ask again.
    Continue,
    /// Read an ordinary page.
    Page,
}

/// The pushdown state of one execution of a scan.
pub(crate) struct PushedScan {
    chunk_rows: u32,
    /// The rows that ordinary pages must read before the next attempt.
    wait_rows: usize,
    /// The value of `wait_rows` after the last attempt.
    backoff: usize,
    omissions: Omissions,
    reduction: Option<Reduction>,
    compiled: Option<Compiled>,
    stream: Option<Box<Stream>>,
    /// The streams of the following spans, and their memory.
    ahead: VecDeque<ScanStream>,
    held_ahead: Option<Reservation>,
    /// Received rows.
    rows: VecDeque<Batch>,
    /// Received partial aggregates.
    partials: Vec<Batch>,
}

struct Stream {
    results: ScanStream,
    outputs: usize,
    /// Memory for reading ahead.
    held: Reservation,
}

impl PushedScan {
    /// Returns `None` if the scan only reads ordinary pages. A locking scan must be one that
    /// [`Self::can_find_keys`] accepts.
    pub(crate) fn new(
        scan: &node::Scan,
        keys: &[Keys],
        omissions: &Omissions,
        reduction: Option<Reduction>,
        run: &Run<'_>,
    ) -> Option<PushedScan> {
        let has_spans = |keys: &Keys| match keys {
            Keys::Point(_) => false,
            Keys::Span(..) => true,
            Keys::Buckets(..) => scan.is_unordered,
        };
        let is_possible = keys.iter().any(has_spans)
            && !scan.reverse
            && !run.shared.pace.has_effects()
            && (scan.table.holds_rows(scan.table.index(scan.index)?) || scan.is_index_only());
        if !is_possible {
            return None;
        }
        let rows = run.txn.gateway().config().memory.chunk_rows;
        let (chunk_rows, wait_rows) = match &*run.ctx.eval.session.setting("scan_pushdown")? {
            "always" => (TINY_CHUNK_ROWS, 0),
            "on" if scan.limit.is_some() => (rows, rows),
            "on" => (rows, rows / SHORT_SCAN_DIVISOR),
            _ => return None,
        };
        Some(PushedScan {
            chunk_rows,
            wait_rows: wait_rows as usize,
            backoff: 0,
            omissions: omissions.clone(),
            reduction,
            compiled: None,
            stream: None,
            ahead: VecDeque::new(),
            held_ahead: None,
            rows: VecDeque::new(),
            partials: Vec::new(),
        })
    }

    /// True if the rows that [`Self::find_keys`] receives show their keys, and may be tested twice.
    pub(crate) fn can_find_keys(scan: &node::Scan) -> bool {
        scan.filter.as_ref().is_some_and(Expr::is_pure)
            && scan.table.primary().is_some_and(|primary| {
                primary.id == scan.index
                    && primary.key.iter().all(|(id, _)| scan.columns.contains(id))
            })
    }

    /// Counts the rows of a locking scan's ordinary page, of which `matched` satisfy its filter.
    pub(crate) fn note_matches(&mut self, rows: usize, matched: usize) {
        if matched * SPARSE_ROWS <= rows {
            self.note_page(rows);
        }
    }

    /// Like [`Self::step`], for a locking scan. Returns the primary keys of a chunk's matching rows,
    /// or `None` if the scan must read an ordinary page.
    pub(crate) async fn find_keys(
        &mut self,
        scan: &node::Scan,
        keys: &mut Vec<Keys>,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Vec<Bytes>>> {
        let index = index_of(scan)?;
        let slot = |(id, _): &(_, bool)| scan.columns.iter().position(|column| column == id);
        let slots: Vec<usize> = index.key.iter().filter_map(slot).collect();
        let mut found = Vec::new();
        loop {
            let mut failure = None;
            let step = self.step(scan, keys, u64::MAX, &mut failure, run).await?;
            failure.map_or(Ok(()), Err)?;
            match step {
                Step::Rows(batch) => {
                    for at in 0..batch.len() {
                        let values = slots.iter().map(|slot| batch.datum(*slot, at));
                        let values = values.collect::<SqlResult<Vec<_>>>()?;
                        found.push(row::point_key(&scan.table, index, &values)?);
                    }
                }
                Step::Continue => {}
                Step::Page => {
                    debug_assert!(found.is_empty(), "a page follows only when no rows wait");
                    return Ok(None);
                }
            }
            if self.rows.is_empty() {
                break;
            }
        }
        if found.len() > (self.chunk_rows as usize / SPARSE_ROWS).max(TINY_CHUNK_ROWS as usize) {
            self.stream = None;
            self.wait_rows = self.chunk_rows as usize;
        }
        Ok(Some(found))
    }

    /// Counts the rows of an ordinary page.
    pub(crate) fn note_page(&mut self, rows: usize) {
        self.wait_rows = self.wait_rows.saturating_sub(rows);
    }

    /// True if [`Self::step`] should precede the next ordinary page.
    pub(crate) fn is_due(&self) -> bool {
        self.wait_rows == 0
    }

    /// Runs `stages` and aggregates the rest of the scan at the replicas, if possible. The scan then
    /// returns batches without columns in place of aggregated rows: see [`Self::take_partials`].
    pub(crate) fn aggregate(
        &mut self,
        scan: &node::Scan,
        stages: Vec<WireStage>,
        node: &node::Aggregate,
        run: &Run<'_>,
    ) -> Option<SplitAggregate> {
        let is_filtered = self.compiled.as_ref().is_none_or(|compiled| compiled.is_filtered);
        if scan.limit.is_some() || !is_filtered {
            return None;
        }
        let evaluator = Evaluator::new(run.ctx, &run.outer);
        let split = SplitAggregate::of(node, &evaluator)?;
        let compiled = compile(scan, Some(&split), stages, &self.omissions, None, &evaluator)?;
        self.compiled = Some(compiled);
        self.stream = None;
        self.ahead.clear();
        self.wait_rows = 0;
        Some(split)
    }

    /// True if the last batch stands for partial rows.
    pub(crate) fn has_partials(&self) -> bool {
        !self.partials.is_empty()
    }

    /// Returns the partial rows that the last batch stands for, or none if it was an ordinary one.
    pub(crate) fn take_partials(&mut self) -> Vec<Batch> {
        std::mem::take(&mut self.partials)
    }

    /// Advances through the last span of `keys`. `left` is the number of rows still wanted.
    /// `failure` is that of [`Run::select_until`].
    pub(crate) async fn step(
        &mut self,
        scan: &node::Scan,
        keys: &mut Vec<Keys>,
        left: u64,
        failure: &mut Option<SqlError>,
        run: &mut Run<'_>,
    ) -> SqlResult<Step> {
        run.step().await?;
        if self.compiled.is_none() && matches!(keys.last(), Some(Keys::Span(..))) {
            let evaluator = Evaluator::new(run.ctx, &run.outer);
            let reduction = self.reduction.as_ref();
            self.compiled = compile(scan, None, Vec::new(), &self.omissions, reduction, &evaluator);
            self.wait_rows = if self.compiled.is_some() { 0 } else { usize::MAX };
        }
        let Some(compiled) = &self.compiled else { return Ok(Step::Page) };
        if let Some(rows) = self.rows.pop_front() {
            return Ok(match scan.filter.as_ref().filter(|_| !compiled.is_filtered) {
                Some(filter) => run
                    .select_until(filter, rows, failure)
                    .await?
                    .map_or(Step::Continue, Step::Rows),
                None => Step::Rows(rows),
            });
        }
        let Some((Keys::Span(start, end), later)) = keys.split_last_mut() else {
            return Ok(Step::Page);
        };
        let pool = run.ctx.eval.memory;
        let open = |start: &Bytes, end: &Bytes| {
            ScanStream::new((start.clone(), end.clone()), compiled.program.clone(), self.chunk_rows)
        };
        let is_new = self.stream.is_none();
        let stream = self.stream.get_or_insert_with(|| {
            let results = self.ahead.pop_front_if(|next| next.resume_key() == Some(start));
            // Ordinary pages have moved the spans on.
            if results.is_none() {
                self.ahead.clear();
            }
            let results = results.unwrap_or_else(|| open(start, end));
            Box::new(Stream { results, outputs: 0, held: pool.reserve() })
        });
        if is_new && scan.table.shards().is_some() && scan.limit.is_none() && !later.is_empty() {
            if self.held_ahead.is_none() && !pool.must_spill(pool.spill_allowance() + 1) {
                run.ctx.eval.interrupt.begin_long_work().await?;
                let mut held = pool.reserve();
                self.held_ahead = held.grow(ScanStream::READ_AHEAD_BYTES).ok().map(|()| held);
            }
            let most = if self.held_ahead.is_some() { SPANS_AHEAD } else { 0 };
            for keys in later.iter().rev().take(most).skip(self.ahead.len()) {
                let Keys::Span(start, end) = keys else { break };
                let mut next = open(start, end);
                next.start(run.txn).await.or_sql()?;
                self.ahead.push_back(next);
            }
        }
        let is_long = stream.outputs == READ_AHEAD_AFTER && scan.limit.is_none();
        if is_long {
            run.ctx.eval.interrupt.begin_long_work().await?;
        }
        if (is_long || stream.results.wants_wider_window())
            // This is true whenever the statement or the node is short of memory.
            && !pool.must_spill(pool.spill_allowance() + 1)
            && stream.held.grow(ScanStream::READ_AHEAD_BYTES).is_ok()
        {
            stream.results.allow_read_ahead();
        }
        let limit = scan.limit.filter(|_| compiled.is_filtered).map(|_| left);
        let Some(output) = stream.results.next(run.txn, limit).await.or_sql()? else {
            let was_useful = stream.outputs >= READ_AHEAD_AFTER;
            let longer = self.backoff.saturating_mul(2).max(self.chunk_rows as usize);
            self.backoff = if was_useful { self.chunk_rows as usize } else { longer };
            self.stream = None;
            self.wait_rows = self.backoff;
            return Ok(Step::Page);
        };
        stream.outputs += 1;
        run.ctx.changes.count_reads(scan, 0, stream.results.last_rows() as usize);
        match stream.results.resume_key() {
            Some(key) => *start = key.clone(),
            None => {
                keys.pop();
                self.stream = None;
            }
        }
        run.ctx.eval.interrupt.spend(self.chunk_rows)?;
        let Batches { matched, batches } = Batches::receive(&output, &compiled.types, pool)?;
        if compiled.is_aggregated && matched > 0 {
            self.partials = batches;
            return Ok(Step::Rows(Batch::nulls(&[], matched)));
        }
        self.rows.extend(batches);
        Ok(Step::Continue)
    }
}
