//! Describes what a plan writes.

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::rights::Privileges;
use sql_plan::{Node, Plan, RequiredPrivilege, node};
use sql_values::stack::grow_stack;

/// Returns whether the statement may assign a table's identity columns.
pub(in crate::context) fn may_assign(plan: &Plan, table: TableId) -> bool {
    let inserts = |need: &RequiredPrivilege| {
        need.rights.iter().any(|(one, _)| [Privileges::INSERT, Privileges::UPDATE].contains(one))
    };
    plan.required_privileges().iter().any(|need| need.table == table && inserts(need))
}

/// Returns the plan's tables, without the parents that only receive an INSERT's rows. A new child
/// cannot change where such a row goes, unless that is a default partition (`reached`). The row
/// gets an error at worst.
pub(in crate::context) fn needing_children(plan: &Plan) -> Vec<(TableId, u64)> {
    let is_read = |(id, _): &&(TableId, u64)| plan.only_filled.binary_search(id).is_err();
    plan.tables.iter().filter(is_read).copied().collect()
}

/// Returns whether a plan may delete or change a key that a foreign key references.
pub(in crate::context) fn may_cascade(node: &Node) -> bool {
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
pub(in crate::context) fn writes_itself(node: &Node) -> bool {
    grow_stack(|| {
        let mut writes =
            matches!(node, Node::Insert(_) | Node::Update(_) | Node::Delete(_) | Node::Merge(_));
        node.inputs(&mut |input, _| writes = writes || writes_itself(input));
        writes
    })
}

/// Returns the command name for errors.
pub(in crate::context) fn verb(plan: &Plan) -> &'static str {
    match &plan.root {
        Node::Insert(_) => "INSERT",
        Node::Update(_) => "UPDATE",
        Node::Delete(_) => "DELETE",
        Node::Merge(_) => "MERGE",
        _ => "SELECT",
    }
}
