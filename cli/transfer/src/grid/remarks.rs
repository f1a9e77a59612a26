//! Recognises the lines that reports put between or below their rows: sources, notes and headings.

use super::Grid;
use super::sample::{is_label, is_placeholder};
use crate::number::Number;
use crate::record::Record;

/// Words that begin a remark, before a colon.
const KEYS: [&str; 12] = [
    "source",
    "sources",
    "data source",
    "note",
    "notes",
    "footnote",
    "footnotes",
    "generated",
    "exported",
    "quelle",
    "fuente",
    "fonte",
];
const SIGNS: [&str; 4] = ["*", "©", "†", "# "];

/// Returns whether a row is only a text such as `Source: survey`, in one field or two.
pub(super) fn is_marked(row: &Record) -> bool {
    let mut values = row.values();
    let (Some(first), second, None) = (values.next(), values.next(), values.next()) else {
        return false;
    };
    let has_key = first.split_once(':').is_some_and(|(key, rest)| {
        (second.is_none() || rest.is_empty())
            && KEYS.iter().any(|known| key.trim_end().eq_ignore_ascii_case(known))
    });
    let has_sign = |sign: &&str| first.len() > sign.len() && first.starts_with(sign);
    has_key || second.is_none() && SIGNS.iter().any(has_sign)
}

/// Returns whether a row has only one text, although the table has several columns.
pub(super) fn is_lone_text(row: &Record, grid: &Grid) -> bool {
    let mut values = row.values();
    grid.min_width > 1 && values.next().is_some_and(is_label) && values.next().is_none()
}

/// Returns whether a row has something else where the table's first row has a number.
pub(super) fn lacks_number(row: &Record, grid: &Grid) -> bool {
    grid.number_columns.iter().any(|at| {
        let text = row.field(*at).text.trim();
        !is_placeholder(text) && Number::parse_any(text).is_none()
    })
}
