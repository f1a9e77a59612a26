//! Decides which operators process one row at a time.
//!
//! Operators normally fill a batch before their consumer asks for its rows. An operator that
//! evaluates a call with side effects, and every operator above it, must not work ahead: a LIMIT,
//! an EXISTS or a cursor may never request the next row. Operators below keep their batches.

use sql_plan::{Effects, Expr, Node, Plan};

/// The side effects that constrain the execution of one statement.
#[derive(Clone, Copy)]
pub(crate) struct BatchPolicy(Effects);

impl BatchPolicy {
    /// No operator is constrained.
    pub(crate) const BATCHES: BatchPolicy = BatchPolicy(Effects::None);

    pub(crate) fn of(plan: &Plan) -> BatchPolicy {
        let nodes = || plan.ctes.iter().chain([&plan.root]);
        let effects = nodes().map(Node::effects).fold(Effects::None, Ord::max);
        // A bulk insert into a serial column consumes every row, so it keeps its batches.
        let is_bulk_insert = effects == Effects::Sequence
            && plan.root.is_modification()
            && !nodes().any(|node| node.contains(&|node| matches!(node, Node::Limit(_))));
        if is_bulk_insert { BatchPolicy::BATCHES } else { BatchPolicy(effects) }
    }

    /// True if any operator of the statement may have to go row by row.
    pub(crate) fn has_effects(self) -> bool {
        self.0 > Effects::None
    }

    /// True if the expressions must be evaluated for one row at a time.
    pub(crate) fn evaluates_singly<'e>(self, exprs: impl IntoIterator<Item = &'e Expr>) -> bool {
        self.has_effects() && exprs.into_iter().any(Expr::has_effects)
    }

    /// Returns the side effects that reading a row from `input` may have.
    pub(crate) fn effects_of(self, input: &Node) -> Effects {
        if !self.has_effects() || input.contains(&|node| matches!(node, Node::CteScan(_))) {
            return self.0;
        }
        input.effects()
    }

    /// True if no row may be read from `input` before it is requested.
    pub(crate) fn reads_singly(self, input: &Node) -> bool {
        self.effects_of(input) > Effects::None
    }
}
