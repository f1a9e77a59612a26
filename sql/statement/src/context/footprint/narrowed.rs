//! The variant of a plan that has only the partitions which its parameters select. Checking,
//! compiling and running it takes no work for the others (PRUNED-1).

use std::sync::Arc;

use sql_catalog::descriptor::TableId;
use sql_plan::{Expr, Leaves, Node, Plan, VariantKey, node};
use sql_values::stack::grow_stack;
use sql_values::types::Datum;

use super::pruned::{Selection, scanned_by};
use super::reached::{Reached, chosen};
use crate::engine::SqlEngine;
use crate::plan_cache::plan_bytes;

/// Returns the variant for these values, or `None` if the plan itself is as good.
pub(in crate::context) fn variant(
    engine: &SqlEngine,
    plan: &Plan,
    params: &[Datum],
) -> Option<Arc<Plan>> {
    plan.variants.common_tables.as_ref()?;
    let key = partitions(plan, params);
    let key_bytes: usize = key.iter().map(|ids| size_of_val(ids) + size_of_val(&ids[..])).sum();
    let key = VariantKey::Partitions(key);
    plan.variants.find(&key).unwrap_or_else(|| {
        let variant = narrowed(plan, params).map(Arc::new);
        let bytes = key_bytes + variant.as_deref().map_or(0, plan_bytes);
        plan.variants.keep(key, variant.clone(), bytes, engine.variant_bytes());
        variant
    })
}

/// Returns the partitions that each Append reads, and then those that are written.
pub(in crate::context) fn partitions(plan: &Plan, params: &[Datum]) -> Vec<Vec<TableId>> {
    let mut key = Vec::new();
    plan.ctes.iter().chain([&plan.root]).for_each(|root| add_choices(root, params, &mut key));
    key.push(Reached::by(plan, params).tables.into_iter().collect());
    key
}

fn add_choices(node: &Node, params: &[Datum], key: &mut Vec<Vec<TableId>>) {
    grow_stack(|| {
        node.subplans().into_iter().for_each(|plan| add_choices(plan, params, key));
        let Node::Append(node::Append { inputs, choice: Some(choice) }) = node else {
            return node.inputs(&mut |input, _| add_choices(input, params, key));
        };
        let read = chosen(choice, params).unwrap_or_else(|| (0..inputs.len()).collect());
        key.push(
            read.iter().map(|at| choice.table.family.children[choice.places[*at]].table).collect(),
        );
        read.into_iter().for_each(|at| add_choices(&inputs[at], params, key));
    });
}

fn narrowed(plan: &Plan, params: &[Datum]) -> Option<Plan> {
    let common = plan.variants.common_tables.as_ref()?;
    let mut kept = scanned_by(plan, Selection::By(params));
    kept.extend(Reached::by(plan, params).tables);
    kept.extend(common.iter().map(|(id, _)| *id));
    if plan.tables.iter().all(|(id, _)| kept.contains(id)) {
        return None;
    }
    let mut variant = grow_stack(|| plan.clone());
    variant.tables.retain(|(id, _)| kept.contains(id));
    variant.statistics.retain(|stamp| kept.contains(&stamp.table));
    variant.refused_writes.retain(|(id, _)| kept.contains(id));
    variant.only_filled.retain(|id| kept.contains(id));
    variant.pruned_parents.clone_from(&plan.variants.parents);
    for root in variant.ctes.iter_mut().chain([&mut variant.root]) {
        prune(root, params);
        // A row that cannot move is written where a scan has found it.
        if let Node::Update(node::Update { leaves: Some(leaves), .. })
        | Node::Delete(node::Delete { leaves: Some(leaves), .. }) = root
            && leaves.division.is_none()
        {
            let all: Vec<_> =
                leaves.all.iter().filter(|it| kept.contains(&it.table.id)).cloned().collect();
            if !all.is_empty() {
                *leaves = Arc::new(Leaves { all, division: None });
            }
        }
    }
    Some(variant)
}

fn prune(node: &mut Node, params: &[Datum]) {
    let is_merge = matches!(node, Node::Sort(sort) if sort.merged().is_some());
    if let Node::Append(append) = node
        && let Some(choice) = &mut append.choice
        && let Some(read) = chosen(choice, params)
    {
        // One input supplies the types, and the Append's own pruning skips it.
        let kept = if read.is_empty() { &[0][..] } else { &read[..] };
        choice.places = kept.iter().map(|at| choice.places[*at]).collect();
        append.inputs = kept.iter().map(|at| append.inputs[*at].clone()).collect();
        // Rechecks of locked rows refer to the shape of their plan.
        let locks = |node: &Node| matches!(node, Node::Scan(scan) if scan.is_locking());
        if read.len() == 1 && !append.inputs[0].contains(&locks) {
            *node = append.inputs.swap_remove(0);
            return prune(node, params);
        }
    }
    for expr in node.exprs_mut() {
        prune_subqueries(expr, params);
    }
    for (input, _) in node.inputs_mut() {
        grow_stack(|| prune(input, params));
    }
    // The only input of a merge is in order already.
    if let Node::Sort(sort) = node
        && is_merge
        && sort.merged().is_none()
    {
        *node = (*sort.input).clone();
    }
}

fn prune_subqueries(expr: &mut Expr, params: &[Datum]) {
    grow_stack(|| {
        if let Expr::Subquery { plan, .. } = expr {
            prune(plan, params);
        }
        expr.parts_mut().into_iter().for_each(|part| prune_subqueries(part, params));
    });
}
