//! Table statistics, from which the planner estimates row counts. They may be missing, stale or
//! inconsistent: they affect only the choice of plan.

use sql_values::types::{Datum, SqlType};

use crate::descriptor::{ColumnId, TableId};

/// The statistics of one stored table. Each partition has its own.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TableStatistics {
    /// The estimated current number of rows.
    pub rows: f64,
    /// The analyzed columns, including hidden ones. Empty if only the row count is known.
    pub columns: Vec<ColumnStatistics>,
    /// What the table's statistics objects asked for.
    pub groups: Vec<ColumnGroup>,
    /// The analyzed expressions of those objects, as bound SQL. Each has an ID that no column has,
    /// under which it appears in `columns` and `groups`.
    pub expressions: Vec<(ColumnId, String)>,
}

/// The joint distribution of some columns of a statistics object.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ColumnGroup {
    /// The columns, in the table's order.
    pub columns: Vec<ColumnId>,
    /// The number of combinations of their values, as in [`ColumnStatistics::distinct`].
    pub distinct: f64,
    /// Other columns, each with the fraction of rows in which the group determines its value.
    pub determines: Vec<(ColumnId, f64)>,
    /// The most common combinations, most frequent first.
    pub common: Vec<Combination>,
}

/// A common combination of a group's values.
#[derive(Clone, Debug, PartialEq)]
pub struct Combination {
    /// One value for each column of the group. They may be NULL.
    pub values: Vec<Datum>,
    /// Its fraction of all rows.
    pub frequency: f64,
    /// The fraction that it would have if the columns were independent.
    pub base_frequency: f64,
}

impl ColumnGroup {
    /// Returns the number of combinations in a table of `rows` rows, if it is known.
    pub fn combinations(&self, rows: f64) -> Option<f64> {
        let count = if self.distinct < 0.0 { -self.distinct * rows } else { self.distinct };
        (count > 0.0).then_some(count)
    }
}

/// The distribution of one column's values, with the meanings of `pg_stats`.
#[derive(Clone, Debug, PartialEq)]
pub struct ColumnStatistics {
    /// The column.
    pub id: ColumnId,
    /// The column's type when it was analyzed, and so the type of the values below.
    pub ty: SqlType,
    /// The fraction of rows that are NULL.
    pub null_fraction: f64,
    /// The average size of a non-NULL value in bytes.
    pub average_width: u32,
    /// The number of distinct non-NULL values if positive, their negated ratio to the row count if
    /// negative, and zero if unknown.
    pub distinct: f64,
    /// The most common non-NULL values, each with its fraction of all rows.
    pub common: Vec<(Datum, f64)>,
    /// Bounds that divide the other non-NULL values into equally large groups, in the order
    /// of the column's collation. May be empty.
    pub histogram: Vec<Datum>,
}

impl TableStatistics {
    /// Returns a column's statistics, unless its type has changed since they were collected.
    pub fn column(&self, id: ColumnId, ty: SqlType) -> Option<&ColumnStatistics> {
        self.columns.iter().find(|column| column.id == id && column.ty == ty)
    }
}

/// Identifies the statistics from which a plan was built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatisticsStamp {
    /// The table.
    pub table: TableId,
    /// Differs for each analysis of the table.
    pub analysis: Option<u64>,
    /// The estimated number of rows, if known.
    pub rows: Option<u64>,
}

impl StatisticsStamp {
    /// True if both come from the same analysis and the table has neither doubled nor halved.
    pub fn is_close_to(&self, other: &StatisticsStamp) -> bool {
        /// Keeps the plans of a nearly empty table from being rebuilt at every change.
        const SLACK_ROWS: u64 = 20;
        self.analysis == other.analysis
            && match (self.rows, other.rows) {
                (Some(a), Some(b)) => a.abs_diff(b) <= a.min(b).max(SLACK_ROWS),
                (a, b) => a == b,
            }
    }
}

/// Counts the rows written to a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RowChanges {
    /// Rows inserted minus rows deleted.
    pub growth: i64,
    /// Rows inserted, updated or deleted.
    pub modified: u64,
}

impl std::ops::AddAssign for RowChanges {
    fn add_assign(&mut self, other: RowChanges) {
        self.growth = self.growth.saturating_add(other.growth);
        self.modified = self.modified.saturating_add(other.modified);
    }
}
