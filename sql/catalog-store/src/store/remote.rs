//! What a transaction depends on in the catalog, which decides whether it can move to another node.

use sql_catalog::descriptor::roles::ROLES;

use super::{Overlay, TableUse, TxnCatalog};
use crate::level::Level;

impl Overlay {
    /// Lists the descriptors that the transaction depends on.
    pub fn uses(&self) -> impl Iterator<Item = TableUse> {
        let used = self.used.iter().filter(|(id, used)| **id != ROLES && !used.is_browsed());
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
}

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
}
