//! Decides whether rows that are arrays form a table, as spreadsheets' and statistics' APIs send it.

use anyhow::{bail, ensure};

use super::reader::Reader;
use super::value;
use crate::grid::sample::{is_evident_header, names_columns};
use crate::grid::{SAMPLE_BYTES, SAMPLE_ROWS};
use crate::names::Known;
use crate::options::Import;
use crate::record::{MAX_FIELDS, Record};

/// The columns of rows whose elements are fields.
pub(super) struct Table {
    pub has_header: bool,
    /// Empty texts if there is no header.
    pub headings: Vec<String>,
}

/// Returns `None` if each array is one value. `takes_values` says that the existing table has a
/// column for such values.
pub(super) fn detect(
    mut reader: Reader<'_>,
    options: &Import,
    known: &Known,
    takes_values: bool,
) -> anyhow::Result<Option<Table>> {
    let mut rows = Vec::new();
    let mut is_first_text = true;
    while rows.len() < SAMPLE_ROWS
        && (rows.is_empty() || reader.text.bytes_read() < SAMPLE_BYTES)
        && let Some(line) = reader.read()?
    {
        let mut row = Record::default();
        row.reset(line);
        let parsed = value::elements(&reader.value, |text| {
            ensure!(row.width() < MAX_FIELDS, "a row has more than {MAX_FIELDS} elements");
            is_first_text &= !rows.is_empty() || text.starts_with('"');
            row.push(&value::string(text).unwrap_or(text.into()), true);
            Ok(())
        });
        match parsed {
            Ok(()) => rows.push(row),
            // The pass over the rows reports a syntax error with its place.
            Err(_) if options.header_rows.is_none() => return Ok(None),
            Err(error) => return Err(error.context(format!("line {line}"))),
        }
    }
    let Some(first) = rows.first() else { return Ok(None) };
    let has_columns = first.width() > 1;
    let may_be_header = is_first_text && has_columns;
    let has_header = match options.header_rows {
        Some(count) => {
            ensure!(count <= 1, "--header-rows must be 0 or 1 for JSON");
            count == 1
        }
        None if is_first_text && names_columns(first, known) => true,
        None if takes_values => return Ok(None),
        None if may_be_header && is_evident_header(&rows) => true,
        None if may_be_header && rows.iter().all(|row| row.width() == first.width()) => bail!(
            "the array on line {} may be a header or data. Pass --format json with \
            --header-rows 1 or --header-rows 0, or --json-column NAME to load each array whole",
            first.line
        ),
        None if known.names().len() > 1 => false,
        None => return Ok(None),
    };
    let headings = match has_header {
        true => first.fields().map(|field| field.text.to_owned()).collect(),
        false => vec![String::new(); rows.iter().map(Record::width).max().unwrap_or(0)],
    };
    Ok(Some(Table { has_header, headings }))
}
