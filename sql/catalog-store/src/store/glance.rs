//! Lets a statement bind with a partition or a parent whose rows it does not access.
//!
//! The binder needs every partition of a table, and every ancestor of a partition that is written.
//! A lease on each would make the statement and a change of any of them wait for each other. The
//! statement therefore only *glances* at them: it browses the descriptor, for itself alone.
//!
//! - GLANCE-1. A glance yields the descriptor at the snapshot. It takes no lease, waits for no
//!   schema lock and adds nothing to the read set.
//! - GLANCE-2. Any other request for the descriptor acquires it (SCHEMA-STORE-1).
//!   `sql_statement::context::footprint::pruned` decides which ones a plan can do without.

use std::collections::BTreeSet;

use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_records::keys;
use sql_values::error::SqlResult;
use txn::db::TxnHandle;

use super::acquire::{Found, decoded};
use super::{Access, Overlay, TxnCatalog, Used};
use crate::level::Level;

/// Returns a table's partitions and its partitioned parent.
pub(super) fn relatives_of(object: &Descriptor) -> impl Iterator<Item = TableId> {
    let table = object.relation();
    let children = table.filter(|it| it.is_partitioned()).map(|it| &it.family.children);
    let parents = table.filter(|it| it.family.is_partition).map(|it| &it.family.parents);
    let children = children.into_iter().flatten().map(|child| child.table);
    children.chain(parents.into_iter().flatten().copied())
}

impl Overlay {
    /// Returns the relatives of the tables that the transaction has used.
    pub(super) fn relatives(&self) -> BTreeSet<TableId> {
        self.used.values().flat_map(|used| relatives_of(&used.table)).collect()
    }

    /// Returns whether the statement has only glanced at a table, and so accesses none of its rows.
    pub fn is_glanced(&self, id: TableId) -> bool {
        self.used.get(&id).is_some_and(|used| used.is_glanced())
    }

    /// Returns whether changes of a table's structure or rules wait for the transaction.
    pub fn has_write_lease(&self, id: TableId) -> bool {
        self.used.get(&id).is_some_and(|used| used.write_lease.is_some())
    }

    /// Returns the relations that the statement has leased, but has neither written nor locked.
    pub fn looked_up(&self) -> BTreeSet<TableId> {
        let is_new = |used: &&Used| {
            !used.is_in_use
                && used.lacks_write_protection()
                && used.lock_lease.is_none()
                && used.table.is_relation()
                // A browse would not find a table that is younger than the snapshot.
                && used.snapshot_version.is_some()
        };
        self.used.values().filter(is_new).map(|used| used.table.id).collect()
    }
}

impl TxnCatalog {
    /// Returns whether the statement can still use a descriptor without acquiring it.
    pub fn may_glance_at(&self, id: TableId) -> bool {
        id != ROLES
            && !self.statement.changes_schema
            && !self.is_exclusive(id)
            && self.overlay.used.get(&id).is_none_or(|used| used.is_browsed())
    }

    /// Returns a descriptor without acquiring it, if that is possible (GLANCE-1).
    #[txn::boxed]
    pub async fn glance(&mut self, txn: &mut TxnHandle, id: TableId) -> Found {
        if !self.may_glance_at(id) {
            return self.descriptor_by_id(txn, id).await;
        }
        self.do_without(id);
        if let Some(known) = self.known_by_id(id) {
            return Ok(Some(known.clone()));
        }
        let place = self.place(id);
        let mut cached = self.leases.by_id(place, Level::Privileges).map(|it| (it.start, it.table));
        if cached.is_none() && self.statement.is_read_only {
            self.leases.want(place);
        } else if cached.is_none() {
            // This fails at once if a change holds the schema lock.
            self.leases.acquire(place).await;
            cached = self.leases.by_id(place, Level::Privileges).map(|it| (it.start, it.table));
        }
        let found = match cached.filter(|(start, _)| *start <= txn.read_ts()) {
            Some((_, table)) => Some(table),
            None => {
                let read =
                    txn.read(keys::descriptor(self.database, id), txn::db::Access::Peek).await;
                decoded(read, txn.gateway().version())?
            }
        };
        // A table that is younger than the snapshot can be used only under a lease.
        let Some(table) = found else { return self.descriptor_by_id(txn, id).await };
        self.enter(Used::unacquired(table, Access::Glanced));
        Ok(self.known_by_id(id).cloned())
    }

    /// Acquires the descriptors whose glances a later commit has outdated, and returns whether there
    /// were any. Their definitions may not bind beside leased descriptors, which are current.
    pub(super) async fn acquire_outdated_glances(
        &mut self,
        txn: &mut TxnHandle,
    ) -> SqlResult<bool> {
        let glanced = self.overlay.used.values().filter(|used| used.is_glanced());
        let versions: Vec<_> = glanced.map(|used| (used.table.id, used.table.version)).collect();
        let mut has_changed = false;
        for (id, version) in versions {
            if self.committed_descriptor(txn, id).await?.is_some_and(|it| it.version != version) {
                self.descriptor_by_id(txn, id).await?;
                has_changed = true;
            }
        }
        Ok(has_changed)
    }

    /// Gives up the lease on one of [`Overlay::looked_up`] that no plan uses. It stays browsed.
    pub fn release_looked_up(&mut self, id: TableId) {
        if let Some(used) = self.overlay.used.get_mut(&id) {
            *used = Used::unacquired(used.table.clone(), Access::Browsed);
            self.holder.holdings().leases.remove(&id.0);
        }
    }

    /// Gives up the leases on the relations that have joined [`Overlay::looked_up`] since `before`.
    pub fn release_looked_up_since(&mut self, before: &BTreeSet<TableId>) {
        (&self.looked_up() - before).into_iter().for_each(|id| self.release_looked_up(id));
    }

    /// Keeps the running statement's writes from acquiring a browsed table (GLANCE-1).
    pub fn do_without(&mut self, id: TableId) {
        if let Some(used) = self.overlay.used.get_mut(&id) {
            if used.is_browsed() {
                used.access = Access::Glanced;
            }
        } else if let Some(table) = self.known_by_id(id).cloned() {
            self.enter(Used::unacquired(table, Access::Glanced));
        }
    }
}
