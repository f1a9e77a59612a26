//! Follows the slots that conditions read down a plan, as predicate pushdown later will.

use std::collections::BTreeSet;

use sql_plan::{Expr, Node, node};

use super::facts::{Facts, conjuncts_of};
use crate::bind::is_leakproof;

/// The slots of a node that the conditions above it read.
#[derive(Clone, Default)]
pub(super) struct Tested {
    all: BTreeSet<usize>,
    /// Those whose values may make a condition fail.
    fallible: BTreeSet<usize>,
}

impl Tested {
    /// Adds the conditions of a filter or a join, whose slots begin with those that it yields.
    pub(super) fn add_conditions(&mut self, node: &Node, facts: &Facts<'_>) {
        let condition = match node {
            Node::Filter(filter) => Some(&filter.predicate),
            Node::Join(node::Join { condition, .. }) => condition.as_ref(),
            Node::Apply(node::Apply { condition, .. }) => condition.as_ref(),
            _ => None,
        };
        for part in condition.into_iter().flat_map(conjuncts_of) {
            self.add(part, false, facts);
        }
    }

    fn add(&mut self, expr: &Expr, is_fallible: bool, facts: &Facts<'_>) {
        let slots = expr.slots();
        if is_fallible
            || !(facts.never_fails(expr) || is_leakproof(expr, facts.functions, facts.catalog))
        {
            self.fallible.extend(&slots);
        }
        self.all.extend(slots);
    }

    /// True if a column of the inner plan may make a condition fail.
    pub(super) fn may_fail_on_inner(&self, apply: &node::Apply) -> bool {
        self.fallible.last().is_some_and(|slot| *slot >= apply.input.types().len())
    }

    /// Returns the tested slots of each input of a node. Those that no condition reaches have none.
    pub(super) fn below(&self, node: &Node, facts: &Facts<'_>) -> Vec<Tested> {
        match node {
            _ if self.all.is_empty() => Vec::new(),
            Node::Project(node::Project { exprs, .. })
            | Node::Aggregate(node::Aggregate { keys: exprs, .. }) => {
                let mut below = Tested::default();
                for slot in self.all.range(..exprs.len()) {
                    // Pushdown leaves a condition on a subquery's value above its projection.
                    if !exprs[*slot].has_subquery() {
                        below.add(&exprs[*slot], self.fallible.contains(slot), facts);
                    }
                }
                vec![below]
            }
            Node::Join(node::Join { left, .. }) | Node::Apply(node::Apply { input: left, .. }) => {
                let width = left.types().len();
                vec![self.within(0..width), self.within(width..usize::MAX)]
            }
            Node::Filter(_) | Node::Sort(_) | Node::Distinct(_) => vec![self.clone()],
            Node::Window(window) => vec![self.within(0..window.input.types().len())],
            Node::Append(append) => vec![self.clone(); append.inputs.len()],
            Node::SetOp(_) => vec![self.clone(); 2],
            _ => Vec::new(),
        }
    }

    /// Returns the slots in a range, numbered from its start.
    fn within(&self, range: std::ops::Range<usize>) -> Tested {
        let part = |slots: &BTreeSet<usize>| -> BTreeSet<usize> {
            slots.range(range.clone()).map(|slot| slot - range.start).collect()
        };
        Tested { all: part(&self.all), fallible: part(&self.fallible) }
    }
}
