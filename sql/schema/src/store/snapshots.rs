//! Descriptors for a statement whose snapshot is not at the transaction's read timestamp.

use sql_catalog::descriptor::TableId;
use sql_values::error::SqlResult;
use txn::Timestamp;
use txn::db::TxnOptions;

use super::TxnCatalog;
use super::acquire::decoded;
use crate::level::reads_alike;
use crate::{keys, staging};

impl TxnCatalog {
    /// True if the transaction's descriptor is known to describe the table's rows at `ts`.
    pub fn is_known_at(&self, id: TableId, ts: Timestamp) -> bool {
        let Some(used) = self.used.get(&id) else { return true };
        self.is_changed(id)
            || used.is_glanced
            || used.table.relation().is_none()
            || used.lease.is_some()
                && used.lease.iter().chain(&used.write_lease).all(|lease| lease.start <= ts)
    }

    /// Reads whether the transaction's descriptor describes the table's rows at `ts`.
    #[txn::boxed]
    pub async fn describes_rows_at(&self, id: TableId, ts: Timestamp) -> SqlResult<bool> {
        let Some(used) = self.used.get(&id) else { return Ok(true) };
        let db = self.leases.db();
        let mut past = db.begin(TxnOptions { as_of: Some(ts), ..TxnOptions::default() });
        let stored = past.get(keys::descriptor(self.database, id)).await;
        match decoded(stored, db.version())? {
            Some(seen) => Ok(reads_alike(&seen, &used.table)),
            None => Ok(!Box::pin(staging::was_loading(db, &used.table, ts)).await?),
        }
    }
}
