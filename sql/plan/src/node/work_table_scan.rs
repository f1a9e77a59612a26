//! The work table of a recursive query or of a scoped WITH query.

use sql_values::types::SqlType;

use crate::display::ExprFormatter;

/// The rows that the last round of a [`super::RecursiveUnion`] has added, within its step, or
/// those of the query of a [`super::ScopedWith`], within its body.
#[derive(Clone, Debug, PartialEq)]
pub struct WorkTableScan {
    /// The number of the node that fills the table.
    pub number: usize,
    /// The types of the slots.
    pub types: Vec<SqlType>,
}

shape! {
    WorkTableScan {}
    inputs |_visit| {}
    exprs |_visit| {}
}

impl WorkTableScan {
    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        self.types.clone()
    }

    pub(super) fn head(&self, _: &ExprFormatter) -> String {
        format!("Last round of {}", self.number)
    }
}
