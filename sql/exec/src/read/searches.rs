//! Runs the [`IndexSearch`] of a scan.

use futures::future::BoxFuture;
use sql_catalog::descriptor::{IndexDescriptor, IndexId, TableDescriptor};
use sql_plan::node;
use sql_plan::search::{IndexSearch, SearchCondition, SearchTest};
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::{Reservation, datum_bytes};
use sql_values::types::Datum;

use super::{Keys, nearest, postings};
use crate::context::Run;
use crate::search::key::TermSpace;
use crate::search::{self, Query};
use crate::spans;

/// A larger value, or a longer list, has too many terms to look up.
const MAX_VALUE_BYTES: usize = 512 << 10;
const MAX_RANGES: usize = 10_000;

fn index_of(table: &TableDescriptor, id: IndexId) -> SqlResult<&IndexDescriptor> {
    table.index(id).ok_or_else(|| SqlError::internal("no such index"))
}

/// Returns the keys of the candidate rows with their memory, or `None` to read the whole table.
pub(crate) async fn searched_keys(
    scan: &node::Scan,
    IndexSearch { condition, max_rows, .. }: &IndexSearch,
    run: &mut Run<'_>,
) -> SqlResult<Option<(Vec<Keys>, Reservation)>> {
    let found = if let SearchCondition::Column(index, _, test) = condition
        && let SearchTest::Nearest { distance, to, count } = &**test
    {
        let (to, count) = (run.eval(to, &[]).await?, run.eval(count, &[]).await?);
        let count = count.as_i64().and_then(|count| count.try_into().ok()).unwrap_or(usize::MAX);
        let source = (scan, index_of(&scan.table, *index)?);
        Box::pin(nearest::candidates(source, (*distance, &to), (count, *max_rows), run)).await?
    } else {
        let query = query(&scan.table, condition, run).await?;
        postings::candidates(query, *max_rows, run).await?
    };
    let Some(found) = found else { return Ok(None) };
    let (mut keys, mut bytes) = (Vec::with_capacity(found.len()), 0);
    for key in found {
        let key = key.in_table(&scan.table)?;
        bytes += size_of::<Keys>() + key.len();
        keys.push(Keys::Point(key));
    }
    let mut held = run.shared.pool.reserve();
    Ok(held.grow(bytes).is_ok().then_some((keys, held)))
}

fn query<'f>(
    table: &'f TableDescriptor,
    condition: &'f SearchCondition,
    run: &'f mut Run<'_>,
) -> BoxFuture<'f, SqlResult<Query>> {
    Box::pin(async move {
        let mut parts = Vec::new();
        let (index, at, test) = match condition {
            SearchCondition::Column(index, at, test) => (index_of(table, *index)?, *at, &**test),
            SearchCondition::And(all) | SearchCondition::Or(all) => {
                for part in all {
                    parts.push(query(table, part, run).await?);
                }
                let is_and = matches!(condition, SearchCondition::And(_));
                return Ok(if is_and { Query::all(parts) } else { Query::any(parts) });
            }
        };
        let (space, column) = (TermSpace::new(table, index, at), search::column(table, index, at)?);
        match test {
            SearchTest::Match(operator, value) | SearchTest::MatchAny(operator, value) => {
                let values = match (run.eval(value, &[]).await?, test) {
                    (value, _) if datum_bytes(&value) > MAX_VALUE_BYTES => {
                        return Ok(Query::Unrestricted);
                    }
                    (Datum::Array(all), SearchTest::MatchAny(..)) => all.to_vec(),
                    (value, _) => vec![value],
                };
                for value in &values {
                    let ctx = &run.ctx.eval;
                    parts.push(search::of_condition(&space, column, *operator, value, ctx)?);
                }
            }
            SearchTest::Spans(all) => {
                let ranges = spans::ranges(all, &[column.1], run).await?;
                if ranges.len() > MAX_RANGES {
                    return Ok(Query::Unrestricted);
                }
                for range in &ranges {
                    parts.push(search::of_range(&space, column.1, range)?);
                }
            }
            SearchTest::Nearest { .. } => return Ok(Query::Unrestricted),
        }
        Ok(Query::any(parts))
    })
}
