//! Tells a table's data from its header, its empty rows and its footer.

use std::collections::VecDeque;

use super::Grid;
use crate::transfer::number::{DecimalMark, Number};
use crate::transfer::options::Import;
use crate::transfer::record::{Record, Rows, Tally};

const TOTAL_LABELS: [&str; 7] =
    ["total", "totals", "grand total", "sum", "summe", "gesamt", "totale"];

/// The state of one pass over a table.
pub(in crate::transfer) struct Body<'a> {
    grid: &'a Grid,
    options: &'a Import,
    /// Rows that are held back because they may be the footer.
    ahead: VecDeque<Record>,
    empty: Tally,
    /// The line of the row of units.
    units_line: Option<u64>,
}

impl<'a> Body<'a> {
    /// Skips the header. `read` returns the rows from the table's first line.
    pub(in crate::transfer) fn start(
        grid: &'a Grid,
        options: &'a Import,
        mut read: impl FnMut(&mut Record) -> anyhow::Result<bool>,
    ) -> anyhow::Result<Self> {
        let (mut record, mut empty) = (Record::default(), Tally::default());
        for _ in 0..grid.header.rows + usize::from(grid.header.has_units) {
            while read(&mut record)? && record.is_blank() {
                empty.add(record.line);
            }
        }
        let units_line = grid.header.has_units.then_some(record.line);
        Ok(Body { grid, options, ahead: VecDeque::new(), empty, units_line })
    }

    /// Returns whether a row is data or footer. Counts it otherwise.
    pub(in crate::transfer) fn admits(&mut self, record: &Record) -> bool {
        if record.is_blank() && !self.options.keep_empty_rows {
            self.empty.add(record.line);
            return false;
        }
        self.grid.total_line != Some(record.line)
    }

    /// Exchanges an admitted row for the next one that cannot be the footer, if there is one yet.
    pub(in crate::transfer) fn exchange(&mut self, record: &mut Record) -> bool {
        self.ahead.push_back(std::mem::take(record));
        let is_ready = self.ahead.len() > usize::from(self.options.footer_rows.unwrap_or(0));
        if is_ready {
            *record = self.ahead.pop_front().expect("a row was just added");
        }
        is_ready
    }

    /// Describes the skipped rows.
    pub(in crate::transfer) fn notes(&self) -> Vec<String> {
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
            (footer, "row", "at the end, as --footer-rows asks"),
        ];
        Tally::describe(&reasons.map(|(tally, noun, why)| (tally, "skipped", noun, why)))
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
