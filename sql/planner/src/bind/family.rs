//! Reads and writes of partitioned tables and inheritance hierarchies.
//!
//! Child rows are projected to the parent's layout by column name. Partitions are expanded level by
//! level, so that each level can be pruned (`optimize::partition`).

use std::sync::Arc;

use sql_catalog::descriptor::family::KeySource;
use sql_catalog::descriptor::trigger::{Event, Timing, TriggerDescriptor};
use sql_catalog::descriptor::{ColumnDescriptor, IndexId, TableDescriptor};
use sql_catalog::partition;
use sql_parse as parse;
use sql_plan::node::{self, Choice};
use sql_plan::{Expr, Leaf, Leaves, Node, Part, PartitionRouting, RowLock};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::level::{Clause, Level};
use super::scope::{Item, Scope};
use super::trigger::WriteEvents;
use super::{Binder, table};

/// A table and its descendants.
#[derive(Clone, Debug)]
pub(crate) struct Family {
    table: Arc<TableDescriptor>,
    /// Its partitions, in their order; or else all tables that inherit from it, each once.
    members: Vec<Family>,
}

/// Projects a child's rows to its parent's layout.
fn shown_as(node: Node, from: &TableDescriptor, to: &TableDescriptor) -> Node {
    let slot = |column: &ColumnDescriptor| match from.counterpart(column) {
        Some(at) => Expr::Slot(at, column.ty),
        None => Expr::Const(Datum::Null, column.ty),
    };
    let width = from.columns.len();
    let mut exprs: Vec<Expr> = to.columns.iter().map(slot).collect();
    exprs.push(Expr::Slot(width, SqlType::Oid));
    exprs.push(Expr::Slot(width + 1, SqlType::Record));
    Node::Project(node::Project { input: Box::new(node), exprs })
}

/// Scans a table's own rows, appending its OID and the whole row.
fn own_rows(table: &Arc<TableDescriptor>, lock: Option<RowLock>) -> Node {
    let slot = |(at, column): (usize, &ColumnDescriptor)| Expr::Slot(at, column.ty);
    let all: Vec<Expr> = table.columns.iter().enumerate().map(slot).collect();
    let mut exprs = all.clone();
    exprs.push(Expr::Const(Datum::Oid(table.id.0), SqlType::Oid));
    exprs.push(Expr::Row(all, None));
    Node::Project(node::Project { input: Box::new(table::scan(table, lock)), exprs })
}

impl Family {
    /// Scans the hierarchy. Yields the table's columns, the leaf's OID and the whole leaf row.
    pub(crate) fn rows(&self, lock: Option<RowLock>) -> Node {
        if self.members.is_empty() && !self.table.is_partitioned() {
            return own_rows(&self.table, lock);
        }
        let member = |member: &Family| shown_as(member.rows(lock), &member.table, &self.table);
        let mut inputs: Vec<Node> = self.members.iter().map(member).collect();
        if !self.table.is_partitioned() {
            inputs.insert(0, own_rows(&self.table, lock));
            return Node::Append(node::Append::of(inputs));
        }
        if inputs.is_empty() {
            let mut types: Vec<SqlType> = self.table.columns.iter().map(|c| c.ty).collect();
            types.extend([SqlType::Oid, SqlType::Record]);
            return Node::Values(node::Values { rows: Vec::new(), types });
        }
        let places = (0..inputs.len()).collect();
        let choice = Some(Choice { table: self.table.clone(), places, spans: Vec::new() });
        Node::Append(node::Append { inputs, choice })
    }

    /// Returns the tables that store rows.
    fn leaves(&self) -> Vec<Arc<TableDescriptor>> {
        let own = (!self.table.is_partitioned()).then(|| self.table.clone());
        own.into_iter().chain(self.members.iter().flat_map(Family::leaves)).collect()
    }

    /// Returns whether a BEFORE UPDATE row trigger could change a row's partition.
    pub(crate) fn has_changing_triggers(&self) -> bool {
        let changes = |trigger: &TriggerDescriptor| {
            trigger.is_row && trigger.timing == Timing::Before && trigger.events.has(Event::Update)
        };
        self.leaves().iter().any(|leaf| leaf.triggers.iter().any(changes))
    }

    /// The table.
    pub(crate) fn table(&self) -> &Arc<TableDescriptor> {
        &self.table
    }
}

impl Binder<'_> {
    /// Expands a table's hierarchy, if it has one. Requests all missing descriptors before failing.
    pub(crate) fn family(&mut self, table: &Arc<TableDescriptor>) -> SqlResult<Option<Family>> {
        if !table.has_family() {
            return Ok(None);
        }
        let mut members: Vec<Family> = Vec::new();
        let mut is_whole = true;
        if table.is_partitioned() {
            for child in &table.family.children {
                let Some(child) = self.catalog.table_by_id(child.table)? else {
                    is_whole = false;
                    continue;
                };
                self.depend(&child);
                let below = self.deeper(|binder| binder.family(&child))?;
                members.push(below.unwrap_or(Family { table: child, members: Vec::new() }));
            }
        } else {
            let mut all = vec![table.clone()];
            let mut at = 0;
            while let Some(parent) = all.get(at).cloned() {
                at += 1;
                for child in &parent.family.children {
                    if all.iter().any(|known| known.id == child.table) {
                        continue;
                    }
                    match self.catalog.table_by_id(child.table)? {
                        Some(child) => all.push(child),
                        None => is_whole = false,
                    }
                }
            }
            for child in all.into_iter().skip(1) {
                self.depend(&child);
                members.push(Family { table: child, members: Vec::new() });
            }
        }
        if !is_whole {
            return Err(SqlError::internal("partition or child table not found"));
        }
        Ok(Some(Family { table: table.clone(), members }))
    }

    /// Binds the partition constraint for a direct write to a partition.
    pub(crate) fn partition_condition(
        &mut self,
        table: &Arc<TableDescriptor>,
    ) -> SqlResult<Option<Expr>> {
        let mut conditions = Vec::new();
        let mut child = table.clone();
        while child.family.is_partition {
            let parent = child.family.parents.first();
            let parent = parent.map(|id| self.catalog.table_by_id(*id)).transpose()?.flatten();
            let parent =
                parent.ok_or_else(|| SqlError::internal("parent of partition not found"))?;
            self.depend(&parent);
            let bound = parent.family.bound_of(child.id);
            if let Some(text) = bound.and_then(|bound| partition::condition(&parent, bound)) {
                let expression = parse::parse_expression(&text)?;
                let bound = self.stored_expression(&expression, Some(table), SqlType::Bool)?;
                conditions.push(bound);
            }
            child = parent;
        }
        // Check the root's constraint first.
        conditions.reverse();
        Ok(match conditions.len() {
            0 | 1 => conditions.pop(),
            _ => Some(Expr::And(conditions)),
        })
    }

    /// Binds the leaves of a DML target. `moves` is true if new rows need partition routing.
    pub(crate) fn leaves(
        &mut self,
        family: &Family,
        arbiter: Option<IndexId>,
        moves: bool,
        deeds: &WriteEvents,
    ) -> SqlResult<Leaves> {
        let mut deeds = deeds.clone();
        if moves && deeds.events.contains(&Event::Update) {
            // A row that moves is deleted in one table and inserted in another.
            let more = [Event::Insert, Event::Delete].into_iter();
            let more: Vec<Event> = more.filter(|event| !deeds.events.contains(event)).collect();
            deeds.events.extend(more);
        }
        let mut tables = family.leaves();
        tables.sort_by_key(|table| table.id);
        let root = family.table();
        let arbiter = arbiter.and_then(|id| root.index(id)).map(|index| index.oid);
        let mut all = Vec::with_capacity(tables.len());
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
                    None => Expr::Const(Datum::Null, column.ty),
                });
            }
            let arbiter = match arbiter {
                Some(oid) => Some(self.part_of_index(root, &table, oid)?),
                None => None,
            };
            let rules = self.own_rules(&table, root, &deeds.below(root, &table))?;
            all.push(Leaf { table, places, row, rules, arbiter });
        }
        let division = match moves && root.is_partitioned() {
            true => Some(self.division(family, root, &all)?),
            false => None,
        };
        Ok(Leaves { all, division })
    }

    /// Finds the leaf's partition of an ancestor's index.
    fn part_of_index(
        &self,
        root: &TableDescriptor,
        leaf: &Arc<TableDescriptor>,
        oid: u32,
    ) -> SqlResult<IndexId> {
        // Follow the parent links from the leaf to the root.
        let mut line = vec![leaf.clone()];
        while let Some(table) = line.last().filter(|table| table.id != root.id) {
            let parent = table.family.parents.first();
            let parent = parent.map(|id| self.catalog.table_by_id(*id)).transpose()?.flatten();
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

    fn division(
        &mut self,
        family: &Family,
        root: &Arc<TableDescriptor>,
        leaves: &[Leaf],
    ) -> SqlResult<PartitionRouting> {
        let table = family.table().clone();
        let mut key = Vec::new();
        for part in table.family.partitioning.iter().flat_map(|by| &by.key) {
            let mut expr = self.key_part(&table, &part.of)?;
            expr.map_slots(&mut |at, ty| match root.counterpart(&table.columns[at]) {
                Some(at) => Expr::Slot(at, ty),
                None => Expr::Const(Datum::Null, ty),
            });
            key.push(expr);
        }
        let mut parts = Vec::with_capacity(family.members.len());
        for member in &family.members {
            parts.push(match member.table.is_partitioned() {
                true => Part::Division(Box::new(
                    self.deeper(|binder| binder.division(member, root, leaves))?,
                )),
                false => {
                    let id = member.table.id;
                    let at = leaves.binary_search_by_key(&id, |leaf| leaf.table.id);
                    Part::Leaf(at.map_err(|_| SqlError::internal("leaf partition not found"))?)
                }
            });
        }
        Ok(PartitionRouting { table, key, parts })
    }

    /// A part of a partition key, over the table's columns.
    pub(crate) fn key_part(
        &mut self,
        table: &Arc<TableDescriptor>,
        part: &KeySource,
    ) -> SqlResult<Expr> {
        match part {
            KeySource::Column(id) => {
                let at = table.position(*id);
                let at = at.ok_or_else(|| SqlError::internal("partition key column not found"))?;
                Ok(Expr::Slot(at, table.columns[at].ty))
            }
            KeySource::Expression(text) => {
                let expression = parse::parse_expression(text)?;
                let mut scope = Scope::default();
                scope.add(Item::of(table), table::columns(table));
                let source_map =
                    std::mem::replace(&mut self.source_map, expression.source_map.clone());
                let level = Level::new(scope, Clause::PartitionKey);
                let bound = self.within(level, |binder| binder.expr(&expression.ast));
                self.source_map = source_map;
                Ok(bound?.0)
            }
        }
    }

    /// Returns whether an UPDATE assigns to a column that a partition key reads.
    pub(crate) fn moves_rows(&mut self, family: &Family, assigned: &[usize]) -> SqlResult<bool> {
        let table = family.table().clone();
        for part in table.family.partitioning.iter().flat_map(|by| &by.key) {
            let reads = self.key_part(&table, &part.of)?.slots();
            if reads.iter().any(|slot| assigned.contains(slot)) {
                return Ok(true);
            }
        }
        for member in &family.members {
            let root = family.table();
            let below = |at: &usize| member.table.counterpart(&root.columns[*at]);
            let assigned: Vec<usize> = assigned.iter().filter_map(below).collect();
            if member.table.is_partitioned()
                && self.deeper(|binder| binder.moves_rows(member, &assigned))?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns error 42P10: no index matches the ON CONFLICT target.
pub(super) fn none_matches() -> SqlError {
    let text = "there is no unique or exclusion constraint matching the ON CONFLICT specification";
    SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, text)
}
