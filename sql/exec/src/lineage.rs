//! Follows the columns of locked tables through a plan. When a locked row turns out to have changed,
//! this tells whether the new version can simply take the place of the old one.

use sql_catalog::descriptor::ColumnId;
use sql_plan::{Expr, JoinKind, KeyValues, Node, node};
use sql_values::stack::grow_stack;

/// Returns the address that identifies a scan within its statement.
pub(crate) fn address(scan: &node::Scan) -> usize {
    std::ptr::from_ref(scan).addr()
}

/// The columns of a scan by which the nodes above it select rows.
pub(crate) struct Selection {
    /// See [`address`].
    pub(crate) scan: usize,
    pub(crate) columns: Vec<ColumnId>,
    /// Those among them that an inner join equates with a value of the other side.
    pub(crate) equated: Vec<ColumnId>,
    /// The scan reads the rows of an Apply below the followed node.
    pub(crate) is_correlated: bool,
}

/// Slots of a node by which the nodes above it select rows.
#[derive(Clone, Default)]
struct Used {
    slots: Vec<usize>,
    equated: Vec<usize>,
    is_correlated: bool,
}

impl Used {
    /// Keeps the slots for which `to` gives a new number.
    fn mapped(&self, to: &dyn Fn(usize) -> Option<usize>) -> Used {
        let map = |slots: &[usize]| slots.iter().filter_map(|slot| to(*slot)).collect();
        let is_correlated = self.is_correlated;
        Used { slots: map(&self.slots), equated: map(&self.equated), is_correlated }
    }

    /// Adds the slots of a join's condition, and divides all between its inputs.
    fn split(mut self, condition: Option<&Expr>, left: &Node) -> (Used, Used) {
        self.slots.extend(condition.into_iter().flat_map(Expr::slots));
        let width = left.types().len();
        let left = self.mapped(&|slot| (slot < width).then_some(slot));
        (left, self.mapped(&|slot| slot.checked_sub(width)))
    }

    fn add_key(&mut self, key: &Expr, kind: JoinKind) {
        self.slots.extend(key.slots());
        if let (Expr::Slot(slot, _), JoinKind::Inner | JoinKind::Semi) = (key, kind) {
            self.equated.push(*slot);
        }
    }
}

/// Returns the selections of the scans that `is_wanted` accepts. The consumer of `node` selects rows
/// by its slots `used`.
pub(crate) fn selections(
    node: &Node,
    used: Vec<usize>,
    is_wanted: &dyn Fn(&node::Scan) -> bool,
) -> Vec<Selection> {
    let mut found = Vec::new();
    select(node, Used { slots: used, ..Used::default() }, is_wanted, &mut found);
    found
}

fn select(
    node: &Node,
    mut used: Used,
    is_wanted: &dyn Fn(&node::Scan) -> bool,
    found: &mut Vec<Selection>,
) {
    let mut below = |input: &Node, used: Used| grow_stack(|| select(input, used, is_wanted, found));
    for plan in node.subplans() {
        below(plan, Used::default());
    }
    match node {
        Node::Scan(scan) if is_wanted(scan) => {
            let columns = |slots: &[usize]| {
                slots.iter().filter_map(|slot| scan.columns.get(*slot).copied()).collect()
            };
            found.push(Selection {
                scan: address(scan),
                columns: columns(&used.slots),
                equated: columns(&used.equated),
                is_correlated: used.is_correlated,
            });
        }
        Node::Filter(filter) => {
            used.slots.extend(filter.predicate.slots());
            below(&filter.input, used);
        }
        Node::Project(node::Project { input, exprs }) => {
            let copied = used.mapped(&|slot| copied_slot(exprs.get(slot)?));
            let slots = used.slots.iter().filter_map(|slot| exprs.get(*slot)).flat_map(Expr::slots);
            below(input, Used { slots: slots.collect(), ..copied });
        }
        Node::Join(join) => {
            let (mut left, mut right) = used.split(join.condition.as_ref(), &join.left);
            for (of_left, of_right) in &join.equal {
                left.add_key(of_left, join.kind);
                right.add_key(of_right, join.kind);
            }
            below(&join.left, left);
            below(&join.right, right);
        }
        Node::Apply(apply) => {
            let (mut left, right) = used.split(apply.condition.as_ref(), &apply.input);
            add_outer_slots(&apply.inner, 0, &mut left.slots);
            if matches!(apply.kind, JoinKind::Inner | JoinKind::Semi) {
                left.equated.extend(lookup_slots(&apply.inner));
            }
            below(&apply.input, left);
            below(&apply.inner, Used { is_correlated: true, ..right });
        }
        Node::Sort(_)
        | Node::Append(_)
        | Node::Materialize(_)
        | Node::Sample(_)
        | Node::LockSources(_) => node.inputs(&mut |input, _| below(input, used.clone())),
        // Any other node lies above the query that has the locking clause, and takes its rows as
        // they are.
        _ => node.inputs(&mut |input, _| below(input, Used::default())),
    }
}

fn copied_slot(expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Slot(slot, _) => Some(*slot),
        _ => None,
    }
}

/// Adds the slots of the outer row that a plan reads at this correlation level.
fn add_outer_slots(node: &Node, at: usize, slots: &mut Vec<usize>) {
    node.exprs(&mut |expr| {
        expr.look(&mut |part, depth| {
            if let Expr::Outer { level, slot, .. } = part
                && *level == at + depth
            {
                slots.push(*slot);
            }
        });
    });
    node.inputs(&mut |input, further| grow_stack(|| add_outer_slots(input, at + further, slots)));
}

/// Returns the slots of the outer row that an index lookup equates with its key.
fn lookup_slots(mut inner: &Node) -> Vec<usize> {
    while let Node::Project(project) = inner {
        inner = &project.input;
    }
    let Node::Scan(scan) = inner else { return Vec::new() };
    let [span] = scan.spans.as_slice() else { return Vec::new() };
    let slot = |values: &KeyValues| match values {
        KeyValues::One(Expr::Outer { level: 0, slot, .. }) => Some(*slot),
        _ => None,
    };
    span.prefix.iter().filter_map(slot).collect()
}

/// Returns whether two slots of a node are the same, or a join equates them in the rows that match.
pub(crate) fn are_equated(node: &Node, one: usize, other: usize) -> bool {
    let low = one.min(other);
    let high = one.max(other);
    let (left, right) = match node {
        _ if low == high => return true,
        Node::Project(node::Project { input, exprs }) => {
            let [low, high] = [low, high].map(|slot| copied_slot(exprs.get(slot)?));
            return low.zip(high).is_some_and(|(a, b)| grow_stack(|| are_equated(input, a, b)));
        }
        Node::Filter(node::Filter { input, .. })
        | Node::LockSources(node::LockSources { input, .. }) => {
            return grow_stack(|| are_equated(input, low, high));
        }
        Node::Join(join) => (&*join.left, &*join.right),
        Node::Apply(apply) => (&*apply.input, &*apply.inner),
        _ => return false,
    };
    let width = left.types().len();
    match node {
        _ if high < width => grow_stack(|| are_equated(left, low, high)),
        _ if low >= width => grow_stack(|| are_equated(right, low - width, high - width)),
        Node::Join(join) => {
            let mut pairs = join.equal.iter().map(|(a, b)| copied_slot(a).zip(copied_slot(b)));
            pairs.any(|pair| pair == Some((low, high - width)))
        }
        _ => origins(right, high - width).iter().any(|origin| is_looked_up_by(origin, low)),
    }
}

/// Returns whether an index lookup equates a column with this slot of the outer row.
fn is_looked_up_by(Origin { scan, column, is_copy }: &Origin<'_>, outer: usize) -> bool {
    let (Some(index), [span]) = (scan.table.index(scan.index), scan.spans.as_slice()) else {
        return false;
    };
    let at = index.key.iter().position(|(id, _)| id == column).filter(|_| *is_copy);
    let values = at.and_then(|at| span.prefix.get(at));
    matches!(values, Some(KeyValues::One(Expr::Outer { level: 0, slot, .. })) if *slot == outer)
}

/// A column from which a slot gets its value.
pub(crate) struct Origin<'n> {
    pub(crate) scan: &'n node::Scan,
    pub(crate) column: ColumnId,
    /// The slot has the column's own value, not one that is computed from it.
    pub(crate) is_copy: bool,
}

/// Returns the columns behind one slot of a node, as far as its own query level reads them.
pub(crate) fn origins(node: &Node, slot: usize) -> Vec<Origin<'_>> {
    grow_stack(|| match node {
        Node::Scan(scan) => {
            let column = scan.columns.get(slot);
            column.map(|id| Origin { scan, column: *id, is_copy: true }).into_iter().collect()
        }
        Node::Project(node::Project { input, exprs }) => {
            let Some(expr) = exprs.get(slot) else { return Vec::new() };
            let is_copy = copied_slot(expr).is_some();
            let all = expr.slots().into_iter().flat_map(|slot| origins(input, slot));
            all.map(|origin| Origin { is_copy: is_copy && origin.is_copy, ..origin }).collect()
        }
        Node::Filter(node::Filter { input, .. }) | Node::Sort(node::Sort { input, .. }) => {
            origins(input, slot)
        }
        Node::Append(append) => {
            append.inputs.iter().flat_map(|input| origins(input, slot)).collect()
        }
        Node::Join(node::Join { left, right, .. })
        | Node::Apply(node::Apply { input: left, inner: right, .. }) => {
            match slot.checked_sub(left.types().len()) {
                None => origins(left, slot),
                Some(slot) => origins(right, slot),
            }
        }
        _ => Vec::new(),
    })
}

/// True if a slot's value may differ in a recheck although its row is the same: it is volatile, or
/// computed from the outer row of a lateral join.
pub(crate) fn is_recomputed(node: &Node, slot: usize) -> bool {
    varies(node, slot, &|expr| {
        let mut is_lateral = false;
        expr.look(&mut |part, depth| {
            is_lateral |= matches!(part, Expr::Outer { level, .. } if *level >= depth);
        });
        is_lateral || expr.is_volatile()
    })
}

/// True if a slot comes from an expression that satisfies `test`, or from a volatile query.
fn varies(node: &Node, slot: usize, test: &dyn Fn(&Expr) -> bool) -> bool {
    grow_stack(|| match node {
        Node::Scan(_) => false,
        Node::Project(node::Project { input, exprs }) => exprs.get(slot).is_some_and(|expr| {
            test(expr) || expr.slots().into_iter().any(|slot| varies(input, slot, test))
        }),
        Node::Values(values) if values.rows.len() == 1 => {
            values.rows[0].get(slot).is_some_and(test)
        }
        Node::Values(values) => values.rows.iter().any(|row| row[slot].is_volatile()),
        Node::Filter(node::Filter { input, .. })
        | Node::Sort(node::Sort { input, .. })
        | Node::Materialize(node::Materialize { input, .. }) => varies(input, slot, test),
        Node::Append(append) => append.inputs.iter().any(|input| varies(input, slot, test)),
        Node::Join(node::Join { left, right, .. })
        | Node::Apply(node::Apply { input: left, inner: right, .. }) => {
            match slot.checked_sub(left.types().len()) {
                None => varies(left, slot, test),
                Some(slot) => varies(right, slot, test),
            }
        }
        node => node.is_volatile(),
    })
}

/// Returns the unlocked inputs of a join that have volatile values, each with the slots in which
/// `node` shows its row.
pub(crate) fn volatile_partners(node: &Node) -> Vec<(&Node, Vec<Option<usize>>)> {
    fn below<'n>(
        input: &'n Node,
        to: &dyn Fn(usize) -> Option<usize>,
    ) -> Vec<(&'n Node, Vec<Option<usize>>)> {
        let mut found = grow_stack(|| volatile_partners(input));
        found.iter_mut().flat_map(|it| &mut it.1).for_each(|slot| *slot = slot.and_then(to));
        found
    }
    if !node.contains(&|it| matches!(it, Node::Scan(scan) if scan.is_locking())) {
        let slots = 0..node.types().len();
        let is_volatile = slots.clone().any(|slot| varies(node, slot, &Expr::is_volatile));
        return if is_volatile { vec![(node, slots.map(Some).collect())] } else { Vec::new() };
    }
    match node {
        Node::Project(node::Project { input, exprs }) => {
            below(input, &|slot| exprs.iter().position(|it| copied_slot(it) == Some(slot)))
        }
        Node::Filter(node::Filter { input, .. }) | Node::Sort(node::Sort { input, .. }) => {
            below(input, &Some)
        }
        Node::Join(node::Join { kind, left, right, .. })
        | Node::Apply(node::Apply { kind, input: left, inner: right, .. }) => {
            let width = left.types().len();
            let is_shown = !matches!(kind, JoinKind::Semi | JoinKind::Anti);
            let mut found = below(left, &Some);
            found.extend(below(right, &|slot| is_shown.then_some(slot + width)));
            found
        }
        _ => Vec::new(),
    }
}

/// Adds the scans that a node joins, each with whether it lies within an anti join, as `is_absent`
/// says of `node` itself. Returns false if the node also has other sources of several rows.
pub(crate) fn add_joined_scans<'n>(
    node: &'n Node,
    is_absent: bool,
    found: &mut Vec<(&'n node::Scan, bool)>,
) -> bool {
    grow_stack(move || match node {
        Node::Scan(scan) => {
            found.push((scan, is_absent));
            true
        }
        Node::Project(node::Project { input, .. })
        | Node::Filter(node::Filter { input, .. })
        | Node::Sort(node::Sort { input, .. }) => add_joined_scans(input, is_absent, found),
        Node::Append(append) => {
            let mut is_complete = true;
            for input in &append.inputs {
                is_complete &= add_joined_scans(input, is_absent, found);
            }
            is_complete
        }
        Node::Join(node::Join { kind, left, right, .. })
        | Node::Apply(node::Apply { kind, input: left, inner: right, .. }) => {
            let of_left = add_joined_scans(left, is_absent, found);
            add_joined_scans(right, is_absent || *kind == JoinKind::Anti, found) && of_left
        }
        Node::Values(values) => values.rows.len() <= 1,
        _ => false,
    })
}

/// True if the node takes row locks itself.
pub(crate) fn locks_rows(node: &Node) -> bool {
    match node {
        Node::Scan(scan) => scan.lock.is_some(),
        node => matches!(node, Node::LockRows(_) | Node::LockSources(_)),
    }
}
