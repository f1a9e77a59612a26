//! Marks an error in writing a table's rows, so that the next attempt can look for a remedy.

use std::fmt;

use crate::connection::Rejection;
use crate::tables::Table;
use crate::text::shown;

#[derive(Debug)]
pub(crate) struct Refused {
    pub table: u32,
    name: String,
    /// The rows came from the stream.
    pub is_change: bool,
    /// There is no remedy.
    pub is_final: bool,
    /// The name of the rejected row, if that is known.
    pub row: Option<String>,
}

impl Refused {
    pub(crate) fn in_copy(table: &Table) -> Refused {
        let name = shown(&table.name);
        Refused { table: table.oid, name, is_change: false, is_final: false, row: None }
    }

    pub(crate) fn in_stream(table: &Table) -> Refused {
        Refused { is_change: true, ..Refused::in_copy(table) }
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let action = if self.is_change { "apply changes to" } else { "copy" };
        write!(f, "cannot {action} {}", self.name)?;
        self.row.iter().try_for_each(|row| write!(f, " at the row {row}"))
    }
}

/// Returns the zero-based line of COPY data that a server has rejected.
pub(crate) fn failed_line(error: &anyhow::Error) -> Option<usize> {
    let context = error.downcast_ref::<Rejection>()?.report.context.as_ref()?;
    let line = context.lines().rfind(|line| line.starts_with("COPY "))?.split_once(", line ")?.1;
    line.split(|it: char| !it.is_ascii_digit()).next()?.parse::<usize>().ok()?.checked_sub(1)
}
