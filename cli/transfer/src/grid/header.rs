//! Tells the header from data. Each function takes a sample that starts below any title rows.

use std::collections::BTreeSet;

use anyhow::{bail, ensure};

use super::sample::{
    column, is_error, is_evident_header, is_label, is_typed, labelled_columns, names_columns,
    values,
};
use crate::date::DateTime;
use crate::names::Known;
use crate::number::Number;
use crate::record::Record;

/// Units that are evident without brackets.
const UNITS: [&str; 40] = [
    "-", "%", "$", "€", "£", "¥", "usd", "eur", "gbp", "chf", "kg", "mg", "lb", "lbs", "km", "cm",
    "mm", "ft", "ml", "ms", "sec", "min", "hours", "days", "years", "pcs", "°c", "°f", "kw", "kwh",
    "hz", "pa", "hpa", "bar", "m/s", "km/h", "mph", "m²", "m³", "ppm",
];

/// The rows that precede the data.
#[derive(Clone, Copy, Default)]
pub(super) struct Header {
    /// The rows whose values make up the column names.
    pub rows: usize,
    /// A row of units follows them.
    pub has_units: bool,
    /// The headings include numbers or dates, so they might be data.
    pub is_typed: bool,
    /// Only convention makes the row a header, so it might be data.
    pub is_assumed: bool,
}

impl Header {
    pub(super) fn of_rows(rows: usize) -> Header {
        Header { rows, ..Header::default() }
    }
}

/// What the numbers or dates in a first row are.
#[derive(PartialEq)]
enum Verdict {
    Header,
    Data,
    Unclear,
}

/// Decides which rows have column names.
pub(super) fn detect(rows: &[Record], known: &Known) -> anyhow::Result<Header> {
    let first = &rows[0];
    let body = &rows[1..];
    let has_units = starts_with_subheader(body) && body[0].values().all(is_unit);
    let one_row = Header { has_units, ..Header::of_rows(1) };
    if names_columns(first, known) {
        return Ok(one_row);
    }
    if let Some(rows) = levels(rows) {
        return Ok(Header::of_rows(rows));
    }
    if first.values().any(is_typed) {
        match typed_first_row(rows, known) {
            Verdict::Header => return Ok(Header { is_typed: true, ..one_row }),
            // Nothing tells the header that pandas writes for unnamed columns from such data.
            Verdict::Data if start_of_run(first.fields().map(|it| it.text)) == Some(0) => {}
            Verdict::Data => return Ok(Header::default()),
            Verdict::Unclear => {}
        }
    } else {
        ensure!(
            has_units || !starts_with_subheader(body) || has_spoiled_number(body),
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
        let is_evident = is_evident_header(rows) || has_row_numbers(rows);
        if is_evident || is_plausible {
            return Ok(Header { is_assumed: !is_evident, ..one_row });
        }
    }
    bail!("line {} may be a header or data. Pass --header-rows 1 or --header-rows 0", first.line)
}

fn is_unit(text: &str) -> bool {
    text.starts_with('[') && text.ends_with(']') && text.contains(char::is_alphabetic)
        || text.starts_with('(') && text.ends_with(')') && text.contains(char::is_alphabetic)
        || UNITS.contains(&text.to_lowercase().as_str())
}

/// Returns whether the first row has only text, some of it above nothing but numbers or dates.
fn starts_with_subheader(rows: &[Record]) -> bool {
    let [first, below @ ..] = rows else { return false };
    let heads_typed_column = |at| {
        let text = first.field(at).text.trim();
        (is_label(text) || text == "-" && first.field(0).text.is_empty())
            && values(below, at).count() > 1
            && values(below, at).all(is_typed)
    };
    first.width() > 1 && !first.values().any(is_typed) && (0..first.width()).any(heads_typed_column)
}

/// Returns whether a full row has a spreadsheet's error, or digits in its text, where the rows below
/// have numbers. It is then data rather than a second header.
fn has_spoiled_number(rows: &[Record]) -> bool {
    let is_spoiled = |at: usize| {
        let text = rows[0].field(at).text.trim();
        is_error(text) || text.chars().filter(|c| c.is_numeric()).count() > 1
    };
    let mut typed = (0..rows[0].width()).filter(|at| values(&rows[1..], *at).all(is_typed));
    rows[0].values().count() == rows[0].width() && typed.all(is_spoiled)
}

/// Returns whether the first column has no heading and numbers the rows from 0, as pandas does.
fn has_row_numbers(rows: &[Record]) -> bool {
    rows.len() > 1
        && rows[0].field(0).text.is_empty()
        && column(&rows[1..], 0).zip(0_u32..).all(|(text, number)| text.parse() == Ok(number))
}

/// Counts the header rows that pandas writes for columns with several levels of names: one row for
/// each level, and then one that names only the index.
fn levels(rows: &[Record]) -> Option<usize> {
    let distinct: BTreeSet<_> = rows[0].values().collect();
    let has_groups = rows[0].field(0).text.is_empty() && distinct.len() < rows[0].values().count();
    let names_index = |row: &Record| row.used_width() == 1 && is_label(row.field(0).text.trim());
    (has_groups && names_index(rows.get(2)?) && rows[1].used_width() == rows[0].used_width())
        .then_some(3)
}

/// Returns the first of some integers that count up by one.
fn start_of_run<'t>(mut texts: impl Iterator<Item = &'t str>) -> Option<u32> {
    let start: u32 = texts.next()?.parse().ok()?;
    let mut expected = u64::from(start) + 1..;
    texts.all(|text| text.parse().ok() == expected.next()).then_some(start)
}

/// Returns whether a first row of `0,1,…` also fits the data below it. Otherwise it is the header
/// that pandas writes for unnamed columns.
fn numbering_fits_data(rows: &[Record]) -> bool {
    let keys: Option<Vec<i128>> =
        column(rows, 0).map(|text| text.parse::<i64>().ok().map(i128::from)).collect();
    let Some(keys) = keys else { return false };
    let has_equal_steps = |keys: &[i128]| {
        keys[0] != keys[1] && keys.windows(2).all(|pair| pair[1] - pair[0] == keys[1] - keys[0])
    };
    if keys.len() > 3 && has_equal_steps(&keys[1..]) {
        // The first row is data only if it begins the series.
        return has_equal_steps(&keys);
    }
    let counts_rows = has_equal_steps(&keys) && (keys.len() > 2 || keys[1] == 1);
    // As in the edges of a graph, or a table of flags.
    let starts_group = keys[1] == 0 && keys.is_sorted();
    let recurs = rows[1..].iter().any(|row| row.values().eq(rows[0].values()));
    counts_rows || starts_group || recurs
}

/// Returns whether text of the first row recurs below it, as values do and headings do not.
fn has_recurring_label(rows: &[Record]) -> bool {
    let first = &rows[0];
    // Files that were joined repeat their whole header.
    let others = || rows.iter().filter(|row| !row.values().eq(first.values()));
    (0..first.width()).any(|at| {
        let text = first.field(at).text.trim();
        is_label(text) && others().any(|row| row.field(at).text.trim() == text)
    })
}

/// Decides on a first row with numbers or dates, which can be the headings of a pivot table or the
/// numbers of unnamed columns.
fn typed_first_row(rows: &[Record], known: &Known) -> Verdict {
    let first = &rows[0];
    let body = &rows[1..];
    let heading = |at: &usize| first.field(*at).text.trim();
    let typed: Vec<_> = (0..first.width()).filter(|at| is_typed(heading(at))).collect();
    let is_labelled = labelled_columns(rows) > 0;
    let is_below = |test: &dyn Fn(&str) -> bool| {
        typed.iter().all(|at| values(body, *at).count() > 0 && values(body, *at).all(test))
    };
    let is_period = |text: &str| {
        matches!(text.parse(), Ok(1900..=2100_u32)) || DateTime::parse_any(text).is_some()
    };
    let has_fraction =
        |text: &str| Number::parse_any(text).is_some_and(|it| !it.fraction.is_empty());
    let numbers: Option<Vec<u32>> = typed.iter().map(|at| heading(at).parse().ok()).collect();
    let ascends = numbers.is_some_and(|numbers| numbers.is_sorted_by(|a, b| a < b));
    let run = start_of_run(typed.iter().map(heading)).filter(|_| {
        let is_run =
            |row: &Record| start_of_run(typed.iter().map(|at| row.field(*at).text)).is_some();
        typed.len() > 1 && !body.iter().any(is_run)
    });
    // Labels name the index, so they come before the numbers.
    let ends_with_typed = typed.len() + typed[0] == first.used_width();
    let starts_blank = heading(&0).is_empty() && column(body, 0).all(|text| !text.is_empty());
    let is_other_label = |at: usize| {
        let lengths: BTreeSet<_> = values(body, at).map(str::len).collect();
        body.len() > 1 && lengths.len() == 1 && !lengths.contains(&heading(&at).len())
    };
    let numbers_columns =
        first.width() > 1 && start_of_run(first.fields().map(|it| it.text)) == Some(0);
    let verdict = if body.is_empty() {
        Verdict::Data
    } else if has_row_numbers(rows) {
        Verdict::Header
    } else if typed.iter().all(|at| is_period(heading(at))) {
        let is_far = |text: &str| {
            !is_period(text) && !matches!(text.parse(), Ok(1000..=3000_u32)) && is_typed(text)
        };
        let differs = |at: &usize| values(body, *at).any(|text| !is_period(text));
        match typed.iter().all(differs) {
            true if is_below(&is_far) || run.is_some() => Verdict::Header,
            true => Verdict::Unclear,
            false => Verdict::Data,
        }
    } else if !ascends || !ends_with_typed {
        Verdict::Data
    } else if let Some(start) = run {
        // In data, the first column often counts the rows.
        let counts_rows = typed[0] == 0 && start_of_run(column(&rows[..2], 0)).is_some();
        let is_evident = is_labelled
            || starts_blank
            || is_below(&has_fraction)
            || (0..typed[0]).any(is_other_label)
            || typed.len() > 3;
        match counts_rows {
            true if start > 0 => Verdict::Data,
            false if is_evident && (typed[0] > 0 || start == 0) => Verdict::Header,
            false if typed[0] == 0 && start == 0 && typed.len() > 2 => Verdict::Header,
            _ if start <= 1 => Verdict::Unclear,
            _ => Verdict::Data,
        }
    } else if body.len() > 1 && is_below(&has_fraction) && (typed.len() > 1 || heading(&0) == "0") {
        Verdict::Header
    } else if starts_blank && body.len() > 1 || numbers_columns {
        Verdict::Unclear
    } else {
        Verdict::Data
    };
    let heads_text = |at: usize| values(body, at).count() > 1 && values(body, at).all(is_label);
    let numbers_text = known.is_empty()
        && start_of_run(first.fields().map(|it| it.text)) == Some(0)
        && (0..first.width()).any(heads_text);
    let verdict = match verdict {
        _ if numbers_text => Verdict::Header,
        Verdict::Unclear if numbers_columns && !numbering_fits_data(rows) => Verdict::Header,
        verdict => verdict,
    };
    match verdict {
        Verdict::Data if is_labelled && !has_recurring_label(rows) => Verdict::Unclear,
        verdict if known.is_empty() || verdict == Verdict::Data => verdict,
        // Numbers name no column of the table, so only the user can map them.
        _ => Verdict::Unclear,
    }
}
