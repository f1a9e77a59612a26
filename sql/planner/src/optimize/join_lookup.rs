//! Plans a relation as the inner side of a lookup join, with join predicates as index conditions.

use std::collections::BTreeMap;
use std::rc::Rc;

use sql_plan::search::SearchExprs;
use sql_plan::{Expr, JoinKind, Node, node};
use sql_values::stack::grow_stack;

use super::cost::Cost;
use super::demand::Demand;
use super::estimate::profile;
use super::facts::{Facts, add_outer_level, slots, to_inner};
use super::join_graph::{Graph, Planner, Predicate, Relation};
use super::properties::{has_movable_exprs, is_constant, is_reorderable};

/// The plan of a relation for one outer row, which it reads by the graph's slot numbers.
pub(super) struct Lookup {
    pub(super) node: Node,
    pub(super) cost: Cost,
    /// The predicates that it enforces.
    pub(super) predicates: Vec<usize>,
    pub(super) is_batched: bool,
}

/// The lookups planned so far, by relation and predicates.
pub(super) struct Lookups {
    planner: Planner,
    known: BTreeMap<(usize, Vec<usize>), Option<Rc<Lookup>>>,
}

impl Lookups {
    pub(super) fn new(planner: Planner) -> Self {
        Lookups { planner, known: BTreeMap::new() }
    }

    /// Returns a lookup by some of the predicates `on`, if an index supports one.
    pub(super) fn get(
        &mut self,
        graph: &Graph,
        relation: usize,
        on: &[usize],
        facts: &Facts<'_>,
    ) -> Option<Rc<Lookup>> {
        let target = &graph.relations[relation];
        // JOIN-GRAPH-2.
        let is_one = |source: &Node| is_table(source) || is_expanded_catalog(source, facts);
        if graph.pinned & (1 << relation) != 0 && !target.source.as_ref().is_some_and(is_one) {
            return None;
        }
        let is_free = graph.pinned == 0;
        // A semi or anti join reads only the first match.
        let reads_all = matches!(target.kind, JoinKind::Inner | JoinKind::Left);
        if is_free
            && reads_all
            && matches!(on, [only] if is_decided(target, &graph.predicates[*only], facts))
        {
            return None;
        }
        let useful = on.iter().filter(|at| may_use_index(target, &graph.predicates[**at], is_free));
        let entry = self.known.entry((relation, useful.copied().collect()));
        entry.or_insert_with_key(|(_, on)| plan(graph, target, on, self.planner, facts)).clone()
    }
}

/// True iff it reads one table, or its partitions.
fn is_table(node: &Node) -> bool {
    grow_stack(|| match node {
        Node::Scan(_) | Node::VirtualScan(_) => true,
        Node::Limit(limit) => limit.is_barrier() && is_table(&limit.input),
        Node::Append(append) => append.choice.is_some() && append.inputs.iter().all(is_table),
        // The projection from a partition's layout to its parent's.
        Node::Project(node::Project { input, .. }) => {
            matches!(**input, Node::Scan(_) | Node::Append(_) | Node::Project(_)) && is_table(input)
        }
        _ => false,
    })
}

/// True for one system table whose rows are expanded without effects, as by `unnest(indkey)`.
fn is_expanded_catalog(mut node: &Node, facts: &Facts<'_>) -> bool {
    while has_movable_exprs(node) {
        node = match node {
            Node::Project(project) => &*project.input,
            Node::Apply(apply) if is_reorderable(&apply.inner, facts) => &*apply.input,
            _ => return matches!(node, Node::VirtualScan(_)),
        };
    }
    false
}

/// True if a large relation has one value in the joined column. Each lookup would read all its rows,
/// but be estimated for an average value.
fn is_decided(relation: &Relation, predicate: &Predicate, facts: &Facts<'_>) -> bool {
    const MANY_ROWS: f64 = 32.0;
    let Some(source) = relation.source.as_ref().filter(|_| relation.cost.rows > MANY_ROWS) else {
        return false;
    };
    let mut own = predicate.expr.slots().into_iter().filter(|slot| relation.slots.contains(slot));
    let columns = slots(source);
    own.all(|slot| is_constant(&columns[slot - relation.slots.start], source, facts))
}

/// With `may_wait`, a subquery or a user's function may compute the key from the outer row.
fn may_use_index(relation: &Relation, predicate: &Predicate, may_wait: bool) -> bool {
    let is_own = |slot: &usize| relation.slots.contains(slot);
    let mut is_computed = false;
    let mut waits_for_row = false;
    predicate.expr.parts(&mut |operand| {
        if operand.slots().iter().any(is_own) {
            is_computed |= !matches!(operand, Expr::Slot(..));
            waits_for_row |= operand.waits();
        }
    });
    let is_indexed = |slot: usize| match &relation.source {
        Some(Node::Scan(scan)) => {
            let mut keys = scan.table.indexes.iter().flat_map(|index| &index.key);
            keys.any(|(id, _)| {
                *id == scan.columns[slot - relation.slots.start]
                    || is_computed && scan.table.index_computing(*id).is_some()
            })
        }
        _ => true,
    };
    predicate.expr.slots().into_iter().filter(is_own).any(is_indexed)
        && (!predicate.expr.waits() || may_wait && predicate.is_hashable && !waits_for_row)
        && !predicate.expr.is_volatile()
}

fn plan(
    graph: &Graph,
    relation: &Relation,
    on: &[usize],
    planner: Planner,
    facts: &Facts<'_>,
) -> Option<Rc<Lookup>> {
    let source = relation.source.as_ref().filter(|_| !on.is_empty())?;
    let recurses = |node: &Node| matches!(node, Node::WorkTableScan(_) | Node::RecursiveUnion(_));
    let size: usize = on.iter().map(|at| graph.predicates[*at].expr.size()).sum();
    if !facts.spend(source.size() + size) || source.contains(&recurses) {
        return None;
    }
    let width = graph.types.len();
    let parts = on.iter().map(|at| {
        let mut expr = graph.predicates[*at].expr.clone();
        expr.map_slots(&mut |slot, ty| match relation.slots.contains(&slot) {
            true => Expr::Slot(width + slot - relation.slots.start, ty),
            false => Expr::Slot(slot, ty),
        });
        to_inner(expr, width)
    });
    let node = super::pushdown::push(add_outer_level(source.clone()), parts.collect(), facts);
    let node = super::computed::read_columns(node, facts);
    let node = planner(node, Demand::all_rows(relation.needed), facts);
    if !seeks_by_outer_row(&node, 0) {
        return None;
    }
    let cost = profile(&node, relation.needed, facts).cost;
    let is_batched = matches!(&node, Node::Scan(scan) if scan.allows_batched_lookups());
    Some(Rc::new(Lookup { node, cost, predicates: on.to_vec(), is_batched }))
}

/// True if the spans, the search or the object key of a scan depend on the outer row at this level.
fn seeks_by_outer_row(node: &Node, outer: usize) -> bool {
    let mut keys: Vec<&Expr> = Vec::new();
    match node {
        Node::Scan(scan) => {
            keys.extend(scan.spans.iter().flat_map(|span| span.exprs()));
            scan.search.visit_exprs(&mut |expr| keys.push(expr));
        }
        Node::VirtualScan(scan) => keys.extend(scan.object_keys()),
        _ => {}
    }
    let mut found = false;
    for key in keys {
        key.look(&mut |part, depth| {
            found |= matches!(part, Expr::Outer { level, .. } if *level == outer + depth);
        });
    }
    node.inputs(&mut |input, more| {
        found = found || grow_stack(|| seeks_by_outer_row(input, outer + more));
    });
    found
}
