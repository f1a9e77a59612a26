//! Reading intervals: PostgreSQL's verbose form, SQL's, and ISO 8601's.

use super::keywords::{significant, word};
use super::tokenizer::{Kind, Token, pieces};
use super::{DAY, HOUR, Interval, IntervalFields, MINUTE, SECOND, interval_out_of_range};
use crate::error::{SqlError, SqlResult, SqlState};
use crate::types::IntervalStyle;

/// The unit of a number in an interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Microsecond,
    Millisecond,
    Second,
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Year,
    Decade,
    Century,
    Millennium,
}

fn unit(name: &str) -> Option<Unit> {
    Some(match significant(name) {
        "us" | "usec" | "usecs" | "usecond" | "useconds" | "microsecon" => Unit::Microsecond,
        "ms" | "msec" | "msecs" | "msecond" | "mseconds" | "millisecon" => Unit::Millisecond,
        "s" | "sec" | "secs" | "second" | "seconds" => Unit::Second,
        "m" | "min" | "mins" | "minute" | "minutes" => Unit::Minute,
        "h" | "hr" | "hrs" | "hour" | "hours" => Unit::Hour,
        "d" | "day" | "days" => Unit::Day,
        "w" | "week" | "weeks" => Unit::Week,
        "mon" | "mons" | "month" | "months" => Unit::Month,
        "y" | "yr" | "yrs" | "year" | "years" => Unit::Year,
        "dec" | "decs" | "decade" | "decades" => Unit::Decade,
        "c" | "cent" | "century" | "centuries" => Unit::Century,
        "mil" | "mils" | "millennium" | "millennia" => Unit::Millennium,
        _ => return None,
    })
}

/// An interval parse error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ParseError {
    Syntax,
    Field,
}

/// A number as written: its whole part and its fraction, both with the sign.
#[derive(Clone, Copy, Debug)]
struct Number {
    whole: i64,
    fraction: f64,
}

/// Parses a leading `[-]n[.f]` and returns it with the remaining text.
fn number(text: &str) -> Result<(Number, &str), ParseError> {
    let (sign, bare) = match text.as_bytes().first() {
        Some(b'-') => (-1, &text[1..]),
        Some(b'+') => (1, &text[1..]),
        _ => (1, text),
    };
    let digits = |text: &str| text.bytes().take_while(u8::is_ascii_digit).count();
    let (whole, mut rest) = bare.split_at(digits(bare));
    let mut fraction = "";
    if let Some(tail) = rest.strip_prefix('.') {
        (fraction, rest) = tail.split_at(digits(tail));
    }
    if whole.is_empty() && fraction.is_empty() {
        return Err(ParseError::Syntax);
    }
    let signed = format!(
        "{}{}",
        if sign < 0 { "-" } else { "" },
        if whole.is_empty() { "0" } else { whole }
    );
    let whole = signed.parse().map_err(|_| ParseError::Field)?;
    let fraction: f64 = format!("0.{fraction}0").parse().map_err(|_| ParseError::Syntax)?;
    Ok((Number { whole, fraction: fraction * f64::from(sign) }, rest))
}

/// Accumulates interval fields. Years are range-checked separately from months.
#[derive(Clone, Copy, Debug, Default)]
struct Sum {
    years: i32,
    months: i32,
    days: i32,
    micros: i64,
}

/// Adds `count * size` to `part`, checking for overflow.
fn add(part: &mut i32, count: i64, size: i32) -> Result<(), ParseError> {
    let added = i32::try_from(count).ok().and_then(|count| count.checked_mul(size));
    *part = added.and_then(|added| part.checked_add(added)).ok_or(ParseError::Field)?;
    Ok(())
}

impl Sum {
    fn add(&mut self, number: Number, unit: Unit) -> Result<(), ParseError> {
        let Number { whole, fraction } = number;
        let years = match unit {
            Unit::Microsecond => return self.add_micros(number, 1),
            Unit::Millisecond => return self.add_micros(number, 1_000),
            Unit::Second => return self.add_micros(number, SECOND),
            Unit::Minute => return self.add_micros(number, MINUTE),
            Unit::Hour => return self.add_micros(number, HOUR),
            Unit::Day => {
                add(&mut self.days, whole, 1)?;
                return self.add_fraction(fraction, DAY);
            }
            Unit::Week => {
                add(&mut self.days, whole, 7)?;
                return self.add_days(fraction * 7.0);
            }
            Unit::Month => {
                add(&mut self.months, whole, 1)?;
                return self.add_days(fraction * 30.0);
            }
            Unit::Year => 1,
            Unit::Decade => 10,
            Unit::Century => 100,
            Unit::Millennium => 1_000,
        };
        add(&mut self.years, whole, years)?;
        let months = (fraction * f64::from(years) * 12.0).round_ties_even();
        add(&mut self.months, months as i64, 1)
    }

    fn add_micros(&mut self, number: Number, size: i64) -> Result<(), ParseError> {
        let whole = number.whole.checked_mul(size).and_then(|added| self.micros.checked_add(added));
        self.micros = whole.ok_or(ParseError::Field)?;
        self.add_fraction(number.fraction, size)
    }

    fn add_days(&mut self, days: f64) -> Result<(), ParseError> {
        add(&mut self.days, days.trunc() as i64, 1)?;
        self.add_fraction(days.fract(), DAY)
    }

    /// Adds a fraction, rounded to microseconds with ties towards zero.
    fn add_fraction(&mut self, fraction: f64, size: i64) -> Result<(), ParseError> {
        let exact = fraction * size as f64;
        let rest = exact.fract();
        let rounded = exact.trunc() as i64 + i64::from(rest > 0.5) - i64::from(rest < -0.5);
        self.micros = self.micros.checked_add(rounded).ok_or(ParseError::Field)?;
        Ok(())
    }

    fn negated(self) -> Option<Sum> {
        Some(Sum {
            years: self.years.checked_neg()?,
            months: self.months.checked_neg()?,
            days: self.days.checked_neg()?,
            micros: self.micros.checked_neg()?,
        })
    }
}

/// Returns the unit of a trailing bare number, based on the type's declared fields.
fn last_unit(fields: IntervalFields) -> Unit {
    use IntervalFields as F;
    match fields {
        F::ALL => Unit::Second,
        _ if fields.has(F::SECOND) => Unit::Second,
        _ if fields.has(F::MINUTE) => Unit::Minute,
        _ if fields.has(F::HOUR) => Unit::Hour,
        _ if fields.has(F::DAY) => Unit::Day,
        _ if fields.has(F::MONTH) => Unit::Month,
        _ => Unit::Year,
    }
}

/// Parses `hh:mm`, `hh:mm:ss[.f]` or `mm:ss.f`, and `mm:ss` for MINUTE TO SECOND.
fn clock(text: &str, fields: IntervalFields) -> Result<i64, ParseError> {
    let (whole, fraction) = match text.split_once('.') {
        Some((whole, fraction)) => (whole, Some(fraction)),
        None => (text, None),
    };
    let digits = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
    let part = |text: &str| match text {
        "" => Ok(0),
        text if digits(text) => text.parse::<i64>().map_err(|_| ParseError::Field),
        _ => Err(ParseError::Syntax),
    };
    let parts = whole.split(':').map(part).collect::<Result<Vec<_>, _>>()?;
    let from_minutes =
        fraction.is_some() || fields == IntervalFields::MINUTE | IntervalFields::SECOND;
    let (hours, minutes, seconds) = match parts[..] {
        [minutes, seconds] if from_minutes => (0, minutes, seconds),
        [hours, minutes] => (hours, minutes, 0),
        [hours, minutes, seconds] => (hours, minutes, seconds),
        _ => return Err(ParseError::Syntax),
    };
    let fraction = match fraction {
        Some(fraction) if !digits(fraction) => return Err(ParseError::Syntax),
        Some(fraction) => format!("0.{fraction}0").parse().map_err(|_| ParseError::Syntax)?,
        None => 0.0,
    };
    if minutes > 59 || seconds > 60 {
        return Err(ParseError::Field);
    }
    let micros = (fraction * SECOND as f64).round_ties_even() as i64;
    let rest = minutes * MINUTE + seconds * SECOND + micros;
    hours.checked_mul(HOUR).and_then(|hours| hours.checked_add(rest)).ok_or(ParseError::Field)
}

/// Returns a unit's bit for duplicate detection. A clock time covers hours and all smaller units.
fn bit(unit: Unit) -> u16 {
    1 << unit as u16
}

const SECONDS: u16 = 0b111;
const CLOCK: u16 = 0b1_1111;

/// Parses numbers and units from right to left, so that each unit precedes its number. With
/// `of_all`, the leading sign applies to all fields.
fn verbose(pieces: &[Token], fields: IntervalFields, of_all: bool) -> Result<Sum, ParseError> {
    let mut sum = Sum::default();
    let mut seen = 0;
    let mut is_ago = false;
    let mut next: Option<Unit> = None;
    // A number without a unit may not precede `ago`.
    let mut is_bare = false;
    for piece in pieces.iter().rev() {
        let text = piece.text.as_str();
        let bare = text.strip_prefix(['-', '+']).unwrap_or(text);
        let time = match piece.kind {
            Kind::Time => Some(clock(text, fields)?),
            Kind::Signed if bare.contains(':') => clock(bare, fields).ok(),
            _ => None,
        };
        let found = if let Some(micros) = time {
            let micros = if of_all || text.starts_with('-') { -micros } else { micros };
            sum.micros = sum.micros.checked_add(micros).ok_or(ParseError::Field)?;
            next = Some(Unit::Day);
            CLOCK
        } else if piece.kind == Kind::Word {
            match text {
                "ago" => (is_ago, is_bare) = (true, true),
                text => (next, is_bare) = (Some(unit(text).ok_or(ParseError::Syntax)?), false),
            }
            continue;
        } else if is_bare {
            return Err(ParseError::Syntax);
        } else {
            let mut counted = next.unwrap_or_else(|| last_unit(fields));
            let (mut value, rest) = number(text)?;
            if let Some(months) = rest.strip_prefix('-') {
                // The SQL year-month form.
                let (months, rest) = number(months)?;
                if !rest.is_empty() {
                    return Err(ParseError::Syntax);
                }
                let months = Some(months.whole).filter(|months| (0..12).contains(months));
                let months = months.ok_or(ParseError::Field)?;
                let months = if text.starts_with('-') { -months } else { months };
                let whole = value.whole.checked_mul(12).and_then(|all| all.checked_add(months));
                value = Number { whole: whole.ok_or(ParseError::Field)?, fraction: 0.0 };
                counted = Unit::Month;
            } else if !rest.is_empty() {
                return Err(ParseError::Syntax);
            }
            if of_all {
                let whole = if value.whole > 0 { -value.whole } else { value.whole };
                value = Number { whole, fraction: -value.fraction.abs() };
            }
            sum.add(value, counted)?;
            next = Some(if counted == Unit::Hour { Unit::Day } else { counted });
            match counted {
                Unit::Second if value.fraction != 0.0 => SECONDS,
                counted => bit(counted),
            }
        };
        if seen & found != 0 {
            return Err(ParseError::Syntax);
        }
        seen |= found;
    }
    if seen == 0 {
        return Err(ParseError::Syntax);
    }
    if is_ago { sum.negated().ok_or(ParseError::Field) } else { Ok(sum) }
}

/// ISO 8601: `P1Y2M3DT4H5M6S`, `P0001-02-03T04:05:06`, `P00010203T040506`.
fn iso(text: &str) -> Result<Sum, ParseError> {
    let mut rest =
        text.strip_prefix('P').filter(|rest| !rest.is_empty()).ok_or(ParseError::Syntax)?;
    let mut sum = Sum::default();
    let mut is_time = false;
    let mut has_field = false;
    while !rest.is_empty() {
        if let Some(time) = rest.strip_prefix('T') {
            rest = time;
            is_time = true;
            has_field = false;
            continue;
        }
        let (value, tail) = iso_number(rest)?;
        let width = rest.trim_start_matches('-').bytes().take_while(u8::is_ascii_digit).count();
        let letter = tail.chars().next();
        let unit = match (letter, is_time) {
            (Some('Y'), false) => Unit::Year,
            (Some('M'), false) => Unit::Month,
            (Some('W'), false) => Unit::Week,
            (Some('D'), false) => Unit::Day,
            (Some('H'), true) => Unit::Hour,
            (Some('M'), true) => Unit::Minute,
            (Some('S'), true) => Unit::Second,
            (None | Some('T' | '-' | ':'), _) if !has_field => {
                rest = together(&mut sum, value, width, tail, is_time)?;
                has_field = true;
                continue;
            }
            _ => return Err(ParseError::Syntax),
        };
        sum.add(value, unit)?;
        rest = &tail[1..];
        has_field = true;
    }
    Ok(sum)
}

/// Parses an ISO 8601 number with an optional exponent, at `f64` precision.
fn iso_number(text: &str) -> Result<(Number, &str), ParseError> {
    let digits = |text: &str| text.bytes().take_while(|b| b.is_ascii_digit() || *b == b'.').count();
    let sign = usize::from(text.starts_with('-'));
    let mut end = sign + digits(&text[sign..]);
    if let Some(exponent) = text[end..].strip_prefix(['e', 'E']) {
        let sign = usize::from(exponent.starts_with(['-', '+']));
        let digits = exponent[sign..].bytes().take_while(u8::is_ascii_digit).count();
        end += if digits > 0 { 1 + sign + digits } else { 0 };
    }
    let value: f64 = text[..end].parse().map_err(|_| ParseError::Syntax)?;
    if value.abs() > 1e15 {
        return Err(ParseError::Field);
    }
    Ok((Number { whole: value as i64, fraction: value.fract() }, &text[end..]))
}

/// Parses a date or time in the alternative format after its first number. Returns the remaining
/// text.
fn together<'t>(
    sum: &mut Sum,
    first: Number,
    width: usize,
    mut rest: &'t str,
    is_time: bool,
) -> Result<&'t str, ParseError> {
    let (units, delimiter, packed) = match is_time {
        true => ([Unit::Hour, Unit::Minute, Unit::Second], ':', 6),
        false => ([Unit::Year, Unit::Month, Unit::Day], '-', 8),
    };
    if width == packed && !rest.starts_with(delimiter) {
        let parts = [first.whole / 10_000, first.whole / 100 % 100, first.whole % 100];
        for (whole, unit) in parts.into_iter().zip(units) {
            let fraction = if unit == units[2] { first.fraction } else { 0.0 };
            sum.add(Number { whole, fraction }, unit)?;
        }
        return Ok(rest);
    }
    sum.add(first, units[0])?;
    for unit in &units[1..] {
        let Some(next) = rest.strip_prefix(delimiter) else { break };
        let (value, tail) = iso_number(next)?;
        sum.add(value, *unit)?;
        rest = tail;
    }
    if rest.is_empty() || !is_time && rest.starts_with('T') {
        Ok(rest)
    } else {
        Err(ParseError::Syntax)
    }
}

/// Parses an interval. In the SQL standard style, a leading sign applies to all fields unless
/// another field is signed. `fields` determines the unit of a bare number.
pub(crate) fn parse_interval_in(
    text: &str,
    fields: IntervalFields,
    style: IntervalStyle,
) -> SqlResult<Interval> {
    let pieces = pieces(text, |name| word(name).is_some()).unwrap_or_default();
    let is_signed = |piece: &Token| piece.text.starts_with(['-', '+']);
    let of_all = style == IntervalStyle::Sql
        && pieces.first().is_some_and(|first| first.text.starts_with('-'))
        && !pieces.iter().skip(1).any(is_signed);
    let found = match verbose(&pieces, fields, of_all) {
        Err(ParseError::Syntax) => iso(text),
        found => found,
    };
    let Sum { years, months, days, micros } = found.map_err(|refusal| match refusal {
        ParseError::Syntax => SqlError::new(
            SqlState::INVALID_DATETIME_FORMAT,
            format!("invalid input syntax for type interval: \"{text}\""),
        ),
        ParseError::Field => SqlError::new(
            SqlState::INTERVAL_FIELD_OVERFLOW,
            format!("interval field value out of range: \"{text}\""),
        ),
    })?;
    // Years and months that fit one by one may not fit together.
    let months = i64::from(years) * 12 + i64::from(months);
    let months = i32::try_from(months).map_err(|_| interval_out_of_range())?;
    Ok(Interval { months, days, micros })
}

/// Parses an interval in the default `postgres` style.
pub fn parse_interval(text: &str, fields: IntervalFields) -> SqlResult<Interval> {
    parse_interval_in(text, fields, IntervalStyle::Postgres)
}
