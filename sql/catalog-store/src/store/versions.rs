//! Tells when a version number says all about a descriptor that a statement sees.

use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::{Header, TableId};
use sql_values::error::SqlResult;
use txn::db::TxnHandle;

use super::{TxnCatalog, Used};

impl TxnCatalog {
    /// Returns the version of [`TxnCatalog::roles`]. The transaction must not read the past.
    pub async fn roles_version(&mut self, txn: &mut TxnHandle) -> SqlResult<Option<u64>> {
        match self.overlay.used.get(&ROLES).filter(|used| !used.is_stale() && !used.is_browsed()) {
            Some(used) => Ok(Some(used.table.version)),
            None => Ok(Box::pin(self.current_roles(txn)).await?.map(|roles| roles.version)),
        }
    }

    /// True if the running statement has acquired this committed version of a descriptor, with that
    /// version's own privileges. Every statement for which this holds sees the same descriptor.
    pub fn sees_committed(&self, id: TableId, version: u64) -> bool {
        // Newer privileges are merged into a copy, which no lease shares (ACQUIRE-3).
        let is_unchanged = |used: &Used| {
            used.leases().any(|lease| std::ptr::eq::<Header>(&*lease.table, &*used.table))
        };
        let is_current = |used: &Used| !used.is_stale() && used.table.version == version;
        !self.is_exclusive(id)
            && !self.was_dropped(id)
            && self.overlay.used.get(&id).is_some_and(|used| is_current(used) && is_unchanged(used))
    }
}
