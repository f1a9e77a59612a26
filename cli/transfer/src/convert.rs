//! Converts a file's values to COPY's text format.

use std::fmt::Write;

use anyhow::{Context, bail, ensure};
use chrono::NaiveTime;

use crate::date::{self, DateOrder, DateTime};
use crate::number::{self, DecimalMark, Number};
use crate::options::Import;
use crate::record::{Class, Field, shown};
use crate::spelling::respelled;
use crate::unix_time::{Count, TimeUnit};
use crate::{list, zone};

/// How a column's type affects the reading of its values.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    /// Every character counts.
    Text,
    /// The server parses the trimmed value.
    Token,
    Integer,
    Number,
    /// A time of day without a zone.
    Time,
    TimeTz,
    Date,
    Timestamp,
    TimestampTz,
}

impl Kind {
    pub(crate) fn is_number(self) -> bool {
        matches!(self, Kind::Integer | Kind::Number)
    }

    pub(crate) fn is_date(self) -> bool {
        matches!(self, Kind::Date | Kind::Timestamp | Kind::TimestampTz)
    }
}

/// How to read one column.
#[derive(Clone, Copy)]
pub(crate) struct Conversion {
    pub kind: Kind,
    pub mark: DecimalMark,
    pub order: DateOrder,
    pub precision: Option<Precision>,
    /// True if a list in square brackets is an array.
    pub takes_lists: bool,
    /// True for `json` and `jsonb`, in which a string has quotes.
    pub takes_json: bool,
    /// True for an array or a range of times with a zone.
    pub holds_zones: bool,
    /// What a number counts, in a column of dates or timestamps.
    pub time_unit: Option<TimeUnit>,
}

/// The digits that a column keeps.
#[derive(Clone, Copy)]
pub(crate) enum Precision {
    /// Decimal places, of a number or of a second.
    Places(i32),
    Real,
    Double,
}

/// What a column does to a value that it accepts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    Rounded,
    ZoneDropped,
    UnitDropped,
    /// `jsonb` keeps only the last value of a key.
    KeysDropped,
    /// The type has no empty value, but the file tells the empty string from NULL.
    EmptyDropped,
    /// Not a change, but the spaces around unquoted text may be padding.
    SpacesKept,
    /// Not a change, but a program that quotes every field writes NULL as `""` too.
    EmptyKept,
    /// Not a change, but COPY reads an offset such as `GMT+2` with the other sign.
    SignAssumed,
}

type Written = anyhow::Result<Option<Change>>;

impl Conversion {
    /// Returns the conversion for values in SQL's own notation.
    pub(crate) fn standard(kind: Kind) -> Self {
        let mark = DecimalMark::Point;
        let order = DateOrder::Ymd;
        Conversion {
            kind,
            mark,
            order,
            precision: None,
            takes_lists: false,
            takes_json: false,
            holds_zones: false,
            time_unit: None,
        }
    }

    /// Appends a value, and returns how the column will change it.
    pub(crate) fn write(self, field: Field<'_>, options: &Import, out: &mut String) -> Written {
        let is_text = self.kind == Kind::Text;
        let text = if is_text { field.text } else { field.text.trim() };
        let is_marker = options.null.iter().any(|null| null == text);
        let plain = self.holds_zones.then(|| options.zones.respelled_items(text));
        let text = plain.as_deref().unwrap_or(text);
        let is_string = field.class == Class::String;
        // Quotes protect a marker only in formats where they are optional.
        if is_marker && (is_string || field.class == Class::Number) {
            out.push_str("\\N");
            Ok(None)
        } else if self.takes_json && is_string {
            escape(&serde_json::to_string(field.text)?, out).map(|()| None)
        } else if (is_marker || text.is_empty()) && !(is_text && field.is_quoted) {
            out.push_str("\\N");
            Ok(is_string.then_some(Change::EmptyDropped))
        } else if self.takes_json && !is_text && field.class == Class::LooseJson {
            escape(text, out).map(|()| Some(Change::KeysDropped))
        } else if self.kind.is_number() && field.class == Class::Number {
            Conversion { mark: DecimalMark::Point, ..self }.write_number(text, out)
        } else if self.kind.is_number() {
            let Some(plain) = respelled(text, &options.unit, true) else {
                return self.write_number(text, out);
            };
            let change = self.write_number(&plain.text, out)?;
            Ok(change.or(plain.had_unit.then_some(Change::UnitDropped)))
        } else if let Some(unit) = self.time_unit
            && let Some(count) = Count::parse(text).filter(|_| !number::is_special(text))
        {
            self.write_count(unit, count, text, out)
        } else if self.kind.is_date() {
            let counted = options.serial_dates.and_then(|system| system.timestamp(text));
            let plain = counted.or_else(|| Some(respelled(text, &[], true)?.text));
            let plain = plain.or_else(|| options.zones.respelled(text));
            self.write_date(plain.as_deref().unwrap_or(text), out)
        } else if self.takes_lists
            && let Some(array) = list::to_array(text)
        {
            escape(&array, out).map(|()| None)
        } else if self.kind == Kind::Time {
            self.write_time(text, out)
        } else if self.kind == Kind::TimeTz {
            let plain = options.zones.respelled(text);
            escape(plain.as_deref().unwrap_or(text), out).map(|()| None)
        } else {
            let is_padded = !field.is_quoted && text.trim().len() < text.len();
            escape(text, out).map(|()| is_padded.then_some(Change::SpacesKept))
        }
    }

    /// Fails if a value's time zone is ambiguous. Returns what the column assumes about it.
    pub(crate) fn check_zone(self, text: &str, options: &Import) -> Written {
        let mut is_assumed = false;
        if self.holds_zones {
            for item in text.split(zone::DELIMITERS) {
                is_assumed |= options.zones.check(item)?;
            }
        } else if matches!(self.kind, Kind::TimeTz | Kind::TimestampTz) {
            is_assumed = options.zones.check(text)?;
        }
        Ok(is_assumed.then_some(Change::SignAssumed))
    }

    /// Writes a time that is given as a number. A column without a zone gets it in UTC.
    fn write_count(self, unit: TimeUnit, count: Count, text: &str, out: &mut String) -> Written {
        let time = unit.time(count).with_context(|| {
            let value = shown(text);
            let unit = unit.name();
            format!("{value} is no time in {unit}. Pass the right --time-unit")
        })?;
        let offset = if self.kind == Kind::TimestampTz { "+00" } else { "" };
        self.write_date(&format!("{time}{offset}"), out)
    }

    fn write_number(self, text: &str, out: &mut String) -> Written {
        let Some(number) = Number::parse(text, self.mark) else {
            ensure!(
                Number::parse_any(text).is_none(),
                "{} does not have the decimal mark given by --decimal",
                shown(text)
            );
            return escape(text, out).map(|()| None);
        };
        match self.kind {
            Kind::Integer => number.without_zero_fraction().write(out),
            _ => number.write(out),
        }
        let is_rounded = self.precision.is_some_and(|precision| match precision {
            Precision::Places(scale) => number.exceeds_scale(scale),
            Precision::Real => {
                number.exceeds_float(f32::DIGITS, |text| text.parse::<f32>().ok().map(f64::from))
            }
            Precision::Double => number.exceeds_float(f64::DIGITS, |text| text.parse().ok()),
        });
        Ok(is_rounded.then_some(Change::Rounded))
    }

    fn write_date(self, text: &str, out: &mut String) -> Written {
        let (has_time, fraction, zone) = match DateTime::parse(text, self.order) {
            Some(value) => {
                write!(out, "{value}")?;
                let has_time = value.time.is_some_and(|time| time != NaiveTime::MIN);
                (has_time || !value.fraction.is_empty(), value.fraction, value.offset)
            }
            None => {
                let value = shown(text);
                ensure!(DateTime::parse_any(text).is_none(), "{value} does not fit --date-order");
                if !date::is_order_independent(text) {
                    let serial = Number::parse_any(text).map_or("", |_| {
                        "; if it is a spreadsheet's count of days, pass --serial-dates 1900, \
                            and if it is a Unix time, --time-unit"
                    });
                    bail!(
                        "{value} is not a valid date. \
                        If it marks a missing value, pass --null {value}{serial}"
                    );
                }
                escape(text, out)?;
                let (time, zone) = date::time_and_zone(text);
                (time.contains(|c| matches!(c, '1'..='9')), fraction_of(time), zone)
            }
        };
        // The server would drop these parts silently.
        ensure!(
            self.kind != Kind::Date || !has_time,
            "{} has a time, which a date column would lose",
            shown(text)
        );
        ensure!(
            self.kind != Kind::Timestamp || date::is_utc(zone),
            "{} has a UTC offset or time zone, which only a timestamptz column can apply",
            shown(text)
        );
        Ok(self.change_of_time(fraction, zone))
    }

    fn write_time(self, text: &str, out: &mut String) -> Written {
        ensure!(
            DateTime::parse_any(text).is_none(),
            "{} has a date, which a time column would lose",
            shown(text)
        );
        let zone = if text.contains(':') { date::zone(text) } else { "" };
        ensure!(
            date::is_utc(zone),
            "{} has a date or a time zone, which a time column would lose",
            shown(text)
        );
        escape(text, out)?;
        Ok(self.change_of_time(fraction_of(text), zone))
    }

    fn change_of_time(self, fraction: &str, zone: &str) -> Option<Change> {
        if matches!(self.precision, Some(Precision::Places(scale)) if fraction.len() as i32 > scale)
        {
            return Some(Change::Rounded);
        }
        (self.kind != Kind::TimestampTz && !zone.is_empty()).then_some(Change::ZoneDropped)
    }
}

/// Returns the digits of a second's fraction, without trailing zeros.
fn fraction_of(time: &str) -> &str {
    let rest = time.split_once('.').map_or("", |(_, rest)| rest);
    rest.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default().trim_end_matches('0')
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
