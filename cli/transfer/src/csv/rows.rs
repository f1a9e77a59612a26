//! The data rows of a CSV file: everything but the header, empty rows and the footer.

use std::path::Path;

use anyhow::ensure;

use super::layout::{Layout, is_fence};
use super::quotes::StrayQuotes;
use super::reader::Reader;
use crate::grid::body::Body;
use crate::options::Import;
use crate::record::{NULL_MARKER, Record, Rows, Tally};

pub(crate) struct CsvRows<'a> {
    reader: Reader,
    layout: &'a Layout,
    options: &'a Import,
    body: Body<'a>,
    file_bytes: u64,
    fences: Tally,
    quotes: StrayQuotes,
}

impl<'a> CsvRows<'a> {
    pub(crate) fn open(
        path: &Path,
        layout: &'a Layout,
        options: &'a Import,
    ) -> anyhow::Result<Self> {
        let mut reader = Reader::open(path, layout.dialect)?;
        let body = Body::start(&layout.grid, options, |record| reader.read(record))?;
        let file_bytes = path.metadata()?.len();
        let quotes = StrayQuotes::default();
        Ok(CsvRows { reader, layout, options, body, file_bytes, fences: Tally::default(), quotes })
    }
}

impl Rows for CsvRows<'_> {
    fn read(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        let CsvRows { reader, layout, options, body, fences, quotes, .. } = self;
        // An escape marks a value as quoted too, and can protect a line break.
        let doubts_quotes = options.quotes.is_none() && !layout.dialect.has_escapes;
        let read = |record: &mut Record| {
            while reader.read(record)? {
                if layout.is_fenced && is_fence(record) {
                    fences.add(record.line);
                    continue;
                }
                if doubts_quotes {
                    quotes.add(record, reader.line() > record.line + 1, layout)?;
                }
                return Ok(true);
            }
            Ok(false)
        };
        if !body.next(record, read)? {
            return Ok(false);
        }
        let line = record.line;
        let found = record.width();
        let expected = self.layout.grid.headings.len();
        ensure!(
            found >= self.layout.grid.min_width || record.is_blank(),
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
        (self.reader.text.bytes_read(), self.file_bytes)
    }

    fn notes(&self) -> Vec<String> {
        let own = Tally::describe(&[
            (self.fences, "skipped", "line", "with a code fence"),
            (self.reader.padded, "skipped", "run", "of NUL characters at the end of a value"),
        ]);
        [self.body.notes(), own, self.quotes.notes()].concat()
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
