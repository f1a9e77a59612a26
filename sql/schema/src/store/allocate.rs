//! Allocates IDs whose derived OIDs are free in a database.

use sql_catalog::descriptor::colocation::{blocks_at, reserved_for};
use sql_catalog::descriptor::database::DatabaseId;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::Txn;

use super::TxnCatalog;

impl TxnCatalog {
    /// Allocates the ID of a table in a colocation group. Also returns whether the group was full, and
    /// continues in a new block.
    #[txn::boxed]
    pub async fn allocate_in_group(&self, txn: &mut Txn, group: &str) -> SqlResult<(u32, bool)> {
        let (db, database, mut fresh) = (self.leases.db(), self.database(), None);
        loop {
            if let Some((id, was_full)) =
                crate::colocation::take(db, database, group, fresh.take()).await?
            {
                if !crate::ids::has_twin(txn, database, id..id + 1).await? {
                    return Ok((id, was_full));
                }
            } else {
                let block =
                    blocks_at(self.allocate(reserved_for(1)).await?, 1).ok_or_else(|| {
                        SqlError::new(
                            SqlState::PROGRAM_LIMIT_EXCEEDED,
                            "no more object ids for colocation groups",
                        )
                    })?;
                fresh = Some(block.start);
            }
        }
    }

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
