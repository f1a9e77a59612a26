//! Describes what a plan writes.

use std::collections::BTreeSet;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::rights::Privileges;
use sql_plan::{Node, Part, PartitionRouting, Plan, RequiredPrivilege, node};
use sql_values::stack::grow_stack;

/// The tables whose identity columns the statement may assign.
pub(super) fn inserted(plan: &Plan) -> BTreeSet<TableId> {
    let inserts = |need: &&RequiredPrivilege| {
        need.rights.iter().any(|(one, _)| [Privileges::INSERT, Privileges::UPDATE].contains(one))
    };
    plan.required_privileges().iter().filter(inserts).map(|need| need.table).collect()
}

/// Returns the tables whose rows the plan itself may write. Its functions and triggers have their
/// own plans.
pub(super) fn written_tables(plan: &Plan) -> BTreeSet<TableId> {
    fn collect(node: &Node, found: &mut BTreeSet<TableId>) {
        if let Node::Insert(node::Insert { table, leaves, rules, .. })
        | Node::Update(node::Update { table, leaves, rules, .. })
        | Node::Delete(node::Delete { table, leaves, rules, .. })
        | Node::Merge(node::Merge { table, leaves, rules, .. }) = node
        {
            found.insert(table.id);
            // ATTACH PARTITION narrows a default partition, but waits only for the writers of the
            // parent. That parent may lie above or below the statement's target.
            found.extend(&rules.default_of);
            if let Some(routing) = leaves.as_ref().and_then(|leaves| leaves.division.as_ref()) {
                collect_parents_of_defaults(routing, found);
            }
            found.extend(leaves.iter().flat_map(|leaves| &leaves.all).map(|leaf| leaf.table.id));
        }
        grow_stack(|| node.inputs(&mut |input, _| collect(input, found)));
    }
    let mut found = BTreeSet::new();
    if plan.writes {
        plan.ctes.iter().chain([&plan.root]).for_each(|root| collect(root, &mut found));
    }
    found
}

fn collect_parents_of_defaults(routing: &PartitionRouting, found: &mut BTreeSet<TableId>) {
    if routing.table.family.default_partition().is_some() {
        found.insert(routing.table.id);
    }
    for part in &routing.parts {
        if let Part::Division(below) = part {
            grow_stack(|| collect_parents_of_defaults(below, found));
        }
    }
}

/// Returns the plan's tables, without the parents that only receive an INSERT's rows. A new child
/// cannot change where such a row goes: it gets an error at worst.
pub(super) fn needing_children(plan: &Plan) -> Vec<(TableId, u64)> {
    fn collect(routing: &PartitionRouting, found: &mut BTreeSet<TableId>) {
        found.insert(routing.table.id);
        for part in &routing.parts {
            if let Part::Division(below) = part {
                grow_stack(|| collect(below, found));
            }
        }
    }
    let mut targets = BTreeSet::new();
    // A query of an ancestor would read the target without naming it.
    if let Node::Insert(node::Insert { table, leaves, .. }) = &plan.root
        && table.family.parents.is_empty()
        && plan.ctes.is_empty()
    {
        targets.insert(table.id);
        if let Some(routing) = leaves.as_ref().and_then(|leaves| leaves.division.as_ref()) {
            collect(routing, &mut targets);
        }
    }
    let mut needs = plan.required_privileges().iter().filter(|need| targets.contains(&need.table));
    if needs.any(|need| need.rights.iter().any(|(right, _)| *right != Privileges::INSERT)) {
        targets.clear();
    }
    plan.tables.iter().filter(|(id, _)| !targets.contains(id)).copied().collect()
}

/// Returns whether a plan may delete or change a key that a foreign key references.
pub(super) fn may_cascade(node: &Node) -> bool {
    grow_stack(|| {
        let mut cascades = match node {
            Node::Delete(node::Delete { table, .. }) | Node::Merge(node::Merge { table, .. }) => {
                !table.references.is_empty()
            }
            Node::Update(node::Update { table, assignments, .. }) => {
                let mut assigned = assignments.iter().filter_map(|(at, _)| table.columns.get(*at));
                assigned.any(|it| table.references.iter().any(|key| key.columns.contains(&it.id)))
            }
            _ => false,
        };
        node.inputs(&mut |input, _| cascades = cascades || may_cascade(input));
        cascades
    })
}

/// Returns whether a plan writes, ignoring function calls.
pub(super) fn writes_itself(node: &Node) -> bool {
    grow_stack(|| {
        let mut writes =
            matches!(node, Node::Insert(_) | Node::Update(_) | Node::Delete(_) | Node::Merge(_));
        node.inputs(&mut |input, _| writes = writes || writes_itself(input));
        writes
    })
}

/// Returns the command name for errors.
pub(super) fn verb(plan: &Plan) -> &'static str {
    match &plan.root {
        Node::Insert(_) => "INSERT",
        Node::Update(_) => "UPDATE",
        Node::Delete(_) => "DELETE",
        Node::Merge(_) => "MERGE",
        _ => "SELECT",
    }
}
