//! Tells a table's data from its header, its empty rows, its remarks and its footer.

use std::collections::VecDeque;

use anyhow::ensure;

use super::{Grid, remarks};
use crate::number::{DecimalMark, Number};
use crate::options::Import;
use crate::record::{Record, Rows, Tally};

const TOTAL_LABELS: [&str; 7] =
    ["total", "totals", "grand total", "sum", "summe", "gesamt", "totale"];

/// The most rows that are held back as possible remarks, and that `--footer-rows` can name.
const MAX_REMARKS: usize = u8::MAX as usize;

/// The state of one pass over a table.
pub(crate) struct Body<'a> {
    grid: &'a Grid,
    options: &'a Import,
    /// Rows that have been read and not yet returned.
    ahead: VecDeque<Record>,
    /// The number of rows at the end of `ahead` that are remarks if no data follows them.
    held: usize,
    /// An empty row precedes the first of those.
    is_parted: bool,
    /// An empty row precedes the next row.
    follows_gap: bool,
    /// The last row of data did not follow an empty one. Otherwise gaps may be only line spacing.
    is_dense: bool,
    /// Rows that were held as remarks after a gap, and then loaded because data followed.
    misfits: Tally,
    empty: Tally,
    /// The line of the row of units.
    units_line: Option<u64>,
}

impl<'a> Body<'a> {
    /// Skips the header. `read` returns the rows from the table's first line.
    pub(crate) fn start(
        grid: &'a Grid,
        options: &'a Import,
        mut read: impl FnMut(&mut Record) -> anyhow::Result<bool>,
    ) -> anyhow::Result<Self> {
        let mut record = Record::default();
        let mut empty = Tally::default();
        for _ in 0..grid.header.rows + usize::from(grid.header.has_units) {
            while read(&mut record)? && record.is_blank() {
                empty.add(record.line);
            }
        }
        let units_line = grid.header.has_units.then_some(record.line);
        Ok(Body {
            grid,
            options,
            ahead: VecDeque::new(),
            held: 0,
            is_parted: false,
            follows_gap: false,
            is_dense: false,
            misfits: Tally::default(),
            empty,
            units_line,
        })
    }

    /// Reads the next row of data. `read` returns the rows below the header, and false at the end.
    pub(crate) fn next(
        &mut self,
        record: &mut Record,
        mut read: impl FnMut(&mut Record) -> anyhow::Result<bool>,
    ) -> anyhow::Result<bool> {
        let footer_rows = self.options.footer_rows.map(usize::from);
        while self.ahead.len() <= footer_rows.unwrap_or(self.held) {
            if !read(record)? {
                self.check_remarks()?;
                return Ok(false);
            }
            if footer_rows.is_none() {
                self.classify(record);
            }
            if record.is_blank() && !self.options.keep_empty_rows {
                self.empty.add(record.line);
            } else if self.grid.total_line != Some(record.line) {
                self.ahead.push_back(std::mem::take(record));
            }
        }
        *record = self.ahead.pop_front().expect("the loop has ended with a row to spare");
        Ok(true)
    }

    /// Updates the number of rows to hold back, for a row that is about to join `ahead`.
    fn classify(&mut self, row: &Record) {
        if row.is_blank() {
            self.follows_gap = true;
            if self.held > 0 && self.options.keep_empty_rows {
                self.hold();
            }
            return;
        }
        let follows_gap = std::mem::take(&mut self.follows_gap);
        if self.held == 0 {
            self.is_parted = follows_gap;
        }
        let is_set_off = self.held > 0 || follows_gap && self.is_dense;
        let is_unlike = || {
            (remarks::is_lone_text(row, self.grid) || remarks::lacks_number(row, self.grid))
                && !row.values().any(is_total_label)
        };
        // A list of texts may have any text.
        let is_marked = (follows_gap || self.grid.min_width > 1) && remarks::is_marked(row);
        if self.grid.total_line != Some(row.line) && (is_marked || is_set_off && is_unlike()) {
            self.hold();
        } else {
            self.release();
            self.is_dense = !follows_gap;
        }
    }

    fn hold(&mut self) {
        if self.held < MAX_REMARKS { self.held += 1 } else { self.release() }
    }

    /// Lets the held rows pass as data.
    fn release(&mut self) {
        let held = self.ahead.iter().rev().take(std::mem::take(&mut self.held)).rev();
        for row in held.filter(|row| self.is_parted && !row.is_blank()) {
            self.misfits.add(row.line);
        }
    }

    /// Fails unless the rows that are held at the end of the file are evidently remarks.
    fn check_remarks(&self) -> anyhow::Result<()> {
        let Some(first) = self.ahead.front().filter(|_| self.held > 0) else { return Ok(()) };
        let is_remark = |row: &Record| remarks::is_marked(row) || row.values().nth(1).is_none();
        ensure!(
            self.is_parted && remarks::is_marked(first) && self.ahead.iter().all(is_remark),
            "line {} does not fit the table, and may begin a remark below it. \
            Pass --footer-rows {} to leave that out, or --footer-rows 0 to import it",
            first.line,
            self.held
        );
        Ok(())
    }

    /// Describes the skipped and the doubtful rows.
    pub(crate) fn notes(&self) -> Vec<String> {
        let one = |line: Option<u64>| Tally {
            count: line.iter().count() as u64,
            first_line: line.unwrap_or(0),
        };
        let above = Tally { count: self.grid.skip_lines, first_line: 1 };
        let first_line = self.ahead.front().map_or(0, |row| row.line);
        let footer = Tally { count: self.ahead.len() as u64, first_line };
        let typed_header = self.grid.header.is_typed.then_some(above.count + 1);
        let assumed_header = self.grid.header.is_assumed.then_some(above.count + 1);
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
            (one(self.grid.total_line), "row", "of totals; --footer-rows 0 imports it"),
            match self.options.footer_rows {
                Some(_) => (footer, "row", "at the end, as --footer-rows asks"),
                None => (footer, "row", "of remarks below the table; --footer-rows 0 imports them"),
            },
        ];
        let skipped = reasons.map(|(tally, noun, why)| (tally, "skipped", noun, why));
        let why = "that may be a heading or remark, because it follows a gap and does not fit";
        Tally::describe(&[&skipped[..], &[(self.misfits, "loaded", "row", why)]].concat())
    }
}

/// Returns whether a value is the label of a spreadsheet's row of totals.
pub(crate) fn is_total_label(text: &str) -> bool {
    TOTAL_LABELS.iter().any(|label| text.trim_end_matches(':').eq_ignore_ascii_case(label))
}

/// Returns whether a number in `last` is the sum of its column, with either decimal mark.
pub(crate) fn is_total(last: &Record, rows: &mut dyn Rows) -> anyhow::Result<bool> {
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
