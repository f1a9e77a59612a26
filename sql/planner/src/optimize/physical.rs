//! Chooses access paths, join orders and join methods in one pass from the root down. Each node
//! tells its inputs which order, rows and slots it needs.

use sql_plan::node::{self, JoinMethod};
use sql_plan::{JoinKind, Node};
use sql_values::stack::grow_stack;

use super::demand::{Demand, SlotSet, rows_read};
use super::estimate::profile;
use super::facts::Facts;
use super::limit::{needs_reversal, through};
use super::properties::{is_reorderable, reads_queue};
use super::{access_path, cost, early_limit, join_graph, join_plan, selectivity, take};

/// Makes the final choices. Scans lose the conditions that their spans enforce, so a plan passes
/// through here only once.
pub(crate) fn choose(node: Node, facts: &Facts<'_>) -> Node {
    plan(node, Demand::all_rows(SlotSet::ALL), facts)
}

fn plan(node: Node, demand: Demand<'_>, facts: &Facts<'_>) -> Node {
    grow_stack(|| match node {
        Node::Scan(scan) => access_path::settled(scan, demand, facts),
        Node::Limit(limit) if limit.is_barrier() => {
            node::Limit::barrier(plan(*limit.input, demand, facts))
        }
        Node::Limit(mut limit) => match early_limit::lower(&mut limit, facts) {
            Some(node) => plan(node, Demand::all_rows(demand.slots), facts),
            None => plan_limit(limit, demand.slots, facts),
        },
        node if join_graph::is_root(&node, facts) => join_plan::best(node, demand, plan, facts),
        node @ Node::Join(_) if is_reorderable(&node, facts) => {
            build_smaller_side(plan_inputs(node, demand, facts), facts)
        }
        node => match plan_inputs(node, demand, facts) {
            Node::Apply(apply) => join_plan::batched(apply, facts),
            node => node,
        },
    })
}

fn plan_inputs(mut node: Node, demand: Demand<'_>, facts: &Facts<'_>) -> Node {
    // The order that the first input should have, unless all its rows are needed anyway.
    let order = match &node {
        Node::Sort(sort) if demand.order.is_empty() => Some(sort.keys.clone()),
        Node::Project(project) => through(&project.exprs, demand.order),
        Node::Filter(_) => Some(demand.order.to_vec()),
        Node::LockRows(_) if demand.order.is_empty() => Some(Vec::new()),
        Node::Apply(apply) if demand.rows.is_some() && is_reorderable(&node, facts) => {
            super::limit::reads_only(&apply.input, demand.order).then(|| demand.order.to_vec())
        }
        Node::Join(node::Join { left: input, .. }) | Node::Apply(node::Apply { input, .. })
            if demand.rows.is_some() && reads_queue(&node, facts) =>
        {
            super::limit::reads_only(input, demand.order).then(|| demand.order.to_vec())
        }
        _ => None,
    };
    let [slots, others] = demand.slots.below(&node);
    let mut next = match &order {
        Some(order) => Demand { order, rows: demand.rows, slots },
        None => Demand::all_rows(slots),
    };
    for (input, _) in node.inputs_mut() {
        *input = plan(take(input), next, facts);
        next = Demand::all_rows(others);
    }
    node
}

fn plan_limit(mut limit: node::Limit, slots: SlotSet, facts: &Facts<'_>) -> Node {
    let unplanned = match &*limit.input {
        Node::Sort(sort) if sort.keys.len() > 1 && limit.limit.is_some() => {
            let may_retry = is_reorderable(&sort.input, facts) && facts.spend(sort.input.size());
            may_retry.then(|| sort.clone())
        }
        _ => None,
    };
    let demand = Demand { order: &[], rows: rows_read(&limit), slots };
    *limit.input = plan(take(&mut limit.input), demand, facts);
    if let Some(sort) = unplanned.and_then(|sort| partial_sort(&limit, sort, slots, facts)) {
        *limit.input = sort;
    }
    super::search::nearest(&mut limit, facts);
    Node::Limit(limit)
}

/// If an index provides only the first key of a top-N sort, sorts just the first N rows by that key
/// and their ties. Returns `None` unless this beats the planned input of `limit`.
fn partial_sort(
    limit: &node::Limit,
    sort: node::Sort,
    slots: SlotSet,
    facts: &Facts<'_>,
) -> Option<Node> {
    let Node::Sort(planned) = &*limit.input else { return None };
    if needs_reversal(&planned.input, &planned.keys, facts).is_some() {
        return None;
    }
    let [slots, _] = slots.below(&limit.input);
    let whole = profile(&planned.input, slots, facts);
    let ties = sort.keys[..1].to_vec();
    let first = selectivity::column_of(&ties[0].expr, &whole.columns, facts);
    let rows = Some(rows_read(limit)? + whole.cost.rows / first.distinct);
    let fraction = cost::fraction(rows, whole.cost.rows);
    if fraction >= 1.0 || first.source.is_none() {
        return None;
    }
    let input = Box::new(plan(*sort.input, Demand { order: &ties, rows, slots }, facts));
    needs_reversal(&input, &ties, facts)?;
    if profile(&input, slots, facts).cost.up_to(fraction) >= whole.cost.total() {
        return None;
    }
    // `limit` turns this sort into the direction of the scan.
    let input = Box::new(Node::Sort(node::Sort { input, keys: ties.clone(), limit: None }));
    let count = Some(super::limit::total_expr(limit, facts)?);
    let input = Box::new(Node::Limit(node::Limit { input, limit: count, offset: None, ties }));
    Some(Node::Sort(node::Sort { input, keys: sort.keys, limit: sort.limit }))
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
