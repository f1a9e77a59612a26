//! Converts a file's values to COPY's text format.

use std::fmt::Write;

use anyhow::{bail, ensure};
use chrono::NaiveTime;

use super::date::{self, DateOrder, DateTime};
use super::number::{DecimalMark, Number};
use super::record::{Field, shown};

/// How a column's type affects the reading of its values.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    /// Every character counts.
    Text,
    /// The server parses the trimmed value.
    Token,
    Integer,
    Number,
    Date,
    Timestamp,
    TimestampTz,
}

impl Kind {
    pub(super) fn is_number(self) -> bool {
        matches!(self, Kind::Integer | Kind::Number)
    }

    pub(super) fn is_date(self) -> bool {
        matches!(self, Kind::Date | Kind::Timestamp | Kind::TimestampTz)
    }
}

/// How to read one column.
#[derive(Clone, Copy)]
pub(super) struct Conversion {
    pub kind: Kind,
    pub mark: DecimalMark,
    pub order: DateOrder,
}

impl Conversion {
    /// Returns the conversion for values in SQL's own notation.
    pub(super) fn standard(kind: Kind) -> Self {
        Conversion { kind, mark: DecimalMark::Point, order: DateOrder::Ymd }
    }

    pub(super) fn write(
        self,
        field: Field<'_>,
        nulls: &[String],
        out: &mut String,
    ) -> anyhow::Result<()> {
        let is_text = self.kind == Kind::Text;
        let text = if is_text { field.text } else { field.text.trim() };
        let is_null = text.is_empty() || nulls.iter().any(|null| null == text);
        if is_null && !(is_text && field.is_quoted) {
            out.push_str("\\N");
            Ok(())
        } else if self.kind.is_number() {
            self.write_number(text, out)
        } else if self.kind.is_date() {
            self.write_date(text, out)
        } else {
            escape(text, out)
        }
    }

    fn write_number(self, text: &str, out: &mut String) -> anyhow::Result<()> {
        match Number::parse(text, self.mark) {
            Some(number) if self.kind == Kind::Integer => number.without_zero_fraction().write(out),
            Some(number) => number.write(out),
            None if Number::parse_any(text).is_some() => {
                bail!("{} does not have the decimal mark given by --decimal", shown(text))
            }
            None => return escape(text, out),
        }
        Ok(())
    }

    fn write_date(self, text: &str, out: &mut String) -> anyhow::Result<()> {
        let Some(value) = DateTime::parse(text, self.order) else {
            let value = shown(text);
            ensure!(DateTime::parse_any(text).is_none(), "{value} does not fit --date-order");
            ensure!(
                date::is_order_independent(text),
                "{value} is not a valid date. If it marks a missing value, pass --null {value}"
            );
            return escape(text, out);
        };
        // The server would drop these parts silently.
        ensure!(
            self.kind != Kind::Date || value.time.is_none_or(|time| time == NaiveTime::MIN),
            "{} has a time, which a date column would lose",
            shown(text)
        );
        ensure!(
            self.kind != Kind::Timestamp || value.offset.chars().all(|c| "+-:0".contains(c)),
            "{} has a UTC offset, which only a timestamptz column can apply",
            shown(text)
        );
        Ok(write!(out, "{value}")?)
    }
}

fn escape(mut text: &str, out: &mut String) -> anyhow::Result<()> {
    while let Some(at) = text.bytes().position(|b| matches!(b, b'\\' | b'\t' | b'\n' | b'\r' | 0)) {
        out.push_str(&text[..at]);
        out.push_str(match text.as_bytes()[at] {
            b'\\' => "\\\\",
            b'\t' => "\\t",
            b'\n' => "\\n",
            b'\r' => "\\r",
            _ => bail!("the value contains a NUL character, which SQL text cannot hold"),
        });
        text = &text[at + 1..];
    }
    out.push_str(text);
    Ok(())
}
