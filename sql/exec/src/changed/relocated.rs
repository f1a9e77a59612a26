//! Follows a row that has changed its tenant, for a statement that cannot restart.
//!
//! Such a change moves the row's key, but to its user it is an update of an ordinary column. A restart
//! hides that (RECHECK-3). A cursor, or a statement whose rows the client has seen, must find the row.
//!
//! - RELOCATED-1. A row's *anchor* is a key that does not depend on its tenant: its entry in the locator,
//!   or else its row ID outside all slots. MOVES-1 and MOVES-6 apply to the anchor as they would to the
//!   row's key in an undistributed table, so a change of tenant alone leaves no move tombstone there.
//! - RELOCATED-2. The row that has the anchor now is therefore the selected one, unless the anchor has
//!   lost its row. Its locked version takes the place of the old key's.

use std::collections::BTreeSet;

use bytes::Bytes;
use sql_catalog::descriptor::TableDescriptor;
use sql_rows::{OrSql, row};
use sql_values::error::SqlResult;
use txn::Timestamp;
use txn::db::{Access, At, LockBatch, RowLock, TxnHandle, changes, written};

use super::moves;
use crate::context::Run;
use crate::store::tombstone;

/// True if the statement must follow the row with this key, should it have changed its tenant.
pub(super) fn applies(key: &[u8], run: &Run<'_>) -> bool {
    run.txn.reads().has_snapshot && !run.can_restart() && row::slot_of_key(key).is_some()
}

/// Replaces the values of those locked keys whose rows have changed their tenants since the snapshot.
/// Returns these keys, to which MOVES-2 and MOVES-5 no longer apply.
pub(super) async fn follow(
    keys: &[Bytes],
    values: &mut [Option<Bytes>],
    lock: RowLock,
    run: &mut Run<'_>,
) -> SqlResult<BTreeSet<Bytes>> {
    let mut followed = BTreeSet::new();
    let Some(since) = run.txn.reads().snapshot_ts else { return Ok(followed) };
    let tombstones = keys.iter().filter_map(|key| tombstone(key)).collect();
    let moved = changes::find_written(run.txn, tombstones, since).await.or_sql()?;
    for (key, value) in keys.iter().zip(values) {
        let has_moved = tombstone(key).is_some_and(|it| moved.binary_search(&it).is_ok());
        let Some(place) = row::table_of_key(key).filter(|_| has_moved) else { continue };
        let Some(table) = run.ctx.eval.catalog.table_by_id(place.id)? else { continue };
        let Some(anchor) = row::anchor_of(&table, key)? else { continue };
        let batch = LockBatch::begin(run.txn);
        let found = lock_present(run.txn, (&table, &anchor), lock).await?;
        // The row has another primary key or partition, as it could in any table.
        if has_left(run.txn, &anchor, since).await? {
            continue;
        }
        followed.insert(key.clone());
        *value = None;
        let Some((present, stored)) = found else { continue };
        if table.locator().is_some() && moves::is_replaced(anchor, since, run.txn).await? {
            run.shared.has_skipped_replaced = true;
            batch.release(run.txn, vec![present]).await;
        } else if !run.shared.is_paused
            // A cursor skips the rows that its transaction has since written.
            || written::written_since_pin(run.txn, &[present]).await.or_sql()?.is_empty()
        {
            *value = Some(stored);
        }
    }
    Ok(followed)
}

async fn has_left(txn: &mut TxnHandle, anchor: &[u8], since: Timestamp) -> SqlResult<bool> {
    let tombstones = Vec::from_iter(tombstone(anchor));
    Ok(!changes::find_written(txn, tombstones, since).await.or_sql()?.is_empty())
}

/// Locks the row that has an anchor now, and returns its key and its value.
async fn lock_present(
    txn: &mut TxnHandle,
    row: (&TableDescriptor, &Bytes),
    lock: RowLock,
) -> SqlResult<Option<(Bytes, Bytes)>> {
    let txn = &mut *txn.with(At::Latest);
    let mut tried = None;
    // Each further turn follows a commit that has moved the row during the wait for its lock.
    while let Some(key) = find(txn, row).await? {
        // SKIP LOCKED has passed the row.
        if tried.replace((key.clone(), txn.read_ts())) == Some((key.clone(), txn.read_ts())) {
            break;
        }
        if let Some(stored) = txn.read(key.clone(), Access::Lock(lock)).await.or_sql()? {
            return Ok(Some((key, stored)));
        }
    }
    Ok(None)
}

/// Returns the key of the row that has an anchor.
async fn find(
    txn: &mut TxnHandle,
    (table, anchor): (&TableDescriptor, &Bytes),
) -> SqlResult<Option<Bytes>> {
    if let Some(locator) = table.locator() {
        let value = txn.read(anchor.clone(), Access::Peek).await.or_sql()?;
        return value.map(|it| row::primary_key_of_entry(table, locator, anchor, &it)).transpose();
    }
    for slot in table.slots() {
        let span = row::prefix_span(&row::in_slot(anchor, Some(slot)));
        if let Some(key) = txn.peek_span((span.start, span.end), 1).await.or_sql()?.last_key() {
            return Ok(Some(Bytes::copy_from_slice(key)));
        }
    }
    Ok(None)
}
