//! A transaction's part in the schema locks that it shares (`schema_lock::sharing`).

use sql_catalog::descriptor::TableId;
use sql_values::error::SqlResult;
use txn::db::TxnHandle;
use txn::version::Gate;

use super::{SchemaLocks, TxnCatalog};
use crate::level::Level;
use crate::schema_lock::SchemaLockGuard;

impl TxnCatalog {
    /// Like [`TxnCatalog::keep_others_from`] writing a table, together with other transactions.
    #[txn::boxed]
    pub async fn share_lock(
        &mut self,
        txn: &mut TxnHandle,
        schema_locks: &mut SchemaLocks,
        id: TableId,
    ) -> SqlResult<()> {
        if self.is_shared(id) {
            return Ok(());
        }
        // As in PostgreSQL, a transaction that has written or changed the table excludes all others.
        let writes = self.overlay.used.get(&id).is_some_and(|used| used.write_lease.is_some())
            || self.unleased_writes.contains_key(&id)
            || self.entered.contains_key(&id)
            || self.created.contains(&id);
        let may_share = !writes && txn.gateway().version().is_active(Gate::Calls5);
        // An earlier attempt of the statement may have left a schema lock.
        schema_locks.0.retain(|_, schema_lock| schema_lock.is_alive());
        if may_share && !schema_locks.0.contains_key(&id) {
            let options = self.wait_options(txn);
            let wanted = (self.place(id).cluster_id(), Level::Writes);
            let taken =
                SchemaLockGuard::close_or_join(&self.leases, wanted, options, Vec::new(), true);
            schema_locks.0.insert(id, taken.await?);
        }
        self.keep_others_from(txn, schema_locks, id, Level::Writes).await?;
        let Some(guard) = schema_locks.0.get_mut(&id) else { return Ok(()) };
        if guard.share.is_some() || may_share && guard.level() == Level::Writes {
            let share = guard.offer().await?;
            self.entered.entry(id).and_modify(|entered| entered.share = Some(share));
        }
        // A share of an earlier attempt does not suffice for a writer.
        if writes { self.end_sharing(txn, id).await } else { Ok(()) }
    }

    pub(super) fn is_shared(&self, id: TableId) -> bool {
        self.entered.get(&id).is_some_and(|entered| entered.share.is_some())
    }

    /// Call before the transaction writes or changes a table (SHARING-3).
    #[txn::boxed]
    pub async fn end_sharing(&mut self, txn: &mut TxnHandle, id: TableId) -> SqlResult<()> {
        if let Some(share) = self.entered.get(&id).and_then(|entered| entered.share) {
            share.end(&self.leases, self.place(id).cluster_id(), self.wait_options(txn)).await?;
            self.entered.entry(id).and_modify(|entered| entered.share = None);
        }
        Ok(())
    }

    /// Keeps the commit from releasing the schema locks that others may still hold (SHARING-1).
    pub(super) fn leave_shares(&mut self) {
        for (id, _) in self.entered.extract_if(.., |_, entered| entered.share.is_some()) {
            self.cut_off.remove(&id);
        }
    }
}
