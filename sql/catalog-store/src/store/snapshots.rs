//! Descriptors for a statement whose snapshot is not at the transaction's read timestamp, or is
//! older than its privileges.

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::roles::ROLES;
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::Timestamp;
use txn::db::{Access, TxnHandle, TxnOptions};

use super::acquire::{Found, decoded};
use super::{Overlay, TxnCatalog, commit_mark};
use crate::level::{Level, reads_alike};
use crate::staging;

impl Overlay {
    /// True if the transaction's descriptor is known to describe the table's rows at `ts`.
    pub fn is_known_at(&self, id: TableId, ts: Timestamp) -> bool {
        let Some(used) = self.used.get(&id) else { return true };
        self.is_changed(id)
            || used.is_glanced()
            || used.table.relation().is_none()
            || used.lease.is_some()
                && used.lease.iter().chain(&used.write_lease).all(|lease| lease.start <= ts)
    }
}

impl TxnCatalog {
    /// False if the roles and these objects are known to be unchanged since the snapshot.
    pub fn may_have_later_grants(
        &self,
        txn: &TxnHandle,
        mut ids: impl Iterator<Item = TableId>,
    ) -> bool {
        let is_unchanged = |id: TableId| {
            let Some(used) = self.overlay.used.get(&id) else { return true };
            let version = used.table.version;
            let lease = || self.leases.by_id(self.place(id), Level::Privileges);
            used.snapshot_version == Some(version)
                || lease()
                    .is_some_and(|it| it.start <= txn.read_ts() && it.table.version == version)
        };
        self.has_old_snapshot(txn) && !(is_unchanged(ROLES) && ids.all(is_unchanged))
    }

    /// Reads a descriptor with the privileges that it had at the transaction's snapshot.
    #[txn::boxed]
    pub async fn descriptor_at_snapshot(&self, txn: &mut TxnHandle, id: TableId) -> Found {
        match self.cached_lease(id, Level::Privileges).filter(|it| it.start <= txn.read_ts()) {
            Some(lease) => Ok(Some(lease.table)),
            None => decoded(
                txn.read(keys::descriptor(self.database, id), Access::Peek).await,
                txn.gateway().version(),
            ),
        }
    }

    /// Reads whether another transaction has truncated, rewritten or restructured a relation since
    /// the snapshot.
    #[txn::boxed]
    pub async fn is_replaced_since_snapshot(
        &self,
        txn: &mut TxnHandle,
        id: TableId,
    ) -> SqlResult<bool> {
        let Some(seen) = self.known_by_id(id).filter(|it| it.is_relation()) else {
            return Ok(false);
        };
        // The transaction's own change has moved its snapshot to the present.
        if self.overlay.changing.contains(&id) {
            return Ok(false);
        }
        // Its own mark hides any other. Assume one, unless a retry would make the same grants.
        if self.staged.marked.contains(&id) {
            return Ok(!self.overlay.changing.contains(&ROLES));
        }
        let current = self.committed_descriptor(txn, id).await?;
        if current.is_none_or(|current| !Level::Structure.agrees(seen, &current)) {
            return Ok(true);
        }
        let key = commit_mark::key(self.place(id));
        let mut beside = self.begin_beside(txn, TxnOptions::default());
        Ok(beside.read(key.clone(), Access::Peek).await.or_sql()?
            != txn.read(key, Access::Peek).await.or_sql()?)
    }

    /// Reads whether the transaction's descriptor describes the table's rows at `ts`.
    #[txn::boxed]
    pub async fn describes_rows_at(&self, id: TableId, ts: Timestamp) -> SqlResult<bool> {
        let Some(used) = self.overlay.used.get(&id) else { return Ok(true) };
        let db = self.leases.db();
        let mut past = db.begin(TxnOptions { as_of: Some(ts), ..TxnOptions::default() });
        let stored = past.get(keys::descriptor(self.database, id)).await;
        match decoded(stored, db.version())? {
            Some(seen) => Ok(reads_alike(&seen, &used.table)),
            None => Ok(!Box::pin(staging::was_loading(db, &used.table, ts)).await?),
        }
    }
}
