//! Generated columns, constraints and triggers applied to written rows.

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::trigger::{Event, Events};

use crate::Expr;

/// The rules applied to every written row. Expressions are over the table's columns.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WriteRules {
    /// Generated columns, by position.
    pub generated: Vec<(usize, Expr)>,
    /// Checks, with the constraints' names.
    pub checks: Vec<(String, Expr)>,
    /// The partition constraint, for a direct write to a partition.
    pub partition: Option<Expr>,
    /// WITH CHECK OPTION conditions, with the view names.
    pub demands: Vec<(String, Expr)>,
    /// The triggers to fire. Plan visitors skip their conditions, which span two rows.
    pub fires: Vec<BoundTrigger>,
    /// Set if triggers need transition tables.
    pub shows: Option<TransitionLayout>,
}

/// A trigger to fire, on the target table or one of its leaves.
#[derive(Clone, Debug, PartialEq)]
pub struct BoundTrigger {
    /// The position in the table's trigger list.
    pub at: usize,
    /// The firing event.
    pub event: Event,
    /// The WHEN condition, over the old row followed by the new row.
    pub when: Option<Expr>,
}

/// The layout of the target table's transition tables (REFERENCING).
#[derive(Clone, Debug, PartialEq)]
pub struct TransitionLayout {
    /// The target table.
    pub table: TableId,
    /// The position of each visible target column in the written row.
    pub places: Vec<Option<usize>>,
    /// The events that need an OLD TABLE.
    pub old: Events,
    /// The events that need a NEW TABLE.
    pub new: Events,
}
