//! The data rows of a CSV file: everything but the header, empty rows and the footer.

use std::collections::VecDeque;
use std::path::Path;

use anyhow::ensure;

use super::NULL_ROW;
use super::layout::Layout;
use super::reader::Reader;
use crate::transfer::number::{DecimalMark, Number};
use crate::transfer::options::Import;
use crate::transfer::record::{Record, Rows};

const TOTAL_LABELS: [&str; 7] =
    ["total", "totals", "grand total", "sum", "summe", "gesamt", "totale"];

pub(in crate::transfer) struct CsvRows<'a> {
    reader: Reader,
    layout: &'a Layout,
    options: &'a Import,
    /// Rows that are held back because they may be the footer.
    ahead: VecDeque<Record>,
    file_bytes: u64,
}

impl<'a> CsvRows<'a> {
    pub(in crate::transfer) fn open(
        path: &Path,
        layout: &'a Layout,
        options: &'a Import,
    ) -> anyhow::Result<Self> {
        let (mut reader, mut record) = (Reader::open(path, layout.dialect)?, Record::default());
        for _ in 0..layout.header_rows {
            while reader.read(&mut record)? && record.is_blank() {}
        }
        let file_bytes = path.metadata()?.len();
        Ok(CsvRows { reader, layout, options, ahead: VecDeque::new(), file_bytes })
    }
}

impl Rows for CsvRows<'_> {
    fn read(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        while self.ahead.len() <= usize::from(self.options.footer_rows.unwrap_or(0)) {
            if !self.reader.read(record)? {
                return Ok(false);
            }
            if self.options.keep_empty_rows || !record.is_blank() {
                self.ahead.push_back(std::mem::take(record));
            }
        }
        *record = self.ahead.pop_front().expect("the loop has read a row");
        let (line, found, expected) = (record.line, record.width(), self.layout.headings.len());
        ensure!(
            found >= self.layout.min_width || record.is_blank(),
            "line {line} has {found} of {expected} fields. \
            Complete it, or pass --footer-rows to leave out notes below the table"
        );
        ensure!(
            record.used_width() <= expected,
            "line {line} has {found} fields instead of {expected}. \
            Quote values that contain the separator, or pass the right --separator"
        );
        if record.field(0).text == NULL_ROW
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
}

/// Returns whether a row is labelled like a spreadsheet's row of totals.
pub(in crate::transfer) fn has_total_label(row: &Record) -> bool {
    let is_label = |text: &str| {
        TOTAL_LABELS.iter().any(|label| text.trim_end_matches(':').eq_ignore_ascii_case(label))
    };
    row.values().any(is_label)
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
