//! Parses dates and times by PostgreSQL's rules. Tokens are processed in order. A number's meaning
//! depends on the fields already seen and, if ambiguous, on `DateStyle`. A leading number of more
//! than two digits is always the year; nothing else is guessed.

use super::calendar::{Civil, days_from_civil, month_days};
use super::keywords::{Label, Special, Word, word};
use super::tokenizer::{Kind, Token, pieces};
use super::zone::{Zone, parse_offset, zone_of};
use super::{DAY, HOUR, MINUTE, SECOND, TimeTz, check_date, check_timestamp};
use crate::error::{SqlError, SqlResult, SqlState};
use crate::types::{DateOrder, TextFormat};

/// A date or time parse error.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ParseError {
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
struct FieldSet(u16);

impl FieldSet {
    const YEAR: FieldSet = FieldSet(1);
    const MONTH: FieldSet = FieldSet(1 << 1);
    const DAY: FieldSet = FieldSet(1 << 2);
    const DATE: FieldSet = FieldSet(0b111);
    const DAY_OF_YEAR: FieldSet = FieldSet(1 << 3);
    const HOUR: FieldSet = FieldSet(1 << 4);
    const MINUTE: FieldSet = FieldSet(1 << 5);
    const SECOND: FieldSet = FieldSet(1 << 6);
    const TIME: FieldSet = FieldSet(0b111 << 4);
    const ZONE: FieldSet = FieldSet(1 << 7);
    const SUMMER: FieldSet = FieldSet(1 << 8);
    const HALF: FieldSet = FieldSet(1 << 9);
    const ERA: FieldSet = FieldSet(1 << 10);
    const WEEKDAY: FieldSet = FieldSet(1 << 11);
    const SPECIAL: FieldSet = FieldSet(1 << 12);

    fn has(self, others: FieldSet) -> bool {
        self.0 & others.0 == others.0
    }

    fn has_any(self, others: FieldSet) -> bool {
        self.0 & others.0 != 0
    }

    fn with(self, others: FieldSet) -> FieldSet {
        FieldSet(self.0 | others.0)
    }

    fn without(self, others: FieldSet) -> FieldSet {
        FieldSet(self.0 & !others.0)
    }
}

/// The parsed fields.
#[derive(Debug, Default)]
struct Fields {
    order: DateOrder,
    /// True when parsing a time of day.
    of_time: bool,
    seen: FieldSet,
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

type FieldResult = Result<FieldSet, ParseError>;

/// Parses unsigned digits that must fit in an `i32`.
fn number_in(digits: &str) -> Result<i64, ParseError> {
    if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return Err(ParseError::Syntax);
    }
    digits.parse::<i32>().map(i64::from).map_err(|_| ParseError::Field)
}

/// Converts fractional digits to microseconds.
fn fraction_in(digits: &str) -> Result<i64, ParseError> {
    if !digits.bytes().all(|b| b.is_ascii_digit()) {
        return Err(ParseError::Syntax);
    }
    let value: f64 = format!("0.{digits}0").parse().map_err(|_| ParseError::Syntax)?;
    Ok((value * SECOND as f64).round_ties_even() as i64)
}

fn offset_in(text: &str) -> Result<Zone, ParseError> {
    if text[1..].contains(['.', '-']) {
        return Err(ParseError::Syntax);
    }
    parse_offset(text).map(Zone::Fixed).ok_or(ParseError::Offset)
}

impl Fields {
    fn read(text: &str, order: DateOrder, of_time: bool) -> Result<Fields, ParseError> {
        let pieces = pieces(text, |name| word(name).is_some()).ok_or(ParseError::Syntax)?;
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
                Kind::Time => return Err(ParseError::Syntax),
                Kind::Signed => {
                    fields.zone = Some(offset_in(text)?);
                    FieldSet::ZONE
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
                        if !is_number || !(of_time || fields.seen.has(FieldSet::DATE)) {
                            return Err(ParseError::Syntax);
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
                return Err(ParseError::Syntax);
            }
            fields.seen = fields.seen.with(found);
        }
        fields.check()?;
        Ok(fields)
    }

    /// Parses a delimited token: a date, a compact time with an offset (`040506-08`), or a zone.
    fn delimited(&mut self, pieces: &[Token], at: usize, label: Option<Label>) -> FieldResult {
        let text = pieces[at].text.as_str();
        if label == Some(Label::Julian) {
            let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
            self.set_julian(number_in(&text[..end])?);
            self.zone = Some(offset_in(&text[end..])?);
            return Ok(FieldSet::DATE.with(FieldSet::TIME).with(FieldSet::ZONE));
        }
        let is_date = match self.of_time {
            true => {
                let is_last = pieces.last().is_some_and(|last| last.kind == Kind::Date);
                let is_before_time = pieces.get(1).is_some_and(|next| next.kind == Kind::Time);
                at == 0 && pieces.len() > 1 && (is_last || is_before_time)
            }
            false => label.is_none() && !self.seen.has(FieldSet::MONTH.with(FieldSet::DAY)),
        };
        if is_date {
            return self.date(text);
        }
        if label.is_none() && !text.starts_with(|c: char| c.is_ascii_digit()) {
            let zone = Zone::named(text).ok_or_else(|| ParseError::Zone(text.to_owned()))?;
            self.zone = Some(zone);
            return Ok(FieldSet::ZONE);
        }
        if !matches!(label, None | Some(Label::Time)) || self.seen.has(FieldSet::TIME) {
            return Err(ParseError::Syntax);
        }
        let sign = text.find('-').ok_or(ParseError::Syntax)?;
        self.zone = Some(offset_in(&text[sign..])?);
        let seen = if self.of_time { self.seen.with(FieldSet::DATE) } else { self.seen };
        Ok(self.run_together(&text[..sign], seen)?.with(FieldSet::ZONE))
    }

    /// Parses a delimited date, resolving a month name before the numbers.
    fn date(&mut self, text: &str) -> FieldResult {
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
        let mut found = FieldSet::default();
        let add = |found: &mut FieldSet, part: FieldSet| {
            let is_new = !found.has_any(part);
            *found = found.with(part);
            if is_new { Ok(()) } else { Err(ParseError::Syntax) }
        };
        for part in parts.iter().filter(|part| part.starts_with(|c: char| c.is_ascii_alphabetic()))
        {
            match word(part) {
                Some(Word::Month(month)) => {
                    self.month = month;
                    self.is_month_named = true;
                    add(&mut found, FieldSet::MONTH)?;
                }
                Some(Word::Ignored) => {}
                _ => return Err(ParseError::Syntax),
            }
        }
        for part in parts.iter().filter(|part| part.starts_with(|c: char| c.is_ascii_digit())) {
            let part = self.number(part, self.seen.with(found))?;
            add(&mut found, part)?;
        }
        // Only a time zone may precede the date.
        let beside = FieldSet::DAY_OF_YEAR.with(FieldSet::ZONE);
        match self.seen.with(found).without(beside) {
            FieldSet::DATE => Ok(found),
            _ => Err(ParseError::Syntax),
        }
    }

    /// Parses a standalone number: a date field, or a compact date or time.
    fn bare(&mut self, pieces: &[Token], at: usize) -> FieldResult {
        let text = pieces[at].text.as_str();
        let point = text.find('.');
        if self.of_time {
            let seen = self.seen.with(FieldSet::DATE);
            let is_date = at == 0
                && pieces.len() > 1
                && pieces.last().is_some_and(|last| last.kind == Kind::Date);
            return match point {
                Some(_) if is_date => self.date(text),
                Some(point) if point > 2 => self.run_together(text, seen),
                Some(_) => Err(ParseError::Syntax),
                None if text.len() > 4 => self.run_together(text, seen),
                None => self.number(text, seen),
            };
        }
        let seen = self.seen;
        let lacks_one = !seen.has_any(FieldSet::DATE) || !seen.has_any(FieldSet::TIME);
        match point {
            Some(_) if !seen.has_any(FieldSet::DATE) => self.date(text),
            Some(point) if point > 2 => self.run_together(text, seen),
            None if text.len() >= 6 && lacks_one => self.run_together(text, seen),
            _ => self.number(text, seen),
        }
    }

    /// Assigns a number to a date field, based on the fields already seen.
    fn number(&mut self, text: &str, seen: FieldSet) -> FieldResult {
        let (digits, fraction) = text.split_once('.').unwrap_or((text, ""));
        if text.contains('.') {
            if digits.len() > 2 {
                return self.run_together(text, seen.with(FieldSet::DATE));
            }
            self.micros = fraction_in(fraction)?;
        }
        let value = number_in(digits)?;
        let has = |parts: FieldSet| FieldSet(seen.0 & FieldSet::DATE.0) == parts;
        if text.len() == 3 && has(FieldSet::YEAR) && (1..=366).contains(&value) {
            self.day_of_year = value;
            return Ok(FieldSet::DAY_OF_YEAR.with(FieldSet::MONTH).with(FieldSet::DAY));
        }
        let is_long = text.len() > 2;
        let year_first = is_long || self.order == DateOrder::Ymd;
        let found = if has(FieldSet::default()) {
            match self.order {
                _ if year_first => FieldSet::YEAR,
                DateOrder::Dmy => FieldSet::DAY,
                _ => FieldSet::MONTH,
            }
        } else if has(FieldSet::YEAR) || has(FieldSet::DAY) {
            FieldSet::MONTH
        } else if has(FieldSet::MONTH) {
            if self.is_month_named && year_first { FieldSet::YEAR } else { FieldSet::DAY }
        } else if has(FieldSet::YEAR.with(FieldSet::MONTH)) {
            if self.is_month_named && is_long && self.is_short_year {
                // The number first taken as the year was the day.
                self.day = self.year;
                self.year = value;
                self.is_short_year = false;
                return Ok(FieldSet::DAY);
            }
            FieldSet::DAY
        } else if has(FieldSet::MONTH.with(FieldSet::DAY)) {
            FieldSet::YEAR
        } else if has(FieldSet::DATE) {
            return self.run_together(text, seen);
        } else {
            return Err(ParseError::Syntax);
        };
        match found {
            FieldSet::YEAR => (self.year, self.is_short_year) = (value, !is_long),
            FieldSet::MONTH => self.month = value,
            _ => self.day = value,
        }
        Ok(found)
    }

    /// Digits without delimiters: `19990108`, `990108`, `040506`, `0405`.
    fn run_together(&mut self, text: &str, seen: FieldSet) -> FieldResult {
        let (digits, fraction) = match text.split_once('.') {
            Some((digits, fraction)) => (digits, Some(fraction)),
            None => (text, None),
        };
        if !digits.bytes().all(|b| b.is_ascii_digit()) {
            return Err(ParseError::Syntax);
        }
        match fraction {
            Some(fraction) => self.micros = fraction_in(fraction)?,
            None if !seen.has(FieldSet::DATE) && digits.len() >= 6 => {
                let (year, rest) = digits.split_at(digits.len() - 4);
                (self.month, self.day) = (number_in(&rest[..2])?, number_in(&rest[2..])?);
                self.year = number_in(year)?;
                self.is_short_year = year.len() == 2;
                return Ok(FieldSet::DATE);
            }
            None => {}
        }
        if seen.has(FieldSet::TIME) || !matches!(digits.len(), 4 | 6) {
            return Err(ParseError::Syntax);
        }
        (self.hour, self.minute) = (number_in(&digits[..2])?, number_in(&digits[2..4])?);
        self.second = if digits.len() == 6 { number_in(&digits[4..])? } else { 0 };
        Ok(FieldSet::TIME)
    }

    /// `hh:mm`, `hh:mm:ss`, `mm:ss.f`.
    fn clock(&mut self, text: &str) -> FieldResult {
        let (whole, fraction) = match text.split_once('.') {
            Some((whole, fraction)) => (whole, Some(fraction)),
            None => (text, None),
        };
        let parts = whole.split(':').map(number_in).collect::<Result<Vec<_>, _>>()?;
        (self.hour, self.minute, self.second) = match (&parts[..], fraction) {
            ([minutes, seconds], Some(_)) => (0, *minutes, *seconds),
            ([hours, minutes], None) => (*hours, *minutes, 0),
            ([hours, minutes, seconds], _) => (*hours, *minutes, *seconds),
            _ => return Err(ParseError::Syntax),
        };
        self.micros = fraction.map_or(Ok(0), fraction_in)?;
        if self.minute > 59 || self.second > 60 {
            Err(ParseError::Field)
        } else {
            Ok(FieldSet::TIME)
        }
    }

    /// Parses a number that follows a field label.
    fn labelled(&mut self, label: Label, text: &str) -> FieldResult {
        if label == Label::Time {
            let found = self.run_together(text, self.seen.with(FieldSet::DATE))?;
            return if found == FieldSet::TIME { Ok(found) } else { Err(ParseError::Syntax) };
        }
        let (digits, fraction) = match text.split_once('.') {
            Some((digits, fraction)) => (digits, Some(fraction)),
            None => (text, None),
        };
        if fraction.is_some() && !matches!(label, Label::Julian | Label::Second) {
            return Err(ParseError::Syntax);
        }
        let value = number_in(digits)?;
        let (field, found) = match label {
            Label::Year => (&mut self.year, FieldSet::YEAR),
            Label::Month if self.seen.has(FieldSet::MONTH.with(FieldSet::HOUR)) => {
                (&mut self.minute, FieldSet::MINUTE)
            }
            Label::Month => (&mut self.month, FieldSet::MONTH),
            Label::Day => (&mut self.day, FieldSet::DAY),
            Label::Hour => (&mut self.hour, FieldSet::HOUR),
            Label::Minute => (&mut self.minute, FieldSet::MINUTE),
            Label::Julian | Label::Time => {
                self.set_julian(value);
                let Some(fraction) = fraction else { return Ok(FieldSet::DATE) };
                let day: f64 = format!("0.{fraction}0").parse().map_err(|_| ParseError::Syntax)?;
                self.micros = (day * DAY as f64) as i64;
                return Ok(FieldSet::DATE.with(FieldSet::TIME));
            }
            Label::Second => {
                self.micros = fraction.map_or(Ok(0), fraction_in)?;
                (&mut self.second, FieldSet::SECOND)
            }
        };
        *field = value;
        Ok(found)
    }

    fn set_julian(&mut self, day: i64) {
        self.julian = Some(day + i64::from(super::MIN_DATE));
    }

    fn word(&mut self, word: Word) -> FieldResult {
        Ok(match word {
            Word::Month(month) => {
                let has = |parts: FieldSet| self.seen.has(parts);
                let is_day = has(FieldSet::MONTH) && !self.is_month_named && !has(FieldSet::DAY);
                let moved = is_day && (1..=31).contains(&self.month);
                if moved {
                    // The number before was the day.
                    self.day = self.month;
                }
                self.month = month;
                self.is_month_named = true;
                if moved { FieldSet::DAY } else { FieldSet::MONTH }
            }
            Word::Weekday => FieldSet::WEEKDAY,
            Word::Afternoon(is_afternoon) => {
                self.afternoon = Some(is_afternoon);
                FieldSet::HALF
            }
            Word::BeforeChrist(is_before) => {
                self.is_before_christ = is_before;
                FieldSet::ERA
            }
            Word::Summer => match &mut self.zone {
                Some(Zone::Fixed(east)) => {
                    *east += 3600;
                    FieldSet::SUMMER
                }
                _ => return Err(ParseError::Syntax),
            },
            Word::AllBalls => {
                self.hour = 0;
                self.minute = 0;
                self.second = 0;
                self.micros = 0;
                self.zone = Some(Zone::UTC);
                FieldSet::TIME.with(FieldSet::ZONE)
            }
            Word::Day(special) => {
                if self.of_time && special != Special::Now {
                    return Err(ParseError::Syntax);
                }
                self.special = Some(special);
                match special {
                    Special::Now if self.of_time => FieldSet::TIME,
                    Special::Now => FieldSet::DATE.with(FieldSet::TIME).with(FieldSet::ZONE),
                    Special::Day(_) => FieldSet::DATE,
                    Special::Epoch | Special::Infinity(_) => FieldSet::SPECIAL,
                }
            }
            Word::Ignored | Word::Label(_) => FieldSet::default(),
        })
    }

    /// A zone by its abbreviation, or by a name without delimiters.
    fn abbreviated(&mut self, text: &str) -> FieldResult {
        let found = match zone_of(text) {
            Some((zone, is_summer)) => {
                self.zone = Some(zone);
                if is_summer { FieldSet::ZONE.with(FieldSet::SUMMER) } else { FieldSet::ZONE }
            }
            None => {
                self.zone = Some(Zone::named(text).ok_or(ParseError::Syntax)?);
                FieldSet::ZONE
            }
        };
        Ok(found)
    }

    /// Validates and normalizes the fields after all tokens are read.
    fn check(&mut self) -> Result<(), ParseError> {
        let seen = self.seen;
        if seen.has(FieldSet::YEAR) && self.julian.is_none() && !self.is_special_day() {
            if self.is_before_christ || !self.is_short_year {
                if self.year <= 0 {
                    return Err(ParseError::Field);
                }
                if self.is_before_christ {
                    self.year = 1 - self.year;
                }
            } else if self.year < 100 {
                self.year += if self.year < 70 { 2000 } else { 1900 };
            }
            if seen.has(FieldSet::DAY_OF_YEAR) {
                let days = days_from_civil(self.year, 1, 1) + self.day_of_year - 1;
                (_, self.month, self.day) = super::civil_from_days(days);
            }
        }
        if self.julian.is_none() && !self.is_special_day() {
            let is_month = !seen.has(FieldSet::MONTH) || (1..=12).contains(&self.month);
            let is_day = !seen.has(FieldSet::DAY) || (1..=31).contains(&self.day);
            if !is_month || !is_day {
                return Err(ParseError::MonthOrDay);
            }
            if seen.has(FieldSet::DATE) && self.day > month_days(self.year, self.month) {
                return Err(ParseError::Field);
            }
        }
        if let Some(is_afternoon) = self.afternoon {
            match (self.hour, is_afternoon) {
                (13.., _) => return Err(ParseError::Field),
                (12, false) => self.hour = 0,
                (12, true) | (_, false) => {}
                (_, true) => self.hour += 12,
            }
        }
        let rest = self.minute + self.second + self.micros;
        let is_beyond = self.of_time && self.time() > DAY;
        let is_out = self.hour > 24 || self.hour == 24 && rest > 0 || is_beyond;
        if is_out || self.minute > 59 || self.second > 60 { Err(ParseError::Field) } else { Ok(()) }
    }

    fn is_special_day(&self) -> bool {
        self.special.is_some() && !self.of_time
    }

    /// Days since 2000, if there is a date.
    fn days(&self) -> Option<i64> {
        let of_calendar = || {
            self.seen.has(FieldSet::DATE).then(|| days_from_civil(self.year, self.month, self.day))
        };
        self.julian.or_else(of_calendar)
    }

    /// Microseconds since midnight.
    fn time(&self) -> i64 {
        self.hour * HOUR + self.minute * MINUTE + self.second * SECOND + self.micros
    }
}

fn refuse(refusal: ParseError, kind: &str, text: &str) -> SqlError {
    match refusal {
        ParseError::Syntax => SqlError::new(
            SqlState::INVALID_DATETIME_FORMAT,
            format!("invalid input syntax for type {kind}: \"{text}\""),
        ),
        ParseError::Field => SqlError::new(
            SqlState::DATETIME_FIELD_OVERFLOW,
            format!("date/time field value out of range: \"{text}\""),
        ),
        ParseError::MonthOrDay => refuse(ParseError::Field, kind, text)
            .hint("Perhaps you need a different \"datestyle\" setting."),
        ParseError::Offset => SqlError::new(
            SqlState::INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
            format!("time zone displacement out of range: \"{text}\""),
        ),
        ParseError::Zone(name) => SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("time zone \"{name}\" not recognized"),
        ),
    }
}

fn out_of_range(kind: &str, text: &str) -> SqlError {
    SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, format!("{kind} out of range: \"{text}\""))
}

/// A parsed local date and time with an optional zone, or an infinity.
enum ParsedDateTime {
    Infinity(bool),
    At { days: i64, micros: i64, zone: Option<Zone> },
}

fn moment(text: &str, format: &TextFormat) -> Result<ParsedDateTime, ParseError> {
    let fields = Fields::read(text, format.style.order, false)?;
    let Some(special) = fields.special else {
        let days = fields.days().ok_or(ParseError::Syntax)?;
        return Ok(ParsedDateTime::At { days, micros: fields.time(), zone: fields.zone });
    };
    let local = format.zone.to_local(format.now).map_err(|_| ParseError::Field)?;
    let today = local.div_euclid(DAY);
    Ok(match special {
        Special::Infinity(positive) => ParsedDateTime::Infinity(positive),
        Special::Now => {
            // Fix the offset, so that an ambiguous local hour maps back to the same instant.
            let zone = Zone::Fixed(format.zone.offset_at(format.now));
            ParsedDateTime::At { days: today, micros: local.rem_euclid(DAY), zone: Some(zone) }
        }
        Special::Day(offset) => {
            ParsedDateTime::At { days: today + offset, micros: fields.time(), zone: fields.zone }
        }
        Special::Epoch => {
            ParsedDateTime::At { days: -super::UNIX_EPOCH_DAYS, micros: 0, zone: Some(Zone::UTC) }
        }
    })
}

/// Reads a `date`.
pub fn parse_date(text: &str, format: &TextFormat) -> SqlResult<i32> {
    match moment(text, format).map_err(|refusal| refuse(refusal, "date", text))? {
        ParsedDateTime::Infinity(positive) => Ok(if positive { i32::MAX } else { i32::MIN }),
        ParsedDateTime::At { days, .. } => {
            check_date(days).ok_or_else(|| out_of_range("date", text))
        }
    }
}

/// Reads a `time`.
pub fn parse_time(text: &str, format: &TextFormat) -> SqlResult<i64> {
    let refused = |refusal| refuse(refusal, "time", text);
    let fields = Fields::read(text, format.style.order, true).map_err(refused)?;
    if fields.special.is_some() {
        return Ok(format.zone.to_local(format.now)?.rem_euclid(DAY));
    }
    if !fields.seen.has(FieldSet::TIME) {
        return Err(refused(ParseError::Syntax));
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
    if !fields.seen.has(FieldSet::TIME) {
        return Err(refused(ParseError::Syntax));
    }
    let east = zone_of_time(&fields, format).map_err(refused)?;
    Ok(TimeTz { micros: fields.time(), east })
}

/// Returns a time's offset in seconds east of UTC. The offset depends on the date, which defaults
/// to today for the session zone and abbreviations.
fn zone_of_time(fields: &Fields, format: &TextFormat) -> Result<i32, ParseError> {
    let at = |days: i64| days.saturating_mul(DAY).saturating_add(fields.time());
    let today = || format.zone.to_local(format.now).map(|local| local.div_euclid(DAY));
    let near = |zone: &Zone| {
        let days = fields.days().map_or_else(today, Ok).map_err(|_| ParseError::Field)?;
        Ok(zone.offset_for_local(at(days)))
    };
    let has_part = fields.days().is_none() && fields.seen.has_any(FieldSet::DATE);
    match (&fields.zone, fields.days()) {
        (Some(Zone::Fixed(east)), _) => Ok(*east),
        // A partial date is invalid.
        _ if has_part => Err(ParseError::Syntax),
        (Some(zone @ Zone::Named(_)), Some(days)) => Ok(zone.offset_for_local(at(days))),
        (Some(Zone::Named(_)), None) => Err(ParseError::Syntax),
        (Some(zone), _) => near(zone),
        (None, _) => near(&format.zone),
    }
}

/// Reads a `timestamp`; a zone in the text is ignored.
pub fn parse_timestamp(text: &str, format: &TextFormat) -> SqlResult<i64> {
    match moment(text, format).map_err(|refusal| refuse(refusal, "timestamp", text))? {
        ParsedDateTime::Infinity(positive) => Ok(if positive { i64::MAX } else { i64::MIN }),
        ParsedDateTime::At { days, micros, .. } => {
            check_timestamp(i128::from(days) * i128::from(DAY) + i128::from(micros))
                .ok_or_else(|| out_of_range("timestamp", text))
        }
    }
}

/// Parses a `timestamptz`. The zone defaults to the session's.
pub fn parse_timestamptz(text: &str, format: &TextFormat) -> SqlResult<i64> {
    let kind = "timestamp with time zone";
    match moment(text, format).map_err(|refusal| refuse(refusal, kind, text))? {
        ParsedDateTime::Infinity(positive) => Ok(if positive { i64::MAX } else { i64::MIN }),
        ParsedDateTime::At { days, micros, zone } => {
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
