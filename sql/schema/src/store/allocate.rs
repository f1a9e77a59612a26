//! Allocates IDs whose derived OIDs are free in a database.

use sql_catalog::descriptor::database::DatabaseId;
use sql_values::error::SqlResult;
use txn::db::Txn;

use super::TxnCatalog;

impl TxnCatalog {
    /// Allocates IDs for objects that join those of a database (IDS-3).
    #[txn::boxed]
    pub async fn allocate_in(
        &self,
        txn: &mut Txn,
        database: DatabaseId,
        count: u32,
    ) -> SqlResult<u32> {
        loop {
            let first = self.allocate(count).await?;
            if !crate::ids::has_twin(txn, database, first..first + count).await? {
                return Ok(first);
            }
        }
    }
}
