//! Acquires a plan's tables, except the partitions and parents whose rows it does not access.
//!
//! A statement then neither waits for their changes nor delays them (`sql_catalog_store::store::glance`).
//!
//! - PRUNED-1. A partition is left out only if the run neither scans nor writes it or a table below
//!   it, and routes no row through it. The optimizer removes no scan because of the scanned table's
//!   own constraints, so only the bounds in its ancestors matter. An ancestor that is left out too
//!   may gain a partition unnoticed, which CHILDREN-6 covers.
//! - PRUNED-2. A parent is left out only if it supplies nothing but the bound of a partition that
//!   the transaction holds for writing. Any change of that bound drains the partition and gives it
//!   a new version, unless it is a default one. The committed version must be the plan's.

use std::cell::RefCell;
use std::collections::BTreeSet;

use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog_store::store::TxnCatalog;
use sql_plan::{Node, Plan, node};
use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use sql_values::types::Datum;
use txn::Mutant;
use txn::db::TxnHandle;

use super::reached::{Reached, chosen};

/// The longest list of tables that is searched for each partition.
const FEW_TABLES: usize = 64;

/// Which of the partitions that a plan scans are to be acquired.
#[derive(Clone, Copy)]
pub(in crate::context) enum Selection<'p> {
    /// Those of a run with these parameters. One that is missing may have any value.
    By(&'p [Datum]),
    /// Those that no parameter decides about. A later call acquires the others.
    Fixed,
}

/// Acquires the tables of one plan, in the order of [`Plan::tables`].
pub(in crate::context) struct Acquisition<'p> {
    plan: &'p Plan,
    /// The tables to acquire, if they are few and pruned partitions are not among them.
    only: Option<&'p [(TableId, u64)]>,
    written: &'p Reached,
    selection: Selection<'p>,
    /// The partitions of the tables acquired so far.
    partitions: BTreeSet<TableId>,
    /// The parent that PRUNED-2 may apply to, and its partition.
    above: Option<(TableId, TableId)>,
    scanned: Option<BTreeSet<TableId>>,
    locked: Option<Locked>,
}

impl<'p> Acquisition<'p> {
    pub(in crate::context) fn new(
        plan: &'p Plan,
        tables: &'p [(TableId, u64)],
        written: &'p Reached,
        selection: Selection<'p>,
    ) -> Self {
        let partitions = BTreeSet::new();
        let is_partial = tables.len() < plan.tables.len() || !plan.pruned_parents.is_empty();
        let only = (is_partial && tables.len() <= FEW_TABLES).then_some(tables);
        Self {
            plan,
            only,
            written,
            selection,
            partitions,
            above: None,
            scanned: None,
            locked: None,
        }
    }

    /// Returns the descriptor that the plan's version of a table must equal.
    pub(in crate::context) async fn table(
        &mut self,
        catalog: &mut TxnCatalog,
        txn: &mut TxnHandle,
        (id, version): (TableId, u64),
    ) -> SqlResult<Option<Descriptor>> {
        let is_written = self.written.tables.contains(&id);
        let is_relative = self.partitions.contains(&id) || self.above.is_some_and(|it| it.0 == id);
        if is_relative
            && !is_written
            && catalog.may_glance_at(id)
            && let Some(table) = Box::pin(self.left_out(catalog, txn, (id, version))).await?
        {
            return Ok(Some(table));
        }
        let mut found = match is_written {
            true => catalog.descriptor_for_writes(txn, id).await?,
            false => catalog.descriptor_by_id(txn, id).await?,
        };
        if !is_written
            && catalog.may_bar_row_locks(id)
            && let Some(table) = found.as_ref().and_then(Descriptor::relation)
            && self.locked.get_or_insert_with(|| Locked::by(self.plan)).may_include(table)
        {
            catalog.prepare_row_locks(txn, id).await?;
            found = catalog.descriptor_by_id(txn, id).await?;
        }
        if let Some(table) = found.as_ref().and_then(Descriptor::relation) {
            if table.is_partitioned() {
                self.partitions.extend(children(table, self.only));
            } else if table.family.is_partition && is_written && catalog.has_write_lease(id) {
                self.above = table.family.parents.first().map(|parent| (*parent, id));
            }
        }
        Ok(found)
    }

    /// Returns the descriptor of a table that need not be acquired.
    async fn left_out(
        &mut self,
        catalog: &mut TxnCatalog,
        txn: &mut TxnHandle,
        (id, version): (TableId, u64),
    ) -> SqlResult<Option<Descriptor>> {
        if let Some((_, child)) = self.above.filter(|(parent, _)| *parent == id) {
            let found = match txn.gateway().mutation(Mutant::ParentBoundUnchecked) {
                true => catalog.glance(txn, id).await?,
                false => catalog.committed_descriptor(txn, id).await?,
            };
            let parent = found.as_ref().and_then(Descriptor::relation);
            let Some(parent) = parent.filter(|it| it.version == version) else { return Ok(None) };
            if !supplies_only_bound(self.plan, parent, child) {
                return Ok(None);
            }
            self.above = parent.family.parents.first().map(|above| (*above, id));
            // Otherwise the write would acquire a parent that the transaction has browsed.
            if catalog.known_by_id(id).is_some() {
                catalog.glance(txn, id).await?;
            }
            return Ok(found);
        }
        let plan = self.plan;
        let selection = self.selection;
        let scanned = &*self.scanned.get_or_insert_with(|| scanned_by(plan, selection));
        let mut first = Some(id);
        let mut pending = Vec::new();
        let mut top = None;
        while let Some(next) = first.take().or_else(|| pending.pop()) {
            if scanned.contains(&next) || self.written.touches(next) {
                return Ok(None);
            }
            let Some(found) = catalog.glance(txn, next).await? else { return Ok(None) };
            if let Some(table) = found.relation() {
                pending.extend(children(table, self.only));
                self.partitions.extend(children(table, self.only));
            }
            top.get_or_insert(found);
        }
        Ok(top)
    }
}

fn children(
    table: &TableDescriptor,
    only: Option<&[(TableId, u64)]>,
) -> impl Iterator<Item = TableId> {
    let all = table.family.present().map(|child| child.table);
    all.filter(move |id| only.is_none_or(|only| only.iter().any(|it| it.0 == *id)))
}

/// A plan that accesses the parent's rows depends on all of its partitions (PRUNED-2).
fn supplies_only_bound(plan: &Plan, parent: &TableDescriptor, child: TableId) -> bool {
    let is_bound = |id: TableId| plan.tables.iter().any(|(table, _)| *table == id);
    parent.family.bound_of(child).is_some()
        && !plan.pruned_parents.contains(&parent.id)
        && parent.family.default_partition() != Some(child)
        && parent.family.present().any(|sibling| !is_bound(sibling.table))
}

pub(in crate::context) fn scanned_by(plan: &Plan, selection: Selection<'_>) -> BTreeSet<TableId> {
    let params = match selection {
        Selection::By(params) => Some(params),
        Selection::Fixed => None,
    };
    let mut found = BTreeSet::new();
    plan.ctes.iter().chain([&plan.root]).for_each(|root| add_scanned(root, params, &mut found));
    found
}

fn add_scanned(node: &Node, params: Option<&[Datum]>, found: &mut BTreeSet<TableId>) {
    if let Node::Scan(node::Scan { table, .. }) | Node::LockRows(node::LockRows { table, .. }) =
        node
    {
        found.insert(table.id);
    }
    for plan in node.subplans() {
        grow_stack(|| add_scanned(plan, params, found));
    }
    if let Node::Append(node::Append { inputs, choice: Some(choice) }) = node
        && !choice.spans.is_empty()
    {
        let Some(known) = params else { return };
        if let Some(read) = chosen(choice, known) {
            for at in read {
                grow_stack(|| add_scanned(&inputs[at], params, found));
            }
            return;
        }
    }
    grow_stack(|| node.inputs(&mut |input, _| add_scanned(input, params, found)));
}

/// The tables whose rows a plan locks.
#[derive(Default)]
pub(in crate::context) struct Locked {
    pub(in crate::context) tables: Vec<TableId>,
    has_parent: bool,
    has_child: bool,
}

impl Locked {
    pub(in crate::context) fn by(plan: &Plan) -> Self {
        let found = RefCell::new(Locked::default());
        let add = |table: &TableDescriptor| {
            let mut found = found.borrow_mut();
            found.tables.push(table.id);
            found.has_parent |= table.has_family();
            found.has_child |= !table.family.parents.is_empty();
        };
        let note = |node: &Node| {
            match node {
                Node::Scan(scan) if scan.lock.is_some() => add(&scan.table),
                Node::LockRows(rows) => add(&rows.table),
                Node::LockSources(lock) => lock.sources.iter().for_each(|it| add(&it.table)),
                _ => {}
            }
            false
        };
        for root in plan.ctes.iter().chain([&plan.root]) {
            root.contains(&note);
        }
        found.into_inner()
    }

    /// A lock on a parent's rows reaches all of its descendants. A lock on a child's rows counts
    /// for the parents too: a change of the family must wait before it keeps writers from those.
    fn may_include(&self, table: &TableDescriptor) -> bool {
        self.tables.contains(&table.id)
            || self.has_parent && !table.family.parents.is_empty()
            || self.has_child && table.has_family()
    }
}
