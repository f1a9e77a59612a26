//! Turns scans that need INCLUDE columns to the covering copies of their index's entries.
//!
//! Copies have the keys of their entries and the format of rows, so the executor reads them like a
//! primary index. They lack all other columns: no later rule may add one to such a scan.

use std::sync::Arc;

use sql_plan::{Expr, Node};
use sql_values::stack::grow_stack;

pub(super) fn read_copies(node: &mut Node) {
    if let Node::Scan(scan) = node
        && let Some(at) = scan.table.indexes.iter().position(|index| index.id == scan.index)
        && scan.is_copied(&scan.table.indexes[at], scan.columns.iter().copied())
        && !scan.is_index_only()
    {
        let index = &mut Arc::make_mut(&mut scan.table).indexes[at];
        *index = index.side();
        scan.index = index.id;
    }
    grow_stack(|| {
        node.exprs_mut().into_iter().filter(|expr| expr.has_subquery()).for_each(in_subqueries);
        node.inputs_mut().into_iter().for_each(|(input, _)| read_copies(input));
    });
}

fn in_subqueries(expr: &mut Expr) {
    grow_stack(|| {
        if let Expr::Subquery { plan, .. } = expr {
            read_copies(plan);
        }
        expr.parts_mut().into_iter().for_each(in_subqueries);
    });
}
