//! Lets a change keep row locks from a table without delaying its other readers.
//!
//! LOCK TABLE IN EXCLUSIVE MODE needs this.
//!
//! - ROW-LOCKS-1. Such a change has level `RowLocks`. A change at `Writes` leaves that lease valid,
//!   because CREATE INDEX must admit row locks.
//! - ROW-LOCKS-2. Before it locks rows, a transaction takes a lease at `RowLocks` or wider.
//! - ROW-LOCKS-3. The lease only makes the change wait. The row locks protect the rows by
//!   themselves, so a transaction that gets no lease goes on, and the lease's end is no commit
//!   deadline.

use sql_catalog::descriptor::TableId;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::TxnHandle;

use super::{TxnCatalog, Used};
use crate::lease_state::Lease;
use crate::level::Level;
use crate::schema_lock;

impl TxnCatalog {
    /// Returns whether a statement that locks rows of an acquired table must call
    /// [`TxnCatalog::prepare_row_locks`] (ROW-LOCKS-2).
    pub fn may_bar_row_locks(&self, id: TableId) -> bool {
        let is_covered = |used: &Used| used.lock_lease.is_some() || used.write_lease.is_some();
        self.overlay.used.get(&id).is_some_and(|used| !is_covered(used) && used.table.is_relation())
            && !self.is_exclusive(id)
    }

    /// Takes the lease for row locks. If that needs a wait, the descriptor may change meanwhile.
    #[txn::boxed]
    pub async fn prepare_row_locks(&mut self, txn: &mut TxnHandle, id: TableId) -> SqlResult<()> {
        if self.overlay.used.get(&id).is_none_or(|used| used.lease.is_none()) {
            let options = self.wait_options(txn);
            let passed = Box::pin(schema_lock::pass(
                &self.leases,
                self.place(id).cluster_id(),
                Level::RowLocks,
                options,
            ));
            return passed.await.map(drop);
        }
        let lease = match self.cached_lease(id, Level::RowLocks) {
            Some(lease) => Some(lease),
            None => self.wait_as_locker(txn, id).await?,
        };
        let Some(used) = self.overlay.used.get(&id).filter(|used| used.lease.is_some()) else {
            // The table has been dropped, or was read again without a lease.
            self.holder.holdings().leases.remove(&id.0);
            return Ok(());
        };
        // After a change of the structure the statement is planned again, and returns here.
        let Some(lease) = lease.filter(|it| Level::Structure.agrees(&used.table, &it.table)) else {
            return Ok(());
        };
        self.note_held(txn, &lease);
        let held = Some((lease, self.mark));
        self.overlay.used.entry(id).and_modify(|used| used.lock_lease = held);
        Ok(())
    }

    #[txn::boxed]
    async fn wait_as_locker(
        &mut self,
        txn: &mut TxnHandle,
        id: TableId,
    ) -> SqlResult<Option<Lease>> {
        self.overlay.recheck_functions();
        if self.overlay.used.get(&id).is_some_and(|used| !used.is_in_use) {
            return self.queue_for(txn, id, Level::RowLocks).await;
        }
        let (lease, _) = self.wait_for_lease(txn, id, Level::RowLocks).await?;
        if self.may_begin_later(txn) {
            txn.try_catch_up().await.or_sql()?;
        }
        Ok(lease)
    }
}
