//! The ID of a session's transaction, which it gets only when it asks.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sql_records::transaction_ids::snapshots::{Snapshot, read_time};
use sql_records::transaction_ids::{Status, TransactionId};
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::Timestamp;
use txn::db::TxnHandle;

use crate::engine::SqlEngine;

/// Holds the ID until the transaction ends.
#[derive(Default)]
pub struct SessionTransactionId {
    /// With the start time of the attempt that has asked for it.
    id: Mutex<Option<(Arc<TransactionId>, Timestamp)>>,
    /// Spares the transactions without an ID the lock.
    is_assigned: AtomicBool,
    /// The last snapshot, with the start time of its transaction. A filter asks for it in each row.
    snapshot: Mutex<Option<(Snapshot, Timestamp)>>,
}

impl SessionTransactionId {
    fn id(&self) -> MutexGuard<'_, Option<(Arc<TransactionId>, Timestamp)>> {
        // Nothing panics while it is held.
        self.id.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the transaction has asked for its ID.
    pub fn is_assigned(&self) -> bool {
        self.is_assigned.load(Ordering::Relaxed)
    }

    /// Returns the ID, if the transaction has asked for it.
    pub fn get(&self) -> Option<Arc<TransactionId>> {
        self.is_assigned().then(|| Some(self.id().as_ref()?.0.clone())).flatten()
    }

    /// Ends the transaction's time in progress.
    pub fn release(&self) {
        if self.is_assigned() {
            self.is_assigned.store(false, Ordering::Relaxed);
            *self.id() = None;
        }
    }

    /// Returns the ID, which the first call assigns.
    pub(super) async fn assign(
        &self,
        engine: &SqlEngine,
        began: Timestamp,
        is_read_only: bool,
    ) -> u64 {
        // A restarted transaction gets a new ID. The query of `past_rows` has its own start time too,
        // and must not replace the ID of the transaction that it serves.
        if let Some((id, _)) = self.id().as_ref().filter(|(_, own)| *own == began || is_read_only) {
            return id.get();
        }
        let new =
            engine.leases.transaction_ids().issue(engine.database, began, !is_read_only).await;
        self.is_assigned.store(true, Ordering::Relaxed);
        self.id().insert((Arc::new(new), began)).0.get()
    }

    /// Returns the numbers of `pg_current_snapshot`.
    pub(super) async fn snapshot(
        &self,
        engine: &SqlEngine,
        txn: &mut TxnHandle,
    ) -> SqlResult<Vec<u64>> {
        let last = || self.snapshot.lock().unwrap_or_else(PoisonError::into_inner);
        let known = last()
            .clone()
            .filter(|(it, began)| (it.at, *began) == (read_time(txn), txn.meta().began()));
        let Snapshot { xmax, open, .. } = match known {
            Some((known, _)) => known,
            None => {
                let taken = engine.leases.transaction_ids().snapshot(engine.database, txn).await?;
                *last() = Some((taken.clone(), txn.meta().began()));
                taken
            }
        };
        // As in PostgreSQL, the transaction's own ID holds back `xmin` without being listed.
        let xmin = open.first().copied().unwrap_or(xmax);
        let own = self.get().map(|it| it.get());
        Ok([xmin, xmax].into_iter().chain(open.into_iter().filter(|id| Some(*id) != own)).collect())
    }
}

/// Returns the result of `pg_xact_status`.
pub(super) async fn status(engine: &SqlEngine, id: u64) -> SqlResult<Datum> {
    Ok(match engine.leases.transaction_ids().status(engine.database, id).await? {
        Some(Status::InProgress) => Datum::text("in progress"),
        Some(Status::Committed) => Datum::text("committed"),
        Some(Status::Aborted) => Datum::text("aborted"),
        None => Datum::Null,
    })
}
