//! Outlines a plan for the statement statistics. Unlike EXPLAIN, it prints no expression, so it is
//! cheap and cannot reveal a constant.

use sql_plan::node::{self, JoinMethod};
use sql_plan::{Node, Plan};
use sql_values::stack::grow_stack;

/// No line is added beyond this size.
const MAX_BYTES: usize = 1_024;

pub(crate) fn outline(plan: &Plan) -> String {
    let mut text = String::new();
    add_node(&mut text, &plan.root, 0);
    plan.ctes.iter().for_each(|cte| add_node(&mut text, cte, 1));
    if text.len() > MAX_BYTES {
        text.push_str("...");
    }
    text.trim_end().to_owned()
}

/// Hashes a plan's methods and indexes. One partition stands for all that an Append reads.
pub(crate) fn hash(plan: &Plan) -> i64 {
    let mut text = String::new();
    plan.ctes.iter().chain([&plan.root]).for_each(|root| add_shape(&mut text, root));
    // The quotes make it one word, in which numbers count.
    sql_auth::normalize::query_id(&format!("\"{}\"", text.replace('"', "")))
}

fn add_shape(text: &mut String, node: &Node) {
    grow_stack(|| match node {
        Node::Append(append) if append.choice.is_some() => {
            append.inputs.iter().take(1).for_each(|input| add_shape(text, input))
        }
        Node::Scan(scan) if scan.table.family.is_partition => {
            let index = sql_exec::access::index_used(scan).map(|it| it.parent.unwrap_or(it.oid));
            text.push_str(&format!("{index:?}"));
        }
        node => {
            text.extend(title(node));
            node.inputs(&mut |input, _| add_shape(text, input));
            node.subplans().into_iter().for_each(|plan| add_shape(text, plan));
        }
    });
}

fn add_node(text: &mut String, node: &Node, mut depth: usize) {
    if text.len() > MAX_BYTES {
        return;
    }
    if let Some(title) = title(node) {
        let arrow = if depth == 0 { "" } else { "-> " };
        text.extend([&*"  ".repeat(depth), arrow, &*title, "\n"]);
        depth += 1;
    }
    grow_stack(|| {
        node.inputs(&mut |input, _| add_node(text, input, depth));
        node.subplans().into_iter().for_each(|plan| add_node(text, plan, depth));
    });
}

fn title(node: &Node) -> Option<String> {
    let (name, table) = match node {
        Node::Project(_) => return None,
        Node::Scan(scan) => return Some(scan_title(scan)),
        Node::VirtualScan(scan) => ("Seq Scan", Some(&scan.table)),
        Node::Insert(insert) => ("Insert", Some(&insert.table)),
        Node::Update(update) => ("Update", Some(&update.table)),
        Node::Delete(delete) => ("Delete", Some(&delete.table)),
        Node::Merge(merge) => ("Merge", Some(&merge.table)),
        Node::Join(join) if matches!(join.method, JoinMethod::Merge { .. }) => ("Merge Join", None),
        Node::Join(join) if !join.equal.is_empty() => ("Hash Join", None),
        Node::Join(_) | Node::Apply(_) => ("Nested Loop", None),
        Node::Values(_) => ("Result", None),
        Node::TableFunction(_) => ("Function Scan", None),
        Node::CteScan(_) => ("CTE Scan", None),
        Node::WorkTableScan(_) => ("WorkTable Scan", None),
        Node::RecursiveUnion(_) => ("Recursive Union", None),
        Node::ScopedWith(_) => ("Result", None),
        Node::Filter(_) => ("Filter", None),
        Node::Materialize(_) => ("Materialize", None),
        Node::Aggregate(_) => ("Aggregate", None),
        Node::Window(_) => ("WindowAgg", None),
        Node::Distinct(_) => ("Unique", None),
        Node::Sort(sort) => (sort.name(), None),
        Node::Limit(_) => ("Limit", None),
        Node::LockRows(_) | Node::LockSources(_) => ("LockRows", None),
        Node::Sample(_) => ("Sample Scan", None),
        Node::Append(_) => ("Append", None),
        Node::SetOp(_) => ("SetOp", None),
    };
    Some(table.map_or_else(|| name.to_owned(), |table| format!("{name} on {}", table.name)))
}

fn scan_title(scan: &node::Scan) -> String {
    let filter = if scan.filter.is_some() { " (filtered)" } else { "" };
    let only = if scan.reads_no_rows() { " Only" } else { "" };
    let table = &scan.table.name;
    match sql_exec::access::index_used(scan) {
        Some(index) => format!("Index{only} Scan using {} on {table}{filter}", index.name),
        None => format!("Seq Scan on {table}{filter}"),
    }
}
