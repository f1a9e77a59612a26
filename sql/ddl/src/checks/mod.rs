//! The rules of DDL that depend only on definitions.
//!
//! A check is a plain function of descriptors. It neither waits nor locks, so its tests need no store.
//! One that follows references gets the catalog as [`Objects`], and a statement runs it through
//! `Catalog::check`. That acquires the objects that it has looked up, and runs it again if one of them
//! was outdated or unknown. One that resolves names gets a [`names::Resolver`] from `lookup::resolve`,
//! which works in the same way.
//!
//! - DDL-CHECKS-1. A check has no effect, and accepts the absence of any object. It looks up all objects
//!   of a list before it stops at an absent one, so that one confirmation acquires them all.

pub(crate) mod dependents;
pub(crate) mod family;
pub(crate) mod foreign_key;
pub(crate) mod names;
pub(crate) mod partition;
pub(crate) mod roles;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog_store::store::Definitions;

use crate::change::Table;

/// An immutable catalog.
pub(crate) trait Objects {
    /// Returns the descriptor with this ID.
    fn get(&self, id: TableId) -> Option<Descriptor>;

    /// Returns the relation with this ID.
    fn table(&self, id: TableId) -> Option<Table> {
        self.get(id)?.into_relation()
    }

    /// Returns a table's parents.
    fn parents(&self, table: &TableDescriptor) -> Vec<Table> {
        table.family.parents.iter().filter_map(|id| self.table(*id)).collect()
    }

    /// Returns a table's distinct descendants, breadth-first.
    fn tables_below(&self, table: TableId) -> Vec<TableId> {
        let mut all = vec![table];
        let mut seen = BTreeSet::from([table]);
        let mut at = 0;
        while let Some(id) = all.get(at).copied() {
            at += 1;
            let Some(table) = self.table(id) else { continue };
            let children = table.family.children.iter().map(|child| child.table);
            all.extend(children.filter(|id| seen.insert(*id)));
        }
        all.split_off(1)
    }

    /// Returns a table and then its descendants.
    fn with_tables_below(&self, table: TableId) -> Vec<Table> {
        let ids = [table].into_iter().chain(self.tables_below(table));
        ids.filter_map(|id| self.table(id)).collect()
    }
}

impl Objects for Definitions<'_> {
    fn get(&self, id: TableId) -> Option<Descriptor> {
        self.by_id(id)
    }
}
