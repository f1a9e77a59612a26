//! Reads a span in pages, and merges one across all buckets of a hash-sharded index, in column order.
//!
//! Each bucket is asked for twice its share of a page. The hash spreads entries evenly, so most
//! buckets need one request per page, and about two pages are buffered at most.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use sql_rows::{OrSql, row};
use sql_values::error::SqlResult;
use txn::mvcc::Order;
use txn::rows::{Row, Rows, RowsBuilder};

use super::{ReadMode, locking, recheck};
use crate::context::Run;
use crate::{moves, store};

/// Reads a page from one end of a span. Also returns the rest of the span, if it may have entries.
pub(crate) async fn page_of(
    span: Range<Bytes>,
    reverse: bool,
    page: usize,
    how: ReadMode,
    run: &mut Run<'_>,
) -> SqlResult<(Rows, Option<Range<Bytes>>)> {
    let order = if reverse { Order::Descending } else { Order::Ascending };
    let keys = (span.start.clone(), span.end.clone());
    let with_last = |rows| locking::with_last(rows, page);
    let (rows, last) = match how {
        ReadMode::Plain => with_last(run.txn.scan_rows(keys, order, page, None).await.or_sql()?),
        ReadMode::Looking(lock) => {
            let lock = store::txn_lock(lock);
            with_last(run.txn.look_at_rows(keys, order, page, lock).await.or_sql()?)
        }
        ReadMode::Locked(lock) => Box::pin(locking::span(keys, (order, page), lock, run)).await?,
    };
    let rest = last.map(|last| match reverse {
        false => row::after(&last)..span.end.clone(),
        true => span.start.clone()..last,
    });
    if let ReadMode::Locked(lock) = how {
        let covered = match &rest {
            Some(rest) if reverse => rest.end.clone()..span.end,
            Some(rest) => span.start..rest.start.clone(),
            None => span,
        };
        if recheck::tracks_pages(lock, run) {
            run.txn.track_snapshot_read((covered.start.clone(), covered.end.clone()));
        }
        moves::check_span(covered, lock, run).await.or_sql()?;
    }
    Ok((rows, rest.filter(|rest| rest.start < rest.end)))
}

struct Bucket {
    /// Buffered entries, in scan order.
    read: VecDeque<Row>,
    /// The unread part of the span.
    rest: Option<Range<Bytes>>,
}

/// Buckets that are being read.
pub(crate) struct Merge {
    buckets: Vec<Bucket>,
    /// The offset of the first column in a key.
    columns: usize,
    reverse: bool,
}

impl Merge {
    pub(crate) fn new(spans: Vec<Range<Bytes>>, columns: usize, reverse: bool) -> Merge {
        let bucket = |span| Bucket { read: VecDeque::new(), rest: Some(span) };
        Merge { buckets: spans.into_iter().map(bucket).collect(), columns, reverse }
    }

    /// Returns the next `count` entries, or fewer at the end.
    pub(crate) async fn page(
        &mut self,
        count: usize,
        how: ReadMode,
        run: &mut Run<'_>,
    ) -> SqlResult<Rows> {
        let share = count.min(2 * count.div_ceil(self.buckets.len()));
        let mut page = RowsBuilder::default();
        while page.len() < count {
            // The merge needs a buffered entry from every bucket that is not exhausted.
            for bucket in &mut self.buckets {
                while bucket.read.is_empty()
                    && let Some(span) = bucket.rest.take()
                {
                    let (rows, rest) = page_of(span, self.reverse, share, how, run).await?;
                    *bucket = Bucket { read: rows.to_vec().into(), rest };
                }
            }
            let Some(next) = self.take_next() else { break };
            page.push(&next.key, &next.value);
        }
        Ok(page.finish())
    }

    fn take_next(&mut self) -> Option<Row> {
        let heads = self.buckets.iter().enumerate();
        let heads = heads
            .filter_map(|(at, bucket)| Some((bucket.read.front()?.key.get(self.columns..), at)));
        let (_, at) = if self.reverse { heads.max() } else { heads.min() }?;
        self.buckets[at].read.pop_front()
    }
}
