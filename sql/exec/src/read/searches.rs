//! Runs the [`IndexSearch`] of a scan.

use futures::future::BoxFuture;
use sql_catalog::descriptor::{IndexDescriptor, IndexId, TableDescriptor};
use sql_plan::node;
use sql_plan::search::{IndexSearch, SearchCondition, SearchTest};
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::datum_bytes;
use sql_values::types::Datum;

use super::found::{FoundRows, keys_cover};
use super::nearest;
use super::postings::{self, Budget};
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

/// Returns the candidate rows, or `None` to read the whole table.
pub(crate) async fn run_search(
    scan: &node::Scan,
    search: &IndexSearch,
    run: &mut Run<'_>,
) -> SqlResult<Option<FoundRows>> {
    let IndexSearch { condition, max_rows, max_keys, output, .. } = search;
    if let SearchCondition::Column(index, _, test) = condition
        && let SearchTest::Nearest { to, count, .. } = &**test
    {
        let to = run.eval(to, &[]).await?;
        let count = run.eval(count, &[]).await?;
        let count = count.as_i64().and_then(|count| count.try_into().ok()).unwrap_or(usize::MAX);
        let source = (scan, index_of(&scan.table, *index)?);
        let keys = Box::pin(nearest::candidates(source, &to, (count, *max_rows), run)).await?;
        return Ok(keys.and_then(|keys| FoundRows::new(scan, keys, None, run)));
    }
    // A filter that has moved to the scan's parent needs its columns.
    let mut is_exact = scan.filter.is_some() && FoundRows::can_read(scan, run);
    let query = query(&scan.table, condition, &mut is_exact, run).await?;
    let slots: Option<Vec<usize>> = output.as_ref().filter(|_| is_exact).map(|ids| {
        (0..scan.columns.len()).filter(|slot| ids.contains(&scan.columns[*slot])).collect()
    });
    let output = slots.as_deref();
    let saves_all_fetches = output.is_some_and(|slots| keys_cover(scan, slots));
    let limit = scan.limit.filter(|_| output.is_some() && !scan.reverse);
    let budget = Budget {
        max_rows: if saves_all_fetches { *max_keys } else { *max_rows },
        saves_all_fetches,
        limit: limit.and_then(|limit| limit.try_into().ok()),
    };
    Ok(match postings::candidates(query, budget, run).await? {
        Some((keys, true)) => FoundRows::new(scan, keys, output, run),
        Some((keys, false)) if keys.len() <= *max_rows => FoundRows::new(scan, keys, None, run),
        _ => None,
    })
}

/// Builds the query. Clears `is_exact` if it may match rows that fail the condition.
fn query<'f>(
    table: &'f TableDescriptor,
    condition: &'f SearchCondition,
    is_exact: &'f mut bool,
    run: &'f mut Run<'_>,
) -> BoxFuture<'f, SqlResult<Query>> {
    Box::pin(async move {
        let mut parts = Vec::new();
        let (index, at, test) = match condition {
            SearchCondition::Column(index, at, test) => (index_of(table, *index)?, *at, &**test),
            SearchCondition::And(all) | SearchCondition::Or(all) => {
                for part in all {
                    parts.push(query(table, part, is_exact, run).await?);
                }
                let is_and = matches!(condition, SearchCondition::And(_));
                return Ok(if is_and { Query::all(parts) } else { Query::any(parts) });
            }
        };
        let space = TermSpace::new(table, index, at);
        let column = search::column(table, index, at)?;
        *is_exact &= matches!(test, SearchTest::Match(..));
        match test {
            SearchTest::Match(operator, value) | SearchTest::MatchAny(operator, value) => {
                let values = match (run.eval(value, &[]).await?, test) {
                    (value, _) if datum_bytes(&value) > MAX_VALUE_BYTES => {
                        *is_exact = false;
                        return Ok(Query::Unrestricted);
                    }
                    (Datum::Array(all), SearchTest::MatchAny(..)) => all.to_vec(),
                    (value, _) => vec![value],
                };
                for value in &values {
                    *is_exact &= search::is_exact(column, *operator, value);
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
