//! Finds the table in a CSV file: its dialect, its headings and its first data row.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use anyhow::{bail, ensure};

use super::reader::{Dialect, Reader};
use super::{SEPARATORS, encoding, header};
use crate::transfer::number::{DecimalMark, Number};
use crate::transfer::options::{Import, NO_SEPARATOR, has_extension};
use crate::transfer::record::Record;

const SAMPLE_ROWS: usize = 300;
const SAMPLE_BYTES: u64 = 16 << 20;

/// The shape of a CSV file.
pub(in crate::transfer) struct Layout {
    /// Skips the lines above the table.
    pub(super) dialect: Dialect,
    pub(super) header_rows: usize,
    /// The fields that each row must have. Unnamed columns at the end are optional.
    pub(super) min_width: usize,
    /// One for each column, and empty for an unnamed one.
    pub headings: Vec<String>,
}

impl Layout {
    /// Detects what the options leave open. `known` has the column names of an existing table.
    pub(in crate::transfer) fn detect(
        path: &Path,
        options: &Import,
        known: &[String],
    ) -> anyhow::Result<Layout> {
        let mut dialect = Dialect {
            encoding: options.encoding.map_or_else(|| encoding::detect(path), Ok)?,
            separator: NO_SEPARATOR,
            is_spaced: false,
            skip_lines: options.skip_lines.unwrap_or(0),
        };
        let mut separator = options.separator;
        // Excel's way to name the separator.
        if let [b's', b'e', b'p', b'=', named] =
            Reader::open(path, dialect)?.read_line()?.as_bytes()
        {
            separator.get_or_insert(*named);
            dialect.skip_lines += 1;
        }
        dialect.separator = separator.map_or_else(|| detect_separator(path, dialect), Ok)?;
        let mut rows = Vec::new();
        sample(path, dialect, &mut rows)?;
        ensure!(!rows.is_empty(), "the file is empty: it has no header and no rows");
        let titles = match options.skip_lines {
            Some(_) => 0,
            None => header::count_titles(&rows, known, options.header_rows)?,
        };
        let rows = &rows[titles..];
        let header_rows = match options.header_rows {
            Some(count) => usize::from(count),
            None => usize::from(header::is_present(rows, known)?),
        };
        let first = &rows[0];
        if header_rows > 0 {
            dialect.skip_lines = first.line - 1;
        }
        dialect.is_spaced = is_spaced(rows);
        // Headings span all header rows, unless one of them names the table's columns.
        let header = &rows[..header_rows.min(rows.len())];
        let naming = header.iter().find(|row| header::names_columns(row, known));
        let header = naming.map_or(header, std::slice::from_ref);
        let heading = |at| {
            let parts = header.iter().map(|row| row.field(at).text);
            parts.collect::<Vec<_>>().join(" ")
        };
        let min_width = if header_rows == 0 { first.width() } else { first.used_width() };
        let headings = (0..first.width()).map(heading).collect();
        Ok(Layout { dialect, header_rows, min_width, headings })
    }

    pub(in crate::transfer) fn has_header(&self) -> bool {
        self.header_rows > 0
    }

    /// Returns the decimal mark that files with this separator normally have.
    pub(in crate::transfer) fn usual_mark(&self) -> Option<DecimalMark> {
        match self.dialect.separator {
            b',' | NO_SEPARATOR => Some(DecimalMark::Point),
            b';' => Some(DecimalMark::Comma),
            _ => None,
        }
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "CSV in {}, ", self.dialect.encoding.name())?;
        match self.dialect.separator {
            NO_SEPARATOR => write!(out, "one column, ")?,
            separator => write!(out, "separator {:?}, ", char::from(separator))?,
        }
        match self.header_rows {
            0 => write!(out, "no header"),
            _ => write!(out, "header on line {}", self.dialect.skip_lines + 1),
        }
    }
}

/// Reads the first rows that are not blank. After an error, `rows` has those before it.
fn sample(path: &Path, dialect: Dialect, rows: &mut Vec<Record>) -> anyhow::Result<()> {
    let (mut reader, mut record) = (Reader::open(path, dialect)?, Record::default());
    let end = reader.bytes_read + SAMPLE_BYTES;
    while rows.len() < SAMPLE_ROWS && reader.bytes_read < end && reader.read(&mut record)? {
        if !record.is_blank() {
            rows.push(record.clone());
        }
    }
    Ok(())
}

fn is_spaced(rows: &[Record]) -> bool {
    let later_fields = rows.iter().flat_map(|row| row.fields().skip(1));
    let mut plain =
        later_fields.filter(|field| !field.is_quoted && !field.text.is_empty()).peekable();
    plain.peek().is_some() && plain.all(|field| field.text.starts_with(' '))
}

/// Chooses the separator that splits the most rows into the same number of fields.
fn detect_separator(path: &Path, dialect: Dialect) -> anyhow::Result<u8> {
    let mut candidates = Vec::new();
    for separator in SEPARATORS {
        let (mut rows, mut counts) = (Vec::new(), BTreeMap::<usize, usize>::new());
        // A wrong separator misplaces quotes. The right one's error is reported later.
        let _ = sample(path, Dialect { separator, ..dialect }, &mut rows);
        for row in rows.iter().filter(|row| row.width() > 1) {
            *counts.entry(row.width()).or_default() += 1;
        }
        let Some(count) = counts.into_values().max() else { continue };
        if rows[0].width() > 1 || count > 1 && 4 * count >= rows.len() {
            candidates.push((count, separator, rows));
        }
    }
    // A separator that leaves commas only inside numbers explains those commas.
    let explains_commas = |rows: &[Record]| {
        let body = &rows[rows.len() / 2..];
        let mut with_comma = body.iter().flat_map(Record::values).filter(|text| text.contains(','));
        body.iter().all(|row| row.width() > 1)
            && with_comma.all(|text| Number::parse_any(text).is_some())
    };
    if let [(commas, b',', _), others @ ..] = &candidates[..]
        && others.iter().any(|(count, _, rows)| count >= commas && explains_commas(rows))
    {
        candidates.remove(0);
    }
    candidates.sort_by_key(|(count, separator, _)| (Reverse(*count), *separator));
    match &candidates[..] {
        [] => Ok(NO_SEPARATOR),
        [(_, b'\t', _), ..] if has_extension(path, "tsv") => Ok(b'\t'),
        [(best, one, rows), (next, other, _), ..] if best == next => bail!(
            "the separator is ambiguous: both {:?} and {:?} split the rows from line {} evenly. \
            Pass --separator",
            char::from(*one),
            char::from(*other),
            rows[0].line
        ),
        [(_, separator, _), ..] => Ok(*separator),
    }
}
