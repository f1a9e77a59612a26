//! Orders inner joins that are not ordered by cost (see [`is_reorderable`]). Avoids cross products
//! where a join condition exists, and puts small inputs first so that the rest can be looked up.
//!
//! ```text
//!  FROM a, c, b WHERE a.x = b.x AND b.y = c.y          Inner join on b.y = c.y
//!                                                 ──▶    Inner join on a.x = b.x
//!                                                          Scan a
//!                                                          Scan b
//!                                                        Scan c
//! ```
//!
//! A tree of inner joins is flattened into inputs and conditions. Inputs connected by equalities
//! are joined first, in written order where possible, then the unconnected groups. Each condition
//! goes to the first join that has all its columns. Outer, semi and anti joins and other nodes are
//! opaque inputs.
//!
//! - J1. The rows and slot layout are preserved; the row order may change.
//! - J2. A tree that is already well ordered is unchanged.

use std::collections::{BTreeMap, BTreeSet};

use sql_catalog::function::Function;
use sql_plan::{Expr, JoinKind, Node, node};
use sql_values::types::SqlType;

use super::facts::{Facts, conjunction, conjuncts};
use super::lookup::few;
use super::properties::is_reorderable;

/// Applies the rule to every tree of inner joins, after predicate pushdown.
pub(crate) fn inner_joins(node: Node, facts: &Facts<'_>) -> Node {
    sql_values::stack::grow_stack(|| {
        if !is_inner(&node) {
            return super::over_inputs(node, &mut |input| inner_joins(input, facts));
        }
        if is_reorderable(&node, facts) {
            return node;
        }
        let types = node.types();
        let mut tree = Tree::default();
        let original = node.clone();
        tree.take_apart(node, facts);
        if tree.is_fixed || tree.conditions.iter().any(|c| c.expr().is_volatile()) {
            return super::over_inputs(original, &mut |input| inner_joins(input, facts));
        }
        tree.join(types, facts)
    })
}

fn is_inner(node: &Node) -> bool {
    matches!(node, Node::Join(node::Join { kind: JoinKind::Inner, .. }))
}

/// A flattened tree of inner joins. Slots refer to the whole tree's row.
#[derive(Default)]
struct Tree {
    inputs: Vec<Part>,
    conditions: Vec<Condition>,
    width: usize,
    /// Prevents reordering: a join key's type, such as an array, has no equality function of its
    /// own and can only be hashed.
    is_fixed: bool,
}

/// One input, or several already joined.
struct Part {
    node: Node,
    /// The tree slot for each of the node's slots.
    slots: Vec<usize>,
}

/// A join condition.
enum Condition {
    /// An equality of two same-typed values, with its function.
    Equal(Expr, Expr, &'static Function),
    Other(Expr),
}

impl Condition {
    fn slots(&self) -> Vec<usize> {
        match self {
            Condition::Equal(one, other, _) => [one.slots(), other.slots()].concat(),
            Condition::Other(expr) => expr.slots(),
        }
    }

    fn expr(&self) -> Expr {
        match self {
            Condition::Equal(one, other, function) => {
                let args = vec![one.clone(), other.clone()];
                Expr::Call { function, args, ty: SqlType::Bool }
            }
            Condition::Other(expr) => expr.clone(),
        }
    }
}

impl Part {
    fn has(&self, slots: &[usize]) -> bool {
        slots.iter().all(|slot| self.slots.contains(slot))
    }

    /// Renumbers an expression from tree slots to this part's slots.
    fn own(&self, expr: &Expr) -> Expr {
        let mut expr = expr.clone();
        let place = |slot: usize| self.slots.iter().position(|own| *own == slot);
        expr.map_slots(&mut |slot, ty| super::unmapped::slot(place(slot), ty));
        expr
    }
}

impl Tree {
    fn take_apart(&mut self, node: Node, facts: &Facts<'_>) {
        let Node::Join(node::Join { kind: JoinKind::Inner, left, right, equal, condition, .. }) =
            node
        else {
            let node = inner_joins(node, facts);
            let width = node.types().len();
            let slots = (self.width..self.width + width).collect();
            self.width += width;
            self.inputs.push(Part { node, slots });
            return;
        };
        let start = self.width;
        sql_values::stack::grow_stack(|| self.take_apart(*left, facts));
        let middle = self.width;
        sql_values::stack::grow_stack(|| self.take_apart(*right, facts));
        let shifted = |mut expr: Expr, by: usize| {
            expr.shift(by);
            expr
        };
        for (one, other) in equal {
            let Some(function) = facts.equality(one.ty()) else {
                self.is_fixed = true;
                continue;
            };
            let (one, other) = (shifted(one, start), shifted(other, middle));
            self.conditions.push(Condition::Equal(one, other, function));
        }
        for part in condition.map(conjuncts).unwrap_or_default() {
            self.conditions.push(Condition::Other(shifted(part, start)));
        }
    }

    fn join(mut self, types: Vec<SqlType>, facts: &Facts<'_>) -> Node {
        let mut groups: Vec<Part> = Vec::new();
        for order in self.order(facts) {
            let mut group = None;
            for at in order {
                let Part { node, slots } = &mut self.inputs[at];
                let next = Part { node: super::take(node), slots: std::mem::take(slots) };
                group = Some(match group {
                    Some(group) => self.joined(group, next),
                    None => next,
                });
            }
            groups.extend(group);
        }
        let mut groups = groups.into_iter();
        let Some(mut whole) = groups.next() else {
            return Node::Values(node::Values { rows: Vec::new(), types });
        };
        for group in groups {
            whole = self.joined(whole, group);
        }
        if whole.slots.iter().enumerate().all(|(at, slot)| at == *slot) {
            return whole.node;
        }
        let slots = types.into_iter().enumerate().map(|(slot, ty)| Expr::Slot(slot, ty));
        let exprs = slots.map(|slot| whole.own(&slot)).collect();
        Node::Project(node::Project { input: Box::new(whole.node), exprs })
    }

    /// Returns groups of inputs in which an equality ties each input to those before it.
    fn order(&self, facts: &Facts<'_>) -> Vec<Vec<usize>> {
        let inputs = self.inputs.iter().enumerate();
        let owners: BTreeMap<usize, usize> =
            inputs.flat_map(|(at, part)| part.slots.iter().map(move |slot| (*slot, at))).collect();
        let read = |expr: &Expr| -> BTreeSet<usize> {
            expr.slots().iter().filter_map(|slot| owners.get(slot)).copied().collect()
        };
        // For each side of an equality that reads one input: that input, and the other side's.
        let mut ties: Vec<(usize, BTreeSet<usize>)> = Vec::new();
        for condition in &self.conditions {
            let Condition::Equal(one, other, _) = condition else { continue };
            for (own, needed) in [(read(one), read(other)), (read(other), read(one))] {
                ties.extend(own.first().filter(|_| own.len() == 1).map(|at| (*at, needed)));
            }
        }
        ties.sort();
        let mut starts: Vec<usize> = (0..self.inputs.len()).collect();
        starts.sort_by_cached_key(|at| !is_small(&self.inputs[*at], facts));
        let mut group_of = vec![None; self.inputs.len()];
        let mut groups = Vec::new();
        for start in starts {
            let mut next = group_of[start].is_none().then_some(start);
            let mut group = Vec::new();
            while let Some(at) = next {
                group_of[at] = Some(start);
                group.push(at);
                next = ties.iter().find_map(|(at, needed)| {
                    let is_tied = || needed.iter().all(|other| group_of[*other] == Some(start));
                    (group_of[*at].is_none() && is_tied()).then_some(*at)
                });
            }
            groups.extend((!group.is_empty()).then_some(group));
        }
        groups
    }

    fn joined(&mut self, left: Part, right: Part) -> Part {
        let all: BTreeSet<usize> = left.slots.iter().chain(&right.slots).copied().collect();
        let slots = [left.slots.clone(), right.slots.clone()].concat();
        let (mut equal, mut rest) = (Vec::new(), Vec::new());
        let is_ready = |condition: &Condition| condition.slots().iter().all(|s| all.contains(s));
        let (ready, later) = std::mem::take(&mut self.conditions).into_iter().partition(is_ready);
        self.conditions = later;
        let ready: Vec<Condition> = ready;
        for condition in ready {
            match &condition {
                Condition::Equal(one, other, _)
                    if left.has(&one.slots()) && right.has(&other.slots()) =>
                {
                    equal.push((left.own(one), right.own(other)));
                }
                Condition::Equal(one, other, _)
                    if left.has(&other.slots()) && right.has(&one.slots()) =>
                {
                    equal.push((left.own(other), right.own(one)));
                }
                condition => rest.push(condition.expr()),
            }
        }
        let mut whole = Part { node: left.node, slots };
        let rest = rest.iter().map(|expr| whole.own(expr)).collect();
        whole.node = Node::Join(node::Join::new(
            JoinKind::Inner,
            Box::new(whole.node),
            Box::new(right.node),
            equal,
            conjunction(rest),
        ));
        whole
    }
}

/// Returns whether the input is a key lookup of a few rows, and so a good start for lookup joins.
fn is_small(part: &Part, facts: &Facts<'_>) -> bool {
    let mut node = &part.node;
    while let Node::Filter(node::Filter { input, .. })
    | Node::Project(node::Project { input, .. }) = node
    {
        node = input;
    }
    matches!(node, Node::Scan(_) | Node::VirtualScan(_))
        && few(&super::narrowed(&part.node, Vec::new(), facts)).is_some()
}
