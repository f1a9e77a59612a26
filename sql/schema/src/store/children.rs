//! Lets a table gain partitions or inheritance children without blocking its users.
//!
//! Such a change has level `Privileges`, so no transaction's lease vouches for the list of
//! children. A query that missed a child would miss its rows.
//!
//! - G1. Before a plan runs, its list is compared with the one at the read timestamp. Under a
//!   `Structure` lease the list only grows, so its length identifies it.
//! - G2. A change that extends the list also writes a marker key, which a query of all children adds
//!   to its read set. The read timestamp therefore cannot pass such a change unnoticed.
//! - G3. The markers of all tables would send every refresh to the catalog's range. A first child
//!   therefore drains the table's users once, and then lowers its schema lock. A transaction is
//!   exempt from G1 and G2 if, while it held its lease, its node had a `Privileges` lease on a
//!   version without children: no such change can have been past its drain then.

use std::collections::BTreeSet;

use sql_catalog::descriptor::{Descriptor, RelationKind, TableDescriptor, TableId};
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::{Txn, TxnOptions};

use super::acquire::decoded;
use super::{TxnCatalog, Used, concurrent_change};
use crate::keys;
use crate::level::{Level, child_count};

/// Whether the table may have gained a child since the transaction acquired it.
fn is_exposed(used: &Used) -> bool {
    let may_grow = |table: &TableDescriptor| {
        table.has_family() || !used.stays_childless && table.kind == RelationKind::Table
    };
    used.lease.is_some() && used.table.relation().is_some_and(|table| may_grow(table))
}

/// Writes the marker if a change has extended the list of children (G2).
pub(super) fn mark_growth(txn: &mut Txn, old: &Descriptor, new: &Descriptor) -> SqlResult<()> {
    match child_count(new) > child_count(old) {
        true => txn.delete(keys::children(old.id)).or_sql(),
        false => Ok(()),
    }
}

impl TxnCatalog {
    /// Records that a plan is about to access the rows of these tables. Returns whether it needs
    /// [`TxnCatalog::check_children`].
    pub fn note_access(&mut self, tables: &[(TableId, u64)]) -> bool {
        let mut may_miss_children = false;
        for (id, _) in tables {
            if let Some(used) = self.used.get_mut(id) {
                used.is_in_use = true;
                may_miss_children |= is_exposed(used);
            }
        }
        may_miss_children
    }

    /// Fails with 40001 if one of a plan's tables has more children in the snapshot (G1, G2).
    #[txn::boxed]
    pub async fn check_children(&self, txn: &mut Txn, tables: &[(TableId, u64)]) -> SqlResult<()> {
        let used_by_plan: BTreeSet<TableId> = tables.iter().map(|(id, _)| *id).collect();
        for used in used_by_plan.iter().filter_map(|id| self.used.get(id)) {
            let Some(table) = used.table.relation().filter(|_| is_exposed(used)) else { continue };
            let read_ts = txn.read_ts();
            let is_known = |other: &Descriptor| child_count(other) <= table.family.children.len();
            // No change can commit at or below `read_ts` once the lease's release has to follow it.
            let cached = self.leases.by_id(table.place(), Level::Privileges);
            if cached.as_ref().is_some_and(|it| read_ts < it.end && is_known(&it.table)) {
                self.leases.relied_on_at(read_ts);
            } else {
                drop(cached);
                let options = TxnOptions { as_of: Some(read_ts), ..TxnOptions::default() };
                let mut beside = self.leases.db().begin(options);
                beside.set_lock_timeout(self.lock_timeout);
                let read = beside.get(keys::descriptor(self.database, table.id)).await;
                if decoded(read, txn.version())?.is_some_and(|seen| !is_known(&seen)) {
                    return Err(concurrent_change());
                }
            }
            // A write to one partition needs only its own bound, which a new sibling leaves alone.
            if table.family.children.iter().all(|child| used_by_plan.contains(&child.table)) {
                let marker = keys::children(table.id);
                txn.track_read((marker.clone(), sql_rows::row::after(&marker)));
            }
        }
        Ok(())
    }
}
