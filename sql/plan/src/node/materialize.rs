//! Rows that are asked for again and again.

use sql_values::types::SqlType;

use super::Node;
use crate::Expr;
use crate::show::Show;

/// The rows of its input, which is run once for each combination of the values that it takes from outside, as far as there is room to
/// keep them. PostgreSQL's Materialize, and with values its Memoize.
#[derive(Clone, Debug, PartialEq)]
pub struct Materialize {
    /// Gives the same rows in the same order whenever the values are the same, and does nothing else.
    pub input: Box<Node>,
    /// All that it takes from outer rows, each an [`Expr::Outer`].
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

    pub(super) fn head(&self, show: &Show) -> String {
        match self.by.as_slice() {
            [] => "Materialize".to_owned(),
            by => format!("Materialize by {}", show.list(by)),
        }
    }
}
