//! WITH RECURSIVE.

use sql_values::types::SqlType;

use super::Node;
use crate::display::ExprFormatter;

/// Yields `base`, then repeats `step` until an iteration adds no rows.
#[derive(Clone, Debug, PartialEq)]
pub struct RecursiveUnion {
    /// The non-recursive term.
    pub base: Box<Node>,
    /// The recursive term, with the same types. Reads the previous iteration through
    /// [`super::WorkTableScan`].
    pub step: Box<Node>,
    /// Identifies the work table.
    pub number: usize,
    /// True for UNION, which discards rows already seen.
    pub distinct: bool,
}

shape! {
    RecursiveUnion { base, step }
    inputs |visit| {
        visit(base, 0);
        visit(step, 0);
    }
    exprs |_visit| {}
}

impl RecursiveUnion {
    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        self.base.types()
    }

    pub(super) fn head(&self, _: &ExprFormatter) -> String {
        let distinct = if self.distinct { " distinct" } else { "" };
        format!("Recursive union {}{distinct}", self.number)
    }
}
