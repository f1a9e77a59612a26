//! The leaf tables of a DML target, and the routing of rows to partitions.

use std::sync::Arc;

use sql_catalog::descriptor::trigger::Event;
use sql_catalog::descriptor::{ColumnDescriptor, IndexId, TableDescriptor};
use sql_plan::{Expr, Leaf, Leaves, Part, PartitionRouting};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::family::Family;
use super::tenant_id::tenant_copy;
use super::trigger::WriteEvents;
use super::write_rules::BoundRules;
use super::{Binder, Resolver};

impl Binder<'_> {
    /// Binds the leaves of a DML target. `moves` is true if new rows need partition routing.
    pub(super) fn bind_leaves(
        &mut self,
        family: &Family,
        arbiter: Option<IndexId>,
        moves: bool,
        writes: &WriteEvents,
    ) -> SqlResult<Leaves> {
        let stated = &writes.events;
        let mut writes = writes.clone();
        if moves && writes.events.contains(&Event::Update) {
            // A row that moves is deleted in one table and inserted in another.
            let more = [Event::Insert, Event::Delete].into_iter();
            let more: Vec<Event> = more.filter(|event| !writes.events.contains(event)).collect();
            writes.events.extend(more);
        }
        let mut tables = family.leaves();
        tables.sort_by_key(|table| table.id);
        let root = family.table();
        let arbiter = arbiter.and_then(|id| root.index(id)).map(|index| index.oid);
        let global_keys = self.bind_global_keys(root, stated)?;
        let mut all = Vec::with_capacity(tables.len());
        let mut known = BoundRules::default();
        for table in tables {
            let places = root.columns.iter().map(|column| table.counterpart(column)).collect();
            let mut row = Vec::with_capacity(table.columns.len());
            for column in &table.columns {
                row.push(match root.counterpart(column) {
                    // A row may come from a partition that has a declared key instead.
                    Some(at) if column.is_row_id() => Expr::Coalesce(
                        vec![Expr::Slot(at, column.ty), self.default_of(column)?],
                        column.ty,
                    ),
                    Some(at) => Expr::Slot(at, column.ty),
                    // The leaf needs its own row ID. Generated columns are computed later.
                    None if column.is_row_id() => self.default_of(column)?,
                    None => {
                        let slot = |own: &ColumnDescriptor| {
                            Some(Expr::Slot(root.counterpart(own)?, own.ty))
                        };
                        let copy = tenant_copy(&table, column, slot);
                        copy.unwrap_or(Expr::Const(Datum::Null, column.ty))
                    }
                });
            }
            let arbiter = match arbiter {
                Some(oid) => Some(part_of_index(&self.resolver, root, &table, oid)?),
                None => None,
            };
            self.check_replica_identity(&table, stated)?;
            let below = writes.below(root, &table);
            let mut rules = self.bind_table_rules(&table, root, &below, &mut known)?;
            rules.global_keys.clone_from(&global_keys);
            all.push(Leaf { table, places, row, rules, arbiter });
        }
        let division = match moves && root.is_partitioned() {
            true => Some(self.bind_routing(family, root, &all)?),
            false => None,
        };
        Ok(Leaves { all, division })
    }

    fn bind_routing(
        &mut self,
        family: &Family,
        root: &Arc<TableDescriptor>,
        leaves: &[Leaf],
    ) -> SqlResult<PartitionRouting> {
        let table = family.table().clone();
        let mut key = Vec::new();
        for part in table.family.partitioning.iter().flat_map(|by| &by.key) {
            let mut expr = self.bind_key_part(&table, &part.of)?;
            expr.map_slots(&mut |at, ty| match root.counterpart(&table.columns[at]) {
                Some(at) => Expr::Slot(at, ty),
                None => Expr::Const(Datum::Null, ty),
            });
            key.push(expr);
        }
        let mut parts = Vec::with_capacity(family.members.len());
        for member in &family.members {
            parts.push(match member.table().is_partitioned() {
                true => Part::Division(Box::new(
                    self.deeper(|binder| binder.bind_routing(member, root, leaves))?,
                )),
                false => {
                    let id = member.table().id;
                    let at = leaves.binary_search_by_key(&id, |leaf| leaf.table.id);
                    Part::Leaf(at.map_err(|_| SqlError::internal("leaf partition not found"))?)
                }
            });
        }
        Ok(PartitionRouting { table, key, parts })
    }
}

/// Finds the leaf's partition of an ancestor's index.
fn part_of_index(
    resolver: &Resolver<'_>,
    root: &TableDescriptor,
    leaf: &Arc<TableDescriptor>,
    oid: u32,
) -> SqlResult<IndexId> {
    // Follow the parent links from the leaf to the root.
    let mut line = vec![leaf.clone()];
    while let Some(table) = line.last().filter(|table| table.id != root.id) {
        let parent = table.family.parents.first();
        let parent = parent.map(|id| resolver.catalog.table_by_id(*id)).transpose()?.flatten();
        line.push(parent.ok_or_else(|| SqlError::internal("parent of partition not found"))?);
    }
    let mut oid = oid;
    let mut found = None;
    for table in line.iter().rev().skip(1) {
        found = table.indexes.iter().find(|index| index.parent == Some(oid));
        oid = found.map_or(0, |index| index.oid);
    }
    found.map(|index| index.id).ok_or_else(none_matches)
}

/// Returns error 42P10: no index matches the ON CONFLICT target.
pub(super) fn none_matches() -> SqlError {
    let text = "there is no unique or exclusion constraint matching the ON CONFLICT specification";
    SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, text)
}
