//! Dates and timestamps as people and spreadsheets write them.

use std::fmt;

use chrono::{Month, NaiveDate, NaiveTime, TimeDelta};
use clap::ValueEnum;

use crate::number::is_digits;

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum DateOrder {
    /// 31/12/2024
    Dmy,
    /// 12/31/2024
    Mdy,
    /// 24/12/31
    Ymd,
}

/// The year from which a spreadsheet counts days.
#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum DateSystem {
    /// 45322 is 2024-01-31, as in most spreadsheets
    #[value(name = "1900")]
    From1900,
    /// 43860 is 2024-01-31, as in Excel for Mac before 2011
    #[value(name = "1904")]
    From1904,
}

impl DateSystem {
    /// Writes a count of days as a timestamp, to the millisecond that spreadsheets keep.
    pub(crate) fn timestamp(self, text: &str) -> Option<String> {
        let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((text, "0"));
        let (start, first) = match self {
            // Spreadsheets disagree about the days before March 1900.
            DateSystem::From1900 => (NaiveDate::from_ymd_opt(1899, 12, 30)?, 61),
            DateSystem::From1904 => (NaiveDate::from_ymd_opt(1904, 1, 1)?, 0),
        };
        let days = whole.parse::<i64>().ok().filter(|days| (first..=LAST_DAY).contains(days));
        let days = days.filter(|_| is_digits(whole) && is_digits(fraction))?;
        let millis = (format!("0.{fraction}").parse::<f64>().ok()? * 86_400_000.0).round() as i64;
        let since = TimeDelta::days(days) + TimeDelta::milliseconds(millis);
        Some(start.and_time(NaiveTime::MIN).checked_add_signed(since)?.to_string())
    }
}

/// The highest count of days in a spreadsheet, at the end of the year 9999.
const LAST_DAY: i64 = 2_958_465;

/// As in PostgreSQL, two-digit years span 1970 to 2069.
const CENTURY_PIVOT: i32 = 70;

/// A date with an optional time.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct DateTime<'t> {
    date: NaiveDate,
    pub has_short_year: bool,
    pub time: Option<NaiveTime>,
    /// The digits of the second's fraction, without trailing zeros.
    pub fraction: &'t str,
    /// The UTC offset with its sign, or empty.
    pub offset: &'t str,
}

/// Removes and returns the leading characters that satisfy `test`.
fn take<'t>(rest: &mut &'t str, test: impl Fn(&char) -> bool) -> &'t str {
    let (taken, after) = rest.split_at(rest.find(|c| !test(&c)).unwrap_or(rest.len()));
    *rest = after;
    taken
}

fn eat(rest: &mut &str, word: &str) -> bool {
    let found = rest.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word));
    if found {
        *rest = &rest[word.len()..];
    }
    found
}

fn two_digits(text: &str) -> Option<u32> {
    text.parse().ok().filter(|_| text.len() <= 2)
}

impl<'t> DateTime<'t> {
    /// Parses a date. `order` applies unless a month name or a leading year settles the order.
    pub(crate) fn parse(text: &'t str, order: DateOrder) -> Option<Self> {
        let rest = &mut { text };
        let is_gap = |c: &char| matches!(c, '-' | '/' | '.' | ',' | ' ');
        let first = take(rest, char::is_ascii_alphanumeric);
        let gap = take(rest, is_gap);
        let second = take(rest, char::is_ascii_alphanumeric);
        let next_gap = take(rest, is_gap);
        let third = take(rest, char::is_ascii_digit);
        let is_numeric = is_digits(first) && is_digits(second);
        if is_numeric && (gap != next_gap || !matches!(gap, "-" | "/" | "." | ". ")) {
            return None;
        }
        let (year, month, day) = match order {
            _ if !is_digits(first) => (third, first, second),
            _ if first.len() == 4 => (first, second, third),
            DateOrder::Ymd if third.len() <= 2 => (first, second, third),
            _ if !is_numeric => (third, second, first),
            DateOrder::Dmy => (third, second, first),
            DateOrder::Mdy => (third, first, second),
            DateOrder::Ymd => return None,
        };
        let full_year = match (year.len(), year.parse::<i32>().ok()?) {
            (4, year @ 1..) => year,
            (2, year @ CENTURY_PIVOT..) => 1900 + year,
            (2, year) => 2000 + year,
            _ => return None,
        };
        let named = || Some(month.parse::<Month>().ok()?.number_from_month());
        let month = two_digits(month).or_else(named)?;
        let date = NaiveDate::from_ymd_opt(full_year, month, two_digits(day)?)?;
        let has_short_year = year.len() == 2;
        let parsed = DateTime { date, has_short_year, time: None, fraction: "", offset: "" };
        if rest.is_empty() { Some(parsed) } else { parsed.with_time(rest) }
    }

    /// Parses with whichever order fits.
    pub(crate) fn parse_any(text: &'t str) -> Option<Self> {
        DateOrder::value_variants().iter().find_map(|order| Self::parse(text, *order))
    }

    fn with_time(mut self, rest: &mut &'t str) -> Option<Self> {
        take(rest, |c| matches!(c, 'T' | ',' | ' '));
        let number = |rest: &mut &str| two_digits(take(rest, char::is_ascii_digit));
        let mut hour = number(rest)?;
        *rest = rest.strip_prefix(':')?;
        let minute = number(rest)?;
        let mut second = 0;
        if eat(rest, ":") {
            second = number(rest)?;
            if eat(rest, ".") || eat(rest, ",") {
                self.fraction = take(rest, char::is_ascii_digit).trim_end_matches('0');
            }
        }
        *rest = rest.trim_start();
        if hour <= 12 && eat(rest, "am") {
            hour %= 12;
        } else if hour <= 12 && eat(rest, "pm") {
            hour = hour % 12 + 12;
        }
        self.time = Some(NaiveTime::from_hms_opt(hour, minute, second)?);
        self.offset = match rest.trim_start() {
            "" => "",
            "Z" | "z" | "UTC" | "GMT" => "+00",
            offset if offset.strip_prefix(['+', '-'])?.split(':').all(is_digits) => offset,
            _ => return None,
        };
        Some(self)
    }
}

impl fmt::Display for DateTime<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DateTime { date, fraction, offset, .. } = self;
        match self.time {
            None => write!(out, "{date}"),
            Some(time) if fraction.is_empty() => write!(out, "{date} {time}{offset}"),
            Some(time) => write!(out, "{date} {time}.{fraction}{offset}"),
        }
    }
}

/// Returns whether a UTC offset is absent or zero.
pub(crate) fn is_utc(offset: &str) -> bool {
    offset.chars().all(|c| "+-:0".contains(c))
}

/// Splits text that only the server can parse into the time of day and the zone after its date.
pub(crate) fn time_and_zone(text: &str) -> (&str, &str) {
    let text = text.trim_end_matches(" BC").trim_end_matches(" AD");
    let after_date = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '-');
    let mut rest = after_date.strip_prefix([' ', 'T']).unwrap_or_default().trim();
    (take(&mut rest, |c| c.is_ascii_digit() || matches!(c, ':' | '.')), zone(rest))
}

/// Returns what follows a time of day, or nothing if that only names UTC or the half of the day.
pub(crate) fn zone(rest: &str) -> &str {
    let mut rest = rest.trim_start_matches(|c: char| c.is_ascii_digit() || ":. ".contains(c));
    let _ = eat(&mut rest, "am") || eat(&mut rest, "pm");
    match rest.trim() {
        "Z" | "z" | "UTC" | "GMT" => "+00",
        zone => zone,
    }
}

/// Returns whether the server reads the text alike under every `DateStyle`, as it does
/// `0044-03-15 BC`, `20240131` and `infinity`.
pub(crate) fn is_order_independent(text: &str) -> bool {
    let rest = &mut { text };
    let digits = take(rest, char::is_ascii_digit).len();
    digits >= 4 && rest.starts_with('-')
        || digits == 8 && (text.starts_with("19") || text.starts_with("20"))
        || text.trim_start_matches('-').eq_ignore_ascii_case("infinity")
}
