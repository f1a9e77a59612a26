//! Correlated nested-loop join.

use sql_values::types::SqlType;

use super::{Node, joined};
use crate::display::ExprFormatter;
use crate::{Expr, JoinKind};

/// Runs `inner` for each input row, which it reads through [`Expr::Outer`]. The general form of
/// LATERAL and correlated subqueries. Inner, Left, Semi and Anti only.
#[derive(Clone, Debug, PartialEq)]
pub struct Apply {
    /// The join type.
    pub kind: JoinKind,
    /// The outer rows.
    pub input: Box<Node>,
    /// The inner plan.
    pub inner: Box<Node>,
    /// The join condition.
    pub condition: Option<Expr>,
}

shape! {
    Apply { input, inner, condition }
    inputs |visit| {
        visit(input, 0);
        visit(inner, 1);
    }
    exprs |visit| { condition.into_iter().for_each(visit) }
}

impl Apply {
    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        joined(self.kind, &self.input, &self.inner)
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let mut text = format!("{} apply", self.kind.name());
        show.on(&mut text, self.condition.as_ref());
        text
    }
}
