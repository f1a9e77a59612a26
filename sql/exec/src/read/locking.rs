//! Locking reads that no plain read of the same rows precedes.
//!
//! An open transaction may commit below a statement's snapshot, unless the statement has read a key
//! that it writes. The statement would then see all the writes of a transaction that it has waited
//! for. It therefore first tries without waiting, and reads the rows at its snapshot if that fails.

use bytes::Bytes;
use sql_plan::RowLock;
use txn::db::{self, TxnError, WaitPolicy};
use txn::mvcc::Order;
use txn::rows::Rows;

use crate::context::Run;
use crate::store;

/// Returns the lock to try first, if a wait could otherwise show in the statement's snapshot.
fn without_wait(lock: db::RowLock, run: &Run<'_>) -> Option<db::RowLock> {
    let applies =
        lock.policy == WaitPolicy::Block && run.txn.has_snapshot() && !run.shared.is_single_read;
    applies.then_some(db::RowLock { policy: WaitPolicy::Error, ..lock })
}

/// Locks and reads keys.
pub(super) async fn keys(
    keys: &[Bytes],
    lock: RowLock,
    run: &mut Run<'_>,
) -> Result<Vec<Option<Bytes>>, TxnError> {
    let lock = store::txn_lock(lock);
    if let Some(first) = without_wait(lock, run) {
        match run.txn.get_many_locked(keys, first).await {
            Err(TxnError::Locked) => drop(run.txn.look_at_many(keys, lock).await?),
            values => return values,
        }
    }
    run.txn.get_many_locked(keys, lock).await
}

/// Locks and reads the first `limit` rows of a span.
pub(crate) async fn span(
    span: (Bytes, Bytes),
    (order, limit): (Order, usize),
    lock: RowLock,
    run: &mut Run<'_>,
) -> Result<Rows, TxnError> {
    let lock = store::txn_lock(lock);
    if let Some(first) = without_wait(lock, run) {
        match run.txn.scan_rows(span.clone(), order, limit, Some(first)).await {
            Err(TxnError::Locked) => {
                run.txn.look_at_rows(span.clone(), order, limit, lock).await?;
            }
            rows => return rows,
        }
    }
    run.txn.scan_rows(span, order, limit, Some(lock)).await
}
