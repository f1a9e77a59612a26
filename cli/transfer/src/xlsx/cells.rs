//! Reads the stored rows of a worksheet.

use anyhow::{Context, bail, ensure};

use super::DAMAGED;
use super::style::{self, Style};
use super::workbook::{Tab, Workbook};
use super::xml::{self, Element, PART, Xml};
use crate::record::{Class, Field, MAX_FIELDS, MAX_RECORD_BYTES, Record, Tally, shown};

/// The rows of a worksheet.
const MAX_ROWS: u64 = 1 << 20;

/// The cells whose values may not be what the spreadsheet shows.
#[derive(Default)]
struct Findings {
    formulas: Tally,
    unsaved: Tally,
    errors: Tally,
    masked: Tally,
    bad_dates: Tally,
    hidden_rows: Tally,
    merged: Tally,
    has_hidden_columns: bool,
}

pub(super) struct Cells<'a> {
    book: &'a Workbook,
    xml: Xml<'a>,
    /// The empty columns that are left out.
    margin: usize,
    /// Findings count from this line.
    pub first_data_line: u64,
    line: u64,
    found: Findings,
}

/// Splits a reference such as `B7` into its column, counted from 0, and its line.
fn position(reference: &str) -> Option<(usize, u64)> {
    let (letters, line) = reference.split_at(reference.find(|c: char| !c.is_ascii_alphabetic())?);
    let digit = |letter: u8| usize::from(letter.to_ascii_uppercase() - b'A') + 1;
    let column =
        (letters.len() <= 3).then(|| letters.bytes().fold(0, |sum, it| sum * 26 + digit(it)));
    Some((column?.checked_sub(1)?, line.parse().ok()?))
}

impl<'a> Cells<'a> {
    pub(super) fn open(book: &'a Workbook, tab: &Tab, margin: usize) -> anyhow::Result<Self> {
        let xml = book.package.part(&tab.part)?;
        let found = Findings::default();
        Ok(Cells { book, xml, margin, first_data_line: u64::MAX, line: 0, found })
    }

    /// Reads the next stored row, without the empty cells at its end.
    pub(super) fn read(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        // Reading on to the end of the part verifies its checksum.
        while let Some(element) = self.xml.next_in(PART)? {
            match element.name() {
                "row" if element.depth == 3 => {
                    let line = element.number("r")?.map_or(self.line + 1, |line| line as u64);
                    ensure!(line > self.line, "{DAMAGED}: line {line} is out of order");
                    ensure!(
                        line <= MAX_ROWS,
                        "the sheet has more than the limit of {MAX_ROWS} rows"
                    );
                    self.line = line;
                    self.read_row(&element, record).with_context(|| format!("line {line}"))?;
                    return Ok(true);
                }
                "col" => self.found.has_hidden_columns |= element.flag("hidden")?,
                "mergeCell" => {
                    let range = element.attribute("ref")?.unwrap_or_default();
                    let mut lines = range.split(':').filter_map(position).map(|(_, line)| line);
                    if let (Some(first), Some(last)) = (lines.next(), lines.next())
                        && last >= self.first_data_line
                    {
                        self.found.merged.add(first);
                    }
                }
                _ => {}
            }
        }
        Ok(false)
    }

    fn read_row(&mut self, row: &Element, record: &mut Record) -> anyhow::Result<()> {
        record.reset(self.line);
        let mut next = 0;
        while let Some(cell) = self.xml.next_in(row.depth)? {
            if cell.name() != "c" {
                continue;
            }
            let column = match cell.attribute("r")? {
                Some(reference) => position(&reference).context(DAMAGED)?.0,
                None => next,
            };
            ensure!((next..MAX_FIELDS).contains(&column), DAMAGED);
            next = column + 1;
            let (text, class) = self.read_cell(&cell)?;
            if let Some(at) = column.checked_sub(self.margin).filter(|_| !text.is_empty()) {
                (record.width()..at).for_each(|_| record.push("", false));
                match class {
                    // Text has no quotes, as in the CSV file that the spreadsheet would save.
                    Class::Unstated | Class::Text => {
                        record.push_field(Field { text: &text, is_quoted: false, class });
                    }
                    _ => record.push_typed(&text, class),
                }
                let fits = record.bytes() <= MAX_RECORD_BYTES;
                ensure!(fits, "the row is longer than the limit of 576 MiB");
            }
        }
        if row.flag("hidden")? && !record.is_blank() {
            self.count(|found| &mut found.hidden_rows);
        }
        Ok(())
    }

    /// Returns a cell's value, which is empty if it has none.
    fn read_cell(&mut self, cell: &Element) -> anyhow::Result<(String, Class)> {
        let mut value = None;
        let mut inline = None;
        let mut has_formula = false;
        while let Some(element) = self.xml.next_in(cell.depth)? {
            match element.name() {
                "v" => value = Some(self.xml.text(&element)?),
                "is" => inline = Some(self.xml.rich_text(&element)?),
                "f" => has_formula = true,
                _ => {}
            }
        }
        let kind = cell.attribute("t")?;
        let kind = kind.as_deref().unwrap_or("n");
        let value = value.filter(|text| !text.is_empty() || kind == "str");
        if has_formula && value.is_none() && inline.is_none() {
            self.count(|found| &mut found.unsaved);
        } else if has_formula {
            self.count(|found| &mut found.formulas);
        }
        let Some(value) = value.filter(|_| inline.is_none()) else {
            return Ok((inline.unwrap_or_default(), Class::Text));
        };
        let text = match (kind, value.trim()) {
            ("n", number) => return self.read_number(cell, number),
            ("s", index) => {
                let string = index.parse().ok().and_then(|index| self.book.string(index));
                string.context(DAMAGED)?.to_owned()
            }
            ("b", "0" | "false") => "false".to_owned(),
            ("b", "1" | "true") => "true".to_owned(),
            ("e", error) => {
                self.count(|found| &mut found.errors);
                error.to_owned()
            }
            ("str" | "inlineStr" | "d", _) => xml::unescaped(&value)?,
            _ => bail!(DAMAGED),
        };
        Ok((text, Class::Text))
    }

    fn read_number(&mut self, cell: &Element, text: &str) -> anyhow::Result<(String, Class)> {
        let number = style::shortest(text)
            .with_context(|| format!("{DAMAGED}: {} is stored as a number", shown(text)))?;
        let index = cell.number("s")?.unwrap_or(0);
        let style = self.book.styles.get(index).copied().unwrap_or_default();
        if let Some(value) = style.apply(&number, self.book.dates) {
            return Ok(value);
        } else if style.is_temporal() {
            self.count(|found| &mut found.bad_dates);
        } else if style == Style::Masked {
            self.count(|found| &mut found.masked);
        }
        Ok((number, Class::Number))
    }

    fn count(&mut self, tally: fn(&mut Findings) -> &mut Tally) {
        if self.line >= self.first_data_line {
            tally(&mut self.found).add(self.line);
        }
    }

    pub(super) fn notes(&self) -> Vec<String> {
        const RECALCULATE: &str = "open and save the workbook in a spreadsheet to calculate them";
        let found = &self.found;
        let mut results = "as the saved result".to_owned();
        if self.book.is_uncalculated {
            results += &format!(", but the workbook marks its results as outdated; {RECALCULATE}");
        }
        let unsaved = format!("without a saved result as NULL; {RECALCULATE}");
        let mut notes = Tally::describe(&[
            (found.formulas, "read", "formula", results.as_str()),
            (found.unsaved, "read", "formula", unsaved.as_str()),
            (found.errors, "read", "error", "as text such as #N/A; --null can make that NULL"),
            (found.masked, "read", "number", "without the format, so that 15% is 0.15"),
            (found.bad_dates, "read", "date", "before March 1900 or after 9999 as a count of days"),
            (found.merged, "read", "merged range", "as one value and otherwise NULL"),
            (found.hidden_rows, "included", "hidden row", "like the others"),
        ]);
        notes.extend(found.has_hidden_columns.then(|| "included the hidden columns".to_owned()));
        notes
    }
}
