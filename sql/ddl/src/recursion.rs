//! The steps through which statements call each other.
//!
//! DDL is recursive: dropping a column alters the table's children, and altering a table drops its
//! parts. These traits let a module call a step that a later module implements.

use sql_catalog::descriptor::{IndexId, TableId};
use sql_exec::sink::Notice;
use sql_parse::{AlterAction, AlterTable, ColumnSpec, ConstraintSpec};
use sql_records::jobs::parts::Part;
use sql_values::error::SqlResult;

use crate::change::Table;
use crate::object_address::ObjectAddress;

/// Implemented in `cascade`.
pub(crate) trait Cascade {
    /// Drops objects with their parts and dependents (CASCADE-1 and CASCADE-2).
    async fn drop_all(
        &mut self,
        named: Vec<ObjectAddress>,
        cascade: bool,
    ) -> SqlResult<Vec<Notice>>;

    /// Fails with 42501 unless the current role owns the object or its schema. Dependents are not
    /// checked.
    async fn check_may_drop(&mut self, address: &ObjectAddress) -> SqlResult<()>;

    /// Removes objects: foreign keys first, then other parts, then relations.
    async fn remove_all(&mut self, gone: &[ObjectAddress]) -> SqlResult<()>;
}

/// Implemented in `jobs::transition`.
pub(crate) trait Transition {
    /// Runs ALTER TABLE online. Returns `None`, with no effect, if that is impossible or not
    /// worthwhile.
    async fn alter_by_transition(
        &mut self,
        old: &Table,
        alter: &AlterTable,
    ) -> SqlResult<Option<Vec<Notice>>>;
}

/// Implemented in `table::alter_table`.
pub(crate) trait Alter {
    /// Runs one action of ALTER TABLE.
    async fn alter(
        &mut self,
        old: Table,
        action: &AlterAction,
        notices: &mut Vec<Notice>,
    ) -> SqlResult<()>;

    /// Runs ADD COLUMN. Existing rows get the current default; a volatile one is written to each
    /// row.
    async fn alter_add_column(
        &mut self,
        old: &Table,
        spec: &ColumnSpec,
        constraints: &[ConstraintSpec],
    ) -> SqlResult<()>;
}

/// Implemented in `table::propagate`.
pub(crate) trait Propagate {
    /// Adds missing inherited definitions to all descendants.
    async fn propagate_below(&mut self, id: TableId, notices: &mut Vec<Notice>) -> SqlResult<()>;

    /// Like [`Self::propagate_below`] for one child, whose siblings stay unlocked.
    async fn propagate_to_child(
        &mut self,
        parent: TableId,
        child: TableId,
        notices: &mut Vec<Notice>,
    ) -> SqlResult<()>;

    /// Gives partitions the parts of an index that a job is about to build, and lists them.
    async fn propagate_building_below(
        &mut self,
        id: TableId,
        index: IndexId,
        parts: &mut Vec<Part>,
    ) -> SqlResult<()>;

    /// Gives partitions only the foreign keys and triggers of the table above. An index that was
    /// created with ONLY stays incomplete: a restore adds and attaches its parts itself.
    async fn propagate_write_rules_below(&mut self, id: TableId) -> SqlResult<()>;

    /// Gives descendants only the checks of the table above, and likewise leaves indexes alone.
    async fn propagate_checks_below(
        &mut self,
        id: TableId,
        notices: &mut Vec<Notice>,
    ) -> SqlResult<()>;
}
