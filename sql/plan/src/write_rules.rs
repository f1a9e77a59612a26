//! Generated columns, constraints and triggers applied to written rows.

use std::sync::Arc;

use sql_catalog::descriptor::trigger::{Event, Events};
use sql_catalog::descriptor::{TableDescriptor, TableId};

use crate::Expr;

/// The rules applied to every written row. Expressions are over the table's columns.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WriteRules {
    /// Generated columns, by position.
    pub generated: Vec<(usize, Expr)>,
    /// Checks, with the constraints' names.
    pub checks: Vec<(String, Expr)>,
    /// How many of the first `checks` are NOT NULL constraints of columns that are computed on read.
    /// They have their columns' names.
    pub not_null_checks: usize,
    /// The partition constraint, for a direct write to a partition.
    pub partition: Option<Expr>,
    /// The ancestors whose default partition is written, each with the generation of its children. A
    /// new partition of one changes the constraint.
    pub default_of: Vec<(TableId, usize)>,
    /// Set if a new key must also be absent from other partitions.
    pub global_keys: Option<Arc<GlobalKeys>>,
    /// WITH CHECK OPTION conditions, with the view names.
    pub demands: Vec<(String, Expr)>,
    /// Row security checks. Those of the statement's target also cover its leaves.
    pub policies: Vec<PolicyCheck>,
    /// The triggers to fire. Plan visitors skip their conditions, which span two rows.
    pub fires: Vec<BoundTrigger>,
    /// Set if triggers need transition tables.
    pub shows: Option<TransitionLayout>,
    /// RETURNING reads OLD or NEW. Its row then ends with both versions of the target's slots. Each
    /// is followed by a slot that is true, or is all NULL if that version does not exist.
    pub returns_versions: bool,
}

/// A table with [global keys](TableDescriptor::global_keys), and the partitions that share them.
#[derive(Debug, PartialEq)]
pub struct GlobalKeys {
    /// The partitioned table.
    pub parent: Arc<TableDescriptor>,
    /// Its partitions, except one that is leaving.
    pub partitions: Vec<Arc<TableDescriptor>>,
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

/// A condition of row security or of a view that must be true, or the statement fails.
#[derive(Clone, Debug, PartialEq)]
pub struct PolicyCheck {
    /// The rows that are checked.
    pub stage: PolicyStage,
    /// The name of a restrictive policy; `None` for the combined permissive ones.
    pub policy: Option<String>,
    /// The view whose condition this is, if it is not a policy's.
    pub view: Option<String>,
    /// The condition over the target's columns.
    pub condition: Expr,
}

/// The rows that a [`PolicyCheck`] applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyStage {
    /// A row proposed for insertion.
    Inserted,
    /// The new version of an updated row.
    Updated,
    /// The existing row of ON CONFLICT DO UPDATE, before the clause's WHERE reads it.
    ConflictFound,
    /// The same row, if it passes that WHERE.
    ConflictUpdate,
    /// An existing row that MERGE updates.
    MergeUpdate,
    /// An existing row that MERGE deletes.
    MergeDelete,
}
