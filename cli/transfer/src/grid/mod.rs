//! Finds a table among rows that may also have titles, units, gaps and totals.

pub(crate) mod body;
mod header;
mod remarks;
pub(crate) mod sample;
mod titles;

use std::fmt;

use self::header::Header;
use self::sample::names_columns;
use crate::names::Known;
use crate::number::Number;
use crate::options::Import;
use crate::record::Record;

/// The most rows that decide where a table starts.
pub(crate) const SAMPLE_ROWS: usize = 300;
pub(crate) const SAMPLE_BYTES: u64 = 16 << 20;

/// The position and headings of a table.
pub(crate) struct Grid {
    /// The lines above the table.
    pub skip_lines: u64,
    /// The rows of the sample that are above the table.
    pub titles: usize,
    header: Header,
    /// The line of a row of totals.
    pub total_line: Option<u64>,
    /// The fields that each row must have. Unnamed columns at the end are optional.
    pub min_width: usize,
    /// One for each column, and empty for an unnamed one.
    pub headings: Vec<String>,
    /// The columns in which the first row of data has a number.
    number_columns: Vec<usize>,
}

impl Grid {
    /// Detects what the options leave open. `rows` are the first that are not blank after
    /// `skip_lines`, and `known` has the column names of an existing table.
    pub(crate) fn detect(
        rows: &[Record],
        mut skip_lines: u64,
        options: &Import,
        known: &Known,
    ) -> anyhow::Result<Grid> {
        if rows.is_empty() {
            return Ok(Grid {
                skip_lines,
                titles: 0,
                header: Header::default(),
                total_line: None,
                min_width: 0,
                headings: vec![String::new(); known.for_empty_file()?.len()],
                number_columns: Vec::new(),
            });
        }
        let titles = match options.skip_lines {
            Some(_) => 0,
            None => titles::count(rows, known, options.header_rows)?,
        };
        let rows = &rows[titles..];
        let found = match options.header_rows {
            Some(count) => Header::of_rows(count.into()),
            None => header::detect(rows, known)?,
        };
        let first = &rows[0];
        let header_rows = found.rows;
        if header_rows > 0 || titles > 0 {
            skip_lines = first.line - 1;
        }
        // Headings span all header rows, unless one of them names the table's columns.
        let header = &rows[..header_rows.min(rows.len())];
        let naming = header.iter().find(|row| names_columns(row, known));
        let header = naming.map_or(header, std::slice::from_ref);
        let heading = |at| {
            let parts = header.iter().map(|row| row.field(at).text);
            parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
        };
        let min_width = if header_rows == 0 { first.width() } else { first.used_width() };
        let headings = (0..first.width()).map(heading).collect();
        let data = rows.get(header_rows + usize::from(found.has_units));
        let is_number = |at: &usize| {
            data.is_some_and(|it| Number::parse_any(it.field(*at).text.trim()).is_some())
        };
        let number_columns = (0..first.width()).filter(is_number).collect();
        let header = found;
        let total_line = None;
        Ok(Grid { skip_lines, titles, header, total_line, min_width, headings, number_columns })
    }

    pub(crate) fn has_header(&self) -> bool {
        self.header.rows > 0
    }
}

impl fmt::Display for Grid {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.header.rows {
            0 => write!(out, "no header"),
            _ => write!(out, "header on line {}", self.skip_lines + 1),
        }
    }
}
