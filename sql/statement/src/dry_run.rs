//! Records the row work that an ALTER TABLE dry run skips, so `sql_ddl::jobs::transition` can plan
//! a job.

use sql_catalog::descriptor::layout::CARRIER_SIGN;
use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, TableDescriptor, TableId};
use sql_parse::ColumnSpec;
use sql_values::error::SqlResult;

/// The record of a dry run for one table.
pub struct DryRun {
    /// Column assignments, in statement order.
    pub values: Vec<Value>,
    /// Names of the checks to validate.
    pub checks: Vec<String>,
    /// Incoming and outgoing foreign keys to validate, by owning table and OID.
    pub foreign_keys: Vec<(TableId, u32)>,
    /// The statement cannot run online, because concurrent writers could not reproduce its work.
    pub is_beyond_jobs: bool,
    /// At job completion, the shadow columns that the rows already have.
    prepared: Vec<ColumnDescriptor>,
}

/// An assignment to a column.
pub struct Value {
    /// The resulting column, including its default if it is new.
    pub column: ColumnDescriptor,
    /// The expression, over the old columns and earlier shadow columns.
    pub text: String,
    /// The source of the values.
    pub origin: Origin,
}

/// Where a column's values come from.
pub enum Origin {
    /// A new column whose `missing` value applies to all existing rows.
    Constant,
    /// A new column with a value per row.
    New(Box<ColumnSpec>),
    /// A type change that keeps the stored representation.
    Same,
    /// A type change that preserves equality.
    Equal,
    /// A change of values.
    Other,
}

/// Returns the shadow column name for assignment `at`.
pub fn shadow_column_name(at: usize) -> String {
    format!("{CARRIER_SIGN}{at}")
}

impl DryRun {
    /// Starts a dry run. `prepared` lists the shadow columns that are already backfilled.
    pub fn new(prepared: Vec<ColumnDescriptor>) -> Self {
        let (values, checks, foreign_keys) = Default::default();
        DryRun { values, checks, foreign_keys, is_beyond_jobs: false, prepared }
    }

    /// Returns whether the statement has converted an existing column so far.
    pub fn converts(&self) -> bool {
        self.values.iter().any(|value| !matches!(value.origin, Origin::Constant | Origin::New(_)))
    }

    /// Returns a column's assignments with their indexes, last first.
    pub fn values_of(&self, id: ColumnId) -> impl Iterator<Item = (usize, &Value)> {
        self.values.iter().enumerate().rev().filter(move |(_, value)| value.column.id == id)
    }

    /// Rewrites an expression to read shadow columns instead of changed columns.
    pub fn over_shadow_columns(&self, table: &TableDescriptor, text: &str) -> SqlResult<String> {
        let mut text = text.to_owned();
        for column in table.columns.iter().filter(|column| !column.hidden) {
            if let Some((at, _)) = self.values_of(column.id).next() {
                text =
                    sql_parse::with_column_renamed(&text, &column.name, &shadow_column_name(at))?;
            }
        }
        Ok(text)
    }

    /// Records an assignment of an expression over the current `table`.
    pub fn note(
        &mut self,
        table: &TableDescriptor,
        column: &ColumnDescriptor,
        text: &str,
        origin: Origin,
    ) -> SqlResult<()> {
        let text = self.over_shadow_columns(table, text)?;
        self.values.push(Value { column: column.clone(), text, origin });
        Ok(())
    }

    /// Returns the already backfilled shadow column for a new column.
    pub fn prepared(&self, id: ColumnId) -> Option<&ColumnDescriptor> {
        self.prepared.iter().find(|shadow| shadow.id == id)
    }
}
