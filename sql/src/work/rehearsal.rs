//! What an ALTER TABLE would do to a table's rows, noted instead of done: `ddl::transition` makes a job of it.

use sql_catalog::descriptor::layout::CARRIER_SIGN;
use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, TableDescriptor, TableId};
use sql_parse::ColumnSpec;
use sql_values::error::SqlResult;

use super::Work;

/// The notes of one statement.
pub(crate) struct Rehearsal {
    table: TableId,
    /// What columns get, in the statement's order.
    pub(crate) values: Vec<Value>,
    /// The names of the checks that rows would be looked at for.
    pub(crate) checks: Vec<String>,
    /// The same of foreign keys, of this table or to it: the tables that have them, and their oids.
    pub(crate) foreign_keys: Vec<(TableId, u32)>,
    /// Something is done that writers could not do in a job's place.
    pub(crate) is_beyond_jobs: bool,
    /// At a job's end: the carriers that rows have.
    prepared: Vec<ColumnDescriptor>,
}

/// The values that a column gets.
pub(crate) struct Value {
    /// The column, as it is then. One that is new has its default.
    pub(crate) column: ColumnDescriptor,
    /// What they are, over the columns of before and the carriers of the values before this one.
    pub(crate) text: String,
    pub(crate) origin: Origin,
}

/// Where a column's values come from.
pub(crate) enum Origin {
    /// It is new, and all rows that are there have the same: its `missing`.
    Constant,
    /// It is new, as this says, and each row has its own.
    New(Box<ColumnSpec>),
    /// It has another type, whose values are stored as those of before are.
    Same,
    /// It has another type, and each value equals the one before.
    Equal,
    /// It has other values.
    Other,
}

/// The name of the carrier of the value at a place.
pub(crate) fn carrier_name(at: usize) -> String {
    format!("{CARRIER_SIGN}{at}")
}

impl Rehearsal {
    pub(crate) fn new(table: TableId, prepared: Vec<ColumnDescriptor>) -> Self {
        let (values, checks, foreign_keys) = Default::default();
        Rehearsal { table, values, checks, foreign_keys, is_beyond_jobs: false, prepared }
    }

    /// The places of the values that a column gets, the last one first.
    pub(crate) fn values_of(&self, id: ColumnId) -> impl Iterator<Item = (usize, &Value)> {
        self.values.iter().enumerate().rev().filter(move |(_, value)| value.column.id == id)
    }

    /// An expression over the columns that a table has by now, as one over those of before and carriers.
    pub(crate) fn over_carriers(&self, table: &TableDescriptor, text: &str) -> SqlResult<String> {
        let mut text = text.to_owned();
        for column in table.columns.iter().filter(|column| !column.hidden) {
            if let Some((at, _)) = self.values_of(column.id).next() {
                text = sql_parse::with_column_renamed(&text, &column.name, &carrier_name(at))?;
            }
        }
        Ok(text)
    }

    /// A column gets the values of an expression over a table as it is by now.
    pub(crate) fn note(
        &mut self,
        table: &TableDescriptor,
        column: &ColumnDescriptor,
        text: &str,
        origin: Origin,
    ) -> SqlResult<()> {
        let text = self.over_carriers(table, text)?;
        self.values.push(Value { column: column.clone(), text, origin });
        Ok(())
    }

    /// The carrier that has the values of a new column already.
    pub(crate) fn prepared(&self, id: ColumnId) -> Option<&ColumnDescriptor> {
        self.prepared.iter().find(|carrier| carrier.id == id)
    }
}

impl Work<'_> {
    /// The notes, if a table's rows are to be left alone.
    pub(crate) fn rehearsal(&mut self, table: TableId) -> Option<&mut Rehearsal> {
        self.open.rehearsal.as_deref_mut().filter(|rehearsal| rehearsal.table == table)
    }
}
