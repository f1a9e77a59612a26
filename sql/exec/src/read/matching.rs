//! Locking only those rows of a scan that satisfy its filter.
//!
//! A page is read without locks. The rows that match are then locked, and tested again if they have
//! changed meanwhile. At READ COMMITTED, the page is a read of the statement's snapshot (RECHECK-6).
//! At other levels, it joins the read set only after its rows are locked. If a lock wait has advanced
//! the read timestamp, the page is read again first.

use std::ops::Range;

use bytes::Bytes;
use sql_plan::{RowLock, WaitPolicy, node};
use sql_rows::{OrSql, row};
use sql_values::error::SqlResult;
use txn::db::{Isolation, Prefetch};
use txn::mvcc::Order;
use txn::rows::{Rows, RowsBuilder};

use super::merge::{Merge, page_of};
use super::{ReadMode, points};
use crate::changed::{self, Selected};
use crate::context::{AHEAD_ROWS, Run};

/// Keys of a table's primary index.
#[derive(Clone)]
pub(crate) enum Candidates {
    /// Individual keys, in scan order.
    Points(Vec<Bytes>),
    Span(Range<Bytes>, Order),
    /// Ascending spans that are probably short, and so share their requests.
    Spans(Vec<Range<Bytes>>),
    /// A span in each bucket of a hash-sharded index, and the offset of the columns in its keys.
    Buckets(Vec<Range<Bytes>>, usize, Order),
}

impl Candidates {
    /// The first rows, and whether there may be more.
    async fn read(&self, page: usize, how: ReadMode, run: &mut Run<'_>) -> SqlResult<(Rows, bool)> {
        match self {
            Candidates::Points(keys) => Ok((points(keys.clone(), how, run).await?, false)),
            Candidates::Span(span, order) => {
                let reverse = *order == Order::Descending;
                let (rows, _) = page_of(span.clone(), reverse, page, how, run).await?;
                let has_more = rows.len() == page;
                Ok((rows, has_more))
            }
            Candidates::Spans(spans) => {
                let mut rows = RowsBuilder::default();
                for group in spans.chunks(page.clamp(1, AHEAD_ROWS)) {
                    run.step().await?;
                    if group.len() > 1 {
                        run.txn.prefetch(group, Prefetch::Ahead(None)).await.or_sql()?;
                    }
                    for span in group {
                        let (mut read, _) = page_of(span.clone(), false, page, how, run).await?;
                        let room = page - rows.len();
                        rows.append(read.take(room));
                        if rows.len() == page {
                            return Ok((rows.finish(), true));
                        }
                    }
                }
                Ok((rows.finish(), false))
            }
            Candidates::Buckets(spans, ..) if spans.is_empty() => Ok((Rows::default(), false)),
            Candidates::Buckets(spans, columns, order) => {
                let mut merge = Merge::new(spans.clone(), *columns, *order == Order::Descending);
                let rows = Box::pin(merge.page(page, how, run)).await?;
                let has_more = rows.len() == page;
                Ok((rows, has_more))
            }
        }
    }

    /// Removes and returns the keys that come after `last`.
    fn split_after(&mut self, last: &Bytes) -> Candidates {
        match self {
            Candidates::Points(keys) => {
                let at = keys.iter().position(|key| key == last).map_or(keys.len(), |at| at + 1);
                Candidates::Points(keys.split_off(at))
            }
            Candidates::Span(span, Order::Ascending) => {
                let end = std::mem::replace(&mut span.end, row::after(last));
                Candidates::Span(span.end.clone()..end, Order::Ascending)
            }
            Candidates::Span(span, Order::Descending) => {
                let start = std::mem::replace(&mut span.start, last.clone());
                Candidates::Span(start..last.clone(), Order::Descending)
            }
            Candidates::Spans(spans) => {
                let mut rest = spans.split_off(spans.partition_point(|span| span.start <= *last));
                if let Some(span) = spans.last_mut() {
                    let end = std::mem::replace(&mut span.end, row::after(last));
                    rest.insert(0, span.end.clone()..end);
                }
                rest.retain(|span| !span.is_empty());
                Candidates::Spans(rest)
            }
            Candidates::Buckets(spans, columns, order) => {
                let mut rest = Vec::with_capacity(spans.len());
                for span in spans.iter_mut() {
                    // The place of `last` in this bucket's order.
                    let key = Bytes::from([&span.start[..*columns], &last[*columns..]].concat());
                    let within = |key: Bytes| key.clamp(span.start.clone(), span.end.clone());
                    rest.push(match order {
                        Order::Ascending => {
                            let cut = within(row::after(&key));
                            cut.clone()..std::mem::replace(&mut span.end, cut)
                        }
                        Order::Descending => {
                            let cut = within(key);
                            std::mem::replace(&mut span.start, cut.clone())..cut
                        }
                    });
                }
                rest.retain(|span| !span.is_empty());
                spans.retain(|span| !span.is_empty());
                Candidates::Buckets(rest, *columns, *order)
            }
        }
    }

    fn for_each_span(self, mut visit: impl FnMut(Range<Bytes>)) {
        match self {
            Candidates::Points(keys) => {
                keys.iter().for_each(|key| visit(key.clone()..row::after(key)));
            }
            Candidates::Span(span, _) => visit(span),
            Candidates::Spans(spans) | Candidates::Buckets(spans, ..) => {
                spans.into_iter().for_each(visit);
            }
        }
    }
}

/// Returns whether a scan may stop before it has yielded the rows that it has read from each bucket.
fn merges_past_its_end(scan: &node::Scan, run: &Run<'_>) -> bool {
    let may_stop = scan.limit.is_some() || run.shared.demand != u64::MAX || run.shared.is_paused;
    may_stop
        && scan.table.index(scan.index).is_some_and(|index| {
            let are_points = !scan.spans.is_empty()
                && scan.spans.iter().all(|span| span.is_point(index.key.len()));
            (index.buckets > 0 || index.shards.is_some())
                && scan.table.holds_rows(index)
                && !are_points
        })
}

/// The outcome of one page.
pub(crate) struct Matched {
    /// The rows that are locked and satisfy the filter.
    pub(crate) rows: Rows,
    /// The page as it was read, to size the next one.
    pub(crate) page: Rows,
    /// The keys that have not been examined.
    pub(crate) rest: Option<Candidates>,
}

/// Locks the matching rows of one page.
pub(crate) struct Matcher<'n> {
    pub(crate) lock: RowLock,
    selected: Selected<'n>,
}

impl<'n> Matcher<'n> {
    /// None if the scan takes no locks, or locks all that it reads.
    ///
    /// A SERIALIZABLE statement that the server cannot retry does the latter. Its commit depends on
    /// the rows that do not match too, so waiting for their writers is what saves it from 40001.
    /// Under row security, it has no right to lock those rows.
    pub(crate) fn of(scan: &'n node::Scan, run: &Run<'_>) -> Option<Self> {
        // Without a filter, only rows inserted after the snapshot would be locked needlessly.
        let may_be_behind = run.txn.reads().is_snapshot_behind
            || run.shared.is_paused && run.txn.reads().has_snapshot;
        let locks_excess =
            may_be_behind && !run.shared.is_single_read || merges_past_its_end(scan, run);
        if scan.filter.is_none() && !locks_excess {
            return None;
        }
        Self::resumed(scan, run)
    }

    /// Like [`Matcher::of`], for a scan that has candidates left from an earlier matcher.
    pub(crate) fn resumed(scan: &'n node::Scan, run: &Run<'_>) -> Option<Self> {
        let ReadMode::Locked(lock) = ReadMode::of(scan, run) else { return None };
        let locks_all =
            lock.policy == WaitPolicy::Block && super::cannot_retry(run) && !run.shared.hides_rows;
        (!locks_all).then_some(Matcher { lock, selected: Selected::new(scan, lock) })
    }

    /// Returns how the candidates are read.
    pub(crate) fn read_mode(&self, run: &Run<'_>) -> ReadMode {
        match changed::tracks_pages(self.lock, run) {
            true => ReadMode::Plain,
            false => ReadMode::Looking(self.lock),
        }
    }

    /// Reads up to `page_size` rows of a span, or all points, and locks at most `wanted`.
    pub(crate) async fn lock(
        mut self,
        mut candidates: Candidates,
        page_size: usize,
        wanted: u64,
        run: &mut Run<'_>,
    ) -> SqlResult<Matched> {
        let tracks =
            self.lock.policy != WaitPolicy::Skip && run.txn.isolation() != Isolation::ReadCommitted;
        let how = self.read_mode(run);
        let (page, locked, last) = loop {
            let read_ts = run.txn.read_ts();
            let (page, mut has_more) = candidates.read(page_size, how, run).await?;
            let mut keys = Vec::new();
            let mut last = None;
            for row in page.to_vec() {
                if self.selected.matches(&row, run).await? {
                    keys.push(row.key.clone());
                }
                last = Some(row.key);
                if keys.len() as u64 == wanted {
                    has_more = true;
                    break;
                }
            }
            // The lock table keeps the keys, which must not keep the whole page alive.
            let keys: Vec<Bytes> = keys.iter().map(|key| Bytes::copy_from_slice(key)).collect();
            let locked = self.selected.lock(keys, read_ts, run).await?;
            if !tracks || run.txn.read_ts() == read_ts {
                break (page, locked, last.filter(|_| has_more));
            }
        };
        let rest = last.map(|last| candidates.split_after(&Bytes::copy_from_slice(&last)));
        if tracks {
            candidates.for_each_span(|span| run.txn.track_read((span.start, span.end)));
        }
        Ok(Matched { rows: self.selected.used(&locked, run).await?, page, rest })
    }
}
