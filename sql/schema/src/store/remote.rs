//! The catalog's part in a statement that runs on another node than its session.
//!
//! That node uses its own leases, for the statement only. The gateway then takes leases on the same
//! versions, which protect the commit (SCHEMA-STORE-1).

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::roles::ROLES;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::api::Decline;
use txn::db::TxnHandle;

use super::{TableUse, TxnCatalog, Used};
use crate::lease_state::Lease;
use crate::level::Level;

impl TxnCatalog {
    /// True if another node can see the catalog as this transaction does.
    pub fn is_committed_catalog(&self) -> bool {
        self.is_plain()
            && !self.has_written_names
            && self.entered.is_empty()
            && self.unleased_writes.is_empty()
            && self.staged.loads.is_empty()
            && self.role_changes.edit.is_none()
            && self.role_changes.publication_list.is_none()
    }

    /// Returns whether the node has a lease on a descriptor. If not, it asks for one in the background.
    pub fn keep_warm(&self, id: TableId) -> bool {
        let is_warm = self.cached_lease(id, Level::Structure).is_some();
        if !is_warm {
            self.leases.want(self.place(id));
        }
        is_warm
    }

    /// Takes a lease for a borrowed transaction. It must not wait for a change, which may be waiting
    /// for the gateway's leases.
    pub(super) async fn lease_without_wait(
        &self,
        txn: &TxnHandle,
        id: TableId,
        level: Level,
    ) -> SqlResult<Option<Lease>> {
        if self.leases.env().regions.are_several() {
            self.keep_warm(id);
        } else if self.cached_lease(id, level).is_none() {
            self.leases.acquire(self.place(id)).await;
        }
        let lease = self.cached_lease(id, level);
        if lease.is_none() && Box::pin(self.read_committed_descriptor(txn, id)).await?.is_some() {
            txn.require_gateway(Decline::Schema).or_sql()?;
        }
        Ok(lease)
    }

    /// Lists the descriptors that the transaction depends on.
    pub fn uses(&self) -> impl Iterator<Item = TableUse> {
        let used = self.used.iter().filter(|(id, used)| **id != ROLES && !used.is_browsed);
        used.map(|(id, used)| {
            // Without a lease, nothing shows that the table was only read.
            let is_held = |level: &Level| used.lease.is_none() || used.is_leased_at(*level);
            let level = [Level::Writes, Level::RowLocks].into_iter().find(is_held);
            TableUse {
                id: *id,
                version: used.table.version,
                level: level.unwrap_or(Level::Structure),
            }
        })
    }

    /// Acquires a descriptor that another node has used for this transaction. Returns false unless it
    /// has had that version, and no table lock, since the read timestamp.
    pub async fn take_over(&mut self, txn: &mut TxnHandle, table: TableUse) -> SqlResult<bool> {
        let (TableUse { id, version, level }, read_ts) = (table, txn.read_ts());
        let is_held = |used: &Used| used.table.version == version && used.is_leased_at(level);
        let is_read = |used: &Used| {
            used.table.version == version && level == Level::Structure && !used.is_browsed
        };
        if !self.used.get(&id).is_some_and(|used| is_held(used) || is_read(used)) {
            match level {
                Level::Writes => self.descriptor_for_writes(txn, id).await?,
                _ => self.descriptor_by_id(txn, id).await?,
            };
            if level == Level::RowLocks && self.may_bar_row_locks(id) {
                self.prepare_row_locks(txn, id).await?;
            }
            let is_old = |used: &Used| {
                let locks = used.lock_lease.iter().map(|(lease, _)| lease);
                is_held(used) && used.leases().chain(locks).all(|lease| lease.start <= read_ts)
            };
            if txn.read_ts() != read_ts || !self.used.get(&id).is_some_and(is_old) {
                return Ok(false);
            }
        }
        self.note_access(&[(id, version)]);
        Ok(true)
    }
}
