//! Tells title rows, the header and data apart. Each function takes a sample without blank rows.

use anyhow::{bail, ensure};

use crate::transfer::date::DateTime;
use crate::transfer::number::{self, Number};
use crate::transfer::record::Record;
use crate::transfer::{names, profile};

/// The header is sought among this many rows.
const MAX_TITLES: usize = 50;
/// Values that say nothing about a column's type.
const PLACEHOLDERS: [&str; 8] = ["", "-", "na", "n/a", "#n/a", "null", "none", "\\N"];

fn is_typed(text: &str) -> bool {
    Number::parse_any(text).is_some()
        || DateTime::parse_any(text).is_some()
        || profile::is_boolean(text)
}

fn is_label(text: &str) -> bool {
    !is_typed(text)
        && !number::is_special(text)
        && !PLACEHOLDERS.iter().any(|placeholder| text.eq_ignore_ascii_case(placeholder))
}

fn column(rows: &[Record], index: usize) -> impl Iterator<Item = &str> {
    rows.iter().map(move |row| row.field(index).text.trim())
}

/// Counts the columns in which the first row has a label above mostly numbers or dates.
fn labelled_columns(rows: &[Record]) -> usize {
    let is_labelled = |at: &usize| {
        let count =
            |test: fn(&str) -> bool| column(&rows[1..], *at).filter(|text| test(text)).count();
        is_label(rows[0].field(*at).text.trim()) && count(is_typed) > 2 * count(is_label)
    };
    (0..rows[0].width()).filter(is_labelled).count()
}

fn is_evident_header(rows: &[Record]) -> bool {
    !rows[0].values().any(is_typed) && labelled_columns(rows) > 0
}

/// Returns whether most of a row's values name columns of the table.
pub(super) fn names_columns(row: &Record, known: &[String]) -> bool {
    let matches = row.values().filter(|text| names::find(text, known).is_some()).count();
    2 * matches > row.values().count()
}

/// Returns whether an empty line precedes a row other than the first.
fn follows_gap(rows: &[Record], at: usize) -> bool {
    let breaks: usize = rows[at - 1].fields().map(|field| field.text.matches('\n').count()).sum();
    rows[at].line > rows[at - 1].line + breaks as u64 + 1
}

/// Counts the rows above the header. They are skipped only if a header evidently follows.
pub(super) fn count_titles(
    rows: &[Record],
    known: &[String],
    header_rows: Option<u8>,
) -> anyhow::Result<usize> {
    let mut widths: Vec<_> = rows[rows.len() / 2..].iter().map(Record::used_width).collect();
    widths.sort_unstable();
    let width = widths[widths.len() / 2];
    if header_rows == Some(0) || rows[0].used_width() >= width && names_columns(&rows[0], known) {
        return Ok(0);
    }
    // A title has one value, or a key and a value.
    let is_title = |row: &Record| {
        let values = row.values().count();
        values <= 2 && row.used_width() < width || row.width() < width
    };
    let unclear = |at: usize| {
        let (first, line) = (rows[0].line, rows[at].line);
        anyhow::anyhow!(
            "the table may start on line {first} or on line {line}. Pass --skip-lines 0 or \
            --skip-lines {}, or --separator none if the file has one column",
            line - 1
        )
    };
    let titles = rows.iter().take_while(|row| is_title(row)).count();
    // A preamble can be as wide as the table. Then only an empty line sets it off.
    let is_later_header = |at: &usize| {
        follows_gap(rows, *at)
            && rows[*at].used_width() >= width
            && (names_columns(&rows[*at], known) || is_evident_header(&rows[*at..]))
    };
    if let Some(at) = (titles + 1..rows.len().min(MAX_TITLES)).find(is_later_header) {
        let is_preamble = rows[..at].iter().all(|row| row.values().take(1).all(is_label))
            && column(&rows[at + 1..], 0).all(is_typed);
        return if is_preamble { Ok(at) } else { Err(unclear(at)) };
    }
    if titles == 0 {
        return Ok(0);
    }
    let (above, table) = rows.split_at(titles);
    let has_only_labels = !table[0].values().any(is_typed);
    let are_comments = above.iter().all(|row| row.field(0).text.starts_with("# "));
    let is_padded = above.iter().all(|row| row.width() >= width);
    if names_columns(&table[0], known)
        || is_evident_header(table)
        || has_only_labels && (follows_gap(rows, titles) || are_comments)
    {
        Ok(titles)
    } else if is_padded && rows[0].values().any(is_typed)
        || rows[0].used_width() > 1 && (is_evident_header(above) || names_columns(&rows[0], known))
    {
        // The first data rows end with NULLs, or later ones have surplus fields.
        Ok(0)
    } else if titles == 1 && !is_padded && rows[0].width() > 1 {
        let (line, found, expected) = (table[0].line, table[0].width(), rows[0].width());
        bail!(
            "line {line} has {found} fields, but line {} has {expected}. Quote values that \
            contain the separator, or pass --skip-lines {} to skip a title",
            rows[0].line,
            line - 1
        )
    } else {
        Err(unclear(titles))
    }
}

/// Decides whether the first row has column names.
pub(super) fn is_present(rows: &[Record], known: &[String]) -> anyhow::Result<bool> {
    let (first, body) = (&rows[0], &rows[1..]);
    if names_columns(first, known) {
        return Ok(true);
    }
    if first.values().any(is_typed) {
        if labelled_columns(rows) == 0 && !has_period_headings(rows) {
            return Ok(false);
        }
    } else {
        ensure!(
            !starts_with_subheader(body),
            "line {} may be a second header row, such as units. \
            Pass --header-rows 2, or --header-rows 1 if it is data",
            body[0].line
        );
        let recurs = |at| {
            let heading = first.field(at).text.trim();
            !heading.is_empty() && column(body, at).any(|text| text == heading)
        };
        // A file of only text has a header by convention, unless something speaks against it.
        let is_plausible = known.is_empty()
            && !(0..first.width()).any(recurs)
            && !first.values().any(|text| text.contains('@') || text.contains("://"));
        if is_evident_header(rows) || is_plausible {
            return Ok(true);
        }
    }
    bail!("line {} may be a header or data. Pass --header-rows 1 or --header-rows 0", first.line)
}

/// Returns whether the first row has only text, some of it above nothing but numbers or dates.
fn starts_with_subheader(rows: &[Record]) -> bool {
    let [first, below @ ..] = rows else { return false };
    let heads_typed_column = |at| {
        let text = first.field(at).text.trim();
        let values = || column(below, at).filter(|text| !text.is_empty());
        (is_label(text) || text == "-" && first.field(0).text.is_empty())
            && values().count() > 1
            && values().all(is_typed)
    };
    first.width() > 1 && !first.values().any(is_typed) && (0..first.width()).any(heads_typed_column)
}

/// Returns whether the first row's numbers are all years or dates, above values that are not.
fn has_period_headings(rows: &[Record]) -> bool {
    let is_period = |text: &str| {
        matches!(text.parse(), Ok(1900..=2100_u32)) || DateTime::parse_any(text).is_some()
    };
    let mut typed = rows[0].fields().enumerate().filter(|(_, field)| is_typed(field.text.trim()));
    typed.all(|(at, field)| {
        is_period(field.text.trim())
            && column(&rows[1..], at).any(|text| !text.is_empty() && !is_period(text))
    })
}
