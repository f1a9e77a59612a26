//! Projection.

use sql_values::types::SqlType;

use super::{Node, types_of};
use crate::Expr;
use crate::display::ExprFormatter;

/// Computes output slots from input slots.
#[derive(Clone, Debug, PartialEq)]
pub struct Project {
    /// Where rows come from.
    pub input: Box<Node>,
    /// One expression per output slot.
    pub exprs: Vec<Expr>,
}

shape! {
    Project { input, exprs }
    inputs |visit| { visit(input, 0) }
    exprs |visit| { exprs.into_iter().for_each(visit) }
}

impl Project {
    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        types_of(&self.exprs)
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        format!("Project {}", show.list(&self.exprs))
    }
}
