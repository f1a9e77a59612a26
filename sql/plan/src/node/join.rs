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
    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        joined(self.kind, &self.left, &self.right)
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let mut text = format!("{} join", self.kind.name());
        for (left, right) in &self.equal {
            let _ = write!(text, " [{} = {}]", show.expr(left), show.expr(right));
        }
        show.on(&mut text, self.condition.as_ref());
        text
    }
}
