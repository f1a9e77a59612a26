//! Signs that a file has no quoting, so that its quotes belong to its values.
//!
//! Between tabs or vertical bars, both conventions are common, so such a sign stops the import.
//! Between commas or semicolons, quoting is the rule (RFC 4180), and a sign causes only a note.

use anyhow::ensure;

use super::SEPARATORS;
use super::layout::Layout;
use crate::grid::sample::is_placeholder;
use crate::record::{Record, Tally};

const REMEDY: &str = "Pass --quotes none if the quotes belong to the values, or --quotes double if they enclose them";

#[derive(Clone, Copy, Default)]
struct Column {
    /// The first line whose value is quoted although nothing in it requires that.
    needless: Option<u64>,
    has_unquoted_text: bool,
}

#[derive(Default)]
pub(super) struct StrayQuotes {
    /// Rows of several lines, each of which would be a row without quoting.
    joined: Tally,
    columns: Vec<Column>,
}

impl StrayQuotes {
    pub(super) fn add(
        &mut self,
        row: &Record,
        spans_lines: bool,
        layout: &Layout,
    ) -> anyhow::Result<()> {
        let separator = layout.dialect.separator;
        if spans_lines && consists_of_rows(row, layout) {
            ensure!(
                !matches!(separator, b'\t' | b'|'),
                "quotes join line {} with the next, although each looks like a row. {REMEDY}",
                row.line
            );
            self.joined.add(row.line);
        }
        if separator != b'\t' {
            return Ok(());
        }
        self.columns.resize(layout.grid.headings.len(), Column::default());
        for ((column, field), number) in self.columns.iter_mut().zip(row.fields()).zip(1..) {
            if field.is_quoted && !may_need_quotes(field.text) {
                column.needless.get_or_insert(row.line);
            } else if !field.is_quoted && !column.has_unquoted_text {
                column.has_unquoted_text = !is_placeholder(field.text.trim());
            }
            if let Some(line) = column.needless {
                ensure!(
                    !column.has_unquoted_text,
                    "line {line} has quotes that it does not need in column {number}, whose \
                    other values have none. {REMEDY}"
                );
            }
        }
        Ok(())
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let why = "; --quotes none reads quotes as text";
        let note = || {
            format!(
                "quotes join lines that each look like a row into {}{why}",
                self.joined.of("row")
            )
        };
        (self.joined.count > 0).then(note).into_iter().collect()
    }
}

/// Writers also quote for the separators that they do not use.
fn may_need_quotes(text: &str) -> bool {
    let is_special =
        |byte: u8| byte.is_ascii_control() || b"\"\\".contains(&byte) || SEPARATORS.contains(&byte);
    text.is_empty()
        || text.starts_with('\u{feff}')
        || text.trim().len() < text.len()
        || text.bytes().any(is_special)
}

/// Returns whether each line of a row has as many separators as a whole row.
fn consists_of_rows(row: &Record, layout: &Layout) -> bool {
    let separator = layout.dialect.separator;
    let fields: Vec<_> = row.fields().map(|field| field.text.as_bytes()).collect();
    let text = fields.join(&separator);
    let lines = text.split(|byte| matches!(byte, b'\n' | b'\r')).filter(|line| !line.is_empty());
    let mut widths = lines.map(|line| line.split(|byte| *byte == separator).count());
    widths.all(|width| (layout.grid.min_width..=layout.grid.headings.len()).contains(&width))
}
