//! Reads a span in pages, and merges one across the buckets of a hash-sharded index or the slots of a
//! distributed one, in column order. This module calls both buckets.
//!
//! Each bucket is asked for twice its share of a page. The hash spreads entries evenly, so most
//! buckets need one request per page. A slot may have long runs of the order, so one that runs out
//! is asked for twice as much the next time.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::{Access, PageRead};
use txn::mvcc::Order;
use txn::rows::{Row, Rows, RowsBuilder};

use super::ReadMode;
use crate::context::Run;
use crate::spans::rest_after;
use crate::{changed, store};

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
    let rows = match how {
        ReadMode::Plain => run.txn.read_span(keys, order, page, Access::Plain).await,
        ReadMode::Looking(lock) => {
            run.txn.read_span(keys, order, page, Access::Look(store::txn_lock(lock))).await
        }
        ReadMode::Locked(lock) => {
            return Box::pin(changed::lock_page(span, (order, page), lock, run)).await;
        }
    };
    let (rows, last) = changed::with_last(rows.or_sql()?, page);
    Ok((rows, last.map(|last| rest_after(&span, last, order)).filter(|rest| !rest.is_empty())))
}

struct Bucket {
    /// Buffered entries, in scan order.
    read: VecDeque<Row>,
    /// The unread part of the span.
    rest: Option<Range<Bytes>>,
    /// The least number of entries to ask for when it runs out.
    wanted: usize,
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
        let bucket = |span| Bucket { read: VecDeque::new(), rest: Some(span), wanted: 0 };
        Merge { buckets: spans.into_iter().map(bucket).collect(), columns, reverse }
    }

    /// Returns the next `count` entries, or fewer at the end.
    pub(crate) async fn page(
        &mut self,
        count: usize,
        how: ReadMode,
        run: &mut Run<'_>,
    ) -> SqlResult<Rows> {
        let mut page = RowsBuilder::default();
        while page.len() < count && !self.buckets.is_empty() {
            let share = count.min(2 * count.div_ceil(self.buckets.len()));
            // The merge needs a buffered entry from every bucket that is not exhausted.
            if how == ReadMode::Plain {
                self.fill_together(share, count, run).await?;
            }
            for bucket in &mut self.buckets {
                while bucket.read.is_empty()
                    && let Some(span) = bucket.rest.take()
                {
                    let (rows, rest) = page_of(span, self.reverse, share, how, run).await?;
                    *bucket = Bucket { read: rows.to_vec().into(), rest, wanted: 0 };
                }
            }
            self.buckets.retain(|bucket| !bucket.read.is_empty());
            let Some(next) = self.take_next() else { break };
            page.push(&next.key, &next.value);
        }
        Ok(page.finish())
    }

    /// If a bucket has run out, reads on in all that have less than half a `share`, in one round trip.
    async fn fill_together(
        &mut self,
        share: usize,
        most: usize,
        run: &mut Run<'_>,
    ) -> SqlResult<()> {
        let reverse = self.reverse;
        while self.buckets.iter().any(|bucket| bucket.read.is_empty() && bucket.rest.is_some()) {
            run.step().await?;
            let low = self.buckets.iter_mut().filter(|it| it.read.len() <= share / 2);
            let mut low: Vec<&mut Bucket> = low.filter(|it| it.rest.is_some()).collect();
            let read = |bucket: &mut &mut Bucket| {
                let Range { start, end } = bucket.rest.clone()?;
                let limit =
                    if bucket.read.is_empty() { bucket.wanted.clamp(share, most) } else { share };
                bucket.wanted = 2 * limit;
                Some(PageRead::Span { start, end, reverse, limit: limit as u32 })
            };
            let reads: Vec<_> = low.iter_mut().filter_map(read).collect();
            for (bucket, page) in low.iter_mut().zip(run.txn.read_pages(&reads).await.or_sql()?) {
                if let Some((rows, rest)) = page {
                    bucket.read.extend(rows.to_vec());
                    bucket.rest = rest.filter(|rest| !rest.is_empty());
                }
            }
        }
        Ok(())
    }

    /// Ends the merge. Returns its buffered entries and its unread spans.
    pub(crate) fn into_parts(self) -> (Rows, Vec<Range<Bytes>>) {
        let entries = self.buckets.iter().flat_map(|bucket| &bucket.read);
        let entries = entries.map(|row| (&row.key, row.value.clone())).collect();
        (entries, self.buckets.into_iter().filter_map(|bucket| bucket.rest).collect())
    }

    fn take_next(&mut self) -> Option<Row> {
        let heads = self.buckets.iter().enumerate();
        let heads = heads
            .filter_map(|(at, bucket)| Some((bucket.read.front()?.key.get(self.columns..), at)));
        let (_, at) = if self.reverse { heads.max() } else { heads.min() }?;
        self.buckets[at].read.pop_front()
    }
}
