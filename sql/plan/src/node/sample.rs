//! TABLESAMPLE.

use std::fmt::Write;

use sql_values::types::SqlType;

use super::Node;
use crate::Expr;
use crate::display::ExprFormatter;

/// Bernoulli sampling. The expressions are `double precision` and read no slots.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// Yields the same rows in the same order while the table is unchanged.
    pub input: Box<Node>,
    /// The sampling percentage.
    pub percent: Expr,
    /// The REPEATABLE seed.
    pub seed: Option<Expr>,
}

shape! {
    Sample { input, percent, seed }
    inputs |visit| { visit(input, 0) }
    exprs |visit| {
        visit(percent);
        seed.into_iter().for_each(visit);
    }
}

impl Sample {
    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        self.input.types()
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let mut text = format!("Sample {}", show.expr(&self.percent));
        if let Some(seed) = &self.seed {
            let _ = write!(text, " repeatable {}", show.expr(seed));
        }
        text
    }
}
