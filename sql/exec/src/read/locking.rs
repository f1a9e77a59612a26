//! The locking reads of scans. None yields a row that has replaced the selected one (MOVES-5).
//!
//! An open transaction may commit below a statement's snapshot, unless the statement has read a key
//! that it writes. The statement would then see all the writes of a transaction that it has waited
//! for. It therefore first tries without waiting, and reads the rows at its snapshot if that fails.

use bytes::Bytes;
use sql_plan::{LockStrength, RowLock};
use sql_rows::{OrSql, row};
use sql_values::error::SqlResult;
use txn::db::{self, LockBatch, TxnError, WaitPolicy};
use txn::mvcc::Order;
use txn::rows::Rows;

use super::recheck;
use crate::context::Run;
use crate::{moves, store};

/// Returns the lock to try first, if a wait could otherwise show in the statement's snapshot.
fn without_wait(lock: db::RowLock, run: &Run<'_>) -> Option<db::RowLock> {
    // FOR KEY SHARE must always know whether it waits.
    let may_show = !run.shared.is_single_read || lock.strength == db::LockStrength::KeyShare;
    let applies = lock.policy == WaitPolicy::Block && run.txn.has_snapshot() && may_show;
    applies.then_some(db::RowLock { policy: WaitPolicy::Error, ..lock })
}

/// Locks and reads keys.
pub(super) async fn keys(
    keys: &[Bytes],
    lock: RowLock,
    run: &mut Run<'_>,
) -> SqlResult<Vec<Option<Bytes>>> {
    let batch = moves::begin_batch(lock, run);
    let mut values = lock_unseen(keys, lock, run).await.or_sql()?;
    if run.txn.is_snapshot_behind() {
        Box::pin(compare_with_snapshot(keys, &mut values, (lock, batch), run)).await?;
    } else if lock.strength == LockStrength::KeyShare && recheck::tracks_pages(lock, run) {
        // Any other lock keeps its key as the snapshot has it (RECHECK-6).
        keys.iter().for_each(|key| run.txn.track_snapshot_read((key.clone(), row::after(key))));
    }
    Ok(values)
}

/// Enforces RECHECK-6 and MOVES-5 for locked keys, which may be newer than the snapshot.
async fn compare_with_snapshot(
    keys: &[Bytes],
    values: &mut [Option<Bytes>],
    (lock, batch): (RowLock, Option<LockBatch>),
    run: &mut Run<'_>,
) -> SqlResult<()> {
    // This comes first, because it advances the snapshot over a commit that may have preceded it.
    if recheck::tracks_pages(lock, run) {
        run.txn.get_many(keys).await.or_sql()?;
    }
    match batch.filter(|_| run.txn.is_snapshot_behind()) {
        Some(batch) => moves::skip_replaced(keys, values, batch, run).await,
        None => Ok(()),
    }
}

async fn lock_unseen(
    keys: &[Bytes],
    lock: RowLock,
    run: &mut Run<'_>,
) -> Result<Vec<Option<Bytes>>, TxnError> {
    let lock = store::txn_lock(lock);
    let mut seen: Vec<Option<Bytes>> = Vec::new();
    if let Some(first) = without_wait(lock, run) {
        match run.txn.get_many_locked(keys, first).await {
            Err(TxnError::Locked) => seen = run.txn.look_at_many(keys, lock).await?,
            values => return values,
        }
        run.shared.has_waited = true;
    }
    let values = run.txn.get_many_locked(keys, lock).await?;
    for ((old, key), value) in seen.iter().zip(keys).zip(&values) {
        run.shared.superseded.note(key, old.as_deref(), value.as_deref());
    }
    Ok(values)
}

/// Locks and reads keys that the statement has read at its snapshot.
pub(crate) async fn seen_keys(
    seen: &[Bytes],
    lock: RowLock,
    run: &mut Run<'_>,
) -> SqlResult<Vec<Option<Bytes>>> {
    // Only this lock must know whether it waits (RECHECK-5).
    if lock.strength == LockStrength::KeyShare {
        return Box::pin(keys(seen, lock, run)).await;
    }
    let batch = moves::begin_batch(lock, run);
    let mut values = run.txn.get_many_locked(seen, store::txn_lock(lock)).await.or_sql()?;
    if let Some(batch) = batch.filter(|_| run.txn.is_snapshot_behind()) {
        Box::pin(moves::skip_replaced(seen, &mut values, batch, run)).await?;
    }
    Ok(values)
}

/// Locks and reads the first `limit` rows of a span. Also returns the last key that it has examined,
/// if the span may have more.
pub(crate) async fn span(
    span: (Bytes, Bytes),
    (order, limit): (Order, usize),
    lock: RowLock,
    run: &mut Run<'_>,
) -> SqlResult<(Rows, Option<Bytes>)> {
    let tracks = recheck::tracks_pages(lock, run);
    // A locking scan reads at the transaction's timestamp. Others could still insert rows between
    // that and a later snapshot.
    let is_ahead = tracks && run.txn.snapshot_ts() > Some(run.txn.read_ts());
    if !is_ahead && let Some(page) = lock_span(span.clone(), (order, limit), lock, run).await? {
        return Ok(page);
    }
    // A locking scan would also wait for the rows that others are inserting.
    let seen = match tracks {
        true => run.txn.scan_rows(span, order, limit, None).await,
        false => run.txn.look_at_rows(span, order, limit, store::txn_lock(lock)).await,
    };
    let (seen, last) = with_last(seen.or_sql()?, limit);
    let keys = recheck::keys_of(&seen);
    let values = Box::pin(seen_keys(&keys, lock, run)).await?;
    for ((key, old), value) in seen.iter().zip(&values) {
        run.shared.superseded.note(key, Some(old), value.as_deref());
    }
    Ok((found(keys, values), last))
}

/// Like [`span`], in one scan. Returns `None` if the statement must read the rows before it waits.
async fn lock_span(
    span: (Bytes, Bytes),
    (order, limit): (Order, usize),
    lock: RowLock,
    run: &mut Run<'_>,
) -> SqlResult<Option<(Rows, Option<Bytes>)>> {
    let (wanted, batch) = (store::txn_lock(lock), moves::begin_batch(lock, run));
    // Open inserts must neither hold up a referential action, which has no snapshot, nor fail NOWAIT.
    let passes = match wanted.policy {
        WaitPolicy::Block => !run.txn.has_snapshot() && moves::is_watching(run),
        WaitPolicy::Error => run.txn.has_snapshot(),
        WaitPolicy::Skip => false,
    } && run.txn.may_pass();
    let at_once = db::RowLock { policy: WaitPolicy::Error, ..wanted };
    let first = if passes { Some(at_once) } else { without_wait(wanted, run) };
    let (rows, last) = match run.txn.scan_rows(span, order, limit, first.or(Some(wanted))).await {
        Err(TxnError::Locked) if first.is_some() => {
            run.shared.has_waited |= wanted.policy == WaitPolicy::Block;
            return Ok(None);
        }
        rows => with_last(rows.or_sql()?, limit),
    };
    if !run.txn.is_snapshot_behind() {
        return Ok(Some((rows, last)));
    }
    let keys = recheck::keys_of(&rows);
    let mut values: Vec<_> = rows.to_vec().into_iter().map(|row| Some(row.value)).collect();
    Box::pin(compare_with_snapshot(&keys, &mut values, (lock, batch), run)).await?;
    Ok(Some((found(keys, values), last)))
}

/// Returns the keys that have values.
pub(super) fn found(keys: Vec<Bytes>, values: Vec<Option<Bytes>>) -> Rows {
    keys.into_iter().zip(values).filter_map(|(key, value)| Some((key, value?))).collect()
}

/// Returns a page with its last key, if it is full.
pub(super) fn with_last(rows: Rows, limit: usize) -> (Rows, Option<Bytes>) {
    let last = rows.last_key().filter(|_| rows.len() == limit).map(Bytes::copy_from_slice);
    (rows, last)
}
