//! Table statistics, from which the planner estimates row counts. They may be missing, stale or
//! inconsistent: they affect only the choice of plan.

use sql_values::types::{Datum, SqlType};

use crate::descriptor::ColumnId;

/// The statistics of one stored table. Each partition has its own.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TableStatistics {
    /// The estimated current number of rows.
    pub rows: f64,
    /// The analyzed columns, including hidden ones. Empty if only the row count is known.
    pub columns: Vec<ColumnStatistics>,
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
    /// Bounds that divide the other non-NULL values into equally large groups, ascending by
    /// [`SqlType::compare`]. May be empty.
    pub histogram: Vec<Datum>,
}

impl TableStatistics {
    /// Returns a column's statistics, unless its type has changed since they were collected.
    pub fn column(&self, id: ColumnId, ty: SqlType) -> Option<&ColumnStatistics> {
        self.columns.iter().find(|column| column.id == id && column.ty == ty)
    }
}
