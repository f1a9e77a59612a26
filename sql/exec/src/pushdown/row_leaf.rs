//! Restates an UPDATE or DELETE of one row of a partitioned table as a statement on its partition,
//! which can then be a row call.
//!
//! The partition must have its parent's columns in the same order. The parent's expressions then
//! apply to its rows unchanged.
//!
//! A call does not notice a partition that is attached before it commits (G2 of
//! `sql_schema::store::children`). The row's key must therefore include the partition key. If the
//! partition has the row, no new one can match. Otherwise the call writes nothing, which is the right
//! result at the statement's snapshot.

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::family::KeySource;
use sql_plan::{Expr, Leaves, Node, WriteRules, node};

use super::row_statement::{is_pure, is_unobserved, substituted};
use crate::context::Run;
use crate::spans;

/// Returns the leaves of an UPDATE or DELETE that moves no row and fires no trigger of its table.
pub(crate) fn changed_leaves(root: &Node) -> Option<&Leaves> {
    let (Node::Update(node::Update { table, rules, leaves: Some(leaves), .. })
    | Node::Delete(node::Delete { table, rules, leaves: Some(leaves), .. })) = root
    else {
        return None;
    };
    let moves = matches!(root, Node::Update(_)) && leaves.division.is_some();
    (!moves && is_unobserved(table, rules)).then_some(&**leaves)
}

/// Returns the equivalent statement on the only partition that can have the row.
pub(crate) async fn on_leaf(root: &Node, run: &mut Run<'_>) -> Option<Node> {
    let leaves = changed_leaves(root)?;
    let (Node::Update(node::Update { table, input, rules, returning, .. })
    | Node::Delete(node::Delete { table, input, rules, returning, .. })) = root
    else {
        return None;
    };
    let (scan, steps) = chosen_scan(input, run).await?;
    let leaf = leaves.all.get(leaves.find(scan.table.id.0)?)?;
    let width = table.columns.len();
    let is_alike = leaf.table.columns.len() == width
        && leaf.virtual_columns.is_empty()
        && leaf.places.iter().enumerate().all(|(at, place)| *place == Some(at));
    // The input's later slots are the leaf's OID and its whole row.
    let reads_columns = |expr: &Expr| expr.slots().iter().all(|slot| *slot < width);
    let mut fits = is_alike && leaf.rules.partition.is_none() && key_selects(table, &leaf.table);
    root.exprs(&mut |expr| fits = fits && reads_columns(expr));
    if !fits {
        return None;
    }
    let input = Box::new(leaf_input(scan, &steps, width)?);
    let rules = WriteRules {
        partition: rules.partition.clone(),
        demands: rules.demands.clone(),
        policies: rules.policies.clone(),
        ..leaf.rules.clone()
    };
    let (table, returning) = (leaf.table.clone(), returning.clone());
    Some(match root {
        Node::Update(update) => {
            let assignments = update.assignments.clone();
            Node::Update(node::Update { table, input, assignments, rules, leaves: None, returning })
        }
        _ => Node::Delete(node::Delete { table, input, rules, leaves: None, returning }),
    })
}

/// Returns whether `leaf` is a partition of `parent` itself, and its primary key includes the partition
/// key. The two have their columns in the same order.
fn key_selects(parent: &TableDescriptor, leaf: &TableDescriptor) -> bool {
    let (Some(partitioning), Some(primary)) = (&parent.family.partitioning, leaf.primary()) else {
        return false;
    };
    let is_in_key = |at: usize| primary.key.iter().any(|(id, _)| leaf.position(*id) == Some(at));
    leaf.family.parents.contains(&parent.id)
        && partitioning.key.iter().all(|part| match &part.of {
            KeySource::Column(id) => parent.position(*id).is_some_and(is_in_key),
            KeySource::Expression(_) => false,
        })
}

/// Follows a chain to the scan that pruning leaves. Also returns its other nodes, from the top.
async fn chosen_scan<'p>(
    mut source: &'p Node,
    run: &mut Run<'_>,
) -> Option<(&'p node::Scan, Vec<&'p Node>)> {
    let mut steps = Vec::new();
    loop {
        source = match source {
            Node::Scan(scan) => return Some((scan, steps)),
            Node::Filter(node::Filter { input, .. })
            | Node::Project(node::Project { input, .. }) => {
                steps.push(source);
                &**input
            }
            Node::Append(append) => {
                // The ordinary path may evaluate the partition key again.
                let mut is_repeatable = true;
                source.exprs(&mut |expr| is_repeatable = is_repeatable && is_pure(expr));
                if !is_repeatable {
                    return None;
                }
                let chosen = spans::inputs(append, run).await.ok()?;
                let [at] = chosen[..] else { return None };
                &append.inputs[at]
            }
            _ => return None,
        };
    }
}

/// Returns the scan with the conditions of `steps`, yielding the first `width` slots of the top one.
fn leaf_input(scan: &node::Scan, steps: &[&Node], width: usize) -> Option<Node> {
    // Such a slot cannot fail, so it may be dropped.
    let is_copy = |expr: &Expr| match expr {
        Expr::Row(fields, _) => fields.iter().all(|it| matches!(it, Expr::Slot(..))),
        other => matches!(other, Expr::Slot(..) | Expr::Const(..)),
    };
    let types = scan.types().into_iter().enumerate();
    let mut exprs: Vec<Expr> = types.map(|(at, ty)| Expr::Slot(at, ty)).collect();
    let mut input = Box::new(Node::Scan(scan.clone()));
    for step in steps.iter().rev() {
        match step {
            Node::Filter(filter) => {
                let predicate = substituted(&filter.predicate, &exprs);
                input = Box::new(Node::Filter(node::Filter { input, predicate }));
            }
            Node::Project(project) if project.exprs.iter().all(is_copy) => {
                exprs = project.exprs.iter().map(|expr| substituted(expr, &exprs)).collect();
            }
            _ => return None,
        }
    }
    exprs.truncate(width);
    Some(Node::Project(node::Project { input, exprs }))
}
