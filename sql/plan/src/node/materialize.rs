//! Caching of repeatedly executed subplans.

use sql_values::types::SqlType;

use super::Node;
use crate::Expr;
use crate::display::ExprFormatter;

/// Caches its input's rows for each combination of outer values, as memory allows. Corresponds to
/// PostgreSQL's Materialize and Memoize.
#[derive(Clone, Debug, PartialEq)]
pub struct Materialize {
    /// Must have no side effects and return the same rows in the same order for equal keys.
    pub input: Box<Node>,
    /// The cache key: every [`Expr::Outer`] that the input reads.
    pub by: Vec<Expr>,
}

shape! {
    Materialize { input, by }
    inputs |visit| { visit(input, 0) }
    exprs |visit| { by.into_iter().for_each(visit) }
}

impl Materialize {
    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        self.input.types()
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        match self.by.as_slice() {
            [] => "Materialize".to_owned(),
            by => format!("Materialize by {}", show.list(by)),
        }
    }
}
