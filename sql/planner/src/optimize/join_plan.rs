//! Replaces a tree of joins by its cheapest plan. Under a LIMIT, the plan that is best for all rows
//! competes with one that yields the first rows early, in the requested order.

use std::rc::Rc;

use sql_plan::{Expr, JoinKind, Node, SortKey, node};
use sql_values::stack::grow_stack;

use super::cost::{self, Cost};
use super::demand::Demand;
use super::estimate::profile;
use super::facts::{Facts, conjunction, conjuncts, conjuncts_of, filtered};
use super::few_rows::few;
use super::join_graph::{Graph, Planner};
use super::join_lookup::Lookups;
use super::join_search::{Candidate, Method, Search};
use super::limit::needs_reversal;
use super::properties::{may_stop_early, reads_queue};
use super::subquery::{beside, refers_out};
use super::unmapped;

/// Plans a tree of joins. The result has the same rows and slots.
pub(super) fn best(root: Node, demand: Demand<'_>, planner: Planner, facts: &Facts<'_>) -> Node {
    let is_dequeue = demand.rows.is_some() && reads_queue(&root, facts);
    let is_page = demand.rows.is_some() && !demand.order.is_empty() && may_stop_early(&root, facts);
    let mut graph = Graph::new(root, demand.slots, planner, facts);
    let chosen = choose(&mut graph, demand, is_dequeue, is_page, planner, facts);
    let Built { node, slots } = build(&mut graph, &chosen, facts);
    let node = filtered(node, graph.constants);
    if slots == graph.output {
        return node;
    }
    let exprs =
        graph.output.iter().map(|slot| unmapped::slot(position(&slots, *slot), graph.types[*slot]));
    Node::Project(node::Project { input: Box::new(node), exprs: exprs.collect() })
}

/// With `is_dequeue`, the first relation is a queue from which SKIP LOCKED takes the first rows.
/// With `is_page`, only the first rows of an order need their locks.
fn choose(
    graph: &mut Graph,
    demand: Demand<'_>,
    is_dequeue: bool,
    is_page: bool,
    planner: Planner,
    facts: &Facts<'_>,
) -> Rc<Candidate> {
    let lookups = Lookups::new(planner);
    let mut search = Search { graph, facts, lookups, fraction: 1.0, driver: None };
    let whole = search.best();
    let fraction = cost::fraction(demand.rows, whole.cost.rows);
    // Stopping early changes which rows a pinned relation locks or evaluates. Only a dequeue or a
    // page asks for that.
    if !is_dequeue && (fraction >= 1.0 || graph.pinned != 0 && !is_page) {
        return whole;
    }
    // In the order of the whole table, a dequeue from one named queue would read the others' backlog.
    if is_dequeue && looks_up_queue_by_key(graph, &whole) {
        return whole;
    }
    search.fraction = fraction;
    if demand.order.is_empty() && !is_dequeue {
        let early = search.best();
        return if early.cost.up_to(fraction) < whole.cost.up_to(fraction) { early } else { whole };
    }
    let Some((at, node, cost)) = driver(graph, demand.order, fraction, planner, facts) else {
        return whole;
    };
    if is_dequeue && (at != 0 || matches!(node, Node::Sort(_))) {
        return whole;
    }
    // Above READ COMMITTED, the driver also locks the rows without a partner that it passes.
    let locks_more = cost.rows * fraction > whole.cost.rows
        || matches!(&node, Node::Sort(sort) if sort.is_whole());
    if !is_dequeue && graph.locking != 0 && locks_more {
        return whole;
    }
    search.driver = Some((at, cost));
    let early = search.best();
    // A dequeue must not slow down as the backlog grows, however small that is now.
    if !is_dequeue && early.cost.up_to(fraction) >= whole.cost.sorted(demand.rows).total() {
        return whole;
    }
    graph.relations[at].node = node;
    early
}

/// True if a relation with few rows looks up the first relation.
fn looks_up_queue_by_key(graph: &Graph, candidate: &Candidate) -> bool {
    match &candidate.join {
        Some((left, right, Method::Lookup(_))) if right.set == 1 => {
            let mut relations = graph.relations.iter().enumerate();
            relations.any(|(at, one)| left.set & (1 << at) != 0 && few(&one.node).is_some())
        }
        Some((left, right, _)) => {
            [left, right].iter().any(|side| looks_up_queue_by_key(graph, side))
        }
        None => false,
    }
}

/// Plans the relation that has all keys of an order so that it yields its rows in that order.
/// Without keys, plans the first relation.
fn driver(
    graph: &Graph,
    order: &[SortKey],
    fraction: f64,
    planner: Planner,
    facts: &Facts<'_>,
) -> Option<(usize, Node, Cost)> {
    let slot_of = |key: &SortKey| match key.expr {
        Expr::Slot(slot, _) => graph.output.get(slot).copied(),
        _ => None,
    };
    let at = order.first().map_or(Some(0), |key| Some(graph.relation_of(slot_of(key)?)))?;
    let relation = Some(&graph.relations[at]).filter(|one| one.kind == JoinKind::Inner)?;
    let own = |key: &SortKey| {
        let slot = slot_of(key).filter(|slot| relation.slots.contains(slot))?;
        Some(SortKey { expr: Expr::Slot(slot - relation.slots.start, key.expr.ty()), ..*key })
    };
    let keys: Vec<SortKey> = order.iter().map(own).collect::<Option<_>>()?;
    let source = relation.source.as_ref().filter(|source| facts.spend(source.size()))?;
    // The relation's own plan adds the margin again.
    let rows = Some(relation.cost.rows * fraction / cost::EARLY_STOP_MARGIN);
    let mut node =
        planner(source.clone(), Demand { order: &keys, rows, slots: relation.needed }, facts);
    if !keys.is_empty() && needs_reversal(&node, &keys, facts).is_none() {
        node = node::Sort::of(node, keys);
        let demand = Demand { order: &[], rows, slots: relation.needed };
        if graph.pinned == 0 && !facts.avoids(sql_plan::PlanMethod::IncrementalSort) {
            super::first_rows::improve(&mut node, source, demand, planner, facts);
        }
    }
    let cost = profile(&node, relation.needed, facts).cost;
    Some((at, node, cost))
}

/// A plan, and the graph's slot for each of its slots.
struct Built {
    node: Node,
    slots: Vec<usize>,
}

fn position(slots: &[usize], slot: usize) -> Option<usize> {
    slots.iter().position(|own| *own == slot)
}

/// Renumbers an expression over the graph's row for a plan that yields `slots`.
fn over(expr: &Expr, slots: &[usize]) -> Expr {
    let mut expr = expr.clone();
    expr.map_slots(&mut |slot, ty| unmapped::slot(position(slots, slot), ty));
    expr
}

/// Copies a lookup for an outer plan that yields `slots`.
fn inner_plan(lookup: &Node, slots: &[usize]) -> Box<Node> {
    let mut inner = Box::new(lookup.clone());
    inner.change(1, &mut |expr, depth| {
        if let Some((slot, ty)) = sql_plan::walk::own_slot(expr, depth) {
            *expr = unmapped::slot(position(slots, slot), ty);
            expr.lift(depth);
        }
        true
    });
    inner
}

fn build(graph: &mut Graph, candidate: &Candidate, facts: &Facts<'_>) -> Built {
    let Some((left, right, method)) = &candidate.join else {
        let relation = &mut graph.relations[candidate.set.trailing_zeros() as usize];
        let slots = relation.slots.clone().collect();
        return Built { node: super::take(&mut relation.node), slots };
    };
    let left_set = left.set;
    let right_set = right.set;
    let [left, right] = [left, right].map(|side| grow_stack(|| build(graph, side, facts)));
    let kind = graph.dependent(right_set).map_or(JoinKind::Inner, |at| graph.relations[at].kind);
    let edge = graph.edge(left_set, right_set);
    let both = [&left.slots[..], &right.slots[..]].concat();
    let key = |at: &usize| graph.predicates[*at].key(left_set, right_set);
    let keys = edge.on.iter().filter_map(key);
    let condition_without = |is_enforced: &dyn Fn(&usize) -> bool| {
        let rest = edge.on.iter().filter(|at| !is_enforced(at));
        conjunction(rest.map(|at| over(&graph.predicates[*at].expr, &both)).collect())
    };
    let mut input = Box::new(left.node);
    let node = match method {
        Method::Hash(method) => Node::Join(node::Join {
            kind,
            left: input,
            right: Box::new(right.node),
            equal: keys.map(|(a, b)| (over(a, &left.slots), over(b, &right.slots))).collect(),
            condition: condition_without(&|at| key(at).is_some()),
            method: *method,
        }),
        Method::Candidates(lookup) => {
            let subquery = grow_stack(|| input.clone());
            let equal: Vec<_> = keys.map(|(a, b)| (over(b, &both), over(a, &left.slots))).collect();
            let on = equal.iter().map(|(_, key)| key.clone()).collect();
            let input = Box::new(Node::Distinct(node::Distinct { input, on }));
            let inner = inner_plan(&lookup.node, &left.slots);
            let condition =
                condition_without(&|at| key(at).is_none() || lookup.predicates.contains(at));
            let found = Box::new(batched(node::Apply { kind, input, inner, condition }, facts));
            // The test reads the second copy of the subquery, whose slots come last.
            let moved =
                |slot: usize| if slot < left.slots.len() { slot + both.len() } else { slot };
            let mut test = condition_without(&|at| key(at).is_some());
            if let Some(test) = &mut test {
                test.map_slots(&mut |slot, ty| Expr::Slot(moved(slot), ty));
            }
            Node::Join(node::Join::new(JoinKind::Semi, found, subquery, equal, test))
        }
        Method::Lookup(lookup) => {
            let is_reversed = graph.dependent(left_set).is_some();
            let may_repeat = is_reversed && !edge.on.iter().all(|at| key(at).is_some());
            if is_reversed && !may_repeat {
                let on = keys.map(|(key, _)| over(key, &left.slots)).collect();
                input = Box::new(Node::Distinct(node::Distinct { input, on }));
            }
            let inner = inner_plan(&lookup.node, &left.slots);
            let condition = condition_without(&|at| lookup.predicates.contains(at));
            let pairs = batched(node::Apply { kind, input, inner, condition }, facts);
            match may_repeat.then(|| graph.row_key(right_set)).flatten() {
                Some(key) => {
                    let on = key.iter().map(|part| over(part, &both)).collect();
                    Node::Distinct(node::Distinct { input: Box::new(pairs), on })
                }
                None => pairs,
            }
        }
    };
    let slots = if matches!(kind, JoinKind::Semi | JoinKind::Anti) { left.slots } else { both };
    let after = edge.after.iter().map(|at| over(&graph.predicates[*at].expr, &slots));
    Built { node: filtered(node, after.collect()), slots }
}

/// Turns the filter of a lookup into a join condition where batching requires it: if it depends on
/// the outer row, or if it could fail for a row after a semi or anti join's first match.
pub(super) fn batched(mut apply: node::Apply, facts: &Facts<'_>) -> Node {
    let stops_early = matches!(apply.kind, JoinKind::Semi | JoinKind::Anti);
    let must_move = |part: &Expr| {
        refers_out(part)
            || node::Filter::is_one_time(part)
            || stops_early && !facts.never_fails(part)
    };
    if let Node::Scan(scan) = &mut *apply.inner
        && scan.allows_batched_lookups()
        && let Some(filter) = scan.filter.take_if(|all| conjuncts_of(all).iter().any(must_move))
    {
        let mut parts = conjuncts(beside(filter, apply.input.types().len()));
        parts.extend(apply.condition.take().into_iter().flat_map(conjuncts));
        apply.condition = conjunction(parts);
    }
    Node::Apply(apply)
}

/// Exchanges the inputs of an inner or full join, and restores the order of the slots.
pub(super) fn commuted(mut join: node::Join) -> Node {
    let types = join.types();
    let width = join.left.types().len();
    let moved = |slot: usize, ty| Expr::Slot((slot + types.len() - width) % types.len(), ty);
    std::mem::swap(&mut join.left, &mut join.right);
    join.equal.iter_mut().for_each(|(left, right)| std::mem::swap(left, right));
    if let Some(condition) = &mut join.condition {
        condition.map_slots(&mut |slot, ty| moved(slot, ty));
    }
    let exprs = types.iter().enumerate().map(|(slot, ty)| moved(slot, *ty)).collect();
    Node::Project(node::Project { input: Box::new(Node::Join(join)), exprs })
}
