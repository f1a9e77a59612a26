//! Classifies the values in a file's first rows. Each function takes a sample without blank rows.

use crate::date::DateTime;
use crate::names::Known;
use crate::number::{self, Number};
use crate::profile;
use crate::record::Record;

/// Values that say nothing about a column's type.
const PLACEHOLDERS: [&str; 11] =
    ["", "-", "?", ".", "na", "n/a", "n.a.", "#n/a", "null", "none", "\\N"];

pub(crate) fn is_placeholder(text: &str) -> bool {
    PLACEHOLDERS.iter().any(|placeholder| text.eq_ignore_ascii_case(placeholder))
}

/// Returns whether a value is a spreadsheet's error, such as `#DIV/0!`.
pub(super) fn is_error(text: &str) -> bool {
    text == "#N/A" || text.starts_with('#') && text.ends_with(['!', '?'])
}

pub(super) fn is_typed(text: &str) -> bool {
    Number::parse_any(text).is_some()
        || DateTime::parse_any(text).is_some()
        || profile::is_boolean(text)
}

pub(super) fn is_label(text: &str) -> bool {
    !is_typed(text) && !number::is_special(text) && !is_placeholder(text)
}

pub(super) fn column(rows: &[Record], index: usize) -> impl Iterator<Item = &str> {
    rows.iter().map(move |row| row.field(index).text.trim())
}

/// Returns the values of a column that are not blank.
pub(super) fn values(rows: &[Record], index: usize) -> impl Iterator<Item = &str> {
    column(rows, index).filter(|text| !text.is_empty())
}

/// Counts the columns in which the first row has a label above mostly numbers or dates.
pub(super) fn labelled_columns(rows: &[Record]) -> usize {
    let is_labelled = |at: &usize| {
        let count =
            |test: fn(&str) -> bool| column(&rows[1..], *at).filter(|text| test(text)).count();
        let heading = rows[0].field(*at).text.trim();
        is_label(heading) && !is_error(heading) && count(is_typed) > 2 * count(is_label)
    };
    (0..rows[0].width()).filter(is_labelled).count()
}

pub(crate) fn is_evident_header(rows: &[Record]) -> bool {
    !rows[0].values().any(is_typed) && labelled_columns(rows) > 0
}

/// Returns whether most of a row's values name columns of the table.
pub(crate) fn names_columns(row: &Record, known: &Known) -> bool {
    let matches = row.values().filter(|text| known.find(text).is_some()).count();
    2 * matches > row.values().count()
}
