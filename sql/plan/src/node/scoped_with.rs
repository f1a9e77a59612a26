//! A WITH query that runs again whenever the query that defines it does.

use sql_values::types::SqlType;

use super::Node;
use crate::display::ExprFormatter;

/// Runs `query` to completion, then yields the rows of `body`. It serves a volatile WITH query that
/// reads outer rows, whose references must all see the same rows.
#[derive(Clone, Debug, PartialEq)]
pub struct ScopedWith {
    /// Reads the rows of `query` through [`super::WorkTableScan`].
    pub body: Box<Node>,
    /// The WITH query.
    pub query: Box<Node>,
    /// Identifies the work table.
    pub number: usize,
}

shape! {
    ScopedWith { body, query }
    inputs |visit| {
        visit(body, 0);
        visit(query, 0);
    }
    exprs |_visit| {}
}

impl ScopedWith {
    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        self.body.types()
    }

    pub(super) fn head(&self, _: &ExprFormatter) -> String {
        format!("With work table {}", self.number)
    }
}
