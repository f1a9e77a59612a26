//! Correlated nested-loop join.

use sql_values::types::SqlType;

use super::{Node, Scan, joined};
use crate::display::ExprFormatter;
use crate::{Expr, JoinKind};

/// Runs `inner` for each input row, which it reads through [`Expr::Outer`]. The general form of
/// LATERAL and correlated subqueries. Inner, Left, Semi and Anti only. Keeps the input's order.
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
    /// Returns the inner scan if this is a lookup join, which reads for many input rows at once.
    pub fn batched_scan(&self) -> Option<&Scan> {
        let Node::Scan(scan) = &*self.inner else { return None };
        let mut reads_input = |part: &Expr| matches!(part, Expr::Outer { .. });
        let is_batched = scan.allows_batched_lookups()
            && !scan.filter.iter().any(|filter| filter.any(&mut reads_input))
            && !self.condition.iter().any(|condition| condition.waits() || condition.is_volatile());
        is_batched.then_some(scan)
    }

    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        joined(self.kind, &self.input, &self.inner)
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let mut text = format!("{} apply", self.kind.name());
        if self.batched_scan().is_some() {
            text.push_str(" (batched)");
        }
        show.on(&mut text, self.condition.as_ref());
        text
    }
}
