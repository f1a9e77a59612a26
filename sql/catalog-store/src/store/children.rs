//! Lets a table gain or lose children without blocking its users.
//!
//! Such a change has level `Privileges`, so no transaction's lease vouches for the list of
//! children. A query that missed a child would miss its rows.
//!
//! - CHILDREN-1. Before a plan runs, its list is compared with the one at the read timestamp. Under
//!   a `Structure` lease the list's generation only rises, and so identifies it.
//! - CHILDREN-2. A change that raises the generation also writes a watch key, which a query of all
//!   children adds to its read set. The read timestamp therefore cannot pass the change unnoticed.
//! - CHILDREN-3. The watch keys of all tables would send every refresh to the catalog's range. A first
//!   child therefore drains the table's users once, and then lowers its schema lock. A transaction
//!   is exempt from CHILDREN-1 and CHILDREN-2 if, while it held its lease, its node had a
//!   `Privileges` lease on a version without children: no such change can have been past its drain
//!   then.
//! - CHILDREN-4. A new partition narrows the default one, so the change drains the writers of that
//!   partition and its descendants, and gives them new versions. A statement that may put a row
//!   there first becomes such a writer, and then compares its parent with the committed one.
//! - CHILDREN-5. A partition leaves in two transactions. The first marks it, which raises the
//!   generation and hides it from new plans. Older plans hold a lease on the partition itself, so
//!   the second drains only that. A plan of an older parent that finds the partition gone fails
//!   with 40001.
//! - CHILDREN-6. A plan may find no rows in a partitioned partition, and then only glances at it.
//!   CHILDREN-1 and CHILDREN-2 apply all the same. Without a lease the generation can fall, so
//!   CHILDREN-1 compares the lists.

use std::collections::BTreeSet;

use sql_catalog::descriptor::{Descriptor, RelationKind, TableDescriptor, TableId};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::Mutant;
use txn::db::{TxnHandle, TxnOptions};

use super::acquire::decoded;
use super::{Freshness, TxnCatalog, Used, concurrent_change};
use crate::level::{Level, generation};

/// Whether the table may have gained a child since the transaction acquired it.
fn is_exposed(used: &Used) -> bool {
    let may_grow = |table: &TableDescriptor| {
        table.has_family() || !used.stays_childless && table.kind == RelationKind::Table
    };
    used.table.relation().is_some_and(|table| match used.is_glanced() {
        true => table.is_partitioned(),
        false => used.lease.is_some() && may_grow(table),
    })
}

/// Whether `other` has no child, and no bound, that `known` lacks (CHILDREN-6).
fn adds_no_child(known: &TableDescriptor, other: &Descriptor) -> bool {
    // Both lists are in the order of the bounds.
    let mut known = known.family.present();
    let mut others = other.relation().into_iter().flat_map(|table| table.family.present());
    others.all(|child| known.any(|it| it == child))
}

/// Writes the watch key if a change has raised the generation (CHILDREN-2).
pub(super) fn mark_growth(
    txn: &mut TxnHandle,
    old: &Descriptor,
    new: &Descriptor,
) -> SqlResult<()> {
    match generation(new) > generation(old) {
        true => txn.delete(keys::children(old.place().cluster_id())).or_sql(),
        false => Ok(()),
    }
}

impl TxnCatalog {
    /// Records that a plan is about to access the rows of these tables. Returns whether it needs
    /// [`TxnCatalog::check_children`].
    pub fn note_access(&mut self, tables: &[(TableId, u64)]) -> bool {
        let mut may_miss_children = false;
        for (id, _) in tables {
            if let Some(used) = self.overlay.used.get_mut(id) {
                used.is_in_use = true;
                may_miss_children |= is_exposed(used);
            }
        }
        may_miss_children
    }

    /// Fails with 40001 if one of a plan's tables has other children in the snapshot (CHILDREN-1,
    /// CHILDREN-2).
    ///
    /// The plan covers all children of `pruned_parents`, although `tables` omits some.
    #[txn::boxed]
    pub async fn check_children(
        &self,
        txn: &mut TxnHandle,
        tables: &[(TableId, u64)],
        pruned_parents: &[TableId],
    ) -> SqlResult<()> {
        let used_by_plan: BTreeSet<TableId> = tables.iter().map(|(id, _)| *id).collect();
        for used in used_by_plan.iter().filter_map(|id| self.overlay.used.get(id)) {
            let Some(table) = used.table.relation().filter(|_| is_exposed(used)) else { continue };
            let has_all = pruned_parents.contains(&table.id)
                || table.family.present().all(|child| used_by_plan.contains(&child.table));
            // The table only supplies the bound of a partition that is written directly.
            if used.is_glanced() && !has_all {
                continue;
            }
            let read_ts = txn.read_ts();
            let is_known = |other: &Descriptor| match used.is_glanced() {
                true => other.version == table.version || adds_no_child(table, other),
                false => generation(other) <= table.family.generation(),
            };
            // No change can commit at or below `read_ts` once the lease's release has to follow it.
            let cached = self.leases.by_id(table.place(), Level::Privileges);
            let cached = cached.filter(|it| !used.is_glanced() || it.start <= read_ts);
            if cached.as_ref().is_some_and(|it| read_ts < it.end && is_known(&it.table)) {
                self.leases.relied_on_at(read_ts);
            } else {
                drop(cached);
                let options = TxnOptions { as_of: Some(read_ts), ..TxnOptions::default() };
                let mut beside = self.begin_beside(txn, options);
                let read = beside.get(keys::descriptor(self.database, table.id)).await;
                if decoded(read, txn.gateway().version())?.is_some_and(|seen| !is_known(&seen)) {
                    return Err(concurrent_change());
                }
            }
            // A write to one partition needs only its own bound, which a new sibling leaves alone.
            if has_all {
                let watch_key = keys::children(table.place().cluster_id());
                txn.track_read((watch_key.clone(), sql_rows::row::after(&watch_key)));
            }
        }
        Ok(())
    }

    /// Makes the statement look for a newer list of children after a change that it waited for.
    pub fn recheck_children(&mut self) {
        let is_parent = |used: &&mut Used| used.table.relation().is_some_and(|it| it.has_family());
        self.overlay
            .used
            .values_mut()
            .filter(is_parent)
            .for_each(|used| used.freshness = Freshness::Stale);
    }

    /// Returns whether `parent` has no partition beyond those of generation `known` (CHILDREN-4).
    /// If it has, tries to advance to a snapshot with them. The caller is a writer of the default
    /// partition.
    #[txn::boxed]
    pub async fn keeps_default_bound(
        &mut self,
        txn: &mut TxnHandle,
        parent: TableId,
        known: usize,
    ) -> SqlResult<bool> {
        if self.overlay.changing.contains(&parent)
            || self
                .committed_descriptor(txn, parent)
                .await?
                .is_some_and(|it| generation(&it) == known)
            || self.leases.env().mutation(Mutant::DefaultBoundUnchecked)
        {
            return Ok(true);
        }
        txn.try_catch_up().await.or_sql()?;
        self.recheck_children();
        Ok(false)
    }
}
