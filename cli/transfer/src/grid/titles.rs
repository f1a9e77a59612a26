//! Finds the title rows above a table. Each function takes a sample without blank rows.

use anyhow::bail;

use super::sample::{column, is_evident_header, is_label, is_typed, names_columns, values};
use crate::names::Known;
use crate::record::Record;

/// The header is sought among this many rows.
const MAX_TITLES: usize = 50;
/// Words that begin the keys of a report's details.
const DETAIL_KEYS: [&str; 12] = [
    "report",
    "export",
    "generated",
    "created",
    "printed",
    "account",
    "period",
    "from",
    "source",
    "title",
    "author",
    "filter",
];

/// Returns whether a row is a comment, or starts with a key such as `Date:`.
fn is_marked(row: &Record) -> bool {
    let key = row.field(0).text.trim();
    key.ends_with(':') || key.starts_with("# ")
}

/// Returns whether a row may be a key and a value about the report.
fn is_detail(row: &Record) -> bool {
    let key = row.field(0).text.trim().to_lowercase();
    is_marked(row) || DETAIL_KEYS.iter().any(|word| key.starts_with(word))
}

/// Returns whether rows above a table of `width` columns include a header and rows of their own.
fn has_table(rows: &[Record], width: usize) -> bool {
    (0..rows.len()).any(|at| {
        let header = &rows[at];
        let columns = rows[at].used_width();
        let is_row =
            |below: &usize| !follows_gap(rows, *below) && rows[*below].used_width() == columns;
        let body = &rows[at + 1..=at + (at + 1..rows.len()).take_while(is_row).count()];
        let has_typed_column = |at| body.len() > 1 && column(body, at).all(is_typed);
        let is_header = header.values().count() == columns && header.values().all(is_label);
        is_header
            && !body.is_empty()
            && !is_marked(header)
            && match columns {
                // A title may have several lines, and details have a key and a value.
                1 => has_typed_column(0),
                2 => match (is_detail(header), body.iter().any(is_detail)) {
                    (true, true) => false,
                    (false, false) if width == 2 => true,
                    _ => column(body, 0).all(is_typed) || has_typed_column(1),
                },
                _ => true,
            }
    })
}

fn is_code(text: &str) -> bool {
    text.contains(|c: char| c.is_ascii_digit()) && is_label(text)
}

/// Returns whether the first row has a word above a column of codes such as `B1`.
fn heads_codes(rows: &[Record]) -> bool {
    let heads = |at| {
        let heading = rows[0].field(at).text.trim();
        is_label(heading) && !is_code(heading) && column(&rows[1..], at).all(is_code)
    };
    rows.len() > 2 && (0..rows[0].width()).any(heads)
}

/// Returns whether a row has codes such as `B1` where the rows above it have them too.
fn continues(rows: &[Record], at: usize) -> bool {
    let above = &rows[1..at];
    let row = &rows[at];
    let has_codes = |at| is_code(row.field(at).text.trim()) && column(above, at).all(is_code);
    !above.is_empty() && (0..row.width()).any(has_codes)
}

/// Returns whether the first row names groups of columns, and the second row the columns.
fn starts_with_groups(rows: &[Record], width: usize, known: &Known) -> bool {
    let [groups, header, _, ..] = rows else { return false };
    // If each column has a group, the first row could be the header and the second one data.
    let has_spans = groups.values().count() < width;
    !groups.field(0).text.trim().is_empty()
        && groups.values().all(is_label)
        && header.values().count() == width
        && (names_columns(header, known)
            || is_evident_header(&rows[1..]) && (has_spans || stands_out(&rows[1..], width)))
}

/// Returns whether the first row differs in every column from all values below it: a label above
/// numbers or dates, or above text that is otherwise written in one way.
fn stands_out(rows: &[Record], width: usize) -> bool {
    let shape = |text: &str| {
        let has_digit = text.contains(|c: char| c.is_ascii_digit());
        (text.starts_with(char::is_uppercase), text.contains(char::is_lowercase), has_digit)
    };
    let differs = |at: usize| {
        let heading = rows[0].field(at).text.trim();
        let below = || values(&rows[1..], at);
        let first = below().next().map(shape);
        let has_other_shape =
            first != Some(shape(heading)) && below().all(|text| Some(shape(text)) == first);
        is_label(heading) && below().count() > 1 && (below().all(is_typed) || has_other_shape)
    };
    width > 1 && (0..width).all(differs)
}

/// Returns whether an empty line precedes a row other than the first.
fn follows_gap(rows: &[Record], at: usize) -> bool {
    let breaks: usize = rows[at - 1].fields().map(|field| field.text.matches('\n').count()).sum();
    rows[at].line > rows[at - 1].line + breaks as u64 + 1
}

/// Counts the rows above the header. They are skipped only if a header evidently follows, and
/// never if they look like a table.
pub(super) fn count(
    rows: &[Record],
    known: &Known,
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
        let first = rows[0].line;
        let line = rows[at].line;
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
            && (names_columns(&rows[*at], known)
                || is_evident_header(&rows[*at..]) && !continues(rows, *at))
    };
    if let Some(at) = (titles + 1..rows.len().min(MAX_TITLES)).find(is_later_header) {
        let is_preamble = rows[..at].iter().all(|row| row.values().take(1).all(is_label))
            && column(&rows[at + 1..], 0).all(is_typed)
            && !has_table(&rows[..at], width);
        return if is_preamble { Ok(at) } else { Err(unclear(at)) };
    }
    if titles == 0 {
        return Ok(usize::from(header_rows.is_none() && starts_with_groups(rows, width, known)));
    }
    let (above, table) = rows.split_at(titles);
    let has_only_labels = !table[0].values().any(is_typed);
    let are_comments = above.iter().all(|row| row.field(0).text.starts_with("# "));
    let is_padded = above.iter().all(|row| row.width() >= width);
    if names_columns(&table[0], known)
        || is_evident_header(table)
        || has_only_labels && (follows_gap(rows, titles) || are_comments || heads_codes(table))
    {
        if has_table(above, width) { Err(unclear(titles)) } else { Ok(titles) }
    } else if is_padded && rows[0].values().any(is_typed)
        || rows[0].used_width() > 1 && (is_evident_header(above) || names_columns(&rows[0], known))
    {
        // The first data rows end with NULLs, or later ones have surplus fields.
        Ok(0)
    } else if titles == 1 && !is_padded && rows[0].width() > 1 {
        let line = table[0].line;
        let found = table[0].width();
        let expected = rows[0].width();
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
