//! Joins in a queue consumer's `ORDER BY ... LIMIT ... FOR UPDATE SKIP LOCKED`.
//!
//! Joins that lock rows are not ordered by cost. If the queue is the first input and an index has
//! its order, the join can still stop at the limit, so a claim does not slow down with the backlog.

use sql_plan::{Node, node};

use super::demand::{Demand, SlotSet};
use super::facts::Facts;
use super::limit::{needs_reversal, reads_only};
use super::properties::reads_queue;
use super::{join_plan, lookup};

/// True if only the first rows of a join are wanted, in an order of its queue.
pub(super) fn applies(node: &Node, demand: Demand<'_>, facts: &Facts<'_>) -> bool {
    let (Node::Join(node::Join { left: input, .. }) | Node::Apply(node::Apply { input, .. })) =
        node
    else {
        return false;
    };
    demand.rows.is_some() && reads_queue(node, facts) && reads_only(input, demand.order)
}

/// Plans a join for which [`applies`] holds. `slots` are those needed from its two inputs.
pub(super) fn stream(
    mut join: node::Join,
    demand: Demand<'_>,
    [slots, right_slots]: [SlotSet; 2],
    plan: fn(Node, Demand<'_>, &Facts<'_>) -> Node,
    facts: &Facts<'_>,
) -> Node {
    *join.left = plan(*join.left, Demand { slots, ..demand }, facts);
    let node::Join { kind, left, right, equal, condition, .. } = &join;
    let stops_early =
        demand.order.is_empty() || needs_reversal(left, demand.order, facts).is_some();
    if stops_early
        && let Some(Node::Apply(mut apply)) =
            lookup::looked_up(*kind, left, right, equal, condition.as_ref(), facts)
    {
        *apply.inner = plan(*apply.inner, Demand::all_rows(right_slots), facts);
        return join_plan::batched(apply, facts);
    }
    *join.right = plan(*join.right, Demand::all_rows(right_slots), facts);
    Node::Join(join)
}
