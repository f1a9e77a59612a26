//! Parses dates and times by PostgreSQL's rules. Tokens are processed in order. A number's meaning
//! depends on the fields already seen and, if ambiguous, on `DateStyle`. A leading number of more
//! than two digits is always the year; nothing else is guessed.

use super::calendar::{Civil, days_from_civil, month_days};
use super::pieces::{Kind, Piece, pieces};
use super::words::{Label, Special, Word, word};
use super::zone::{Zone, parse_offset, zone_of};
use super::{DAY, HOUR, MINUTE, SECOND, TimeTz, check_date, check_timestamp};
use crate::error::{SqlError, SqlResult, SqlState};
use crate::types::{DateOrder, TextFormat};

/// A date or time parse error.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Refusal {
    Syntax,
    Field,
    /// The month or day is out of range, possibly because they are swapped.
    MonthOrDay,
    /// The UTC offset is out of range.
    Offset,
    /// No zone of this name.
    Zone(String),
}

/// The set of fields seen so far. Each may appear once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Seen(u16);

impl Seen {
    const YEAR: Seen = Seen(1);
    const MONTH: Seen = Seen(1 << 1);
    const DAY: Seen = Seen(1 << 2);
    const DATE: Seen = Seen(0b111);
    const DAY_OF_YEAR: Seen = Seen(1 << 3);
    const HOUR: Seen = Seen(1 << 4);
    const MINUTE: Seen = Seen(1 << 5);
    const SECOND: Seen = Seen(1 << 6);
    const TIME: Seen = Seen(0b111 << 4);
    const ZONE: Seen = Seen(1 << 7);
    const SUMMER: Seen = Seen(1 << 8);
    const HALF: Seen = Seen(1 << 9);
    const ERA: Seen = Seen(1 << 10);
    const WEEKDAY: Seen = Seen(1 << 11);
    const SPECIAL: Seen = Seen(1 << 12);

    fn has(self, others: Seen) -> bool {
        self.0 & others.0 == others.0
    }

    fn has_any(self, others: Seen) -> bool {
        self.0 & others.0 != 0
    }

    fn with(self, others: Seen) -> Seen {
        Seen(self.0 | others.0)
    }

    fn without(self, others: Seen) -> Seen {
        Seen(self.0 & !others.0)
    }
}

/// The parsed fields.
#[derive(Debug, Default)]
struct Fields {
    order: DateOrder,
    /// True when parsing a time of day.
    of_time: bool,
    seen: Seen,
    year: i64,
    /// True if the year had one or two digits.
    is_short_year: bool,
    month: i64,
    is_month_named: bool,
    day: i64,
    day_of_year: i64,
    /// Days since 2000, if given as a Julian day.
    julian: Option<i64>,
    hour: i64,
    minute: i64,
    second: i64,
    /// Fractional seconds.
    micros: i64,
    /// AM is false, PM is true.
    afternoon: Option<bool>,
    is_before_christ: bool,
    zone: Option<Zone>,
    special: Option<Special>,
}

type Found = Result<Seen, Refusal>;

/// Parses unsigned digits that must fit in an `i32`.
fn number_in(digits: &str) -> Result<i64, Refusal> {
    if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return Err(Refusal::Syntax);
    }
    digits.parse::<i32>().map(i64::from).map_err(|_| Refusal::Field)
}

/// Converts fractional digits to microseconds.
fn fraction_in(digits: &str) -> Result<i64, Refusal> {
    if !digits.bytes().all(|b| b.is_ascii_digit()) {
        return Err(Refusal::Syntax);
    }
    let value: f64 = format!("0.{digits}0").parse().map_err(|_| Refusal::Syntax)?;
    Ok((value * SECOND as f64).round_ties_even() as i64)
}

fn offset_in(text: &str) -> Result<Zone, Refusal> {
    if text[1..].contains(['.', '-']) {
        return Err(Refusal::Syntax);
    }
    parse_offset(text).map(Zone::Fixed).ok_or(Refusal::Offset)
}

impl Fields {
    fn read(text: &str, order: DateOrder, of_time: bool) -> Result<Fields, Refusal> {
        let pieces = pieces(text, |name| word(name).is_some()).ok_or(Refusal::Syntax)?;
        let mut fields = Fields { order, of_time, ..Fields::default() };
        // The field label set by the previous token.
        let mut label = None;
        for (at, piece) in pieces.iter().enumerate() {
            let text = piece.text.as_str();
            let found = match piece.kind {
                Kind::Date => fields.delimited(&pieces, at, label.take())?,
                Kind::Time if matches!(label.take(), None | Some(Label::Time)) => {
                    fields.clock(text)?
                }
                Kind::Time => return Err(Refusal::Syntax),
                Kind::Signed => {
                    fields.zone = Some(offset_in(text)?);
                    Seen::ZONE
                }
                Kind::Number => match label.take() {
                    Some(label) => fields.labelled(label, text)?,
                    None => fields.bare(&pieces, at)?,
                },
                Kind::Word => match word(text).filter(|_| zone_of(text).is_none()) {
                    Some(Word::Ignored) => continue,
                    Some(Word::Label(Label::Time)) => {
                        let next = pieces.get(at + 1).map(|piece| piece.kind);
                        let is_number =
                            matches!(next, Some(Kind::Number | Kind::Time | Kind::Date));
                        if !is_number || !(of_time || fields.seen.has(Seen::DATE)) {
                            return Err(Refusal::Syntax);
                        }
                        label = Some(Label::Time);
                        continue;
                    }
                    Some(Word::Label(next)) => {
                        label = Some(next);
                        continue;
                    }
                    Some(word) => fields.word(word)?,
                    None => fields.abbreviated(text)?,
                },
            };
            if fields.seen.has_any(found) {
                return Err(Refusal::Syntax);
            }
            fields.seen = fields.seen.with(found);
        }
        fields.check()?;
        Ok(fields)
    }

    /// Parses a delimited token: a date, a compact time with an offset (`040506-08`), or a zone.
    fn delimited(&mut self, pieces: &[Piece], at: usize, label: Option<Label>) -> Found {
        let text = pieces[at].text.as_str();
        if label == Some(Label::Julian) {
            let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
            self.set_julian(number_in(&text[..end])?);
            self.zone = Some(offset_in(&text[end..])?);
            return Ok(Seen::DATE.with(Seen::TIME).with(Seen::ZONE));
        }
        let is_date = match self.of_time {
            true => {
                let is_last = pieces.last().is_some_and(|last| last.kind == Kind::Date);
                let is_before_time = pieces.get(1).is_some_and(|next| next.kind == Kind::Time);
                at == 0 && pieces.len() > 1 && (is_last || is_before_time)
            }
            false => label.is_none() && !self.seen.has(Seen::MONTH.with(Seen::DAY)),
        };
        if is_date {
            return self.date(text);
        }
        if label.is_none() && !text.starts_with(|c: char| c.is_ascii_digit()) {
            let zone = Zone::named(text).ok_or_else(|| Refusal::Zone(text.to_owned()))?;
            self.zone = Some(zone);
            return Ok(Seen::ZONE);
        }
        if !matches!(label, None | Some(Label::Time)) || self.seen.has(Seen::TIME) {
            return Err(Refusal::Syntax);
        }
        let sign = text.find('-').ok_or(Refusal::Syntax)?;
        self.zone = Some(offset_in(&text[sign..])?);
        let seen = if self.of_time { self.seen.with(Seen::DATE) } else { self.seen };
        Ok(self.run_together(&text[..sign], seen)?.with(Seen::ZONE))
    }

    /// Parses a delimited date, resolving a month name before the numbers.
    fn date(&mut self, text: &str) -> Found {
        let is_part = |part: &&str| !part.is_empty();
        let runs = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(is_part);
        // `8jan1999` has three parts.
        let mut parts = Vec::new();
        for mut run in runs {
            while !run.is_empty() {
                let is_digit = run.starts_with(|c: char| c.is_ascii_digit());
                let end = run.find(|c: char| c.is_ascii_digit() != is_digit).unwrap_or(run.len());
                parts.push(&run[..end]);
                run = &run[end..];
            }
        }
        let mut found = Seen::default();
        let add = |found: &mut Seen, part: Seen| {
            let is_new = !found.has_any(part);
            *found = found.with(part);
            if is_new { Ok(()) } else { Err(Refusal::Syntax) }
        };
        for part in parts.iter().filter(|part| part.starts_with(|c: char| c.is_ascii_alphabetic()))
        {
            match word(part) {
                Some(Word::Month(month)) => {
                    (self.month, self.is_month_named) = (month, true);
                    add(&mut found, Seen::MONTH)?;
                }
                Some(Word::Ignored) => {}
                _ => return Err(Refusal::Syntax),
            }
        }
        for part in parts.iter().filter(|part| part.starts_with(|c: char| c.is_ascii_digit())) {
            let part = self.number(part, self.seen.with(found))?;
            add(&mut found, part)?;
        }
        // Only a time zone may precede the date.
        let beside = Seen::DAY_OF_YEAR.with(Seen::ZONE);
        match self.seen.with(found).without(beside) {
            Seen::DATE => Ok(found),
            _ => Err(Refusal::Syntax),
        }
    }

    /// Parses a standalone number: a date field, or a compact date or time.
    fn bare(&mut self, pieces: &[Piece], at: usize) -> Found {
        let text = pieces[at].text.as_str();
        let point = text.find('.');
        if self.of_time {
            let seen = self.seen.with(Seen::DATE);
            let is_date = at == 0
                && pieces.len() > 1
                && pieces.last().is_some_and(|last| last.kind == Kind::Date);
            return match point {
                Some(_) if is_date => self.date(text),
                Some(point) if point > 2 => self.run_together(text, seen),
                Some(_) => Err(Refusal::Syntax),
                None if text.len() > 4 => self.run_together(text, seen),
                None => self.number(text, seen),
            };
        }
        let seen = self.seen;
        let lacks_one = !seen.has_any(Seen::DATE) || !seen.has_any(Seen::TIME);
        match point {
            Some(_) if !seen.has_any(Seen::DATE) => self.date(text),
            Some(point) if point > 2 => self.run_together(text, seen),
            None if text.len() >= 6 && lacks_one => self.run_together(text, seen),
            _ => self.number(text, seen),
        }
    }

    /// Assigns a number to a date field, based on the fields already seen.
    fn number(&mut self, text: &str, seen: Seen) -> Found {
        let (digits, fraction) = text.split_once('.').unwrap_or((text, ""));
        if text.contains('.') {
            if digits.len() > 2 {
                return self.run_together(text, seen.with(Seen::DATE));
            }
            self.micros = fraction_in(fraction)?;
        }
        let value = number_in(digits)?;
        let has = |parts: Seen| Seen(seen.0 & Seen::DATE.0) == parts;
        if text.len() == 3 && has(Seen::YEAR) && (1..=366).contains(&value) {
            self.day_of_year = value;
            return Ok(Seen::DAY_OF_YEAR.with(Seen::MONTH).with(Seen::DAY));
        }
        let is_long = text.len() > 2;
        let year_first = is_long || self.order == DateOrder::Ymd;
        let found = if has(Seen::default()) {
            match self.order {
                _ if year_first => Seen::YEAR,
                DateOrder::Dmy => Seen::DAY,
                _ => Seen::MONTH,
            }
        } else if has(Seen::YEAR) || has(Seen::DAY) {
            Seen::MONTH
        } else if has(Seen::MONTH) {
            if self.is_month_named && year_first { Seen::YEAR } else { Seen::DAY }
        } else if has(Seen::YEAR.with(Seen::MONTH)) {
            if self.is_month_named && is_long && self.is_short_year {
                // The number first taken as the year was the day.
                (self.day, self.year, self.is_short_year) = (self.year, value, false);
                return Ok(Seen::DAY);
            }
            Seen::DAY
        } else if has(Seen::MONTH.with(Seen::DAY)) {
            Seen::YEAR
        } else if has(Seen::DATE) {
            return self.run_together(text, seen);
        } else {
            return Err(Refusal::Syntax);
        };
        match found {
            Seen::YEAR => (self.year, self.is_short_year) = (value, !is_long),
            Seen::MONTH => self.month = value,
            _ => self.day = value,
        }
        Ok(found)
    }

    /// Digits without delimiters: `19990108`, `990108`, `040506`, `0405`.
    fn run_together(&mut self, text: &str, seen: Seen) -> Found {
        let (digits, fraction) = match text.split_once('.') {
            Some((digits, fraction)) => (digits, Some(fraction)),
            None => (text, None),
        };
        if !digits.bytes().all(|b| b.is_ascii_digit()) {
            return Err(Refusal::Syntax);
        }
        match fraction {
            Some(fraction) => self.micros = fraction_in(fraction)?,
            None if !seen.has(Seen::DATE) && digits.len() >= 6 => {
                let (year, rest) = digits.split_at(digits.len() - 4);
                (self.month, self.day) = (number_in(&rest[..2])?, number_in(&rest[2..])?);
                self.year = number_in(year)?;
                self.is_short_year = year.len() == 2;
                return Ok(Seen::DATE);
            }
            None => {}
        }
        if seen.has(Seen::TIME) || !matches!(digits.len(), 4 | 6) {
            return Err(Refusal::Syntax);
        }
        (self.hour, self.minute) = (number_in(&digits[..2])?, number_in(&digits[2..4])?);
        self.second = if digits.len() == 6 { number_in(&digits[4..])? } else { 0 };
        Ok(Seen::TIME)
    }

    /// `hh:mm`, `hh:mm:ss`, `mm:ss.f`.
    fn clock(&mut self, text: &str) -> Found {
        let (whole, fraction) = match text.split_once('.') {
            Some((whole, fraction)) => (whole, Some(fraction)),
            None => (text, None),
        };
        let parts = whole.split(':').map(number_in).collect::<Result<Vec<_>, _>>()?;
        (self.hour, self.minute, self.second) = match (&parts[..], fraction) {
            ([minutes, seconds], Some(_)) => (0, *minutes, *seconds),
            ([hours, minutes], None) => (*hours, *minutes, 0),
            ([hours, minutes, seconds], _) => (*hours, *minutes, *seconds),
            _ => return Err(Refusal::Syntax),
        };
        self.micros = fraction.map_or(Ok(0), fraction_in)?;
        if self.minute > 59 || self.second > 60 { Err(Refusal::Field) } else { Ok(Seen::TIME) }
    }

    /// Parses a number that follows a field label.
    fn labelled(&mut self, label: Label, text: &str) -> Found {
        if label == Label::Time {
            let found = self.run_together(text, self.seen.with(Seen::DATE))?;
            return if found == Seen::TIME { Ok(found) } else { Err(Refusal::Syntax) };
        }
        let (digits, fraction) = match text.split_once('.') {
            Some((digits, fraction)) => (digits, Some(fraction)),
            None => (text, None),
        };
        if fraction.is_some() && !matches!(label, Label::Julian | Label::Second) {
            return Err(Refusal::Syntax);
        }
        let value = number_in(digits)?;
        let (field, found) = match label {
            Label::Year => (&mut self.year, Seen::YEAR),
            Label::Month if self.seen.has(Seen::MONTH.with(Seen::HOUR)) => {
                (&mut self.minute, Seen::MINUTE)
            }
            Label::Month => (&mut self.month, Seen::MONTH),
            Label::Day => (&mut self.day, Seen::DAY),
            Label::Hour => (&mut self.hour, Seen::HOUR),
            Label::Minute => (&mut self.minute, Seen::MINUTE),
            Label::Julian | Label::Time => {
                self.set_julian(value);
                let Some(fraction) = fraction else { return Ok(Seen::DATE) };
                let day: f64 = format!("0.{fraction}0").parse().map_err(|_| Refusal::Syntax)?;
                self.micros = (day * DAY as f64) as i64;
                return Ok(Seen::DATE.with(Seen::TIME));
            }
            Label::Second => {
                self.micros = fraction.map_or(Ok(0), fraction_in)?;
                (&mut self.second, Seen::SECOND)
            }
        };
        *field = value;
        Ok(found)
    }

    fn set_julian(&mut self, day: i64) {
        self.julian = Some(day + i64::from(super::DATE_MIN));
    }

    fn word(&mut self, word: Word) -> Found {
        Ok(match word {
            Word::Month(month) => {
                let has = |parts: Seen| self.seen.has(parts);
                let is_day = has(Seen::MONTH) && !self.is_month_named && !has(Seen::DAY);
                let moved = is_day && (1..=31).contains(&self.month);
                if moved {
                    // The number before was the day.
                    self.day = self.month;
                }
                (self.month, self.is_month_named) = (month, true);
                if moved { Seen::DAY } else { Seen::MONTH }
            }
            Word::Weekday => Seen::WEEKDAY,
            Word::Afternoon(is_afternoon) => {
                self.afternoon = Some(is_afternoon);
                Seen::HALF
            }
            Word::BeforeChrist(is_before) => {
                self.is_before_christ = is_before;
                Seen::ERA
            }
            Word::Summer => match &mut self.zone {
                Some(Zone::Fixed(east)) => {
                    *east += 3600;
                    Seen::SUMMER
                }
                _ => return Err(Refusal::Syntax),
            },
            Word::AllBalls => {
                (self.hour, self.minute, self.second, self.micros) = (0, 0, 0, 0);
                self.zone = Some(Zone::UTC);
                Seen::TIME.with(Seen::ZONE)
            }
            Word::Day(special) => {
                if self.of_time && special != Special::Now {
                    return Err(Refusal::Syntax);
                }
                self.special = Some(special);
                match special {
                    Special::Now if self.of_time => Seen::TIME,
                    Special::Now => Seen::DATE.with(Seen::TIME).with(Seen::ZONE),
                    Special::Day(_) => Seen::DATE,
                    Special::Epoch | Special::Infinity(_) => Seen::SPECIAL,
                }
            }
            Word::Ignored | Word::Label(_) => Seen::default(),
        })
    }

    /// A zone by its abbreviation, or by a name without delimiters.
    fn abbreviated(&mut self, text: &str) -> Found {
        let found = match zone_of(text) {
            Some((zone, is_summer)) => {
                self.zone = Some(zone);
                if is_summer { Seen::ZONE.with(Seen::SUMMER) } else { Seen::ZONE }
            }
            None => {
                self.zone = Some(Zone::named(text).ok_or(Refusal::Syntax)?);
                Seen::ZONE
            }
        };
        Ok(found)
    }

    /// Validates and normalizes the fields after all tokens are read.
    fn check(&mut self) -> Result<(), Refusal> {
        let seen = self.seen;
        if seen.has(Seen::YEAR) && self.julian.is_none() && !self.is_special_day() {
            if self.is_before_christ || !self.is_short_year {
                if self.year <= 0 {
                    return Err(Refusal::Field);
                }
                if self.is_before_christ {
                    self.year = 1 - self.year;
                }
            } else if self.year < 100 {
                self.year += if self.year < 70 { 2000 } else { 1900 };
            }
            if seen.has(Seen::DAY_OF_YEAR) {
                let days = days_from_civil(self.year, 1, 1) + self.day_of_year - 1;
                (_, self.month, self.day) = super::civil_from_days(days);
            }
        }
        if self.julian.is_none() && !self.is_special_day() {
            let is_month = !seen.has(Seen::MONTH) || (1..=12).contains(&self.month);
            let is_day = !seen.has(Seen::DAY) || (1..=31).contains(&self.day);
            if !is_month || !is_day {
                return Err(Refusal::MonthOrDay);
            }
            if seen.has(Seen::DATE) && self.day > month_days(self.year, self.month) {
                return Err(Refusal::Field);
            }
        }
        if let Some(is_afternoon) = self.afternoon {
            match (self.hour, is_afternoon) {
                (13.., _) => return Err(Refusal::Field),
                (12, false) => self.hour = 0,
                (12, true) | (_, false) => {}
                (_, true) => self.hour += 12,
            }
        }
        let rest = self.minute + self.second + self.micros;
        let is_beyond = self.of_time && self.time() > DAY;
        let is_out = self.hour > 24 || self.hour == 24 && rest > 0 || is_beyond;
        if is_out || self.minute > 59 || self.second > 60 { Err(Refusal::Field) } else { Ok(()) }
    }

    fn is_special_day(&self) -> bool {
        self.special.is_some() && !self.of_time
    }

    /// Days since 2000, if there is a date.
    fn days(&self) -> Option<i64> {
        let of_calendar =
            || self.seen.has(Seen::DATE).then(|| days_from_civil(self.year, self.month, self.day));
        self.julian.or_else(of_calendar)
    }

    /// Microseconds since midnight.
    fn time(&self) -> i64 {
        self.hour * HOUR + self.minute * MINUTE + self.second * SECOND + self.micros
    }
}

fn refuse(refusal: Refusal, kind: &str, text: &str) -> SqlError {
    match refusal {
        Refusal::Syntax => SqlError::new(
            SqlState::INVALID_DATETIME_FORMAT,
            format!("invalid input syntax for type {kind}: \"{text}\""),
        ),
        Refusal::Field => SqlError::new(
            SqlState::DATETIME_FIELD_OVERFLOW,
            format!("date/time field value out of range: \"{text}\""),
        ),
        Refusal::MonthOrDay => refuse(Refusal::Field, kind, text)
            .hint("Perhaps you need a different \"datestyle\" setting."),
        Refusal::Offset => SqlError::new(
            SqlState::INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
            format!("time zone displacement out of range: \"{text}\""),
        ),
        Refusal::Zone(name) => SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("time zone \"{name}\" not recognized"),
        ),
    }
}

fn out_of_range(kind: &str, text: &str) -> SqlError {
    SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, format!("{kind} out of range: \"{text}\""))
}

/// A parsed local date and time with an optional zone, or an infinity.
enum Moment {
    Infinity(bool),
    At { days: i64, micros: i64, zone: Option<Zone> },
}

fn moment(text: &str, format: &TextFormat) -> Result<Moment, Refusal> {
    let fields = Fields::read(text, format.style.order, false)?;
    let Some(special) = fields.special else {
        let days = fields.days().ok_or(Refusal::Syntax)?;
        return Ok(Moment::At { days, micros: fields.time(), zone: fields.zone });
    };
    let local = format.zone.to_local(format.now).map_err(|_| Refusal::Field)?;
    let today = local.div_euclid(DAY);
    Ok(match special {
        Special::Infinity(positive) => Moment::Infinity(positive),
        Special::Now => {
            // Fix the offset, so that an ambiguous local hour maps back to the same instant.
            let zone = Zone::Fixed(format.zone.offset_at(format.now));
            Moment::At { days: today, micros: local.rem_euclid(DAY), zone: Some(zone) }
        }
        Special::Day(offset) => {
            Moment::At { days: today + offset, micros: fields.time(), zone: fields.zone }
        }
        Special::Epoch => {
            Moment::At { days: -super::UNIX_EPOCH_DAYS, micros: 0, zone: Some(Zone::UTC) }
        }
    })
}

/// Reads a `date`.
pub fn parse_date(text: &str, format: &TextFormat) -> SqlResult<i32> {
    match moment(text, format).map_err(|refusal| refuse(refusal, "date", text))? {
        Moment::Infinity(positive) => Ok(if positive { i32::MAX } else { i32::MIN }),
        Moment::At { days, .. } => check_date(days).ok_or_else(|| out_of_range("date", text)),
    }
}

/// Reads a `time`.
pub fn parse_time(text: &str, format: &TextFormat) -> SqlResult<i64> {
    let refused = |refusal| refuse(refusal, "time", text);
    let fields = Fields::read(text, format.style.order, true).map_err(refused)?;
    if fields.special.is_some() {
        return Ok(format.zone.to_local(format.now)?.rem_euclid(DAY));
    }
    if !fields.seen.has(Seen::TIME) {
        return Err(refused(Refusal::Syntax));
    }
    zone_of_time(&fields, format).map_err(refused)?;
    Ok(fields.time())
}

/// Parses a `timetz`. The zone defaults to the session zone's offset today.
pub fn parse_timetz(text: &str, format: &TextFormat) -> SqlResult<TimeTz> {
    let refused = |refusal| refuse(refusal, "time with time zone", text);
    let fields = Fields::read(text, format.style.order, true).map_err(refused)?;
    if fields.special.is_some() {
        let east = format.zone.offset_at(format.now);
        return Ok(TimeTz { micros: format.zone.to_local(format.now)?.rem_euclid(DAY), east });
    }
    if !fields.seen.has(Seen::TIME) {
        return Err(refused(Refusal::Syntax));
    }
    let east = zone_of_time(&fields, format).map_err(refused)?;
    Ok(TimeTz { micros: fields.time(), east })
}

/// Returns a time's offset in seconds east of UTC. The offset depends on the date, which defaults
/// to today for the session zone and abbreviations.
fn zone_of_time(fields: &Fields, format: &TextFormat) -> Result<i32, Refusal> {
    let at = |days: i64| days.saturating_mul(DAY).saturating_add(fields.time());
    let today = || format.zone.to_local(format.now).map(|local| local.div_euclid(DAY));
    let near = |zone: &Zone| {
        let days = fields.days().map_or_else(today, Ok).map_err(|_| Refusal::Field)?;
        Ok(zone.offset_for_local(at(days)))
    };
    let has_part = fields.days().is_none() && fields.seen.has_any(Seen::DATE);
    match (&fields.zone, fields.days()) {
        (Some(Zone::Fixed(east)), _) => Ok(*east),
        // A partial date is invalid.
        _ if has_part => Err(Refusal::Syntax),
        (Some(zone @ Zone::Named(_)), Some(days)) => Ok(zone.offset_for_local(at(days))),
        (Some(Zone::Named(_)), None) => Err(Refusal::Syntax),
        (Some(zone), _) => near(zone),
        (None, _) => near(&format.zone),
    }
}

/// Reads a `timestamp`; a zone in the text is ignored.
pub fn parse_timestamp(text: &str, format: &TextFormat) -> SqlResult<i64> {
    match moment(text, format).map_err(|refusal| refuse(refusal, "timestamp", text))? {
        Moment::Infinity(positive) => Ok(if positive { i64::MAX } else { i64::MIN }),
        Moment::At { days, micros, .. } => {
            check_timestamp(i128::from(days) * i128::from(DAY) + i128::from(micros))
                .ok_or_else(|| out_of_range("timestamp", text))
        }
    }
}

/// Parses a `timestamptz`. The zone defaults to the session's.
pub fn parse_timestamptz(text: &str, format: &TextFormat) -> SqlResult<i64> {
    let kind = "timestamp with time zone";
    match moment(text, format).map_err(|refusal| refuse(refusal, kind, text))? {
        Moment::Infinity(positive) => Ok(if positive { i64::MAX } else { i64::MIN }),
        Moment::At { days, micros, zone } => {
            let local = i128::from(days) * i128::from(DAY) + i128::from(micros);
            let near = i64::try_from(local).map_err(|_| out_of_range("timestamp", text))?;
            let offset = zone.as_ref().unwrap_or(&format.zone).offset_for_local(near);
            check_timestamp(local - i128::from(offset) * i128::from(SECOND))
                .ok_or_else(|| out_of_range("timestamp", text))
        }
    }
}

/// Year, month and day as a date (`make_date`).
pub fn make_date(year: i64, month: i64, day: i64) -> Option<i32> {
    if year == 0 {
        return None;
    }
    let year = if year < 0 { year + 1 } else { year };
    if !(1..=12).contains(&month) || day < 1 || day > month_days(year, month) {
        return None;
    }
    let civil = Civil { year, month, day, micros: 0 };
    check_date(days_from_civil(civil.year, civil.month, civil.day))
}
