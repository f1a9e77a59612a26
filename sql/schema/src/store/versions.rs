//! Tells when a version number says all about a descriptor that a statement sees.

use sql_catalog::descriptor::{Header, TableId};

use super::{TxnCatalog, Used};

impl TxnCatalog {
    /// True if the running statement has acquired this committed version of a descriptor, with that
    /// version's own privileges. Every statement for which this holds sees the same descriptor.
    pub fn sees_committed(&self, id: TableId, version: u64) -> bool {
        // Newer privileges are merged into a copy, which no lease shares (U3 of `acquire`).
        let is_unchanged = |used: &Used| {
            used.leases().any(|lease| std::ptr::eq::<Header>(&*lease.table, &*used.table))
        };
        let is_current = |used: &Used| !used.is_stale && used.table.version == version;
        !self.is_exclusive(id)
            && !self.was_dropped(id)
            && self.used.get(&id).is_some_and(|used| is_current(used) && is_unchanged(used))
    }
}
