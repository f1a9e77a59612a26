//! Chooses access paths, join orders and join methods in one pass from the root down. Each node
//! tells its inputs which order, rows and slots it needs.

use sql_plan::node::{self, JoinMethod};
use sql_plan::{Expr, JoinKind, Node};
use sql_values::stack::grow_stack;

use super::demand::{Demand, SlotSet, row_count, rows_read};
use super::estimate::profile;
use super::facts::Facts;
use super::limit::through;
use super::properties::{is_reorderable, may_stop_early, reads_queue};
use super::{access_path, cost, early_limit, first_rows, join_graph, join_plan, take};

/// Makes the final choices. Scans lose the conditions that their spans enforce, so a plan passes
/// through here only once.
pub(crate) fn choose(node: Node, rows: Option<f64>, facts: &Facts<'_>) -> Node {
    plan(node, Demand { rows, ..Demand::all_rows(SlotSet::ALL) }, facts)
}

fn plan(node: Node, demand: Demand<'_>, facts: &Facts<'_>) -> Node {
    grow_stack(|| match node {
        Node::Scan(scan) => first_rows::nulls_apart(&scan, demand, plan, facts)
            .unwrap_or_else(|| access_path::settled(scan, demand, facts)),
        Node::Limit(limit) if limit.is_barrier() => {
            node::Limit::barrier(plan(*limit.input, demand, facts))
        }
        Node::Limit(mut limit) => match early_limit::lower(&mut limit, facts) {
            Some(node) => plan(node, Demand::all_rows(demand.slots), facts),
            None => plan_limit(limit, demand, facts),
        },
        node if join_graph::is_root(&node, facts) => join_plan::best(node, demand, plan, facts),
        node @ Node::Join(_) if is_reorderable(&node, facts) => {
            build_smaller_side(plan_inputs(node, demand, facts), facts)
        }
        node @ Node::Append(_) if may_merge(&node, demand, facts) => match node {
            Node::Append(append) => first_rows::merged(append, demand, plan, facts),
            node => node,
        },
        node => {
            if let Some(first) = first_rows::extreme_of_group(&node, plan, facts) {
                return first;
            }
            let source = first_rows::source(&node, demand, facts);
            let mut node = plan_inputs(node, demand, facts);
            if let Some(source) = source {
                first_rows::improve(&mut node, &source, demand, plan, facts);
            }
            match node {
                Node::Apply(apply) => join_plan::batched(apply, facts),
                node => node,
            }
        }
    })
}

fn may_merge(node: &Node, demand: Demand<'_>, facts: &Facts<'_>) -> bool {
    demand.rows.is_some()
        && !demand.order.is_empty()
        && demand.order.iter().all(|key| matches!(key.expr, Expr::Slot(..)))
        && may_stop_early(node, facts)
}

fn plan_inputs(mut node: Node, demand: Demand<'_>, facts: &Facts<'_>) -> Node {
    // The order that the first input should have, unless all its rows are needed anyway.
    let order = match &node {
        Node::Sort(sort) if sort.keys.starts_with(demand.order) => Some(sort.keys.clone()),
        Node::Project(project) => through(&project.exprs, demand.order),
        Node::Filter(_) => Some(demand.order.to_vec()),
        Node::Append(_)
            if demand.order.is_empty() && demand.rows.is_some() && is_reorderable(&node, facts) =>
        {
            Some(Vec::new())
        }
        // A window yields each partition before it reads the next.
        Node::Window(window)
            if demand.rows.is_some()
                && !window.partition.is_empty()
                && is_reorderable(&node, facts) =>
        {
            super::limit::reads_only(&window.input, demand.order).then(|| demand.order.to_vec())
        }
        Node::LockRows(_) if demand.order.is_empty() => Some(Vec::new()),
        Node::Apply(apply) if demand.rows.is_some() && may_stop_early(&node, facts) => {
            super::limit::reads_only(&apply.input, demand.order).then(|| demand.order.to_vec())
        }
        Node::Join(node::Join { left: input, .. }) | Node::Apply(node::Apply { input, .. })
            if demand.rows.is_some() && reads_queue(&node, facts) =>
        {
            super::limit::reads_only(input, demand.order).then(|| demand.order.to_vec())
        }
        _ => None,
    };
    let rows = match &node {
        Node::Sort(sort) if sort.limit.is_some() => row_count(sort.limit.as_ref(), facts),
        _ => demand.rows,
    };
    let [slots, others] = demand.slots.below(&node);
    let mut next = match &order {
        Some(order) => Demand { order, rows, slots },
        None => Demand::all_rows(slots),
    };
    for (input, _) in node.inputs_mut() {
        *input = plan(take(input), next, facts);
        next = Demand::all_rows(others);
    }
    node
}

fn plan_limit(mut limit: node::Limit, above: Demand<'_>, facts: &Facts<'_>) -> Node {
    // A parent that does not sort the rows may stop before the limit.
    let fewer = above.rows.filter(|_| above.order.is_empty() && limit.offset.is_none());
    let rows = rows_read(&limit, facts).map(|rows| rows.min(fewer.unwrap_or(rows)));
    let demand = Demand { order: &[], rows, slots: above.slots };
    *limit.input = plan(take(&mut limit.input), demand, facts);

    super::search::nearest(&mut limit, facts);
    Node::Limit(limit)
}

/// Chooses the build side of a join that is not part of a join graph.
fn build_smaller_side(node: Node, facts: &Facts<'_>) -> Node {
    let Node::Join(mut join) = node else { return node };
    let rows = |input| profile(input, SlotSet::ALL, facts).cost.rows;
    if (rows(&join.right) - rows(&join.left)) * cost::HASH_ROW < cost::ROUND_TRIP {
        return Node::Join(join);
    }
    if matches!(join.kind, JoinKind::Inner | JoinKind::Full) {
        return join_plan::commuted(join);
    }
    join.method = JoinMethod::BuildLeft;
    Node::Join(join)
}
