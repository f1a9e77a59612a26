//! Passes the allocations of a committed transaction's catalog state on to its session's next one.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;

use super::{TxnCatalog, Used};
use crate::deadlock::Holder;
use crate::lease::Leases;
use crate::presence::Presence;

/// Empty containers, which hold no lease and no descriptor.
#[derive(Default)]
pub struct CatalogBuffers {
    holder: Option<Arc<Holder>>,
    used: BTreeMap<TableId, Used>,
}

/// Unlike [`BTreeMap::clear`], this keeps the map's root node.
fn empty<K: Ord, V>(map: &mut BTreeMap<K, V>) {
    while map.pop_last().is_some() {}
}

impl TxnCatalog {
    /// Creates a session's catalog state. No `presence` means the first database.
    pub fn of_session(leases: Arc<Leases>, presence: Option<Arc<Presence>>) -> Self {
        Self::reusing(CatalogBuffers::default(), leases, presence)
    }

    /// Like [`TxnCatalog::of_session`]. The buffers must come from a state with the same `leases`.
    pub fn reusing(
        buffers: CatalogBuffers,
        leases: Arc<Leases>,
        presence: Option<Arc<Presence>>,
    ) -> Self {
        // Background work may still use the holder of the last transaction. A weak reference is the
        // session's own, through which `pg_locks` goes on to list the new transaction's locks.
        let unshared = buffers.holder.filter(|holder| Arc::strong_count(holder) == 1);
        let holder = unshared.unwrap_or_else(|| Holder::new(leases.clone()));
        let database = presence.as_ref().map_or(DatabaseId::FIRST, |known| known.database.id);
        let mut catalog = TxnCatalog::with_holder(holder, leases, database);
        catalog.presence = presence;
        catalog.overlay.used = buffers.used;
        catalog
    }

    /// Returns the buffers of a transaction whose commit has succeeded. Drop the state afterwards.
    pub fn take_buffers(&mut self) -> CatalogBuffers {
        debug_assert!(!self.committing, "a commit in doubt needs its leases");
        // A schema change may have left weak references to the holder in its schema locks.
        if !self.is_plain() {
            return CatalogBuffers::default();
        }
        let mut used = std::mem::take(&mut self.overlay.used);
        empty(&mut used);
        empty(&mut self.holder.holdings().leases);
        self.holder.holdings().schema_locks.clear();
        *self.holder.awaited() = None;
        *self.holder.session() = None;
        *self.holder.passed() = None;
        CatalogBuffers { holder: Some(self.holder.clone()), used }
    }
}
