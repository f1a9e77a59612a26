//! The rows of a WITH query.

use sql_values::types::SqlType;

use crate::display::ExprFormatter;

/// The rows of `Plan::ctes[index]`.
#[derive(Clone, Debug, PartialEq)]
pub struct CteScan {
    /// The position in `Plan::ctes`.
    pub index: usize,
    /// The types of the slots.
    pub types: Vec<SqlType>,
    /// MATERIALIZED or NOT MATERIALIZED, if specified.
    pub materialized: Option<bool>,
}

shape! {
    CteScan {}
    inputs |_visit| {}
    exprs |_visit| {}
}

impl CteScan {
    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        self.types.clone()
    }

    pub(super) fn head(&self, _: &ExprFormatter) -> String {
        format!("With {}", self.index)
    }
}
