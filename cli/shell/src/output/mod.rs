//! Formats results.

mod encode;

use std::io::{self, Write};

use cli_client::{Column, Event, Row};
use unicode_width::UnicodeWidthStr;

use crate::options::Format;

/// Maximum rows per aligned table. Longer results print as several tables.
const MAX_TABLE_ROWS: usize = 10_000;

/// When each value gets a line of its own.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Expanded {
    Off,
    On,
    /// When the table is wider than the terminal.
    Auto,
}

/// The settings of `\pset`.
#[derive(Clone)]
pub(crate) struct Style {
    pub format: Format,
    pub expanded: Expanded,
    /// The text for NULL in all formats but CSV and JSON.
    pub null: String,
    /// Omit headers and row counts.
    pub tuples_only: bool,
    /// Print the row count below a table.
    pub footer: bool,
    /// Print values unchanged, even if they look like NULL or hold control characters. Scripts
    /// that choose no format rely on this.
    pub is_verbatim: bool,
}

impl Style {
    pub(crate) fn new(format: Format, is_verbatim: bool) -> Style {
        let expanded = Expanded::Off;
        let null = "NULL".to_owned();
        Style { format, expanded, null, tuples_only: false, footer: true, is_verbatim }
    }

    /// Returns a value as people read it. Text that equals the NULL marker gets quotes.
    fn cell(&self, value: Option<String>) -> String {
        match value {
            None => self.null.clone(),
            Some(text) if self.is_verbatim => text,
            Some(text) if text.trim() == self.null && !self.null.is_empty() => format!("'{text}'"),
            Some(text) => printable(&text),
        }
    }
}

/// Escapes the control characters, other than line feeds, that a terminal would act on.
pub(crate) fn printable(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() && c != '\n' { out.extend(c.escape_default()) } else { out.push(c) }
    }
    out
}

/// Prints a statement's results as they arrive.
pub(crate) struct Printer<'a> {
    style: Style,
    out: io::BufWriter<&'a mut dyn Write>,
    columns: Vec<Column>,
    /// Table rows that wait for alignment.
    rows: Vec<Vec<String>>,
    /// Rows of the present result, shown or not.
    count: usize,
}

impl<'a> Printer<'a> {
    pub(crate) fn new(style: Style, out: &'a mut dyn Write) -> Self {
        let out = io::BufWriter::new(out);
        Printer { style, out, columns: Vec::new(), rows: Vec::new(), count: 0 }
    }

    /// Handles one response event.
    pub(crate) fn event(&mut self, event: Event) -> io::Result<()> {
        match event {
            Event::Columns(columns) => self.begin(columns),
            Event::Row(row) => self.row(row),
            Event::Complete(tag) => self.complete(&tag),
            Event::Copy(data) => self.out.write_all(&data),
            Event::Notice(report) => {
                self.out.flush()?;
                eprintln!("{}: {}", report.severity, report.message);
                if let Some(hint) = &report.hint {
                    eprintln!("HINT: {hint}");
                }
                Ok(())
            }
        }
    }

    /// Prints a whole result.
    pub(crate) fn print(mut self, columns: Vec<Column>, rows: Vec<Row>) -> io::Result<()> {
        self.begin(columns)?;
        rows.into_iter().try_for_each(|row| self.row(row))?;
        self.complete("")?;
        self.finish()
    }

    /// Flushes all buffered output. The JSON array of a failed query stays open, so that no reader
    /// takes it for the whole result.
    pub(crate) fn finish(mut self) -> io::Result<()> {
        if !self.rows.is_empty() {
            self.table()?;
        }
        if self.style.format == Format::Json && self.count > 0 {
            writeln!(self.out)?;
        }
        self.out.flush()
    }

    fn begin(&mut self, columns: Vec<Column>) -> io::Result<()> {
        self.columns = columns;
        self.count = 0;
        let names = self.columns.iter().map(|column| column.name.as_str());
        match self.style.format {
            Format::Json => encode::make_names_unique(&mut self.columns),
            Format::Table if !self.style.is_verbatim => {
                self.columns.iter_mut().for_each(|column| column.name = printable(&column.name));
            }
            Format::Csv if !self.style.tuples_only => {
                writeln!(self.out, "{}", encode::csv(names.map(Some)))?;
            }
            Format::Markdown if !self.style.tuples_only => {
                let rule = |column: &Column| if is_number(column.oid) { "--:|" } else { "---|" };
                let rules: String = self.columns.iter().map(rule).collect();
                writeln!(self.out, "{}\n|{rules}", encode::markdown(names.map(printable)))?;
            }
            _ => {}
        }
        Ok(())
    }

    fn row(&mut self, row: Row) -> io::Result<()> {
        self.count += 1;
        let cells = |row: Row| row.into_iter().map(|value| self.style.cell(value));
        match self.style.format {
            Format::Tsv => {
                for (index, value) in row.iter().enumerate() {
                    let separator = if index == 0 { "" } else { "\t" };
                    write!(self.out, "{separator}{}", value.as_ref().unwrap_or(&self.style.null))?;
                }
                writeln!(self.out)
            }
            Format::Csv => writeln!(self.out, "{}", encode::csv(row.iter().map(Option::as_deref))),
            Format::Json => {
                let separator = if self.count == 1 { "[" } else { "," };
                write!(self.out, "{separator}\n  {}", encode::json(&self.columns, &row))
            }
            Format::Markdown => writeln!(self.out, "{}", encode::markdown(cells(row))),
            Format::Table => {
                let row: Vec<String> = cells(row).collect();
                if self.style.expanded == Expanded::On {
                    return self.record(self.count, &row);
                }
                self.rows.push(row);
                if self.rows.len() >= MAX_TABLE_ROWS { self.table() } else { Ok(()) }
            }
        }
    }

    fn complete(&mut self, tag: &str) -> io::Result<()> {
        match self.style.format {
            Format::Json if self.count > 0 => writeln!(self.out, "\n]")?,
            Format::Table if self.columns.is_empty() => writeln!(self.out, "{tag}")?,
            _ if self.columns.is_empty() => {}
            Format::Tsv | Format::Csv => {}
            Format::Json => writeln!(self.out, "[]")?,
            Format::Markdown => writeln!(self.out)?,
            Format::Table => {
                if self.style.expanded != Expanded::On && (self.count == 0 || !self.rows.is_empty())
                {
                    self.table()?;
                }
                if self.style.footer && !self.style.tuples_only {
                    let rows = if self.count == 1 { "row" } else { "rows" };
                    writeln!(self.out, "({} {rows})\n", self.count)?;
                }
            }
        }
        self.columns = Vec::new();
        self.count = 0;
        Ok(())
    }

    /// Writes a row with one line per value.
    fn record(&mut self, number: usize, row: &[String]) -> io::Result<()> {
        let name_width = self.columns.iter().map(|column| width(&column.name)).max();
        writeln!(self.out, "-[ {number} ]-")?;
        for (column, value) in self.columns.iter().zip(row) {
            let padding = name_width.unwrap_or(0) - width(&column.name);
            writeln!(self.out, "{}{} | {value}", column.name, " ".repeat(padding))?;
        }
        Ok(())
    }

    /// Writes the rows so far, aligned.
    fn table(&mut self) -> io::Result<()> {
        let rows = std::mem::take(&mut self.rows);
        let mut widths: Vec<usize> = self.columns.iter().map(|c| width(&c.name)).collect();
        for row in &rows {
            for (widest, value) in widths.iter_mut().zip(row) {
                *widest = value.lines().map(width).fold(*widest, usize::max);
            }
        }
        let rules: Vec<String> = widths.iter().map(|width| "-".repeat(width + 2)).collect();
        let rule = rules.join("+");
        if self.style.expanded == Expanded::Auto && rule.len() > screen_size().0 {
            let first = self.count.saturating_sub(rows.len()) + 1;
            return rows.iter().zip(first..).try_for_each(|(row, number)| self.record(number, row));
        }
        if !self.style.tuples_only {
            let names: Vec<String> =
                self.columns.iter().map(|column| column.name.clone()).collect();
            self.line(&names, &widths, &vec![Align::Centre; names.len()])?;
            writeln!(self.out, "{rule}")?;
        }
        let align =
            |column: &Column| if is_number(column.oid) { Align::Right } else { Align::Left };
        let aligns: Vec<Align> = self.columns.iter().map(align).collect();
        rows.iter().try_for_each(|row| self.line(row, &widths, &aligns))
    }

    /// One row, which takes several lines if a value does.
    fn line(&mut self, row: &[String], widths: &[usize], aligns: &[Align]) -> io::Result<()> {
        let height = row.iter().map(|value| value.lines().count()).max().unwrap_or(0).max(1);
        for index in 0..height {
            let mut text = String::new();
            for (column, value) in row.iter().enumerate() {
                let part = value.lines().nth(index).unwrap_or_default();
                let padding = widths[column].saturating_sub(width(part));
                let (before, after) = match aligns[column] {
                    Align::Left => (0, padding),
                    Align::Right => (padding, 0),
                    Align::Centre => (padding / 2, padding - padding / 2),
                };
                let separator = if column == 0 { " " } else { "| " };
                let before = " ".repeat(before);
                let after = " ".repeat(after);
                text.extend([separator, &before, part, &after, " "]);
            }
            writeln!(self.out, "{}", text.trim_end())?;
        }
        Ok(())
    }
}

#[derive(Clone, Copy)]
enum Align {
    Left,
    Right,
    Centre,
}

/// Recognises int8, int2, int4, oid, float4, float8 and numeric.
fn is_number(oid: u32) -> bool {
    matches!(oid, 20 | 21 | 23 | 26 | 700 | 701 | 1700)
}

/// Returns the terminal's columns and lines.
pub(crate) fn screen_size() -> (usize, usize) {
    let size = crossterm::terminal::size().ok().filter(|size| size.0 > 0 && size.1 > 0);
    size.map_or((80, 24), |(columns, lines)| (columns.into(), lines.into()))
}

/// Returns the display width of `text` in terminal columns.
pub(crate) fn width(text: &str) -> usize {
    text.width()
}
