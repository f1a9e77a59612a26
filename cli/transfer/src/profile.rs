//! Evidence about a column's notation and type, gathered from all of its values.

use std::fmt;

use anyhow::bail;

use crate::convert::Kind;
use crate::date::{DateOrder, DateTime};
use crate::number::{self, DecimalMark, Number};
use crate::record::{Class, Field, NULL_MARKER, shown};
use crate::spelling::unit_of;

/// The digits of a second's fraction that a timestamp keeps.
const FRACTION_DIGITS: usize = 6;

/// A value and its place, for messages.
pub(crate) struct Example {
    line: u64,
    text: String,
}

impl fmt::Display for Example {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} on line {}", self.text, self.line)
    }
}

fn note(first: &mut Option<Example>, line: u64, text: &str) {
    first.get_or_insert_with(|| Example { line, text: shown(text) });
}

#[derive(Default)]
struct Numbers {
    count: u64,
    /// Values that fit only one decimal mark.
    needs_point: Option<Example>,
    needs_comma: Option<Example>,
    /// Values such as `1.234` and `1,234`.
    unclear_point: Option<Example>,
    unclear_comma: Option<Example>,
    unclear_count: u64,
    /// The most digits, without leading zeros, of a value that has no mark.
    plain_digits: usize,
    has_fraction: bool,
    needs_numeric: bool,
    has_leading_zero: bool,
    may_be_code: bool,
    commas: Commas,
}

/// Whether the commas in a column's numbers may instead separate the items of lists.
#[derive(Default)]
struct Commas {
    /// A value with a decimal comma that is also a list, such as `1,2`.
    like_decimals: Option<Example>,
    /// A value with thousands that is as likely a list, such as `101,102`.
    like_thousands: Option<Example>,
    /// A value with a decimal comma that is no list, such as `1.234,5` or `3,05`.
    proves_decimals: bool,
    /// A value with thousands that is no list, such as `1,234.5` or `2,000`.
    proves_thousands: bool,
    /// The values with exactly two digits after the comma, as prices have.
    with_cents: u64,
}

impl Commas {
    fn add(&mut self, line: u64, text: &str, point: Option<Number<'_>>, comma: Option<Number<'_>>) {
        let is_padded = |digits: &str| digits.len() > 1 && digits.starts_with('0');
        if let Some(number) = point {
            self.proves_thousands |= !number.fraction.is_empty() || number.groups().any(is_padded);
            if number.groups().all(|group| group.len() == 3) {
                note(&mut self.like_thousands, line, text);
            }
        } else if let Some(number) = comma {
            self.proves_decimals |= number.groups().count() > 1 || is_padded(number.fraction);
            self.with_cents += u64::from(number.fraction.len() == 2);
            note(&mut self.like_decimals, line, text);
        }
    }
}

impl Numbers {
    /// Adds a number whose notation is known, and so says nothing about the others.
    fn add_exact(&mut self, text: &str) {
        self.count += 1;
        self.has_fraction |= text.contains('.');
        self.needs_numeric |= text.parse::<i64>().is_err();
    }

    fn add(&mut self, line: u64, text: &str) -> bool {
        let point = Number::parse(text, DecimalMark::Point);
        let has_mark = text.contains(['.', ',']);
        let comma = if has_mark { Number::parse(text, DecimalMark::Comma) } else { point };
        let Some(number) = point.or(comma) else { return false };
        self.count += 1;
        self.has_leading_zero |= number.has_leading_zero();
        self.may_be_code |= number.may_be_code;
        if text.contains(',') {
            self.commas.add(line, text, point, comma);
        }
        if comma.is_none() {
            note(&mut self.needs_point, line, text);
        } else if point.is_none() {
            note(&mut self.needs_comma, line, text);
        } else if has_mark {
            let unclear =
                if text.contains('.') { &mut self.unclear_point } else { &mut self.unclear_comma };
            note(unclear, line, text);
            self.unclear_count += 1;
            return true;
        } else {
            let digits = text.bytes().filter(u8::is_ascii_digit).skip_while(|it| *it == b'0');
            self.plain_digits = self.plain_digits.max(digits.count());
        }
        self.has_fraction |= !number.fraction.is_empty();
        self.needs_numeric |= !number.fits_bigint();
        true
    }
}

#[derive(Default)]
struct Dates {
    count: u64,
    with_offset: u64,
    needs_dmy: Option<Example>,
    needs_mdy: Option<Example>,
    unclear: Option<Example>,
    short_year: Option<Example>,
    /// A value with a two-digit year that can only come first.
    needs_ymd: Option<Example>,
    /// Some value cannot have its year first.
    excludes_ymd: bool,
    has_time: bool,
    has_nanoseconds: bool,
    /// Version numbers such as `1.2.10` look like dates.
    may_be_code: bool,
}

impl Dates {
    fn add(&mut self, line: u64, text: &str) -> bool {
        let Some(value) = DateTime::parse_any(text) else { return false };
        self.count += 1;
        self.with_offset += u64::from(!value.offset.is_empty());
        self.has_time |= value.time.is_some();
        self.has_nanoseconds |= value.fraction.len() > FRACTION_DIGITS;
        if value.has_short_year {
            self.may_be_code |= text.contains('.') && text.len() < "01.02.10".len();
            note(&mut self.short_year, line, text);
        }
        if !text.get(..4).is_some_and(number::is_digits) {
            let ymd = DateTime::parse(text, DateOrder::Ymd);
            let others = [DateOrder::Dmy, DateOrder::Mdy].map(|order| DateTime::parse(text, order));
            // A date that starts with the month's name reads alike in every order.
            self.excludes_ymd |= ymd.is_none() || !text.starts_with(|c: char| c.is_ascii_digit());
            match others {
                [None, None] => note(&mut self.needs_ymd, line, text),
                [_, None] => note(&mut self.needs_dmy, line, text),
                [None, _] => note(&mut self.needs_mdy, line, text),
                [dmy, mdy] if dmy != mdy => note(&mut self.unclear, line, text),
                _ => {}
            }
        }
        true
    }
}

/// What the rest of a file says about its decimal mark.
#[derive(Clone, Copy)]
pub(crate) struct MarkContext {
    /// The mark that the separator suggests.
    pub usual: Option<DecimalMark>,
    /// Some number column proves a decimal point.
    pub has_point: bool,
    /// Some number column proves a decimal comma.
    pub has_comma: bool,
}

/// What the rest of a file says about commas within numbers.
#[derive(Clone, Copy)]
pub(crate) struct ListContext {
    /// The separator suggests decimal commas, or a column proves them.
    pub has_decimals: bool,
    /// A column proves thousands commas.
    pub has_thousands: bool,
    pub is_comma_separated: bool,
}

/// The evidence about one column.
#[derive(Default)]
pub(crate) struct Profile {
    /// The number of values that are not blank.
    pub count: u64,
    numbers: Numbers,
    dates: Dates,
    booleans: u64,
    /// NaN and infinities.
    specials: u64,
    other: Option<Example>,
    /// The unit of the first value, and how many values in a row have had it.
    unit: Option<String>,
    with_unit: u64,
    unquoted: u64,
    /// Unquoted `\N`.
    markers: u64,
    has_quoted_blank: bool,
    /// The first JSON string, and the number of those that are not blank.
    string: Option<Example>,
    strings: u64,
    /// The first number in a workbook's text cell whose fraction ends with a zero, such as `1.10`.
    padded_text: Option<Example>,
    /// The places of the first number in a cell, and whether another has more or fewer.
    places: Option<usize>,
    has_other_places: bool,
    /// Times of day and durations.
    times: u64,
    has_duration: bool,
    /// Some value is JSON text.
    pub has_json: bool,
    /// JSON text that `jsonb` would change or refuse.
    pub loose_json: Option<Example>,
}

pub(crate) fn is_boolean(text: &str) -> bool {
    text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false")
}

impl Profile {
    pub(crate) fn add(&mut self, line: u64, field: Field<'_>) {
        let text = field.text.trim();
        if field.class == Class::String {
            note(&mut self.string, line, field.text);
            self.strings += u64::from(!text.is_empty());
        }
        if text.is_empty() {
            self.has_quoted_blank |= field.is_quoted;
            return;
        }
        self.count += 1;
        self.unquoted += u64::from(!field.is_quoted);
        self.markers += u64::from(!field.is_quoted && field.text == NULL_MARKER);
        if field.class == Class::Number {
            self.numbers.add_exact(text);
            let places = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
            self.add_places(places);
        } else if matches!(field.class, Class::Time | Class::Duration) {
            self.times += 1;
            self.has_duration |= field.class == Class::Duration;
        } else if matches!(field.class, Class::Json | Class::LooseJson) {
            self.has_json = true;
            if field.class == Class::LooseJson {
                note(&mut self.loose_json, line, text);
            }
        } else if is_boolean(text) {
            self.booleans += 1;
        } else if number::is_special(text) {
            self.specials += 1;
        } else if self.numbers.add(line, text) {
            if field.class == Class::Text {
                let fraction = Number::parse_any(text).map_or("", |number| number.fraction);
                self.add_places(fraction.len());
                if fraction.ends_with('0') {
                    note(&mut self.padded_text, line, text);
                }
            }
        } else if !self.dates.add(line, text) {
            note(&mut self.other, line, text);
            if self.with_unit + 1 == self.count
                && let Some(unit) = unit_of(text)
            {
                self.with_unit +=
                    u64::from(self.unit.get_or_insert_with(|| unit.to_owned()) == unit);
            }
        }
    }

    fn add_places(&mut self, places: usize) {
        self.has_other_places |= *self.places.get_or_insert(places) != places;
    }

    /// Returns the text cell that keeps a column of numbers as text. A last zero is mere format if
    /// all numbers have the same places. Otherwise it may tell two values apart, as in sections
    /// `1.1` and `1.10`.
    pub(crate) fn number_in_text_cell(&self) -> Option<&Example> {
        let has_only_numbers = self.numbers.count + self.specials == self.count;
        self.padded_text.as_ref().filter(|_| self.has_other_places && has_only_numbers)
    }

    /// Returns the unit that all values have beside a number, and the first of them.
    pub(crate) fn common_unit(&self) -> Option<(&str, &Example)> {
        self.unit.as_deref().zip(self.other.as_ref()).filter(|_| self.with_unit == self.count)
    }

    /// Chooses the kind of a new column. It is text unless another keeps every value.
    pub(crate) fn kind(&self) -> Kind {
        let Profile { numbers, dates, .. } = self;
        let is_code = numbers.has_leading_zero || numbers.may_be_code && !numbers.has_fraction;
        let needs_strings =
            self.string.is_some() && (self.has_quoted_blank || dates.count < self.count);
        if self.has_json {
            if self.loose_json.is_some() { Kind::Text } else { Kind::Token }
        } else if needs_strings
            || self.count == self.specials
            || self.number_in_text_cell().is_some()
            || self.has_quoted_blank && self.unquoted > 0
        {
            Kind::Text
        } else if self.booleans == self.count || self.times == self.count {
            Kind::Token
        } else if numbers.count + self.specials == self.count && !is_code {
            Kind::Number
        } else if dates.count < self.count || dates.has_nanoseconds || dates.may_be_code {
            Kind::Text
        } else {
            match dates.with_offset {
                0 if dates.has_time => Kind::Timestamp,
                0 => Kind::Date,
                all if all == self.count => Kind::TimestampTz,
                _ => Kind::Text,
            }
        }
    }

    /// Returns the SQL type of a new column of the chosen kind.
    pub(crate) fn sql_type(&self, kind: Kind, mark: DecimalMark) -> &'static str {
        let fraction = match mark {
            DecimalMark::Point => &self.numbers.unclear_point,
            DecimalMark::Comma => &self.numbers.unclear_comma,
        };
        let needs_numeric = self.numbers.needs_numeric || self.specials > 0 || fraction.is_some();
        match kind {
            Kind::Text => "text",
            Kind::Token if self.has_duration => "interval",
            Kind::Token if self.times > 0 => "time",
            Kind::Token => "boolean",
            Kind::Number if needs_numeric => "numeric",
            Kind::Number | Kind::Integer => "bigint",
            Kind::Time => "time",
            Kind::TimeTz => "timetz",
            Kind::Date => "date",
            Kind::Timestamp => "timestamp",
            Kind::TimestampTz => "timestamptz",
        }
    }

    /// Returns the first text in a column that otherwise has numbers, dates or booleans.
    pub(crate) fn outlier(&self) -> Option<&Example> {
        // JSON strings stay text even if they look like numbers.
        let numbers = if self.strings == self.count { 0 } else { self.numbers.count };
        let typed = numbers.max(self.dates.count).max(self.times);
        let text = self.other.as_ref().filter(|_| 2 * typed >= self.count);
        // JSON's numbers and booleans also lose their type beside a string.
        let string = self.string.as_ref().filter(|_| self.strings < self.count);
        text.or(string).filter(|_| !self.has_json)
    }

    /// Returns a JSON string of a column that has only numbers, all of them in strings.
    pub(crate) fn quoted_number(&self) -> Option<&Example> {
        let has_only_numbers = self.count > 0 && self.numbers.count == self.count;
        let is_code = self.numbers.has_leading_zero || self.numbers.may_be_code;
        self.string.as_ref().filter(|_| has_only_numbers && self.strings == self.count && !is_code)
    }

    /// Returns whether the column has `\N` among values that are all quoted, or are all not text.
    pub(crate) fn has_evident_markers(&self) -> bool {
        let typed = self.numbers.count + self.dates.count + self.booleans + self.specials;
        (1..self.count).contains(&self.markers)
            && (self.unquoted == self.markers || typed + self.markers == self.count)
    }

    /// Returns whether some value proves decimal commas, and whether one proves thousands commas.
    pub(crate) fn proves_commas(&self) -> (bool, bool) {
        (self.numbers.commas.proves_decimals, self.numbers.commas.proves_thousands)
    }

    /// Returns a value that may be a list, unless the file shows that it is a number.
    pub(crate) fn possible_list(&self, file: ListContext) -> Option<&Example> {
        let Numbers { commas, count, .. } = &self.numbers;
        let are_prices = !file.is_comma_separated && *count > 1 && commas.with_cents == *count;
        match &commas.like_decimals {
            Some(_) if file.has_decimals || commas.proves_decimals || are_prices => None,
            Some(example) => Some(example),
            None if file.has_decimals || file.has_thousands => None,
            None => commas.like_thousands.as_ref(),
        }
    }

    /// Returns the first date whose year has two digits.
    pub(crate) fn short_year(&self) -> Option<&Example> {
        self.dates.short_year.as_ref()
    }

    /// Returns whether some value fits only this mark.
    pub(crate) fn proves(&self, mark: DecimalMark) -> bool {
        match mark {
            DecimalMark::Point => self.numbers.needs_point.is_some(),
            DecimalMark::Comma => self.numbers.needs_comma.is_some(),
        }
    }

    /// Determines the decimal mark, or fails if the numbers could be read in two ways.
    pub(crate) fn decimal_mark(
        &self,
        kind: Kind,
        file: MarkContext,
    ) -> anyhow::Result<DecimalMark> {
        use DecimalMark::{Comma, Point};
        let Numbers { needs_point, needs_comma, unclear_point, unclear_comma, .. } = &self.numbers;
        let unclear = unclear_comma.as_ref().or(unclear_point.as_ref());
        let unclear = match (needs_point, needs_comma, unclear) {
            (Some(point), Some(comma), _) => bail!(
                "{point} implies a decimal point, but {comma} a decimal comma. \
                Correct the file, or create the column as text with --text"
            ),
            (None, Some(_), _) => return Ok(Comma),
            (Some(_), None, _) | (None, None, None) => return Ok(Point),
            (None, None, Some(unclear)) => unclear,
        };
        // Other columns can turn a mark into grouping only if the separator agrees with them.
        match (file.has_point, file.has_comma, file.usual) {
            (true, false, usual) if usual == Some(Point) || unclear_comma.is_none() => Ok(Point),
            (false, true, usual) if usual == Some(Comma) || unclear_point.is_none() => Ok(Comma),
            (false, false, Some(Point)) if unclear_comma.is_none() && kind != Kind::Integer => {
                Ok(Point)
            }
            _ => bail!(
                "{unclear} is ambiguous: its mark may group thousands or start a fraction. \
                Pass --decimal point (1,234.5) or --decimal comma (1.234,5)"
            ),
        }
    }

    /// Returns a value such as `1,234` that has thousands if `mark` is the decimal mark, unless
    /// the column also uses `mark` or proves anything.
    pub(crate) fn grouped_value(&self, mark: DecimalMark) -> Option<&Example> {
        let Numbers { needs_point, needs_comma, unclear_point, unclear_comma, .. } = &self.numbers;
        match (mark, unclear_point, unclear_comma) {
            _ if needs_point.is_some() || needs_comma.is_some() => None,
            (DecimalMark::Point, None, grouped) | (DecimalMark::Comma, grouped, None) => {
                grouped.as_ref()
            }
            _ => None,
        }
    }

    /// Returns the decimal mark under which values such as `6,718`, `776` and `1,158` are whole
    /// numbers. As fractions, they would have either three places or none, which is unlikely.
    pub(crate) fn mark_by_grouping(&self, kind: Kind, file: MarkContext) -> Option<DecimalMark> {
        let mark = file.usual.unwrap_or(DecimalMark::Point);
        let is_refuted = if mark == DecimalMark::Point { file.has_comma } else { file.has_point };
        let is_evident = match self.numbers.plain_digits {
            3 => true,
            // Decimal commas are rare between commas, so less evidence suffices there.
            digits @ 0..3 => {
                file.usual == Some(DecimalMark::Point) && (digits > 0 || kind == Kind::Integer)
            }
            // The writer does not group thousands.
            _ => false,
        };
        let has_groups = self.numbers.unclear_count > 1 && self.grouped_value(mark).is_some();
        (is_evident && has_groups && !is_refuted).then_some(mark)
    }

    /// Determines the date order, or fails if the dates could be read in two ways.
    pub(crate) fn date_order(&self) -> anyhow::Result<DateOrder> {
        let Dates { needs_dmy, needs_mdy, needs_ymd, excludes_ymd, .. } = &self.dates;
        let excludes_others = needs_ymd.is_some() || needs_dmy.is_some() && needs_mdy.is_some();
        if let Some(short) = self.short_year().filter(|_| !excludes_ymd || needs_ymd.is_some()) {
            if excludes_others && !excludes_ymd {
                return Ok(DateOrder::Ymd);
            }
            bail!(
                "{short} is ambiguous: its year has two digits. Pass --date-order dmy, mdy or ymd \
                to read years as 1970 to 2069"
            );
        }
        match (&self.dates.needs_dmy, &self.dates.needs_mdy, &self.dates.unclear) {
            (Some(dmy), Some(mdy), _) => bail!(
                "{dmy} has the day first, but {mdy} the month. \
                Correct the file, or create the column as text with --text"
            ),
            (None, None, Some(unclear)) => bail!(
                "{unclear} is ambiguous: the day or the month may come first. \
                Pass --date-order dmy or --date-order mdy"
            ),
            (None, Some(_), _) => Ok(DateOrder::Mdy),
            _ => Ok(DateOrder::Dmy),
        }
    }
}
