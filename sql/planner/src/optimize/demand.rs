//! What a node's parent needs from it. A demand only guides the choice of plan: a node that
//! ignores it is still correct.

use sql_plan::walk::own_slot;
use sql_plan::{Expr, Node, SortKey, node};
use sql_values::stack::grow_stack;

use super::facts::Facts;

/// The assumed value of a LIMIT or OFFSET parameter.
const DEFAULT_PAGE: f64 = 20.0;

#[derive(Clone, Copy)]
pub(super) struct Demand<'a> {
    /// The order into which the rows will be sorted.
    pub(super) order: &'a [SortKey],
    /// The number of first rows that will be read, if not all.
    pub(super) rows: Option<f64>,
    /// The slots that will be read.
    pub(super) slots: SlotSet,
}

impl Demand<'_> {
    pub(super) fn all_rows(slots: SlotSet) -> Self {
        Demand { order: &[], rows: None, slots }
    }
}

/// Estimates a LIMIT or OFFSET value. Returns `None` if it is absent or NULL.
pub(super) fn row_count(bound: Option<&Expr>, facts: &Facts<'_>) -> Option<f64> {
    match bound? {
        Expr::Const(value, _) => value.as_f64().map(|rows| rows.max(0.0)),
        rows => match super::selectivity::size(rows, facts) {
            Some(value) => value.as_f64().map(|rows| rows.max(0.0)),
            None => Some(DEFAULT_PAGE),
        },
    }
}

/// Estimates the number of rows that a Limit reads.
pub(super) fn rows_read(limit: &node::Limit, facts: &Facts<'_>) -> Option<f64> {
    Some(
        row_count(limit.limit.as_ref(), facts)?
            + row_count(limit.offset.as_ref(), facts).unwrap_or(0.0),
    )
}

/// A set of slots. It always contains those from 128 on.
#[derive(Clone, Copy)]
pub(super) struct SlotSet(u128);

impl SlotSet {
    pub(super) const ALL: SlotSet = SlotSet(u128::MAX);
    pub(super) const NONE: SlotSet = SlotSet(0);

    pub(super) fn contains(self, slot: usize) -> bool {
        self.after(slot).0 & 1 == 1
    }

    pub(super) fn insert(&mut self, slot: usize) {
        self.0 |= 1u128.unbounded_shl(slot as u32);
    }

    /// Drops the first `width` slots and renumbers the rest.
    pub(super) fn after(self, width: usize) -> SlotSet {
        SlotSet(!(!self.0).unbounded_shr(width as u32))
    }

    /// Adds the slots that an expression reads.
    pub(super) fn with(mut self, expr: &Expr) -> SlotSet {
        self.add(expr, 0);
        self
    }

    fn add(&mut self, expr: &Expr, level: usize) {
        expr.look(&mut |part, depth| {
            if let Some((slot, _)) = own_slot(part, level + depth) {
                self.insert(slot);
            }
        });
    }

    fn add_outer(&mut self, inner: &Node, level: usize) {
        inner.exprs(&mut |expr| self.add(expr, level));
        grow_stack(|| inner.inputs(&mut |input, more| self.add_outer(input, level + more)));
    }

    /// Returns the slots that a node needs from its first input and from the others to yield these.
    pub(super) fn below(self, node: &Node) -> [SlotSet; 2] {
        let with_own = |mut slots: SlotSet| {
            node.exprs(&mut |expr| slots.add(expr, 0));
            slots
        };
        match node {
            Node::Project(project) => {
                let used = project.exprs.iter().enumerate().filter(|(at, _)| self.contains(*at));
                [used.map(|(_, expr)| expr).fold(SlotSet::NONE, SlotSet::with); 2]
            }
            Node::Aggregate(_) => [with_own(SlotSet::NONE); 2],
            Node::Distinct(distinct) if !distinct.on.is_empty() => [with_own(self); 2],
            Node::Filter(_)
            | Node::Sort(_)
            | Node::Limit(_)
            | Node::Window(_)
            | Node::Append(_) => [with_own(self); 2],
            Node::Join(join) => {
                let both = join.condition.iter().fold(self, SlotSet::with);
                let sides = [both, both.after(join.left.types().len())];
                join.equal.iter().fold(sides, |[left, right], (a, b)| [left.with(a), right.with(b)])
            }
            Node::Apply(apply) => {
                let mut both = with_own(self);
                both.add_outer(&apply.inner, 1);
                [both, both.after(apply.input.types().len())]
            }
            _ => [SlotSet::ALL; 2],
        }
    }
}
