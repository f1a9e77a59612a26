//! The data rows of a CSV file: everything but the header, empty rows and the footer.

use std::collections::VecDeque;
use std::path::Path;

use anyhow::ensure;

use super::layout::{Layout, is_fence};
use super::quotes::StrayQuotes;
use super::reader::Reader;
use crate::transfer::number::{DecimalMark, Number};
use crate::transfer::options::Import;
use crate::transfer::record::{NULL_MARKER, Record, Rows, Tally};

const TOTAL_LABELS: [&str; 7] =
    ["total", "totals", "grand total", "sum", "summe", "gesamt", "totale"];

pub(in crate::transfer) struct CsvRows<'a> {
    reader: Reader,
    layout: &'a Layout,
    options: &'a Import,
    /// Rows that are held back because they may be the footer.
    ahead: VecDeque<Record>,
    file_bytes: u64,
    empty: Tally,
    fences: Tally,
    quotes: StrayQuotes,
    /// The line of the row of units.
    units_line: Option<u64>,
}

impl<'a> CsvRows<'a> {
    pub(in crate::transfer) fn open(
        path: &Path,
        layout: &'a Layout,
        options: &'a Import,
    ) -> anyhow::Result<Self> {
        let (mut reader, mut record) = (Reader::open(path, layout.dialect)?, Record::default());
        let mut empty = Tally::default();
        for _ in 0..layout.header.rows + usize::from(layout.header.has_units) {
            while reader.read(&mut record)? && record.is_blank() {
                empty.add(record.line);
            }
        }
        let units_line = layout.header.has_units.then_some(record.line);
        let (ahead, fences) = (VecDeque::new(), Tally::default());
        let (file_bytes, quotes) = (path.metadata()?.len(), StrayQuotes::default());
        Ok(CsvRows {
            reader,
            layout,
            options,
            ahead,
            file_bytes,
            empty,
            fences,
            quotes,
            units_line,
        })
    }
}

impl Rows for CsvRows<'_> {
    fn read(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        while self.ahead.len() <= usize::from(self.options.footer_rows.unwrap_or(0)) {
            if !self.reader.read(record)? {
                return Ok(false);
            }
            if self.layout.is_fenced && is_fence(record) {
                self.fences.add(record.line);
            } else if record.is_blank() && !self.options.keep_empty_rows {
                self.empty.add(record.line);
            } else if self.layout.total_line != Some(record.line) {
                if self.options.quotes.is_none() {
                    self.quotes.add(record, self.reader.line() > record.line + 1, self.layout);
                }
                self.ahead.push_back(std::mem::take(record));
            }
        }
        *record = self.ahead.pop_front().expect("the loop has read a row");
        let (line, found, expected) = (record.line, record.width(), self.layout.headings.len());
        ensure!(
            found >= self.layout.min_width || record.is_blank(),
            "line {line} has {found} of {expected} fields. \
            Complete it, or pass --footer-rows to leave out notes below the table{}",
            other_cause(record)
        );
        ensure!(
            record.used_width() <= expected,
            "line {line} has {found} fields instead of {expected}. \
            Quote values that contain the separator, or pass the right --separator{}",
            other_cause(record)
        );
        if self.layout.marks_nulls && !record.is_blank() {
            record.mark_nulls(NULL_MARKER);
        } else if record.field(0).text == NULL_MARKER
            && record.used_width() == 1
            && record.fields().all(|field| !field.is_quoted)
        {
            record.reset(line);
        }
        Ok(true)
    }

    fn progress(&self) -> (u64, u64) {
        (self.reader.bytes_read, self.file_bytes)
    }

    fn notes(&self) -> Vec<String> {
        let one = |line: Option<u64>| Tally {
            count: line.iter().count() as u64,
            first_line: line.unwrap_or(0),
        };
        let above = Tally { count: self.layout.dialect.skip_lines, first_line: 1 };
        let first_line = self.ahead.front().map_or(0, |row| row.line);
        let footer = Tally { count: self.ahead.len() as u64, first_line };
        let typed_header = self.layout.header.is_typed.then_some(above.count + 1);
        let assumed_header = self.layout.header.is_assumed.then_some(above.count + 1);
        let reasons = [
            (above, "line", "above the table; --skip-lines sets their number"),
            (
                one(typed_header),
                "row",
                "of numbers or dates as headings; --header-rows 0 imports it",
            ),
            (
                one(assumed_header),
                "row",
                "of text as headings, although it may be data; --header-rows 0 imports it",
            ),
            (one(self.units_line), "row", "of units; --header-rows 1 imports it"),
            (self.empty, "row", "without values; --keep-empty-rows imports them as NULLs"),
            (one(self.layout.total_line), "row", "of totals; --footer-rows 0 imports it"),
            (footer, "row", "at the end, as --footer-rows asks"),
            (self.fences, "line", "with a code fence"),
            (self.reader.padded, "run", "of NUL characters at the end of a value"),
        ];
        let describe = |(tally, noun, reason): (Tally, &str, &str)| {
            format!("skipped {} {reason}", tally.of(noun))
        };
        let skipped = reasons.into_iter().filter(|(tally, ..)| tally.count > 0).map(describe);
        skipped.chain(self.quotes.notes()).collect()
    }
}

/// Names a convention that may explain why a row has the wrong number of fields.
fn other_cause(row: &Record) -> &'static str {
    if row.fields().any(|field| field.text.ends_with('\\')) {
        ". If backslashes escape separators and line breaks, pass --escapes backslash"
    } else if row.fields().any(|field| field.text.contains(['\n', '\r', '\t'])) {
        ". If the file has no quoting, pass --quotes none"
    } else {
        ""
    }
}

/// Returns whether a value is the label of a spreadsheet's row of totals.
pub(in crate::transfer) fn is_total_label(text: &str) -> bool {
    TOTAL_LABELS.iter().any(|label| text.trim_end_matches(':').eq_ignore_ascii_case(label))
}

/// Returns whether a number in `last` is the sum of its column, with either decimal mark.
pub(in crate::transfer) fn is_total(last: &Record, rows: &mut dyn Rows) -> anyhow::Result<bool> {
    let value = |row: &Record, at, mark| {
        Number::parse(row.field(at).text.trim(), mark)?.to_sql().parse::<f64>().ok()
    };
    let mut remainders: Vec<_> = (0..last.width())
        .flat_map(|at| [(at, DecimalMark::Point), (at, DecimalMark::Comma)])
        .filter_map(|(at, mark)| Some((at, mark, value(last, at, mark).filter(|sum| *sum != 0.0)?)))
        .collect();
    let mut row = Record::default();
    while rows.read(&mut row)? && row.line < last.line {
        for (at, mark, remainder) in &mut remainders {
            *remainder -= value(&row, *at, *mark).unwrap_or(0.0);
        }
    }
    // Allow for a total that is rounded to cents.
    Ok(remainders.iter().any(|(_, _, remainder)| remainder.abs() < 0.01))
}
