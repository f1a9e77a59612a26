//! Divides a distributed table.
//!
//! No interval of its key selects a shard, so each part has rows in all of them. A slot is a sample of
//! the table's keys, and each bound is taken from another one.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_rows::{OrSql, Spans, row};
use sql_values::error::SqlResult;
use txn::mvcc::Order;

use super::sample::{self, edge};
use crate::context::Run;

/// Returns a span that begins with the first row of each part, and a node. There is at most one part
/// for each segment that the rows lie in.
pub(super) async fn parts(
    table: &TableDescriptor,
    primary: &IndexDescriptor,
    divides: bool,
    run: &mut Run<'_>,
) -> SqlResult<Vec<(Range<Bytes>, u64)>> {
    let all = Spans::of_rows(table);
    let mut rest = all.clone();
    let mut nodes = Vec::new();
    while let Some(next) = rest.first().map(|span| span.start.clone())
        && (nodes.is_empty() || divides)
    {
        run.step().await?;
        let range = run.txn.gateway().range_status(next.clone()).await.or_sql()?.segment_at(&next);
        rest.skip_to(&range.descriptor.end);
        nodes.push(range.lease_holder);
    }
    let mut samples = Vec::new();
    for span in all.into_iter().filter(|_| nodes.len() > 1) {
        if samples.len() < nodes.len() {
            samples.extend(sample::of(table, primary, span, run).await?);
        }
    }
    let mut starts = Vec::new();
    for (at, sample) in (1..nodes.len()).zip(samples.iter().cycle()) {
        let span = sample.rest_from(at, nodes.len())?;
        let first = edge(span.clone(), Order::Ascending, run).await?;
        starts.extend(first.map(|(key, _)| key..span.end));
    }
    // The bucket precedes the columns, and does not follow their order.
    let columns = row::index_prefix(table.place(), primary.id).len()
        + usize::from(primary.bucket_count() > 0);
    starts.sort_by_cached_key(|span| row::without_slot(&span.start)[columns..].to_vec());
    Ok([Range::default()].into_iter().chain(starts).zip(nodes).collect())
}
