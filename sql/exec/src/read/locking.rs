//! Locking reads that no plain read of the same rows precedes.
//!
//! An open transaction may commit below a statement's snapshot, unless the statement has read a key
//! that it writes. The statement would then see all the writes of a transaction that it has waited
//! for. It therefore first tries without waiting, and reads the rows at its snapshot if that fails.

use bytes::Bytes;
use sql_plan::{LockStrength, RowLock};
use txn::db::{self, TxnError, WaitPolicy};
use txn::mvcc::Order;
use txn::rows::Rows;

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
) -> Result<Vec<Option<Bytes>>, TxnError> {
    match lock.strength {
        // Only this lock must know whether it waits (RECHECK-5).
        LockStrength::KeyShare => Box::pin(keys(seen, lock, run)).await,
        _ => run.txn.get_many_locked(seen, store::txn_lock(lock)).await,
    }
}

/// Locks and reads the first `limit` rows of a span. Also returns the last key that it has examined,
/// if the span may have more.
pub(crate) async fn span(
    span: (Bytes, Bytes),
    (order, limit): (Order, usize),
    lock: RowLock,
    run: &mut Run<'_>,
) -> Result<(Rows, Option<Bytes>), TxnError> {
    let lock = store::txn_lock(lock);
    // Open inserts must neither hold up a referential action, which has no snapshot, nor fail NOWAIT.
    let passes = match lock.policy {
        WaitPolicy::Block => !run.txn.has_snapshot() && moves::is_watching(run),
        WaitPolicy::Error => run.txn.has_snapshot(),
        WaitPolicy::Skip => false,
    } && run.txn.may_pass();
    let at_once = db::RowLock { policy: WaitPolicy::Error, ..lock };
    let first = if passes { Some(at_once) } else { without_wait(lock, run) };
    match run.txn.scan_rows(span.clone(), order, limit, first.or(Some(lock))).await {
        Err(TxnError::Locked) if first.is_some() => {
            run.shared.has_waited |= lock.policy == WaitPolicy::Block;
        }
        rows => return rows.map(|rows| with_last(rows, limit)),
    }
    // A scan would also wait for the rows that others are inserting.
    let (seen, last) = with_last(run.txn.look_at_rows(span, order, limit, lock).await?, limit);
    let keys: Vec<Bytes> = seen.iter().map(|(key, _)| Bytes::copy_from_slice(key)).collect();
    let values = run.txn.get_many_locked(&keys, lock).await?;
    for ((key, old), value) in seen.iter().zip(&values) {
        run.shared.superseded.note(key, Some(old), value.as_deref());
    }
    Ok((
        keys.into_iter().zip(values).filter_map(|(key, value)| Some((key, value?))).collect(),
        last,
    ))
}

/// Returns a page with its last key, if it is full.
pub(super) fn with_last(rows: Rows, limit: usize) -> (Rows, Option<Bytes>) {
    let last = rows.last_key().filter(|_| rows.len() == limit).map(Bytes::copy_from_slice);
    (rows, last)
}
