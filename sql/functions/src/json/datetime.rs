//! Datetime items in JSON paths, as produced by `.datetime()`.

use std::cmp::Ordering;

use sql_values::types::TextStyle;
use sql_values::types::datetime::{self, DAY, MAX_TIME_DIGITS, SECOND, TimeTz, Zone};

use super::*;
use crate::from_char::{Parts, from_standard};

/// Templates that `.datetime()` tries, in order, when none is given.
const TEMPLATES: [&str; 19] = [
    "yyyy-mm-dd",
    "HH24:MI:SS.USTZH:TZM",
    "HH24:MI:SS.USTZH",
    "HH24:MI:SS.US",
    "HH24:MI:SSTZH:TZM",
    "HH24:MI:SSTZH",
    "HH24:MI:SS",
    "yyyy-mm-dd HH24:MI:SS.USTZH:TZM",
    "yyyy-mm-dd HH24:MI:SS.USTZH",
    "yyyy-mm-dd HH24:MI:SS.US",
    "yyyy-mm-dd HH24:MI:SSTZH:TZM",
    "yyyy-mm-dd HH24:MI:SSTZH",
    "yyyy-mm-dd HH24:MI:SS",
    "yyyy-mm-dd\"T\"HH24:MI:SS.USTZH:TZM",
    "yyyy-mm-dd\"T\"HH24:MI:SS.USTZH",
    "yyyy-mm-dd\"T\"HH24:MI:SS.US",
    "yyyy-mm-dd\"T\"HH24:MI:SSTZH:TZM",
    "yyyy-mm-dd\"T\"HH24:MI:SSTZH",
    "yyyy-mm-dd\"T\"HH24:MI:SS",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Date,
    Time,
    TimeTz,
    Timestamp,
    TimestampTz,
}

impl Kind {
    /// Returns the type name used in error messages.
    fn name(self) -> &'static str {
        match self {
            Kind::Date => "date",
            Kind::Time => "time",
            Kind::TimeTz => "timetz",
            Kind::Timestamp => "timestamp",
            Kind::TimestampTz => "timestamptz",
        }
    }
}

/// A date or a time as an item.
#[derive(Clone, Copy, Debug)]
pub(super) struct DateTimeItem {
    kind: Kind,
    /// Local microseconds since 2000, or since midnight for a time.
    micros: i64,
    /// Seconds east of UTC, where it has a zone.
    east: i32,
}

impl DateTimeItem {
    /// Parses a string with `template`, or else with the first ISO 8601 template that matches.
    pub(super) fn read(text: &str, template: Option<&str>) -> SqlResult<DateTimeItem> {
        if let Some(template) = template {
            return by_template(text, template);
        }
        let in_utc = text.strip_suffix('Z').map(|local| format!("{local}+00"));
        let zoned = in_utc.as_deref().unwrap_or(text);
        TEMPLATES.iter().find_map(|template| by_template(zoned, template).ok()).ok_or_else(|| {
            let text = format!("datetime format is not recognized: \"{text}\"");
            SqlError::new(SqlState::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION, text)
                .hint("Use a datetime template argument to specify the input data format.")
        })
    }

    /// Converts a finite SQL date or time.
    pub(super) fn of(ctx: &EvalContext<'_>, value: &Datum) -> Option<DateTimeItem> {
        let (kind, micros, east) = match *value {
            Datum::Date(days) => {
                let micros = datetime::check_timestamp(i128::from(days) * i128::from(DAY))?;
                (Kind::Date, micros, 0)
            }
            Datum::Time(micros) => (Kind::Time, micros, 0),
            Datum::Timestamp(at) | Datum::TimestampTz(at) if datetime::is_infinite(at) => {
                return None;
            }
            Datum::Timestamp(micros) => (Kind::Timestamp, micros, 0),
            Datum::TimestampTz(at) => {
                let zone = ctx.zone();
                (Kind::TimestampTz, zone.to_local(at).ok()?, zone.offset_at(at))
            }
            _ => TimeTz::of(value).map(|time| (Kind::TimeTz, time.micros, time.east))?,
        };
        Some(DateTimeItem { kind, micros, east })
    }

    /// Returns the SQL value.
    pub(super) fn datum(self) -> Datum {
        match self.kind {
            Kind::Date => Datum::Date(self.micros.div_euclid(DAY) as i32),
            Kind::Time => Datum::Time(self.micros),
            Kind::TimeTz => TimeTz { micros: self.micros, east: self.east }.into(),
            Kind::Timestamp => Datum::Timestamp(self.micros),
            Kind::TimestampTz => Datum::TimestampTz(self.utc()),
        }
    }

    /// Converts to another kind, or returns `None` if the value lacks the date or time for it.
    /// Adding or dropping a zone is an error unless `with_zone` is set.
    pub(super) fn converted(
        self,
        kind: Kind,
        ctx: &EvalContext<'_>,
        with_zone: bool,
    ) -> SqlResult<Option<DateTimeItem>> {
        use Kind::*;
        let has_zone = |kind| matches!(kind, TimeTz | TimestampTz);
        match (self.kind, kind) {
            (from, to) if from == to => return Ok(Some(self)),
            (Time | TimeTz, Date | Timestamp | TimestampTz)
            | (Date, Time | TimeTz)
            | (Timestamp, TimeTz) => return Ok(None),
            (from, to) if has_zone(from) != has_zone(to) && !with_zone => {
                return Err(needs_zone(from, to));
            }
            _ => {}
        }
        let zone = ctx.zone();
        let (local, east) = match self.kind {
            TimestampTz => (zone.to_local(self.utc())?, zone.offset_at(self.utc())),
            Time | TimeTz => (self.micros, zone.offset_at(ctx.transaction_time)),
            Date | Timestamp => (self.micros, zone.offset_for_local(self.micros)),
        };
        let micros = match kind {
            Date => local.div_euclid(DAY) * DAY,
            Time | TimeTz => local.rem_euclid(DAY),
            Timestamp | TimestampTz => local,
        };
        Ok(Some(DateTimeItem { kind, micros, east: if has_zone(kind) { east } else { 0 } }))
    }

    /// Rounds the seconds to this many fractional digits.
    pub(super) fn rounded(self, digits: i32) -> DateTimeItem {
        let digits = u8::try_from(digits).unwrap_or(MAX_TIME_DIGITS).min(MAX_TIME_DIGITS);
        DateTimeItem { micros: datetime::round_micros(self.micros, digits), ..self }
    }

    /// Returns the result of `.type()`.
    pub(super) fn type_name(self) -> &'static str {
        match self.kind {
            Kind::Date => "date",
            Kind::Time => "time without time zone",
            Kind::TimeTz => "time with time zone",
            Kind::Timestamp => "timestamp without time zone",
            Kind::TimestampTz => "timestamp with time zone",
        }
    }

    /// Formats the value for a JSON string.
    pub(super) fn shown(self) -> String {
        let mut text = String::new();
        match self.kind {
            Kind::Date => {
                datetime::write_date(
                    &mut text,
                    self.micros.div_euclid(DAY) as i32,
                    &TextStyle::DEFAULT,
                );
            }
            Kind::Time | Kind::TimeTz => datetime::write_time(&mut text, self.micros),
            Kind::Timestamp | Kind::TimestampTz => {
                datetime::write_timestamp(&mut text, self.micros, &TextStyle::DEFAULT);
                text = text.replacen(' ', "T", 1);
            }
        }
        if matches!(self.kind, Kind::TimeTz | Kind::TimestampTz) {
            let (sign, east) = if self.east < 0 { ('-', -self.east) } else { ('+', self.east) };
            text += &format!("{sign}{:02}:{:02}", east / 3600, east / 60 % 60);
        }
        text
    }

    /// Compares two values, or returns `None` if they are not comparable. If only one has a zone,
    /// the other uses the session's, which is an error unless `with_zone` is set.
    pub(super) fn compare(
        self,
        other: DateTimeItem,
        ctx: &EvalContext<'_>,
        with_zone: bool,
    ) -> SqlResult<Option<Ordering>> {
        use Kind::*;
        let has_zone = |moment: DateTimeItem| matches!(moment.kind, TimeTz | TimestampTz);
        let is_time = |moment: DateTimeItem| matches!(moment.kind, Time | TimeTz);
        if is_time(self) != is_time(other) {
            return Ok(None);
        }
        if has_zone(self) == has_zone(other) {
            if !has_zone(self) {
                return Ok(Some(self.micros.cmp(&other.micros)));
            }
            let order = self.utc().cmp(&other.utc());
            // For equal UTC times, the zone further east sorts first.
            let by_zone = if is_time(self) { other.east.cmp(&self.east) } else { Ordering::Equal };
            return Ok(Some(order.then(by_zone)));
        }
        let (lacks, zoned) = if has_zone(self) { (other, self) } else { (self, other) };
        if !with_zone {
            return Err(needs_zone(lacks.kind, zoned.kind));
        }
        let zone: Zone = ctx.zone();
        let east = match is_time(lacks) {
            true => zone.offset_at(ctx.transaction_time),
            false => zone.offset_for_local(lacks.micros),
        };
        let lacks = DateTimeItem { kind: zoned.kind, east, ..lacks };
        let (left, right) = if has_zone(self) { (self, lacks) } else { (lacks, other) };
        left.compare(right, ctx, with_zone)
    }

    fn utc(self) -> i64 {
        self.micros - i64::from(self.east) * SECOND
    }
}

fn needs_zone(from: Kind, to: Kind) -> SqlError {
    let from = from.name();
    let to = to.name();
    let text = format!("cannot convert value from {from} to {to} without time zone usage");
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text)
        .hint("Use *_tz() function for time zone support.")
}

fn by_template(text: &str, template: &str) -> SqlResult<DateTimeItem> {
    let (parts, moment) = from_standard(text, template)?;
    let Parts { date, time, zone } = parts;
    let refused = |text: &str| Err(SqlError::new(SqlState::INVALID_DATETIME_FORMAT, text));
    let kind = match (date, time, zone) {
        (true, true, true) => Kind::TimestampTz,
        (true, true, false) => Kind::Timestamp,
        (true, false, false) => Kind::Date,
        (true, false, true) => return refused("datetime format is zoned but not timed"),
        (false, true, true) => Kind::TimeTz,
        (false, true, false) => Kind::Time,
        (false, false, _) => return refused("datetime format is not dated and not timed"),
    };
    let days = if date { moment.days } else { 0 };
    let micros =
        datetime::check_timestamp(i128::from(days) * i128::from(DAY) + i128::from(moment.micros));
    let micros = micros.ok_or_else(datetime::timestamp_out_of_range)?;
    Ok(DateTimeItem { kind, micros, east: moment.east.unwrap_or(0) })
}
