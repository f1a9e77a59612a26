//! One row of a file, as text.

use std::ops::Range;

/// The server's limit for a COPY line.
pub(crate) const MAX_RECORD_BYTES: usize = 576 << 20;
/// The columns of a spreadsheet, which may pad its rows to that width.
pub(crate) const MAX_FIELDS: usize = 16_384;
/// NULL, as COPY and MySQL write it. An export starts a row of only NULLs with it, because that
/// would otherwise be an empty row.
pub(crate) const NULL_MARKER: &str = "\\N";

/// A row. Readers reuse its buffers.
#[derive(Clone, Default)]
pub(crate) struct Record {
    /// The line on which the row starts, or its number in a format without lines.
    pub line: u64,
    text: String,
    fields: Vec<(Range<usize>, bool, Class)>,
}

/// A value. An empty one is NULL unless it is quoted.
#[derive(Clone, Copy, Default)]
pub(crate) struct Field<'r> {
    pub text: &'r str,
    pub is_quoted: bool,
    pub class: Class,
}

/// What a file's format says about a value's type.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Class {
    /// Only its text can show that.
    #[default]
    Unstated,
    /// A JSON string. It may be a date, for which JSON has no type.
    String,
    /// A workbook's text cell. Like a CSV field, it may be blank, a marker for NULL or a date.
    Text,
    /// A number in SQL's notation, whatever the decimal mark of the file's text.
    Number,
    /// A time of day.
    Time,
    /// Hours, minutes and seconds, which may exceed a day.
    Duration,
    /// JSON text that `jsonb` keeps.
    Json,
    /// JSON text with a repeated key or a NUL, which only `json` keeps.
    LooseJson,
}

impl Record {
    pub(crate) fn reset(&mut self, line: u64) {
        self.line = line;
        self.text.clear();
        self.fields.clear();
    }

    pub(crate) fn push(&mut self, text: &str, is_quoted: bool) {
        self.push_field(Field { text, is_quoted, class: Class::Unstated });
    }

    /// Appends a value that is not NULL.
    pub(crate) fn push_typed(&mut self, text: &str, class: Class) {
        self.push_field(Field { text, is_quoted: true, class });
    }

    pub(crate) fn push_field(&mut self, Field { text, is_quoted, class }: Field<'_>) {
        self.fields.push((self.text.len()..self.text.len() + text.len(), is_quoted, class));
        self.text.push_str(text);
    }

    /// Returns the length of all values.
    pub(crate) fn bytes(&self) -> usize {
        self.text.len()
    }

    /// Makes the unquoted fields that equal `marker` the only NULLs.
    pub(crate) fn mark_nulls(&mut self, marker: &str) {
        for (range, is_quoted, _) in self.fields.iter_mut().filter(|(_, is_quoted, _)| !*is_quoted)
        {
            match &self.text[range.clone()] {
                "" => *is_quoted = true,
                text if text == marker => range.end = range.start,
                _ => {}
            }
        }
    }

    pub(crate) fn width(&self) -> usize {
        self.fields.len()
    }

    /// Returns a field, or NULL beyond the last one.
    pub(crate) fn field(&self, index: usize) -> Field<'_> {
        self.fields.get(index).map_or_else(Field::default, |(range, is_quoted, class)| Field {
            text: &self.text[range.clone()],
            is_quoted: *is_quoted,
            class: *class,
        })
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = Field<'_>> {
        (0..self.width()).map(|index| self.field(index))
    }

    /// Returns the values that are not blank, trimmed.
    pub(crate) fn values(&self) -> impl Iterator<Item = &str> {
        self.fields().map(|field| field.text.trim()).filter(|text| !text.is_empty())
    }

    /// Returns the width without trailing blank fields.
    pub(crate) fn used_width(&self) -> usize {
        (1..=self.width()).rfind(|end| !self.field(end - 1).text.trim().is_empty()).unwrap_or(0)
    }

    /// Returns whether the row has only separators and spaces.
    pub(crate) fn is_blank(&self) -> bool {
        self.fields().all(|field| !field.is_quoted && field.text.trim().is_empty())
    }
}

/// A pass over the data rows of a file.
pub(crate) trait Rows {
    /// Reads the next row. Returns false at the end.
    fn read(&mut self, record: &mut Record) -> anyhow::Result<bool>;

    /// Returns the work done and the total, in any unit.
    fn progress(&self) -> (u64, u64);

    /// Describes what the pass has left out or may have misread so far, with the reasons.
    fn notes(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Counts lines or values of one kind for the summary.
#[derive(Clone, Copy, Default)]
pub(crate) struct Tally {
    pub count: u64,
    pub first_line: u64,
}

impl Tally {
    pub(crate) fn add(&mut self, line: u64) {
        if self.count == 0 {
            self.first_line = line;
        }
        self.count += 1;
    }

    /// Writes the count with its noun and place, such as `2 rows (the first on line 5)`.
    pub(crate) fn of(self, noun: &str) -> String {
        let from = if self.count == 1 { "line" } else { "the first on line" };
        format!("{} ({from} {})", counted(self.count, noun), self.first_line)
    }

    /// Writes a note for each tally that has counted something, from its verb, noun and reason.
    pub(crate) fn describe(notes: &[(Tally, &str, &str, &str)]) -> Vec<String> {
        let found = notes.iter().filter(|(tally, ..)| tally.count > 0);
        found.map(|(tally, verb, noun, why)| format!("{verb} {} {why}", tally.of(noun))).collect()
    }
}

/// Writes a number with its noun, such as `2 rows`.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Quotes the start of a value for a message, with control characters escaped.
pub(crate) fn shown(text: &str) -> String {
    match text.char_indices().nth(60) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}
