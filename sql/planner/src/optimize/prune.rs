//! Column pruning: unused columns are not fetched, joined or passed on.

use std::collections::BTreeSet;

use sql_plan::walk::own_slot;
use sql_plan::{Expr, JoinKind, MORE_SLOTS, Node, node};

use super::unmapped;

/// Maps a node's old slot numbers to new ones.
type SlotMap = Vec<Option<usize>>;

/// Counts work units. Returns false once the statement is cancelled.
type Meter<'m> = &'m dyn Fn(usize) -> bool;

/// The slots of one node that make a work unit.
const UNIT_SLOTS: usize = 16;

/// Prunes a plan, keeping all its output columns. It stops early if `meter` returns false.
pub fn columns(node: Node, meter: Meter<'_>) -> Node {
    let width = node.types().len();
    exactly(node, &(0..width).collect(), meter)
}

/// The node with exactly these slots, in order.
fn exactly(node: Node, wanted: &BTreeSet<usize>, meter: Meter<'_>) -> Node {
    let types = node.types();
    let (node, moved) = prune(node, wanted, meter);
    let slots: SlotMap = wanted.iter().map(|slot| moved.get(*slot).copied().flatten()).collect();
    let same = slots == identity(node.types().len());
    if same {
        return node;
    }
    let exprs = wanted
        .iter()
        .zip(slots)
        .map(|(old, slot)| {
            unmapped::slot(
                slot,
                types.get(*old).copied().unwrap_or(sql_values::types::SqlType::Unknown),
            )
        })
        .collect();
    Node::Project(node::Project { input: Box::new(node), exprs })
}

fn identity(width: usize) -> SlotMap {
    (0..width).map(Some).collect()
}

fn all(width: usize) -> BTreeSet<usize> {
    (0..width).collect()
}

fn add(expr: &Expr, wanted: &mut BTreeSet<usize>) {
    wanted.extend(expr.slots());
}

fn renumber(expr: &mut Expr, moved: &SlotMap) {
    expr.map_slots(&mut |slot, ty| unmapped::slot(moved.get(slot).copied().flatten(), ty));
}

/// Returns whether the expression may write, and so must run even if its result is unused.
fn has_effects(expr: &Expr) -> bool {
    expr.has_effects() || expr.asks_sequence() && expr.is_volatile()
}

/// Prunes a node to a superset of `wanted`.
fn prune(node: Node, wanted: &BTreeSet<usize>, meter: Meter<'_>) -> (Node, SlotMap) {
    if !meter(wanted.len() / UNIT_SLOTS) {
        let moved = identity(node.types().len());
        return (node, moved);
    }
    sql_values::stack::grow_stack(|| prune_here(node, wanted, meter))
}

/// Prunes a node that yields the slots of its only input.
fn passing_through(mut node: Node, wanted: &BTreeSet<usize>, meter: Meter<'_>) -> (Node, SlotMap) {
    let mut needed = wanted.clone();
    node.exprs(&mut |expr| add(expr, &mut needed));
    let mut moved = SlotMap::new();
    for (input, _) in node.inputs_mut() {
        (*input, moved) = prune(super::take(input), &needed, meter);
    }
    node.exprs_mut().into_iter().for_each(|expr| renumber(expr, &moved));
    (node, moved)
}

fn prune_here(node: Node, wanted: &BTreeSet<usize>, meter: Meter<'_>) -> (Node, SlotMap) {
    match node {
        Node::Scan(mut scan) => {
            let mut needed = wanted.clone();
            scan.filter.iter().for_each(|filter| add(filter, &mut needed));
            let (columns, moved) = keep(scan.columns, &needed);
            scan.filter.iter_mut().for_each(|filter| renumber(filter, &moved));
            if let (Some(search), Some(filter)) = (&mut scan.search, &scan.filter) {
                let slots = wanted.iter().filter_map(|slot| moved.get(*slot).copied().flatten());
                let is_implied =
                    super::search::implies(&search.condition, filter, (&scan.table, &columns));
                search.output = is_implied.then(|| slots.map(|slot| columns[slot]).collect());
            }
            (Node::Scan(node::Scan { columns, ..scan }), moved)
        }
        node @ Node::LockSources(_) => passing_through(node, wanted, meter),
        Node::LockRows(mut rows) => {
            let mut needed = wanted.clone();
            rows.filter.iter().for_each(|filter| add(filter, &mut needed));
            let (columns, moved) = keep(rows.columns, &needed);
            rows.columns = columns;
            rows.filter.iter_mut().for_each(|filter| renumber(filter, &moved));
            // Only the key is needed; other columns are reread under the lock.
            let mut found = BTreeSet::new();
            rows.key.iter().for_each(|part| add(part, &mut found));
            let (input, below) = prune(*rows.input, &found, meter);
            rows.input = Box::new(input);
            rows.key.iter_mut().for_each(|part| renumber(part, &below));
            (Node::LockRows(rows), moved)
        }
        Node::VirtualScan(node::VirtualScan { table, columns, mut filter }) => {
            let mut needed = wanted.clone();
            filter.iter().for_each(|filter| add(filter, &mut needed));
            let (columns, moved) = keep(columns, &needed);
            filter.iter_mut().for_each(|filter| renumber(filter, &moved));
            (Node::VirtualScan(node::VirtualScan { table, columns, filter }), moved)
        }
        Node::Values(node::Values { rows, types }) => {
            let width = types.len();
            let mut wanted = wanted.clone();
            let asks = |slot: &usize| rows.iter().any(|row| has_effects(&row[*slot]));
            wanted.extend((0..width).filter(asks));
            let (types, moved) = keep(types, &wanted);
            let rows = if types.len() == width {
                rows
            } else {
                rows.into_iter().map(|row| keep(row, &wanted).0).collect()
            };
            (Node::Values(node::Values { rows, types }), moved)
        }
        Node::Filter(node::Filter { input, mut predicate }) => {
            let mut needed = wanted.clone();
            add(&predicate, &mut needed);
            let (input, moved) = prune(*input, &needed, meter);
            renumber(&mut predicate, &moved);
            (Node::Filter(node::Filter { input: Box::new(input), predicate }), moved)
        }
        Node::Project(node::Project { input, exprs }) => {
            let asks = exprs.iter().enumerate().filter(|(_, expr)| has_effects(expr));
            let wanted = wanted.iter().copied().chain(asks.map(|(slot, _)| slot)).collect();
            let (mut exprs, moved) = keep(exprs, &wanted);
            let mut needed = BTreeSet::new();
            exprs.iter().for_each(|expr| add(expr, &mut needed));
            let (input, inner) = prune(*input, &needed, meter);
            exprs.iter_mut().for_each(|expr| renumber(expr, &inner));
            (Node::Project(node::Project { input: Box::new(input), exprs }), moved)
        }
        Node::Join(node) => join(node, wanted, meter),
        Node::Apply(node::Apply { kind, input, inner, condition }) => {
            apply(kind, *input, *inner, condition, wanted, meter)
        }
        Node::Aggregate(node::Aggregate { input, keys, sets, mut aggregates }) => {
            let has_sets = !sets.is_empty();
            let count = keys.len();
            let old = aggregates.len();
            let wanted_calls: BTreeSet<usize> =
                wanted.iter().filter_map(|slot| slot.checked_sub(count)).collect();
            let (kept, calls) = keep(std::mem::take(&mut aggregates), &wanted_calls);
            aggregates = kept;
            let mut needed = BTreeSet::new();
            keys.iter().for_each(|key| add(key, &mut needed));
            let mut node = Node::Aggregate(node::Aggregate {
                input: Box::new(Node::Values(node::Values { rows: Vec::new(), types: Vec::new() })),
                keys,
                sets,
                aggregates,
            });
            node.exprs_mut().into_iter().for_each(|expr| add(expr, &mut needed));
            let (below, moved) = prune(*input, &needed, meter);
            node.exprs_mut().into_iter().for_each(|expr| renumber(expr, &moved));
            if let Node::Aggregate(node::Aggregate { input, .. }) = &mut node {
                **input = below;
            }
            let mut out = identity(count);
            out.extend(
                (0..old).map(|call| calls.get(call).copied().flatten().map(|call| call + count)),
            );
            let kept = calls.iter().flatten().count();
            out.extend(has_sets.then_some(Some(count + kept)));
            (node, out)
        }
        Node::Window(mut window) => {
            let width = window.input.types().len();
            let (mut needed, calls) = halves(wanted, width);
            let (calls, moved_calls) = keep(std::mem::take(&mut window.calls), &calls);
            if calls.is_empty() {
                let (input, mut moved) = prune(*window.input, &needed, meter);
                moved.extend(moved_calls);
                return (input, moved);
            }
            window.calls = calls;
            let below = super::take(&mut window.input);
            let mut node = Node::Window(window);
            node.exprs_mut().into_iter().for_each(|expr| add(expr, &mut needed));
            let (below, moved) = prune(below, &needed, meter);
            node.exprs_mut().into_iter().for_each(|expr| renumber(expr, &moved));
            let out = beside(&moved, below.types().len(), &moved_calls);
            if let Node::Window(node::Window { input, .. }) = &mut node {
                **input = below;
            }
            (node, out)
        }
        Node::Sort(node::Sort { input, mut keys, limit, method }) => {
            let mut needed = wanted.clone();
            keys.iter().for_each(|key| add(&key.expr, &mut needed));
            let (input, moved) = prune(*input, &needed, meter);
            keys.iter_mut().for_each(|key| renumber(&mut key.expr, &moved));
            (Node::Sort(node::Sort { input: Box::new(input), keys, limit, method }), moved)
        }
        Node::Sample(mut sample) => {
            let (input, moved) = prune(super::take(&mut sample.input), wanted, meter);
            *sample.input = input;
            (Node::Sample(sample), moved)
        }
        Node::Limit(node::Limit { input, limit, offset, mut ties }) => {
            let mut needed = wanted.clone();
            ties.iter().for_each(|key| add(&key.expr, &mut needed));
            let (input, moved) = prune(*input, &needed, meter);
            ties.iter_mut().for_each(|key| renumber(&mut key.expr, &moved));
            (Node::Limit(node::Limit { input: Box::new(input), limit, offset, ties }), moved)
        }
        Node::Distinct(node::Distinct { input, mut on }) if !on.is_empty() => {
            let mut needed = wanted.clone();
            on.iter().for_each(|key| add(key, &mut needed));
            let (input, moved) = prune(*input, &needed, meter);
            on.iter_mut().for_each(|key| renumber(key, &moved));
            (Node::Distinct(node::Distinct { input: Box::new(input), on }), moved)
        }
        Node::Append(node::Append { inputs, choice }) => {
            let width = inputs.first().map_or(0, |input| input.types().len());
            let inputs = inputs.into_iter().map(|input| exactly(input, wanted, meter)).collect();
            let mut moved = vec![None; width];
            for (new, old) in wanted.iter().enumerate() {
                if let Some(place) = moved.get_mut(*old) {
                    *place = Some(new);
                }
            }
            (Node::Append(node::Append { inputs, choice }), moved)
        }
        node => {
            let width = node.types().len();
            (whole(node, meter), identity(width))
        }
    }
}

/// Prunes below a node that keeps its output. UPDATE, DELETE and MERGE can drop input slots after
/// the table's columns; other nodes need all.
fn whole(node: Node, meter: Meter<'_>) -> Node {
    let table_width = match &node {
        Node::Update(node::Update { table, leaves, .. })
        | Node::Delete(node::Delete { table, leaves, .. })
        | Node::Merge(node::Merge { table, leaves, .. }) => {
            Some(table.columns.len() + if leaves.is_some() { MORE_SLOTS } else { 0 })
        }
        _ => None,
    };
    let Some(table_width) = table_width else {
        return super::over_inputs(node, &mut |input| columns(input, meter));
    };
    let mut node = node;
    let mut needed = all(table_width);
    node.exprs_mut().into_iter().for_each(|expr| add(expr, &mut needed));
    let mut moved = Vec::new();
    for (input, _) in node.inputs_mut() {
        let width = needed.iter().next_back().map_or(0, |last| last + 1);
        // The executor appends slots for RETURNING to the input's row.
        let appended = input.types().len()..width;
        needed.retain(|slot| *slot < appended.start);
        let pruned = exactly(super::take(input), &needed, meter);
        needed.extend(appended);
        moved = vec![None; width];
        for (new, old) in needed.iter().enumerate() {
            moved[*old] = Some(new);
        }
        *input = pruned;
    }
    node.exprs_mut().into_iter().for_each(|expr| renumber(expr, &moved));
    node
}

fn keep<T>(items: Vec<T>, wanted: &BTreeSet<usize>) -> (Vec<T>, SlotMap) {
    let mut moved = vec![None; items.len()];
    let mut kept = Vec::new();
    for (old, item) in items.into_iter().enumerate() {
        if wanted.contains(&old) {
            moved[old] = Some(kept.len());
            kept.push(item);
        }
    }
    (kept, moved)
}

fn halves(wanted: &BTreeSet<usize>, width: usize) -> (BTreeSet<usize>, BTreeSet<usize>) {
    let left = wanted.iter().copied().filter(|slot| *slot < width).collect();
    let right = wanted.iter().filter_map(|slot| slot.checked_sub(width)).collect();
    (left, right)
}

fn beside(left: &SlotMap, left_width: usize, right: &SlotMap) -> SlotMap {
    let mut moved = left.clone();
    moved.extend(right.iter().map(|slot| slot.map(|slot| slot + left_width)));
    moved
}

fn join(node: node::Join, wanted: &BTreeSet<usize>, meter: Meter<'_>) -> (Node, SlotMap) {
    let node::Join { kind, left, right, mut equal, mut condition, method } = node;
    let width = left.types().len();
    let (mut of_left, mut of_right) = halves(wanted, width);
    for (one, other) in &equal {
        add(one, &mut of_left);
        add(other, &mut of_right);
    }
    let mut both = BTreeSet::new();
    condition.iter().for_each(|condition| add(condition, &mut both));
    let (more_left, more_right) = halves(&both, width);
    of_left.extend(more_left);
    of_right.extend(more_right);
    let (left, left_moved) = prune(*left, &of_left, meter);
    let (right, right_moved) = prune(*right, &of_right, meter);
    for (one, other) in &mut equal {
        renumber(one, &left_moved);
        renumber(other, &right_moved);
    }
    let moved = beside(&left_moved, left.types().len(), &right_moved);
    condition.iter_mut().for_each(|condition| renumber(condition, &moved));
    let left = Box::new(left);
    let right = Box::new(right);
    let node = Node::Join(node::Join { kind, left, right, equal, condition, method });
    match kind {
        JoinKind::Semi | JoinKind::Anti => (node, left_moved),
        _ => (node, moved),
    }
}

fn apply(
    kind: JoinKind,
    input: Node,
    inner: Node,
    mut condition: Option<Expr>,
    wanted: &BTreeSet<usize>,
    meter: Meter<'_>,
) -> (Node, SlotMap) {
    let width = input.types().len();
    let mut needed = wanted.clone();
    condition.iter().for_each(|condition| add(condition, &mut needed));
    let (mut of_left, of_right) = halves(&needed, width);
    let (mut inner, inner_moved) = prune(inner, &of_right, meter);
    // Keep the outer slots that the inner plan reads.
    inner.change(1, &mut |expr, depth| {
        if let Some((slot, _)) = own_slot(expr, depth) {
            of_left.insert(slot);
        }
        true
    });
    let (input, moved) = prune(input, &of_left, meter);
    inner.change(1, &mut |expr, depth| {
        if let Some((slot, ty)) = own_slot(expr, depth) {
            *expr = unmapped::slot(moved.get(slot).copied().flatten(), ty);
            expr.lift(depth);
        }
        true
    });
    let out = beside(&moved, input.types().len(), &inner_moved);
    condition.iter_mut().for_each(|condition| renumber(condition, &out));
    let node = Node::Apply(node::Apply {
        kind,
        input: Box::new(input),
        inner: Box::new(inner),
        condition,
    });
    match kind {
        JoinKind::Semi | JoinKind::Anti => (node, moved),
        _ => (node, out),
    }
}
