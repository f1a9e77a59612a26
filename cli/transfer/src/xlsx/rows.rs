//! Chooses a workbook's sheet, and finds the table in it.

use std::fmt;

use anyhow::{Context, bail};

use super::cells::Cells;
use super::workbook::{Tab, Workbook};
use crate::grid::body::Body;
use crate::grid::sample::names_columns;
use crate::grid::{Grid, SAMPLE_BYTES, SAMPLE_ROWS};
use crate::input::Input;
use crate::names::Known;
use crate::options::Import;
use crate::progress;
use crate::record::{Record, Rows, shown};

/// The worksheet of an import.
pub(crate) struct Sheet {
    book: Workbook,
    tab: usize,
    /// The empty columns to the left of all values.
    margin: usize,
    /// The last line with a value.
    last_line: u64,
    pub grid: Grid,
}

impl Sheet {
    /// Detects what the options leave open. `known` has the column names of an existing table.
    pub(crate) fn open(input: &Input, options: &Import, known: &Known) -> anyhow::Result<Sheet> {
        let book = Workbook::open(input)?;
        let tab = match &options.from {
            Some(name) => {
                let names = Known::new(book.tabs.iter().map(|tab| tab.name.clone()));
                names.find(name).with_context(|| {
                    format!("the workbook has no sheet {name:?}, but {}", listed(&book.tabs))
                })?
            }
            None => choose(&book, known)?,
        };
        let skip_lines = options.skip_lines.unwrap_or(0);
        let bar = progress::bar("opening", None);
        let mut cells = Cells::open(&book, &book.tabs[tab], 0)?;
        let mut row = Record::default();
        let mut margin = usize::MAX;
        let mut end = 0;
        let mut last_line = 0;
        let mut bytes = 0;
        while cells.read(&mut row)? {
            // Cells can repeat a shared string, which is compression too.
            bytes += row.bytes() as u64;
            input.limit.check(bytes)?;
            let first = row.fields().position(|field| !field.text.trim().is_empty());
            if let Some(first) = first.filter(|_| row.line > skip_lines) {
                margin = margin.min(first);
                end = end.max(row.used_width());
                last_line = row.line;
            }
            if row.line.is_multiple_of(progress::STEP_ROWS) {
                bar.set_position(row.line);
            }
        }
        drop((cells, bar));
        let margin = margin.min(end);
        let mut rows = sample(Cells::open(&book, &book.tabs[tab], margin)?, skip_lines)?;
        for row in &mut rows {
            (row.width()..end - margin).for_each(|_| row.push("", false));
        }
        let grid = Grid::detect(&rows, skip_lines, options, known)?;
        Ok(Sheet { book, tab, margin, last_line, grid })
    }
}

impl fmt::Display for Sheet {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "sheet {}, {}", shown(&self.book.tabs[self.tab].name), self.grid)
    }
}

/// Returns the first rows after `skip_lines` that are not blank.
fn sample(mut cells: Cells<'_>, skip_lines: u64) -> anyhow::Result<Vec<Record>> {
    let mut rows = Vec::new();
    let mut row = Record::default();
    let mut bytes = 0;
    while rows.len() < SAMPLE_ROWS && bytes < SAMPLE_BYTES && cells.read(&mut row)? {
        if row.line > skip_lines && !row.is_blank() {
            bytes += row.bytes() as u64;
            rows.push(row.clone());
        }
    }
    Ok(rows)
}

fn listed<'t>(tabs: impl IntoIterator<Item = &'t Tab>) -> String {
    tabs.into_iter().map(|tab| shown(&tab.name)).collect::<Vec<_>>().join(", ")
}

/// Returns the sheet that is evidently meant, and prints a note on the others that have values.
fn choose(book: &Workbook, known: &Known) -> anyhow::Result<usize> {
    let mut ranked = Vec::new();
    for (at, tab) in book.tabs.iter().enumerate() {
        let rows = Cells::open(book, tab, 0).and_then(|cells| sample(cells, 0));
        let rows = rows.with_context(|| format!("sheet {}", shown(&tab.name)))?;
        let has_header = rows.iter().any(|row| names_columns(row, known));
        let has_table = rows.iter().any(|row| row.values().count() > 1);
        if !rows.is_empty() {
            ranked.push(((!tab.is_hidden, has_header, has_table), at));
        }
    }
    let best = ranked.iter().map(|(rank, _)| *rank).max();
    let (chosen, others): (Vec<_>, Vec<_>) =
        ranked.iter().partition(|(rank, _)| Some(*rank) == best);
    let names = |sheets: &[&(_, usize)]| listed(sheets.iter().map(|(_, at)| &book.tabs[*at]));
    match chosen[..] {
        [] => book.tabs.first().map(|_| 0).context("the workbook has no worksheet"),
        [&(_, at)] => {
            if !others.is_empty() {
                eprintln!("note: skipped the other sheets, {}; --sheet names one", names(&others));
            }
            Ok(at)
        }
        _ => bail!("the sheets {} may each have the rows. Pass --sheet", names(&chosen)),
    }
}

/// The lines from a table's first to its last, including the empty ones that are not stored.
struct Lines<'a> {
    cells: Cells<'a>,
    line: u64,
    last_line: u64,
    /// The first stored row that is not above `line`.
    ahead: Record,
}

impl Lines<'_> {
    fn read(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        if self.line >= self.last_line {
            // Merged ranges are listed after the rows.
            while self.cells.read(&mut self.ahead)? {}
            return Ok(false);
        }
        self.line += 1;
        while self.ahead.line < self.line && self.cells.read(&mut self.ahead)? {}
        record.reset(self.line);
        if self.ahead.line == self.line {
            std::mem::swap(record, &mut self.ahead);
        }
        Ok(true)
    }
}

pub(crate) struct SheetRows<'a> {
    lines: Lines<'a>,
    body: Body<'a>,
}

impl<'a> SheetRows<'a> {
    pub(crate) fn open(sheet: &'a Sheet, options: &'a Import) -> anyhow::Result<Self> {
        let Sheet { book, tab, margin, last_line, grid } = sheet;
        let cells = Cells::open(book, &book.tabs[*tab], *margin)?;
        let ahead = Record::default();
        let mut lines = Lines { cells, line: grid.skip_lines, last_line: *last_line, ahead };
        let body = Body::start(grid, options, |record| lines.read(record))?;
        lines.cells.first_data_line = lines.line.saturating_add(1);
        Ok(SheetRows { lines, body })
    }
}

impl Rows for SheetRows<'_> {
    fn read(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        self.body.next(record, |record| self.lines.read(record))
    }

    fn progress(&self) -> (u64, u64) {
        (self.lines.line, self.lines.last_line)
    }

    fn notes(&self) -> Vec<String> {
        [self.body.notes(), self.lines.cells.notes()].concat()
    }
}
