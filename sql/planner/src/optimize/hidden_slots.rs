//! Carries columns of scans past the projections of views and subqueries that omit them. Row locks
//! and rechecks need the keys of the rows that a join has used.

use sql_plan::{Expr, JoinKind, Node, node};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use super::take;

/// Returns the slots of a scan to carry. The flag says whether an outer join may pad its rows.
pub(super) type Wanted<'w> = &'w dyn Fn(&node::Scan, bool) -> Vec<usize>;

/// What lies between a node and the root.
#[derive(Clone, Copy, Default)]
struct Above {
    is_nullable: bool,
    /// Other tables yield their rows in the same slots.
    is_appended: bool,
}

/// Returns the slots in which `node` yields the wanted columns, and the oids of their tables if
/// those are appended. The node keeps its slots, and may get further ones after them.
pub(super) fn expose(node: &mut Node, wanted: Wanted<'_>) -> Vec<usize> {
    expose_below(node, Above::default(), wanted)
}

/// Returns the slots of a scan that hold its primary key.
pub(super) fn key_slots(scan: &node::Scan) -> Vec<usize> {
    let key = scan.table.primary().into_iter().flat_map(|index| &index.key);
    key.filter_map(|(id, _)| scan.columns.iter().position(|known| known == id)).collect()
}

/// Returns the slot in which a projection yields a slot of its input unchanged.
pub(super) fn copy_of(exprs: &[Expr], below: usize) -> Option<usize> {
    exprs.iter().position(|expr| matches!(expr, Expr::Slot(slot, _) if *slot == below))
}

/// Returns the slot in which a projection yields the oid of a scan's table.
pub(super) fn oid_of(exprs: &[Expr], scan: &node::Scan) -> Option<usize> {
    let oid = Datum::Oid(scan.table.id.0);
    exprs.iter().position(|expr| matches!(expr, Expr::Const(value, _) if *value == oid))
}

fn expose_below(node: &mut Node, above: Above, wanted: Wanted<'_>) -> Vec<usize> {
    grow_stack(|| match node {
        Node::Scan(scan) => wanted(scan, above.is_nullable),
        Node::Filter(node::Filter { input, .. }) | Node::Sort(node::Sort { input, .. }) => {
            expose_below(input, above, wanted)
        }
        Node::Project(project) => through_projection(project, above, wanted),
        Node::Append(append) => through_append(append, above, wanted),
        Node::Join(_) | Node::Apply(_) => through_join(node, above, wanted),
        _ => Vec::new(),
    })
}

fn through_projection(project: &mut node::Project, above: Above, wanted: Wanted<'_>) -> Vec<usize> {
    let node::Project { input, exprs } = project;
    let mut slots = Vec::new();
    for below in expose_below(input, above, wanted) {
        if copy_of(exprs, below).is_none() {
            exprs.push(Expr::Slot(below, input.types()[below]));
        }
        slots.extend(copy_of(exprs, below));
    }
    if let Node::Scan(scan) = &**input
        && above.is_appended
        && !slots.is_empty()
    {
        slots.extend(oid_of(exprs, scan));
    }
    slots
}

/// The inputs share their new slots as far as the types agree, and have NULL in the others.
fn through_append(append: &mut node::Append, above: Above, wanted: Wanted<'_>) -> Vec<usize> {
    let Some(width) = append.inputs.first().map(|input| input.types().len()) else {
        return Vec::new();
    };
    let mut added: Vec<SqlType> = Vec::new();
    let mut slots = Vec::new();
    let mut places = Vec::new();
    for input in &mut append.inputs {
        let own = expose_below(input, Above { is_appended: true, ..above }, wanted);
        // The place in `added` of each new slot of this input.
        let mut taken: Vec<usize> = Vec::new();
        for ty in input.types().into_iter().skip(width) {
            let free = (0..added.len()).find(|at| added[*at] == ty && !taken.contains(at));
            taken.push(free.unwrap_or(added.len()));
            added.extend(free.is_none().then_some(ty));
        }
        let moved = |slot: usize| slot.checked_sub(width).map_or(slot, |new| width + taken[new]);
        slots.extend(own.into_iter().map(moved));
        places.push(taken);
    }
    for (input, taken) in append.inputs.iter_mut().zip(places).filter(|_| !added.is_empty()) {
        let kept = input.types().into_iter().take(width).enumerate();
        let mut exprs: Vec<Expr> = kept.map(|(slot, ty)| Expr::Slot(slot, ty)).collect();
        for (at, ty) in added.iter().copied().enumerate() {
            let own = taken.iter().position(|place| *place == at);
            exprs.push(own.map_or(Expr::Const(Datum::Null, ty), |new| Expr::Slot(width + new, ty)));
        }
        *input = Node::Project(node::Project { input: Box::new(take(input)), exprs });
    }
    slots.sort_unstable();
    slots.dedup();
    slots
}

fn through_join(node: &mut Node, above: Above, wanted: Wanted<'_>) -> Vec<usize> {
    let (Node::Join(node::Join { kind, left, right, condition, .. })
    | Node::Apply(node::Apply { kind, input: left, inner: right, condition })) = &mut *node
    else {
        return Vec::new();
    };
    let kind = *kind;
    let padded = |is_padded: bool| Above { is_nullable: above.is_nullable || is_padded, ..above };
    let before = left.types().len();
    let mut slots = expose_below(left, padded(kind == JoinKind::Full), wanted);
    let width = left.types().len();
    if let Some(condition) = condition {
        let shifted = |slot: usize| if slot < before { slot } else { slot + width - before };
        condition.map_slots(&mut |slot, ty| Expr::Slot(shifted(slot), ty));
    }
    if matches!(kind, JoinKind::Semi | JoinKind::Anti) {
        return slots;
    }
    let of_right = expose_below(right, padded(kind != JoinKind::Inner), wanted);
    slots.extend(of_right.into_iter().map(|slot| slot + width));
    if width == before {
        return slots;
    }
    // The new slots of the left input go last.
    let types = node.types();
    let order = (0..before).chain(width..types.len()).chain(before..width);
    let exprs: Vec<Expr> = order.map(|slot| Expr::Slot(slot, types[slot])).collect();
    let slots = slots.into_iter().filter_map(|slot| copy_of(&exprs, slot)).collect();
    *node = Node::Project(node::Project { input: Box::new(take(node)), exprs });
    slots
}
