//! Tests locked rows again that have changed since a READ COMMITTED statement's snapshot.
//!
//! - RECHECK-1. A statement uses a row only if its snapshot has the row, and both that version and
//!   the locked one satisfy its conditions. Other tables and subqueries stay at the snapshot.
//! - RECHECK-2. A scan tests its own spans and filter. If a column has changed by which a node
//!   above selects rows, that node would test only the new version. The statement then restarts if
//!   it can, and otherwise stays at its snapshot.
//! - RECHECK-3. A row that has moved to another primary key or partition restarts the statement,
//!   and one that another row has replaced is skipped (`moves`).
//! - RECHECK-4. A `ctid` that the statement has read stands for one version, but encodes only the
//!   key. A newer version therefore restarts the statement.
//! - RECHECK-5. FOR KEY SHARE admits updates that keep the keys, so it uses the snapshot's version
//!   of such a row. After a wait for FOR UPDATE, it uses what that lock's holder has written.
//! - RECHECK-6. The pages from which a locking scan selects rows are in the snapshot's read set. The
//!   snapshot therefore advances only if they are unchanged, and never includes part of a transaction.

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_plan::{LockStrength, WaitPolicy, node};
use sql_rows::OrSql;
use sql_rows::row::{self, Row};
use sql_values::error::SqlResult;
use txn::db::RowLock;
use txn::rows::{Rows, RowsBuilder};

use super::entries::index_of;
use crate::context::Run;
use crate::spans::{self, Keys};
use crate::{lineage, store};

/// Returns the versions of rows that the statement's snapshot has.
pub(crate) async fn seen(keys: &[Bytes], run: &mut Run<'_>) -> SqlResult<Vec<Option<Bytes>>> {
    run.txn.look_at_many(keys, RowLock::UPDATE).await.or_sql()
}

/// Records the rows that a lookup in a secondary index has selected and then lost. Another row may
/// have taken the entry, so the statement cannot count as having begun after its wait.
pub(super) async fn note_lost(keys: &[Bytes], run: &mut Run<'_>) -> SqlResult<()> {
    for (key, old) in keys.iter().zip(seen(keys, run).await?) {
        run.shared.superseded.note(key, old.as_deref(), None);
    }
    run.shared.has_skipped_replaced = true;
    Ok(())
}

/// True if RECHECK-6 applies to a scan. SKIP LOCKED promises no consistent view.
pub(super) fn tracks_pages(lock: sql_plan::RowLock, run: &Run<'_>) -> bool {
    run.txn.has_snapshot() && !run.shared.is_single_read && lock.policy != WaitPolicy::Skip
}

/// Returns copies of the keys of rows.
pub(crate) fn keys_of(rows: &Rows) -> Vec<Bytes> {
    rows.iter().map(|(key, _)| Bytes::copy_from_slice(key)).collect()
}

/// Returns those of a scan's locked rows that the statement uses (RECHECK-1). The scan has no
/// filter.
pub(crate) async fn page(scan: &node::Scan, rows: Rows, run: &mut Run<'_>) -> SqlResult<Rows> {
    if rows.is_empty() || !run.txn.is_snapshot_behind() {
        return Ok(rows);
    }
    let skips = scan.lock.is_some_and(|lock| lock.policy == WaitPolicy::Skip);
    let old = seen(&keys_of(&rows), run).await?;
    let mut kept = RowsBuilder::default();
    for (new, old) in rows.to_vec().into_iter().zip(old) {
        if let (Some(old), Some(lock)) = (&old, scan.lock)
            && keeps_old(&scan.table, lock, (old, &new.value), run)?
        {
            kept.push(&new.key, old);
            continue;
        }
        let is_used = match old {
            Some(old) => follows(scan, (&old, &new.value), run).await?,
            // The lock would hide a queue's new row from all consumers. The statement has waited
            // for nothing, so it may as well have begun after the insert.
            None if skips => run.txn.advance_snapshot().await.or_sql().map(|()| true)?,
            None => false,
        };
        if is_used {
            kept.push(&new.key, &new.value);
        }
    }
    Ok(kept.finish())
}

/// Returns whether a scan's spans still have a row that they had in its old version (RECHECK-2).
pub(crate) async fn follows(
    scan: &node::Scan,
    (old, new): (&[u8], &[u8]),
    run: &mut Run<'_>,
) -> SqlResult<bool> {
    if old == new || !run.txn.has_snapshot() {
        return Ok(true);
    }
    accept_newer(scan.lock.or(scan.looks), run)?;
    let (table, index) = (&scan.table, index_of(scan)?);
    let (old, new) = (run.decode(table, None, old).await?, run.decode(table, None, new).await?);
    let has_moved = store::entry_key(table, index, &old)? != store::entry_key(table, index, &new)?;
    if has_moved && !is_in_spans(scan, &new, run).await? {
        return Ok(false);
    }
    let has_changed = |id: &ColumnId| table.position(*id).is_some_and(|at| old[at] != new[at]);
    let selection = run.shared.selections.iter().find(|it| it.scan == lineage::address(scan));
    if selection.is_some_and(|it| it.columns.iter().any(has_changed)) && run.can_restart() {
        run.txn.advance_snapshot().await.or_sql()?;
    }
    Ok(true)
}

async fn is_in_spans(scan: &node::Scan, row: &Row, run: &mut Run<'_>) -> SqlResult<bool> {
    let index = index_of(scan)?;
    let key = store::entry_key(&scan.table, index, row)?;
    Ok(spans::keys(scan, index, run).await?.iter().any(|keys| match keys {
        Keys::Point(point) => *point == key,
        Keys::Span(start, end) => *start <= key && key < *end,
        Keys::Buckets(spans, _) => spans.iter().any(|span| span.contains(&key)),
    }))
}

/// Returns whether the statement uses the old version of a row that has changed (RECHECK-5).
pub(crate) fn keeps_old(
    table: &TableDescriptor,
    lock: sql_plan::RowLock,
    (old, new): (&[u8], &[u8]),
    run: &Run<'_>,
) -> SqlResult<bool> {
    if lock.strength != LockStrength::KeyShare
        || run.shared.has_waited
        || old == new
        || !run.txn.has_snapshot()
    {
        return Ok(false);
    }
    let keys = |stored| row::decode_row(table, &row::without_large(stored)?);
    Ok(!store::changes_key(table, &keys(old)?, &keys(new)?))
}

/// Call before using a newer version of a row than the snapshot has (RECHECK-4).
pub(crate) fn accept_newer(lock: Option<sql_plan::RowLock>, run: &Run<'_>) -> SqlResult<()> {
    let waits = lock.is_some_and(|lock| lock.policy != WaitPolicy::Skip);
    match waits && run.shared.rereads_ctid && !run.shared.is_streaming() {
        true => Err(store::restart_error()),
        false => Ok(()),
    }
}

/// Returns the scan's columns of a stored row, if the scan would yield that row.
pub(crate) async fn scanned(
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
pub(crate) async fn replaced(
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
    let written = run.txn.written_since_pin(&keys_of(&rows)).await.or_sql()?;
    Ok(rows.iter().filter(|(key, _)| !written.contains(*key)).collect())
}
