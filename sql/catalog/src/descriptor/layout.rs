//! How a table's rows lie where that is not simply as its columns say: what changes of types have left, and the form that the
//! table is on its way to.

use std::borrow::Cow;

use sql_values::types::Datum;

use super::ColumnId;

/// The column in which a row has the [`Transition::mark`].
pub const MARK: ColumnId = ColumnId(0);

/// What the names of carriers begin with. No client can say it, so only texts of the catalog's own making read them.
pub const CARRIER_SIGN: char = '\0';

/// What has to be known beside a table's columns to read and write its rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// Columns that rows have under other numbers than their own: those of their carriers.
    pub moved: Vec<(ColumnId, ColumnId)>,
    /// Rows may have integers of narrower types than their columns are now.
    pub is_widened: bool,
    /// Nothing else of the table changes while there is one.
    pub transition: Option<Box<Transition>>,
}

/// What writers do for a table's next form, while a job does the same for the rows of before (`sql::ddl::transition`). All indexes that are
/// being built are of that form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transition {
    /// Hidden columns that are generated, in the order in which they are: what rows will have and do not have yet.
    pub carriers: Vec<Carrier>,
    /// A row has its carriers, and its entries in all indexes that are being built, iff its last column, [`MARK`], has this. None: no row has
    /// to be written for the next form.
    pub mark: Option<i64>,
    /// The first index that is being built is the next primary one, and the entries of the others tell its keys.
    pub moves_rows: bool,
    /// Columns that will take no NULL.
    pub not_null: Vec<ColumnId>,
    /// Checks that will hold: their names, and their conditions over columns and carriers.
    pub checks: Vec<(String, String)>,
    /// The oids of those foreign keys of the table that stand for ones that will hold.
    pub foreign_keys: Vec<u32>,
    /// The time zone that carriers are computed in, whoever writes the row.
    pub time_zone: String,
    /// The table's next column number before it had carriers.
    pub next_column: u16,
}

/// A hidden column with the values that another will have. One with a default gets that once, and keeps it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Carrier {
    /// Its number.
    pub column: ColumnId,
    /// What errors call it.
    pub shown: String,
}

impl Transition {
    /// True iff nobody has given a row what the next form needs.
    pub fn is_due(&self, row: &[Datum]) -> bool {
        self.mark.is_some_and(|mark| row.last() != Some(&Datum::Int8(mark)))
    }
}

impl Layout {
    /// The number under which rows have a column.
    pub fn stored(&self, column: ColumnId) -> ColumnId {
        let moved = self.moved.iter().find(|(own, _)| *own == column);
        moved.map_or(column, |(_, stored)| *stored)
    }

    /// The same of several.
    pub fn all_stored<'c>(&self, columns: &'c [ColumnId]) -> Cow<'c, [ColumnId]> {
        match self.moved.is_empty() {
            true => Cow::Borrowed(columns),
            false => columns.iter().map(|column| self.stored(*column)).collect(),
        }
    }

    /// The carrier that a column is, if it is one.
    pub fn carrier(&self, column: ColumnId) -> Option<&Carrier> {
        self.transition.as_ref()?.carriers.iter().find(|carrier| carrier.column == column)
    }
}
