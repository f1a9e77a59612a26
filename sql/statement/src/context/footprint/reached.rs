//! Finds the tables that a statement writes, so that it waits for no change of another partition.
//!
//! The analysis uses only constants and parameters. Where they do not decide, every partition
//! counts as written.

use std::cell::Cell;
use std::collections::BTreeSet;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::family::KeyRestriction;
use sql_catalog_store::store::{TxnCatalog, concurrent_change};
use sql_plan::node::{Choice, MergeAction, MergeClause};
use sql_plan::{Expr, Leaves, Node, Part, PartitionRouting, Plan, node};
use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, Zone};
use txn::db::TxnHandle;

/// What a plan itself may write. Its functions and triggers have their own plans.
#[derive(Default)]
pub(in crate::context) struct Reached {
    /// The targets, and the partitions or children that their rows may lie in.
    pub(in crate::context) tables: BTreeSet<TableId>,
    /// The partitioned tables that may route a row.
    routers: BTreeSet<TableId>,
    /// The tables whose default partition may gain a row, with the generation of their children.
    defaults_of: Vec<(TableId, usize)>,
}

impl Reached {
    /// Analyzes a run with these parameters. One that is missing may have any value.
    pub(in crate::context) fn by(plan: &Plan, params: &[Datum]) -> Self {
        let mut found = Reached::default();
        each_write(plan, &mut |node, target, leaves| {
            found.tables.insert(target);
            if let Node::Insert(node::Insert { rules, .. })
            | Node::Update(node::Update { rules, .. })
            | Node::Merge(node::Merge { rules, .. }) = node
            {
                found.defaults_of.extend(&rules.default_of);
                // GLOBAL-KEY-3.
                if let Some(keys) = &rules.global_keys {
                    found
                        .tables
                        .extend(keys.partitions.iter().chain([&keys.parent]).map(|it| it.id));
                }
            }
            if let Some(leaves) = leaves {
                found.add_leaves(plan, node, leaves, params);
            }
        });
        found
    }

    /// Returns only the tables that the plan names as targets.
    pub(in crate::context) fn targets(plan: &Plan) -> Self {
        let mut found = Reached::default();
        each_write(plan, &mut |_, target, _| _ = found.tables.insert(target));
        found
    }

    /// Returns whether a row may be written to a table, or be routed by it.
    pub(super) fn touches(&self, id: TableId) -> bool {
        self.tables.contains(&id) || self.routers.contains(&id)
    }

    fn add_leaves(&mut self, plan: &Plan, node: &Node, leaves: &Leaves, params: &[Datum]) {
        match (node, &leaves.division) {
            (Node::Insert(insert), Some(routing)) => {
                for row in 0..distinct_rows(&insert.input) {
                    let value = |expr: &Expr| value_in(&insert.input, row, expr, params);
                    if !self.route(routing, leaves, &value) {
                        return self.add_all(routing, leaves);
                    }
                }
            }
            (_, Some(routing)) => self.add_all(routing, leaves),
            (
                Node::Update(node::Update { input, .. }) | Node::Delete(node::Delete { input, .. }),
                None,
            ) => {
                // No row moves, so each one is written where a scan has found it.
                for root in plan.ctes.iter().chain([&**input]) {
                    self.add_scanned(root, leaves, params);
                }
            }
            (_, None) => self.tables.extend(leaves.all.iter().map(|leaf| leaf.table.id)),
        }
    }

    /// Adds the partition of one row. Returns false if `value` does not know its key.
    fn route(
        &mut self,
        mut routing: &PartitionRouting,
        leaves: &Leaves,
        value: &dyn Fn(&Expr) -> Option<Datum>,
    ) -> bool {
        loop {
            let Some(key) = routing.key.iter().map(value).collect::<Option<Vec<_>>>() else {
                return false;
            };
            self.routers.insert(routing.table.id);
            let family = &routing.table.family;
            // The statement fails on a row without a partition.
            let Some(at) = family.place(&key) else { return true };
            if family.default_partition() == Some(family.children[at].table) {
                self.add_default(routing);
            }
            match &routing.parts[at] {
                Part::Division(below) => routing = below,
                Part::Leaf(at) => {
                    self.tables.insert(leaves.all[*at].table.id);
                    return true;
                }
            }
        }
    }

    fn add_default(&mut self, routing: &PartitionRouting) {
        let parent = (routing.table.id, routing.table.family.generation());
        if !self.defaults_of.contains(&parent) {
            self.defaults_of.push(parent);
        }
    }

    fn add_all(&mut self, routing: &PartitionRouting, leaves: &Leaves) {
        self.routers.insert(routing.table.id);
        if routing.table.family.default_partition().is_some() {
            self.add_default(routing);
        }
        for part in &routing.parts {
            match part {
                Part::Division(below) => grow_stack(|| self.add_all(below, leaves)),
                Part::Leaf(at) => _ = self.tables.insert(leaves.all[*at].table.id),
            }
        }
    }

    fn add_scanned(&mut self, node: &Node, leaves: &Leaves, params: &[Datum]) {
        if let Node::Scan(scan) = node
            && leaves.find(scan.table.id.0).is_some()
        {
            self.tables.insert(scan.table.id);
        }
        if let Node::Append(node::Append { inputs, choice: Some(choice) }) = node
            && let Some(read) = chosen(choice, params)
        {
            for at in read {
                grow_stack(|| self.add_scanned(&inputs[at], leaves, params));
            }
            return;
        }
        grow_stack(|| node.inputs(&mut |input, _| self.add_scanned(input, leaves, params)));
    }

    /// Returns whether no default partition has become narrower than the plan assumes (CHILDREN-4).
    /// The transaction must be a writer of `tables` by now.
    pub(in crate::context) async fn keeps_defaults(
        &self,
        catalog: &mut TxnCatalog,
        txn: &mut TxnHandle,
    ) -> SqlResult<bool> {
        for (parent, generation) in &self.defaults_of {
            if !catalog.keeps_default_bound(txn, *parent, *generation).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Makes the transaction a writer of what a run of the plan has `reached`. Fails with 40001 if the plan
/// is outdated, and with the plan's error if it may not write one of these tables.
pub(in crate::context) async fn begin_writes(
    catalog: &mut TxnCatalog,
    txn: &mut TxnHandle,
    plan: &Plan,
    reached: &Reached,
) -> SqlResult<()> {
    catalog.rely_on(txn, &plan.tables, &reached.tables).await?;
    if let Some((_, error)) = plan.refused_writes.iter().find(|it| reached.tables.contains(&it.0)) {
        return Err(error.clone());
    }
    if reached.keeps_defaults(catalog, txn).await? { Ok(()) } else { Err(concurrent_change()) }
}

/// Returns the owners of the tables in which the plan itself may insert or update rows.
pub(in crate::context) fn growing_owners(plan: &Plan) -> BTreeSet<u32> {
    let grows =
        |it: &MergeClause| matches!(it.action, MergeAction::Insert(_) | MergeAction::Update(_));
    let mut owners = BTreeSet::new();
    each_write(plan, &mut |node, _, _| {
        let table = match node {
            Node::Insert(node::Insert { table, .. }) | Node::Update(node::Update { table, .. }) => {
                table
            }
            Node::Merge(merge) if merge.clauses.iter().any(grows) => &merge.table,
            _ => return,
        };
        owners.insert(table.rights.own.owner);
    });
    owners
}

/// Visits each writing node, with its target and leaves.
fn each_write(plan: &Plan, visit: &mut dyn FnMut(&Node, TableId, Option<&Leaves>)) {
    fn descend(node: &Node, visit: &mut dyn FnMut(&Node, TableId, Option<&Leaves>)) {
        if let Node::Insert(node::Insert { table, leaves, .. })
        | Node::Update(node::Update { table, leaves, .. })
        | Node::Delete(node::Delete { table, leaves, .. })
        | Node::Merge(node::Merge { table, leaves, .. }) = node
        {
            visit(node, table.id, leaves.as_deref());
        }
        grow_stack(|| node.inputs(&mut |input, _| descend(input, visit)));
    }
    if plan.writes {
        plan.ctes.iter().chain([&plan.root]).for_each(|root| descend(root, visit));
    }
}

/// Returns whether the parameters may decide which partitions the plan uses.
pub(super) fn has_leaves(plan: &Plan) -> bool {
    let mut found = false;
    each_write(plan, &mut |node, _, leaves| {
        found |= leaves.is_some()
            || matches!(node, Node::Insert(node::Insert { rules, .. })
                | Node::Update(node::Update { rules, .. })
                | Node::Merge(node::Merge { rules, .. }) if !rules.default_of.is_empty());
    });
    let is_chosen = |node: &Node| match node {
        Node::Append(node::Append { choice: Some(choice), .. }) => !choice.spans.is_empty(),
        _ => false,
    };
    // A plan with partitions also has their parent.
    let mut roots = plan.ctes.iter().chain([&plan.root]);
    found || plan.tables.len() > 1 && roots.any(|root| root.contains(&is_chosen))
}

/// Returns the number of rows that [`value_in`] can tell apart.
fn distinct_rows(mut node: &Node) -> usize {
    while let Node::Project(project) = node {
        node = &project.input;
    }
    if let Node::Values(values) = node { values.rows.len() } else { 1 }
}

/// Evaluates an expression over a row of `node`, if that amounts to a constant or a parameter.
fn value_in<'p>(
    mut node: &'p Node,
    row: usize,
    mut expr: &'p Expr,
    params: &[Datum],
) -> Option<Datum> {
    while let Expr::Slot(at, _) = expr {
        match node {
            Node::Project(project) => (expr, node) = (project.exprs.get(*at)?, &*project.input),
            Node::Values(values) => return known(values.rows.get(row)?.get(*at)?, params),
            _ => return None,
        }
    }
    known(expr, params)
}

fn known(expr: &Expr, params: &[Datum]) -> Option<Datum> {
    match expr {
        Expr::Const(value, _) => Some(value.clone()),
        Expr::Param(at, _) => params.get(*at).cloned(),
        _ => None,
    }
}

/// Returns the inputs of an Append that a run reads, if the parameters decide that.
pub(in crate::context) fn chosen(choice: &Choice, params: &[Datum]) -> Option<Vec<usize>> {
    let asked = restrictions(choice, params)?;
    let family = &choice.table.family;
    let is_read = |at: &usize| asked.iter().any(|asked| family.may_have(choice.places[*at], asked));
    Some(match &asked[..] {
        // A whole key is searched for, as that of a new row is.
        [key] if key.equal.len() == family.partitioning.as_ref()?.key.len() => {
            let input =
                family.place(&key.equal).and_then(|at| choice.places.binary_search(&at).ok());
            input.into_iter().filter(is_read).collect()
        }
        _ => (0..choice.places.len()).filter(is_read).collect(),
    })
}

/// Returns the keys by which the executor will prune an Append, if they are known.
fn restrictions(choice: &Choice, params: &[Datum]) -> Option<Vec<KeyRestriction>> {
    // Several spans may each expand an array, and only the executor accounts for that memory.
    let mut columns = choice.spans.iter().flat_map(|span| &span.prefix);
    if choice.spans.is_empty() || choice.spans.len() > 1 && columns.any(|it| it.is_multiple()) {
        return None;
    }
    let needs_zone = Cell::new(false);
    let zone = || {
        needs_zone.set(true);
        Zone::UTC
    };
    let types = choice.key_types();
    let mut asked = Vec::new();
    for span in &choice.spans {
        let values = span.exprs().into_iter().map(|it| known(it, params)).collect::<Option<_>>()?;
        asked.extend(span.ranges(values, &types, &zone).into_iter().map(KeyRestriction::from));
    }
    (!needs_zone.get()).then_some(asked)
}
