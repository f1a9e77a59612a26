//! Physical row layout: the effects of past type changes, and the state of an online schema change.

use std::borrow::Cow;

use sql_values::types::Datum;

use super::{ColumnId, IndexId};

/// The column that stores [`Transition::mark`].
pub const MARK: ColumnId = ColumnId(0);

/// The column that stores a row's `xmin`. Only the descriptors in plans that read it list it.
pub const XMIN: ColumnId = ColumnId(u16::MAX);

/// The column that stores a change's place in its transaction (`sql_rows::notes`). No descriptor
/// lists it.
pub const STAMP: ColumnId = ColumnId(u16::MAX - 1);

/// The first ID of hidden columns, above those that users' columns can reach.
pub const FIRST_HIDDEN: u16 = 2_048;

/// The name prefix of shadow columns. Clients cannot send it, so only catalog-generated SQL can
/// reference them.
pub const CARRIER_SIGN: char = '\0';

/// The name of the hidden column that holds the tenant of a row's parent (DISTRIBUTION-5).
pub const TENANT_COPY: &str = "\0tenant";

/// Metadata needed, besides the column list, to read and write rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// Maps a column ID to the ID under which rows store it: that of a former shadow column, or a
    /// reserved one (`sql_ddl::index_values`).
    pub moved: Vec<(ColumnId, ColumnId)>,
    /// Rows may store integers narrower than their columns' current types.
    pub is_widened: bool,
    /// The online schema change in progress. It blocks other changes to the descriptor.
    pub transition: Option<Box<Transition>>,
    /// Spans in which writers record the keys of changed rows, one for each job that builds by
    /// ingestion (`sql_ddl::jobs::rebuild`).
    pub change_logs: Vec<IndexId>,
    /// The database has a replication slot, so writers record the order of their changes
    /// (`sql_catalog_store::recording`).
    pub is_recorded: bool,
    /// The ID of the next hidden column. Without one, hidden columns take IDs
    /// like others, and leave gaps in `attnum`.
    pub next_hidden: Option<u16>,
    /// The computed columns whose values a restore has yet to compute from the new OIDs. While one
    /// of them has its expression, no statement may use the table.
    pub stale: Vec<ColumnId>,
}

/// The extra state that writers maintain for the new schema while a job backfills existing rows
/// (`sql_ddl::jobs::transition`). All indexes being built belong to the new schema.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transition {
    /// Shadow columns that hold the new values, in evaluation order.
    pub shadow_columns: Vec<ShadowColumn>,
    /// A row has its shadow values and all new index entries iff its last column, [`MARK`], holds
    /// this value. `None` if no row needs rewriting.
    pub mark: Option<i64>,
    /// True if the first index being built is the new primary index, which the others point into.
    pub moves_rows: bool,
    /// Columns that will become NOT NULL.
    pub not_null: Vec<ColumnId>,
    /// Pending checks: names, and conditions over regular and shadow columns.
    pub checks: Vec<(String, String)>,
    /// OIDs of the foreign keys that stand in for pending ones.
    pub foreign_keys: Vec<u32>,
    /// The time zone in which all writers compute shadow columns.
    pub time_zone: String,
    /// The statement's time in microseconds since 2000, which is `now()` in shadow columns.
    /// A stored transition may lack it.
    pub time: Option<i64>,
    /// The table's next column ID before shadow columns were added.
    pub next_column: u16,
    /// [`Layout::next_hidden`] at that time.
    pub next_hidden: Option<u16>,
}

/// A shadow column: a hidden column holding another column's future values. Its default, if any, is
/// evaluated once per row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShadowColumn {
    /// The shadow column's ID.
    pub column: ColumnId,
    /// The name used in error messages.
    pub shown: String,
}

impl Transition {
    /// Returns whether the row still needs backfilling.
    pub fn is_due(&self, row: &[Datum]) -> bool {
        self.mark.is_some_and(|mark| row.last() != Some(&Datum::Int8(mark)))
    }
}

impl Layout {
    /// Returns the ID under which rows store a column.
    pub fn stored(&self, column: ColumnId) -> ColumnId {
        let moved = self.moved.iter().find(|(own, _)| *own == column);
        moved.map_or(column, |(_, stored)| *stored)
    }

    /// Applies `stored` to each column.
    pub fn all_stored<'c>(&self, columns: &'c [ColumnId]) -> Cow<'c, [ColumnId]> {
        match self.moved.is_empty() {
            true => Cow::Borrowed(columns),
            false => columns.iter().map(|column| self.stored(*column)).collect(),
        }
    }

    /// Returns the shadow column with this ID, if any.
    pub fn shadow_column(&self, column: ColumnId) -> Option<&ShadowColumn> {
        self.transition
            .as_ref()?
            .shadow_columns
            .iter()
            .find(|shadow_column| shadow_column.column == column)
    }
}
