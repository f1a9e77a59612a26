//! Signs that a file has no quoting, so that its quotes belong to its values.
//!
//! A file with quoting can show each of them too. They therefore cause only notes.

use super::SEPARATORS;
use super::layout::Layout;
use crate::transfer::grid::sample::is_placeholder;
use crate::transfer::record::{Record, Tally};

#[derive(Clone, Copy, Default)]
struct Column {
    /// Values that are quoted although nothing in them requires it.
    needless: Tally,
    has_unquoted_text: bool,
}

#[derive(Default)]
pub(super) struct StrayQuotes {
    /// Rows of several lines, each of which would be a row without quoting.
    joined: Tally,
    columns: Vec<Column>,
}

impl StrayQuotes {
    pub(super) fn add(&mut self, row: &Record, spans_lines: bool, layout: &Layout) {
        if spans_lines && consists_of_rows(row, layout) {
            self.joined.add(row.line);
        }
        // With other separators, quoting is the rule.
        if layout.dialect.separator != b'\t' {
            return;
        }
        self.columns.resize(layout.grid.headings.len(), Column::default());
        for (column, field) in self.columns.iter_mut().zip(row.fields()) {
            if field.is_quoted && !may_need_quotes(field.text) {
                column.needless.add(row.line);
            } else if !field.is_quoted && !column.has_unquoted_text {
                column.has_unquoted_text = !is_placeholder(field.text.trim());
            }
        }
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.joined.count > 0 {
            notes.push(format!(
                "quotes join lines that each look like a row into {}; \
                --quotes none reads quotes as text",
                self.joined.of("row")
            ));
        }
        for (number, Column { needless, has_unquoted_text }) in (1..).zip(&self.columns) {
            if needless.count > 0 && *has_unquoted_text {
                notes.push(format!(
                    "removed the quotes around {} in column {number}, whose other values have \
                    none; --quotes none keeps them",
                    needless.of("value")
                ));
            }
        }
        notes
    }
}

/// Writers also quote for the separators that they do not use.
fn may_need_quotes(text: &str) -> bool {
    let is_special =
        |byte: u8| byte.is_ascii_control() || b"\"\\".contains(&byte) || SEPARATORS.contains(&byte);
    text.is_empty() || text.trim().len() < text.len() || text.bytes().any(is_special)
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
