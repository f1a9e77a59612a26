//! Lets a function, a type or another object without rows be dropped under its users.
//!
//! As in PostgreSQL, a query keeps no such object alive. Only DDL does, which may store a
//! dependency on it. The drop therefore has level `Writes`, and leaves `Structure` leases in place.
//!
//! - OBJECTS-1. DDL takes a `Writes` lease on each such object that it looks up, even if an earlier
//!   statement has leased it. A drop waits for that lease, so no dependency dangles.
//! - OBJECTS-2. Any other statement looks for the committed version before it binds or calls the
//!   object. Once the transaction has found it dropped, it stays absent, although the snapshot may
//!   have it.
//! - OBJECTS-3. The lease on a dropped object cannot be renewed, and no longer limits the commit.
//!   No table depends on the object, so no row does.

use std::sync::Arc;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::QualifiedTableId;
use sql_records::claim::Kind;
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::Timestamp;
use txn::db::{Access, TxnError, TxnHandle, TxnOptions};

use super::{Overlay, TxnCatalog, Used};
use crate::lease::{Leases, MAX_LEASES};
use crate::lease_state::Lease;
use crate::level::{Level, is_object};

impl Used {
    /// Returns whether a drop would not wait for the transaction.
    pub(super) fn admits_drop(&self) -> bool {
        is_object(&self.table) && self.lacks_write_protection()
    }
}

/// Returns whether a lease is about to end at `now` because its object has been dropped
/// (OBJECTS-3).
pub(super) async fn is_void(leases: &Leases, lease: &Lease, now: Timestamp) -> SqlResult<bool> {
    let is_overdue = lease.end <= now.saturating_add(Kind::SCHEMA_LEASE.renew_below() / 2);
    if !is_overdue || lease.level != Level::Structure || !is_object(&lease.table) {
        return Ok(false);
    }
    let mut beside = leases.db().begin(TxnOptions::default());
    let key = keys::descriptor(lease.table.database, lease.table.id);
    Ok(Box::pin(beside.read(key, Access::Peek)).await.or_sql()?.is_none())
}

/// Deletes the lease rows of an object if it has been dropped. No later change would do so.
async fn delete_leases(txn: &mut TxnHandle, object: QualifiedTableId) -> Result<(), TxnError> {
    if txn.get(keys::descriptor(object.database, object.id)).await?.is_some() {
        return Ok(());
    }
    let (start, end) = keys::leases(object.cluster_id());
    let rows = txn.scan(start, end, MAX_LEASES).await?;
    rows.into_iter().try_for_each(|row| txn.delete(row.key))
}

impl Overlay {
    fn stale_objects(&self) -> Vec<TableId> {
        let stale = self.used.values().filter(|used| used.is_stale() && used.admits_drop());
        stale.map(|used| used.table.id).collect()
    }
}

impl TxnCatalog {
    /// Forgets a leased object that has no committed descriptor any more (OBJECTS-2).
    pub(super) async fn note_drop(&mut self, txn: &mut TxnHandle, id: TableId) -> SqlResult<()> {
        self.leases.relied_on_at(txn.read_ts());
        self.holder.holdings().leases.remove(&id.0);
        self.overlay.forget_dropped(id);
        self.overlay.dropped.push(id);
        // The attempt fails, and the node then stops sharing its lease.
        self.leases.want(self.place(id));
        if self.statement.changes_schema {
            // DDL resolves names in its snapshot, and may go on to create the object again.
            txn.try_catch_up().await.or_sql()?;
        }
        Ok(())
    }

    /// Returns whether a drop explains why an object could not be leased, and notes it if so.
    #[txn::boxed]
    pub(super) async fn notice_drop(
        &mut self,
        txn: &mut TxnHandle,
        id: TableId,
    ) -> SqlResult<bool> {
        if self.read_committed_descriptor(txn, id).await?.is_some() {
            return Ok(false);
        }
        self.note_drop(txn, id).await.map(|()| true)
    }

    /// Forgets the dropped objects, which a browse would otherwise list beside those that it reads.
    #[txn::boxed]
    pub(super) async fn refresh_objects(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        for id in self.stale_objects() {
            self.refresh_privileges(txn, id).await?;
        }
        Ok(())
    }

    /// After the commit: forgets the node's leases on the dropped objects, and deletes all their
    /// lease rows in the background.
    pub(super) fn clear_leases_of_dropped(&self) {
        for &id in self.overlay.changing.iter().filter(|id| !self.overlay.used.contains_key(*id)) {
            if !self.searches.committed(id).is_some_and(is_object) {
                continue;
            }
            // Other nodes keep the descriptor in memory until their leases expire.
            self.leases.withdraw(self.place(id).cluster_id(), Level::Structure);
            let leases = Arc::clone(&self.leases);
            let object = self.place(id);
            let task = async move {
                let options = TxnOptions::default();
                // After a failure the rows stay, like those of a dead node.
                let _ =
                    leases.db().run(options, move |txn| Box::pin(delete_leases(txn, object))).await;
            };
            self.leases.env().tasks.spawn(Kind::SCHEMA_LEASE.name, Box::pin(task));
        }
    }
}
