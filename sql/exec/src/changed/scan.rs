//! Tests a scan's locked rows again, if they have changed since the statement's snapshot.

use bytes::Bytes;
use sql_catalog::descriptor::ColumnId;
use sql_plan::{WaitPolicy, node};
use sql_rows::OrSql;
use sql_rows::row::{self, Row};
use sql_values::error::SqlResult;
use txn::db::written;
use txn::rows::{Rows, RowsBuilder};

use super::outcome::{self, Outcome, keys_of};
use crate::context::Run;
use crate::spans::{self, Keys, index_of};
use crate::{lineage, store};

/// Returns those of a scan's locked rows that the statement uses (RECHECK-1). The scan has no
/// filter.
pub(crate) async fn used_rows(
    scan: &node::Scan,
    mut rows: Rows,
    run: &mut Run<'_>,
) -> SqlResult<Rows> {
    if !rows.is_empty() && run.txn.reads().is_snapshot_behind {
        let seen = outcome::seen(&keys_of(&rows), run).await?;
        let mut used = RowsBuilder::default();
        for (locked, seen) in rows.to_vec().into_iter().zip(seen) {
            let outcome = Outcome::of(&scan.table, scan.lock, seen.as_ref(), &locked.value, run)?;
            if let Some(version) = used_version(scan, outcome, &locked.value, run).await? {
                used.push(&locked.key, version);
            }
        }
        rows = used.finish();
    }
    without_own_changes(rows, run).await
}

/// Returns the version of a locked row that a scan yields, if any. The `locked` version must satisfy
/// the scan's filter.
pub(super) async fn used_version<'v>(
    scan: &node::Scan,
    outcome: Outcome<'v>,
    locked: &'v Bytes,
    run: &mut Run<'_>,
) -> SqlResult<Option<&'v Bytes>> {
    Ok(match outcome {
        Outcome::Unchanged => Some(locked),
        Outcome::Kept(seen) => Some(seen),
        Outcome::Updated(seen) => follows(scan, (seen, locked), run).await?.then_some(locked),
        // The lock would hide a queue's new row from all consumers. The statement has waited for
        // nothing, so it may as well have begun after the insert.
        Outcome::Inserted if scan.lock.is_some_and(|lock| lock.policy == WaitPolicy::Skip) => {
            run.txn.advance_snapshot().await.or_sql()?;
            Some(locked)
        }
        Outcome::Inserted => None,
    })
}

/// Returns whether a scan's spans still have a row that they had in its old version (RECHECK-2).
async fn follows(
    scan: &node::Scan,
    (old, new): (&[u8], &[u8]),
    run: &mut Run<'_>,
) -> SqlResult<bool> {
    if !run.txn.reads().has_snapshot {
        return Ok(true);
    }
    outcome::accept_newer(scan.lock.or(scan.looks), run)?;
    let table = &scan.table;
    let index = index_of(scan)?;
    let old = run.decode(table, None, old).await?;
    let new = run.decode(table, None, new).await?;
    let has_moved = store::entry_key(table, index, &old)? != store::entry_key(table, index, &new)?;
    if has_moved && !is_in_spans(scan, &new, run).await? {
        return Ok(false);
    }
    let has_changed = |id: &ColumnId| table.position(*id).is_some_and(|at| old[at] != new[at]);
    let selections = run.shared.selections.as_deref().unwrap_or_default();
    let selection = selections.iter().find(|it| it.scan == lineage::address(scan));
    if selection.is_some_and(|it| it.columns.iter().any(has_changed)) && run.can_restart() {
        run.txn.advance_snapshot().await.or_sql()?;
    }
    Ok(true)
}

async fn is_in_spans(scan: &node::Scan, row: &Row, run: &mut Run<'_>) -> SqlResult<bool> {
    let index = index_of(scan)?;
    let key = store::entry_key(&scan.table, index, row)?;
    Ok(spans::keys_by(scan, index, None, run).await?.iter().any(|keys| match keys {
        Keys::Point(point) => *point == key,
        Keys::Span(start, end) => *start <= key && key < *end,
        Keys::Buckets(spans, _) => spans.iter().any(|span| span.contains(&key)),
    }))
}

/// Returns the scan's columns of a stored row, if the scan would yield that row.
pub(super) async fn scanned(
    scan: &node::Scan,
    stored: &[u8],
    run: &mut Run<'_>,
) -> SqlResult<Option<Row>> {
    if !is_in_spans(scan, &row::decode_row(&scan.table, &row::without_large(stored)?)?, run).await?
    {
        return Ok(None);
    }
    let values = run.decode(&scan.table, Some(&scan.columns), stored).await?;
    let holds = match &scan.filter {
        Some(filter) => run.holds(filter, &values).await?,
        None => true,
    };
    Ok(holds.then_some(values))
}

/// If a recheck has replaced the scan's table by at most one row, returns what the scan yields.
pub(crate) async fn row_of_recheck(
    scan: &node::Scan,
    run: &mut Run<'_>,
) -> SqlResult<Option<Option<Row>>> {
    let found = run.shared.replaced.iter().find(|(at, _)| *at == lineage::address(scan));
    match found.map(|(_, stored)| stored.clone()) {
        Some(Some(stored)) => scanned(scan, &stored, run).await.map(Some),
        Some(None) => Ok(Some(None)),
        None => Ok(None),
    }
}

/// Leaves out the locked rows that the transaction has changed while a cursor was paused.
pub(crate) async fn without_own_changes(rows: Rows, run: &mut Run<'_>) -> SqlResult<Rows> {
    if !run.shared.is_paused || rows.is_empty() {
        return Ok(rows);
    }
    let written = written::written_since_pin(run.txn, &keys_of(&rows)).await.or_sql()?;
    Ok(rows.iter().filter(|(key, _)| !written.contains(*key)).collect())
}
