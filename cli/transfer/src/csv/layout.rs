//! Finds the table in a CSV file: its dialect, its headings and its first data row.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use anyhow::bail;
use cli_client::content::has_extension;

use super::reader::{Dialect, Reader, TooManyFields};
use super::{FENCE, SEPARATORS};
use crate::grid::{Grid, SAMPLE_BYTES, SAMPLE_ROWS};
use crate::input::Input;
use crate::names::Known;
use crate::number::{DecimalMark, Number};
use crate::options::{Escapes, Import, NO_SEPARATOR, Quotes};
use crate::record::Record;
use crate::text::Text;

/// The shape of a CSV file.
pub(crate) struct Layout {
    /// Skips the lines above the table.
    pub(super) dialect: Dialect,
    pub grid: Grid,
    /// The table is enclosed in a Markdown code fence.
    pub(super) is_fenced: bool,
    /// NULL is `\N`, and an empty field is the empty string.
    pub marks_nulls: bool,
}

impl Layout {
    /// Detects what the options leave open. `known` has the column names of an existing table.
    pub(crate) fn detect(input: &Input, options: &Import, known: &Known) -> anyhow::Result<Layout> {
        let path = &input.path;
        let marks_nulls = options.escapes == Some(Escapes::Backslash);
        let mut dialect = Dialect {
            encoding: Text::open(path, options.encoding)?.encoding(),
            separator: NO_SEPARATOR,
            is_spaced: false,
            has_quotes: options.quotes != Some(Quotes::None),
            has_escapes: marks_nulls,
            skip_lines: options.skip_lines.unwrap_or(0),
        };
        let mut separator = options.separator;
        let first_line = Reader::open(path, dialect)?.read_line()?.to_owned();
        let is_fenced = first_line
            .strip_prefix(FENCE)
            .is_some_and(|language| language.trim().chars().all(char::is_alphanumeric));
        dialect.skip_lines += u64::from(is_fenced);
        // Excel's way to name the separator.
        if let [b's', b'e', b'p', b'=', named] =
            Reader::open(path, dialect)?.read_line()?.as_bytes()
        {
            separator.get_or_insert(*named);
            dialect.skip_lines += 1;
        }
        dialect.separator = separator.map_or_else(|| detect_separator(input, dialect), Ok)?;
        let mut rows = Vec::new();
        sample(path, dialect, &mut rows)?;
        rows.pop_if(|last| is_fenced && is_fence(last));
        let grid = Grid::detect(&rows, dialect.skip_lines, options, known)?;
        dialect.skip_lines = grid.skip_lines;
        dialect.is_spaced = is_spaced(&rows[grid.titles..]);
        Ok(Layout { dialect, grid, is_fenced, marks_nulls })
    }

    /// Returns whether commas separate the fields.
    pub(crate) fn is_comma_separated(&self) -> bool {
        self.dialect.separator == b','
    }

    /// Returns whether the file has no separator.
    pub(crate) fn is_one_column(&self) -> bool {
        self.dialect.separator == NO_SEPARATOR
    }

    /// Returns the decimal mark that files with this separator normally have.
    pub(crate) fn usual_mark(&self) -> Option<DecimalMark> {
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
        write!(out, "{}", self.grid)
    }
}

/// Reads the first rows that are not blank. After an error, `rows` has those before it.
fn sample(path: &Path, dialect: Dialect, rows: &mut Vec<Record>) -> anyhow::Result<()> {
    let mut reader = Reader::open(path, dialect)?;
    let mut record = Record::default();
    let end = reader.text.bytes_read() + SAMPLE_BYTES;
    while rows.len() < SAMPLE_ROWS && reader.text.bytes_read() < end && reader.read(&mut record)? {
        if !record.is_blank() {
            rows.push(record.clone());
        }
    }
    Ok(())
}

pub(super) fn is_fence(row: &Record) -> bool {
    row.width() == 1 && !row.field(0).is_quoted && row.field(0).text.trim() == FENCE
}

fn is_spaced(rows: &[Record]) -> bool {
    let later_fields = rows.iter().flat_map(|row| row.fields().skip(1));
    let mut plain =
        later_fields.filter(|field| !field.is_quoted && !field.text.is_empty()).peekable();
    plain.peek().is_some() && plain.all(|field| field.text.starts_with(' '))
}

/// Chooses the separator that splits the most rows into the same number of fields.
fn detect_separator(input: &Input, dialect: Dialect) -> anyhow::Result<u8> {
    let mut candidates = Vec::new();
    let mut first_error = None;
    for separator in SEPARATORS {
        let (mut rows, mut counts) = (Vec::new(), BTreeMap::<usize, usize>::new());
        // A wrong separator misplaces quotes. The right one's error is reported later.
        if let Err(error) = sample(&input.path, Dialect { separator, ..dialect }, &mut rows) {
            let is_too_wide = error.is::<TooManyFields>();
            if is_too_wide && rows.is_empty() {
                return Err(error);
            } else if is_too_wide || rows.is_empty() {
                first_error.get_or_insert(error);
            }
        }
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
        // A row that is beyond the limits or malformed must not pass for one long value.
        [] => first_error.map_or(Ok(NO_SEPARATOR), Err),
        [(_, b'\t', _), ..] if has_extension(&input.name, "tsv") => Ok(b'\t'),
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
