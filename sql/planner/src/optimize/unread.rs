//! Finds the columns that a write only carries from the old row to the new one, or discards.
//!
//! The executor reads their large values as NULL, and keeps the stored ones. A column is therefore
//! listed only if nothing in the statement can see it. A node that is unknown here uses all its input.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sql_catalog::descriptor::{ColumnId, TableDescriptor, TableId};
use sql_plan::node::{self, MergeAction};
use sql_plan::walk::own_slot;
use sql_plan::{Expr, Node, Plan, UnreadColumn, WriteRules};
use sql_values::stack::grow_stack;

type Slots = BTreeSet<usize>;

/// The columns that are not known to be used, each with whether it is assigned.
#[derive(Default)]
struct Candidates(BTreeMap<(TableId, ColumnId), bool>);

pub(super) fn columns(plan: &Plan) -> Option<Arc<[UnreadColumn]>> {
    let root = &plan.root;
    let (Node::Update(node::Update { table, input, rules, leaves, .. })
    | Node::Delete(node::Delete { table, input, rules, leaves, .. })
    | Node::Merge(node::Merge { table, input, rules, leaves, .. })
    | Node::Insert(node::Insert { table, input, rules, leaves, on_conflict: Some(_), .. })) = root
    else {
        return None;
    };
    let is_insert = matches!(root, Node::Insert(_));
    let may_move = !is_insert && leaves.as_ref().is_some_and(|it| it.division.is_some());
    if may_move || shows_rows(table, rules) || plan.ctes.iter().any(Node::is_modification) {
        return None;
    }
    let (assigned, removes) = changes(root);
    let mut used = slots_of(root);
    if !matches!(root, Node::Update(_)) {
        // Another action may keep the value.
        used.extend(&assigned);
    }
    let mut found = Candidates::default();
    match leaves {
        None => found.add(table, rules, (used.clone(), assigned), removes),
        Some(leaves) => {
            for leaf in &leaves.all {
                let own = |slots: &Slots| -> Slots {
                    slots.iter().filter_map(|at| *leaf.places.get(*at)?).collect()
                };
                found.add(&leaf.table, &leaf.rules, (own(&used), own(&assigned)), removes);
            }
        }
    }
    if is_insert {
        found.remove_all(input)
    } else {
        found.remove_used(input, used)
    }
    root.subplans().into_iter().chain(&plan.ctes).for_each(|node| found.remove_all(node));
    let unread = |((table, column), is_assigned)| UnreadColumn { table, column, is_assigned };
    (!found.0.is_empty()).then(|| found.0.into_iter().map(unread).collect())
}

/// True if triggers, RETURNING or an error may show whole rows.
fn shows_rows(table: &TableDescriptor, rules: &WriteRules) -> bool {
    rules.fires.iter().any(|it| table.triggers.get(it.at).is_none_or(|trigger| trigger.is_row))
        || rules.shows.is_some()
        || rules.returns_versions
        || !rules.demands.is_empty()
}

/// Returns the columns that a write assigns, and whether it deletes rows.
fn changes(write: &Node) -> (Slots, bool) {
    let mut assigned = Slots::new();
    let mut removes = false;
    let mut add = |set: &[(usize, Expr)]| assigned.extend(set.iter().map(|(at, _)| *at));
    match write {
        Node::Update(update) => add(&update.assignments),
        Node::Insert(node::Insert { on_conflict: Some(clause), .. }) => {
            add(clause.update.as_deref().unwrap_or_default())
        }
        Node::Merge(merge) => {
            for clause in &merge.clauses {
                match &clause.action {
                    MergeAction::Update(set) => add(set),
                    MergeAction::Delete => removes = true,
                    MergeAction::Insert(_) | MergeAction::Nothing => {}
                }
            }
        }
        _ => removes = true,
    }
    (assigned, removes)
}

/// Returns the slots that a node's own expressions read.
fn slots_of(node: &Node) -> Slots {
    let mut slots = Slots::new();
    node.exprs(&mut |expr| slots.extend(expr.slots()));
    slots
}

/// Divides the slots of a join between its two sides.
fn divided(mut slots: Slots, left: &Node) -> (Slots, Slots) {
    let width = left.types().len();
    let right = slots.split_off(&width).into_iter().map(|slot| slot - width).collect();
    (slots, right)
}

/// Adds the slots that a correlated plan reads from the row that is `depth` levels out.
fn add_outer_slots(node: &Node, depth: usize, slots: &mut Slots) {
    node.exprs(&mut |expr| {
        expr.look(&mut |part, below| slots.extend(own_slot(part, depth + below).map(|it| it.0)));
    });
    grow_stack(|| node.inputs(&mut |input, below| add_outer_slots(input, depth + below, slots)));
}

impl Candidates {
    /// Adds the columns of a written table that its constraints and indexes do not need.
    fn add(
        &mut self,
        table: &TableDescriptor,
        rules: &WriteRules,
        (mut used, mut assigned): (Slots, Slots),
        removes: bool,
    ) {
        let position = |id: &ColumnId| table.position(*id);
        for (at, value) in &rules.generated {
            used.extend(value.slots());
            assigned.insert(*at);
        }
        used.extend(rules.checks.iter().flat_map(|(_, check)| check.slots()));
        let is_assigned = |id: &ColumnId| position(id).is_some_and(|at| assigned.contains(&at));
        // Large values move with their row's key.
        if table.primary().is_none_or(|primary| primary.key.iter().any(|(id, _)| is_assigned(id)))
            || shows_rows(table, rules)
            || !table.building.is_empty()
            || table.layout.transition.is_some()
        {
            return;
        }
        for index in &table.indexes {
            let key = || index.key.iter().map(|(id, _)| id);
            if key().chain(&index.include).any(is_assigned) {
                used.extend(key().chain(&index.include).filter_map(position));
            } else if removes || index.is_ordered() || index.is_exclusion() {
                used.extend(key().filter_map(position));
            }
        }
        used.extend(table.foreign_keys.iter().flat_map(|key| &key.columns).filter_map(position));
        for (at, column) in table.columns.iter().enumerate() {
            if column.ty.typlen() < 0 && !used.contains(&at) {
                self.0.insert((table.id, column.id), assigned.contains(&at));
            }
        }
    }

    /// Removes all columns that a plan reads.
    fn remove_all(&mut self, node: &Node) {
        if let Node::Scan(node::Scan { table, columns, .. })
        | Node::LockRows(node::LockRows { table, columns, .. }) = node
        {
            for id in columns {
                self.0.remove(&(table.id, *id));
            }
        }
        grow_stack(|| {
            node.inputs(&mut |input, _| self.remove_all(input));
            node.subplans().into_iter().for_each(|plan| self.remove_all(plan));
        });
    }

    /// Removes the columns that a plan computes with, or yields in the slots `used`.
    fn remove_used(&mut self, node: &Node, mut used: Slots) {
        if self.0.is_empty() {
            return;
        }
        node.subplans().into_iter().for_each(|plan| self.remove_all(plan));
        grow_stack(|| match node {
            Node::Scan(scan) => {
                used.extend(slots_of(node));
                for id in used.iter().filter_map(|slot| scan.columns.get(*slot)) {
                    self.0.remove(&(scan.table.id, *id));
                }
            }
            Node::Filter(_) | Node::LockSources(_) | Node::Materialize(_) | Node::Append(_) => {
                used.extend(slots_of(node));
                node.inputs(&mut |input, _| self.remove_used(input, used.clone()));
            }
            Node::Project(project) => {
                let is_copy = |expr: &Expr| match expr {
                    Expr::Row(fields, _) => fields.iter().all(|it| matches!(it, Expr::Slot(..))),
                    other => matches!(other, Expr::Slot(..)),
                };
                let all = project.exprs.iter().enumerate();
                let seen = all.filter(|(at, expr)| used.contains(at) || !is_copy(expr));
                self.remove_used(&project.input, seen.flat_map(|(_, expr)| expr.slots()).collect());
            }
            Node::Join(join) => {
                used.extend(join.condition.iter().flat_map(Expr::slots));
                let (mut left, mut right) = divided(used, &join.left);
                left.extend(join.equal.iter().flat_map(|(key, _)| key.slots()));
                right.extend(join.equal.iter().flat_map(|(_, key)| key.slots()));
                self.remove_used(&join.left, left);
                self.remove_used(&join.right, right);
            }
            Node::Apply(apply) => {
                used.extend(slots_of(node));
                let (mut outer, inner) = divided(used, &apply.input);
                add_outer_slots(&apply.inner, 1, &mut outer);
                self.remove_used(&apply.input, outer);
                self.remove_used(&apply.inner, inner);
            }
            _ => self.remove_all(node),
        });
    }
}
