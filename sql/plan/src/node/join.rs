//! Joins of independent inputs.

use std::fmt::Write;

use sql_values::types::SqlType;

use super::{Node, joined};
use crate::display::ExprFormatter;
use crate::{Expr, JoinKind};

/// A join of independent inputs.
#[derive(Clone, Debug, PartialEq)]
pub struct Join {
    /// The join type.
    pub kind: JoinKind,
    /// Left input.
    pub left: Box<Node>,
    /// Right input.
    pub right: Box<Node>,
    /// Hashable equijoin keys, each over its own side's slots.
    pub equal: Vec<(Expr, Expr)>,
    /// The residual condition, over both sides.
    pub condition: Option<Expr>,
    /// The algorithm.
    pub method: JoinMethod,
}

/// The algorithm of a [`Join`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinMethod {
    /// Buffers the right input: a hash join, or a nested loop without keys. Keeps the left order,
    /// except in a full join.
    BuildRight,
    /// A left, semi or anti hash join that buffers the left input. Keeps no order. Neither the
    /// inputs nor the expressions have side effects.
    BuildLeft,
    /// Merges inputs that ascend by the only key, a slot on each side. Keeps the left order.
    /// Never a full join.
    Merge {
        /// True if no two left rows have the same key, false if no two right rows do.
        left_is_unique: bool,
    },
}

shape! {
    Join { left, right, equal, condition }
    inputs |visit| {
        visit(left, 0);
        visit(right, 0);
    }
    exprs |visit| {
        for (left, right) in equal {
            visit(left);
            visit(right);
        }
        condition.into_iter().for_each(visit);
    }
}

impl Join {
    /// Creates a join that buffers its right input.
    pub fn new(
        kind: JoinKind,
        left: Box<Node>,
        right: Box<Node>,
        equal: Vec<(Expr, Expr)>,
        condition: Option<Expr>,
    ) -> Join {
        Join { kind, left, right, equal, condition, method: JoinMethod::BuildRight }
    }

    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        joined(self.kind, &self.left, &self.right)
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let mut text = format!("{} join", self.kind.name());
        text.push_str(match self.method {
            JoinMethod::BuildRight => "",
            JoinMethod::BuildLeft => " (build left)",
            JoinMethod::Merge { .. } => " (merge)",
        });
        for (left, right) in &self.equal {
            let _ = write!(text, " [{} = {}]", show.expr(left), show.expr(right));
        }
        show.on(&mut text, self.condition.as_ref());
        text
    }
}
