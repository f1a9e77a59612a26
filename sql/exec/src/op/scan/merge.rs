//! Merges a span across all buckets of a hash-sharded index, in column order.
//!
//! Each bucket is asked for twice its share of a page. The hash spreads entries evenly, so most
//! buckets need one request per page, and about two pages are buffered at most.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use sql_values::error::SqlResult;
use txn::rows::{Row, Rows, RowsBuilder};

use crate::context::Run;
use crate::read::ReadMode;

struct Bucket {
    /// Buffered entries, in scan order.
    read: VecDeque<Row>,
    /// The unread part of the span.
    rest: Option<Range<Bytes>>,
}

/// Buckets that are being read.
pub(super) struct Merge {
    buckets: Vec<Bucket>,
    /// The offset of the first column in a key.
    columns: usize,
    reverse: bool,
}

impl Merge {
    pub(super) fn new(spans: Vec<Range<Bytes>>, columns: usize, reverse: bool) -> Merge {
        let bucket = |span| Bucket { read: VecDeque::new(), rest: Some(span) };
        Merge { buckets: spans.into_iter().map(bucket).collect(), columns, reverse }
    }

    /// Returns the next `count` entries, or fewer at the end.
    pub(super) async fn page(
        &mut self,
        count: usize,
        how: ReadMode,
        run: &mut Run<'_>,
    ) -> SqlResult<Rows> {
        let share = count.min(2 * count.div_ceil(self.buckets.len()));
        let mut page = RowsBuilder::default();
        while page.len() < count {
            // The merge needs a buffered entry from every bucket that is not exhausted.
            for bucket in self.buckets.iter_mut().filter(|bucket| bucket.read.is_empty()) {
                if let Some(span) = bucket.rest.take() {
                    let (rows, rest) = super::page_of(span, self.reverse, share, how, run).await?;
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
