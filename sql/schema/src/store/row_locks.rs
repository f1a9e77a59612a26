//! LOCK TABLE IN EXCLUSIVE MODE, which admits readers but not row locks.
//!
//! A query that locks rows holds the same lease as any other, because CREATE INDEX must admit it.
//!
//! - X1. The lock drains all users, and is then lowered to `Writes` with a flag that bars row locks.
//!   A transaction whose lease is older than the flag has therefore ended.
//! - X2. A transaction that locks rows reads the flag, and queues as a writer if it is set. It need
//!   not if, while it held its lease, the flag was clear or its node had a `Privileges` lease.

use sql_catalog::descriptor::TableId;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::{Txn, TxnOptions};

use super::{SchemaLocks, TxnCatalog};
use crate::level::Level;
use crate::schema_lock::{self, SchemaLockGuard};
use crate::schema_lock_state::held_lock;

impl TxnCatalog {
    /// Keeps writers and row locks from a table until the transaction ends (X1).
    #[txn::boxed]
    pub async fn keep_lockers_from(
        &mut self,
        txn: &mut Txn,
        schema_locks: &mut SchemaLocks,
        id: TableId,
    ) -> SqlResult<()> {
        let is_barred = schema_locks.0.get(&id).is_some_and(SchemaLockGuard::bars_row_locks);
        if self.has_exclusive_use(id) || is_barred && self.fenced.contains(&id) {
            return self.keep_others_from(txn, schema_locks, id, Level::Writes).await.map(drop);
        }
        self.keep_others_from(txn, schema_locks, id, Level::Structure).await?;
        let Some(schema_lock) = schema_locks.0.get_mut(&id) else { return Ok(()) };
        self.entered.entry(id).and_modify(|entered| entered.level = Level::Writes);
        schema_lock.admit_readers().await
    }

    /// Returns whether a statement that locks rows of an acquired table must call
    /// [`TxnCatalog::prepare_row_locks`] (X2).
    pub fn may_bar_row_locks(&self, id: TableId) -> bool {
        let is_open = |used: &super::Used| used.admits_row_locks || used.write_lease.is_some();
        self.used.get(&id).is_some_and(|used| !is_open(used) && used.table.is_relation())
            && !self.is_exclusive(id)
    }

    /// Waits for a transaction that bars row locks on a table. The descriptor may change meanwhile.
    #[txn::boxed]
    pub async fn prepare_row_locks(&mut self, txn: &mut Txn, id: TableId) -> SqlResult<()> {
        let mut beside = self.begin_beside(txn, TxnOptions::default());
        let is_barred =
            held_lock(&mut beside, id).await.or_sql()?.is_some_and(|it| it.bars_row_locks);
        let Some(used) = self.used.get_mut(&id) else { return Ok(()) };
        match (is_barred, used.lease.is_some()) {
            (false, is_leased) => used.admits_row_locks = is_leased,
            (true, true) => _ = self.descriptor_for_writes(txn, id).await?,
            (true, false) => {
                schema_lock::pass(&self.leases, id, Level::Writes, self.wait_options(txn)).await?;
            }
        }
        Ok(())
    }
}
