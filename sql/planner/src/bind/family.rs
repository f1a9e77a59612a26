//! Reads and writes of partitioned tables and inheritance hierarchies.
//!
//! Child rows are projected to the parent's layout by column name. Partitions are expanded level by
//! level, so that each level can be pruned (`optimize::partition`).

use std::sync::Arc;

use sql_catalog::descriptor::family::KeySource;
use sql_catalog::descriptor::trigger::{Event, Timing, TriggerDescriptor};
use sql_catalog::descriptor::{ColumnDescriptor, TableDescriptor, TableId};
use sql_catalog::partition;
use sql_parse as parse;
use sql_plan::node::{self, Choice};
use sql_plan::{Expr, GlobalKeys, Node, RowLock};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::level::{Clause, Level};
use super::scope::{Item, Scope};
use super::{Binder, table};

/// A table and its descendants.
#[derive(Clone, Debug)]
pub(crate) struct Family {
    table: Arc<TableDescriptor>,
    /// Its partitions, in their order; or else all tables that inherit from it, each once.
    pub(super) members: Vec<Family>,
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
    fn of_leaf(table: Arc<TableDescriptor>) -> Self {
        Family { table, members: Vec::new() }
    }

    /// Returns the tables that store rows.
    pub(super) fn leaves(&self) -> Vec<Arc<TableDescriptor>> {
        let own = (!self.table.is_partitioned()).then(|| self.table.clone());
        own.into_iter().chain(self.members.iter().flat_map(Family::leaves)).collect()
    }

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

/// The ancestors in whose default partition a table lies, with the generations of their children.
type DefaultOf = Vec<(TableId, usize)>;

/// Returns a table without the partition that is leaving it.
fn without_leaving(table: &Arc<TableDescriptor>) -> Arc<TableDescriptor> {
    let mut table = table.clone();
    if table.family.leaving().is_some() {
        Arc::make_mut(&mut table).family.children.retain(|child| !child.is_leaving);
    }
    table
}

/// The error for a parent whose version still lists a partition that has left.
fn partition_has_left() -> SqlError {
    let text = "could not serialize access due to a concurrent schema change";
    SqlError::new(SqlState::SERIALIZATION_FAILURE, text)
        .hint("The transaction might succeed if retried.")
}

impl Binder<'_> {
    /// Expands the target of an INSERT, which routes rows to partitions, even with ONLY, and never
    /// to inheritance children.
    pub(super) fn expand_for_insert(
        &mut self,
        table: &Arc<TableDescriptor>,
    ) -> SqlResult<Option<Family>> {
        if !table.is_partitioned() {
            self.resolver.filled.push(table.id);
            return Ok(None);
        }
        let first = self.resolver.expanded.len();
        let family = self.expand_hierarchy(table)?;
        let partitions = self.resolver.expanded.split_off(first);
        self.resolver.filled.extend(partitions);
        Ok(family)
    }

    /// Expands a table's hierarchy, if it has one. Requests all missing descriptors before failing.
    pub(super) fn expand_hierarchy(
        &mut self,
        table: &Arc<TableDescriptor>,
    ) -> SqlResult<Option<Family>> {
        self.resolver.expanded.push(table.id);
        if !table.has_family() {
            return Ok(None);
        }
        let table = &without_leaving(table);
        let mut members: Vec<Family> = Vec::new();
        let mut is_whole = true;
        if table.is_partitioned() {
            for child in &table.family.children {
                let Some(child) = self.resolver.catalog.table_by_id(child.table)? else {
                    is_whole = false;
                    continue;
                };
                if !child.family.parents.contains(&table.id) {
                    return Err(partition_has_left());
                }
                self.resolver.depend(&child);
                self.check_computed(&child)?;
                let child = table::with_xmin(&self.hidden_columns, child);
                let below = self.deeper(|binder| binder.expand_hierarchy(&child))?;
                members.push(below.unwrap_or(Family::of_leaf(child)));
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
                    match self.resolver.catalog.table_by_id(child.table)? {
                        Some(child) => all.push(table::with_xmin(&self.hidden_columns, child)),
                        None => is_whole = false,
                    }
                }
            }
            for child in all.into_iter().skip(1) {
                self.resolver.depend(&child);
                self.check_computed(&child)?;
                self.resolver.expanded.push(child.id);
                // Another session's temporary child shows no rows. The plan still depends on it, and
                // so covers all children (CHILDREN-2). The plan cache key has the search path, which
                // always has the session's own temporary schema.
                let is_foreign = child.is_temporary()
                    && !self.resolver.catalog.search_path().contains(&child.schema);
                if !is_foreign {
                    members.push(Family::of_leaf(child));
                }
            }
        }
        if !is_whole && table.is_partitioned() {
            return Err(partition_has_left());
        } else if !is_whole {
            return Err(SqlError::internal("child table not found"));
        }
        Ok(Some(Family { table: table.clone(), members }))
    }

    /// Binds the partition constraint for a direct write to a partition. Also returns the
    /// ancestors in whose default partition the table lies.
    pub(super) fn partition_condition(
        &mut self,
        table: &Arc<TableDescriptor>,
    ) -> SqlResult<(Option<Expr>, DefaultOf)> {
        let mut conditions = Vec::new();
        let mut default_of = Vec::new();
        let mut child = table.clone();
        while child.family.is_partition {
            let parent = child.family.parents.first();
            let parent =
                parent.map(|id| self.resolver.catalog.table_by_id(*id)).transpose()?.flatten();
            let mut parent =
                parent.ok_or_else(|| SqlError::internal("parent of partition not found"))?;
            self.resolver.depend(&parent);
            if parent.family.default_partition() == Some(child.id) {
                default_of.push((parent.id, parent.family.generation()));
                // The parent routes the keys of a leaving partition to the default one.
                parent = without_leaving(&parent);
            }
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
        let condition = match conditions.len() {
            0 | 1 => conditions.pop(),
            _ => Some(Expr::And(conditions)),
        };
        Ok((condition, default_of))
    }

    /// Binds the global keys that `events` on a partitioned table or a partition must respect.
    pub(super) fn bind_global_keys(
        &mut self,
        table: &Arc<TableDescriptor>,
        events: &[Event],
    ) -> SqlResult<Option<Arc<GlobalKeys>>> {
        let parent = match table.family.parents.first().filter(|_| table.family.is_partition) {
            Some(id) => self.resolver.catalog.table_by_id(*id)?.ok_or_else(partition_has_left)?,
            None => table.clone(),
        };
        if !parent.has_global_keys()
            || events.iter().all(|event| *event == Event::Delete)
            || parent.family.leaving() == Some(table.id)
        {
            return Ok(None);
        }
        // This requests all missing descriptors before it fails.
        let found = parent.family.present().map(|it| self.resolver.catalog.table_by_id(it.table));
        let found = found.collect::<SqlResult<Vec<_>>>()?;
        let partitions: Vec<_> =
            found.into_iter().collect::<Option<_>>().ok_or_else(partition_has_left)?;
        for used in [&parent].into_iter().chain(&partitions) {
            self.resolver.depend(used);
            // A new partition waits for all users of such a table, so no marker needs to be read.
            self.resolver.filled.push(used.id);
        }
        Ok(Some(Arc::new(GlobalKeys { parent, partitions })))
    }

    /// A part of a partition key, over the table's columns.
    pub(super) fn bind_key_part(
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
                    std::mem::replace(&mut self.origin.source_map, expression.source_map.clone());
                let level = Level::new(scope, Clause::PartitionKey);
                let bound = self.within(level, |binder| binder.expr(&expression.ast));
                self.origin.source_map = source_map;
                Ok(bound?.0)
            }
        }
    }

    /// Returns whether an UPDATE assigns to a column that a partition key reads.
    pub(super) fn moves_rows(&mut self, family: &Family, assigned: &[usize]) -> SqlResult<bool> {
        let table = family.table().clone();
        for part in table.family.partitioning.iter().flat_map(|by| &by.key) {
            let reads = self.bind_key_part(&table, &part.of)?.slots();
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
