//! Chooses a column's type from its declaration and all of its values.

use rusqlite::types::ValueRef;

use crate::date::{DateOrder, DateTime};
use crate::json::value as json;
use crate::record::{Class, counted};
use crate::unix_time::{Count, Counts, TimeUnit};

/// Longer values may exceed the server's limit for a key of several columns.
const SAFE_KEY_BYTES: usize = 250;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Type {
    Integer,
    Float,
    Decimal,
    Boolean,
    Text,
    /// Text that compares without case.
    NoCase,
    Bytes,
    Date,
    Timestamp,
    TimestampTz,
    Json,
}

impl Type {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Type::Integer => "bigint",
            Type::Float => "double precision",
            Type::Decimal => "numeric",
            Type::Boolean => "boolean",
            Type::Text => "text",
            Type::NoCase => "citext",
            Type::Bytes => "bytea",
            Type::Date => "date",
            Type::Timestamp => "timestamp",
            Type::TimestampTz => "timestamptz",
            Type::Json => "jsonb",
        }
    }

    /// Returns the type that a declaration suggests. The first rules are SQLite's for affinity.
    pub(super) fn declared(name: &str) -> Option<Type> {
        let rules: [(&[&str], Type); 9] = [
            (&["INT"], Type::Integer),
            (&["CHAR", "CLOB", "TEXT"], Type::Text),
            (&["BLOB"], Type::Bytes),
            (&["REAL", "FLOA", "DOUB"], Type::Float),
            (&["BOOL"], Type::Boolean),
            (&["DATETIME", "TIMESTAMP"], Type::Timestamp),
            (&["DATE"], Type::Date),
            (&["JSON"], Type::Json),
            (&["NUM", "DEC", "MONEY"], Type::Decimal),
        ];
        let name = name.to_ascii_uppercase();
        let rule = rules.iter().find(|(parts, _)| parts.iter().any(|part| name.contains(part)));
        rule.map(|(_, kind)| *kind)
    }

    pub(super) fn is_number(self) -> bool {
        matches!(self, Type::Integer | Type::Float | Type::Decimal)
    }

    pub(super) fn is_temporal(self) -> bool {
        matches!(self, Type::Date | Type::Timestamp | Type::TimestampTz)
    }
}

/// Parses the ISO 8601 text that SQLite's date functions take, if a timestamp keeps all of it.
pub(super) fn iso_time(text: &str) -> Option<DateTime<'_>> {
    let fits = |(byte, shape): (u8, &u8)| match *shape {
        b'0' => byte.is_ascii_digit(),
        b' ' => matches!(byte, b' ' | b'T'),
        shape => byte == shape,
    };
    let has_shape = matches!(text.len(), 10 | 16..)
        && text.bytes().zip(b"0000-00-00 00:00").all(fits)
        && text.bytes().all(|byte| byte.is_ascii_digit() || b"-+:. TZ".contains(&byte));
    let value = DateTime::parse(text, DateOrder::Ymd).filter(|_| has_shape)?;
    let has_valid_offset = value.offset.is_empty()
        || matches!(value.offset.len(), 3 | 5 | 6) && &value.offset[1..3] < "16";
    (value.fraction.len() <= 6 && has_valid_offset).then_some(value)
}

/// Parses the texts with which programs write booleans.
pub(super) fn boolean(text: &str) -> Option<bool> {
    let is_among = |words: [&str; 2]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    if is_among(["t", "true"]) { Some(true) } else { is_among(["f", "false"]).then_some(false) }
}

/// What a column's values have in common.
#[derive(Default)]
pub(super) struct Values {
    pub nulls: u64,
    integers: u64,
    reals: u64,
    texts: u64,
    blobs: u64,
    /// Text with a NUL or invalid UTF-8.
    binary_texts: u64,
    pub greatest: Option<i64>,
    /// Some value is not the boolean, date or JSON that the declaration suggests.
    has_misfit: bool,
    with_time: u64,
    with_offset: u64,
    has_long_value: bool,
    /// The first letter outside ASCII that has another case. NOCASE keeps it, and `citext` folds it.
    pub foldable: Option<char>,
    /// The numbers, as times.
    pub times: Counts,
}

impl Values {
    pub(super) fn add(&mut self, value: ValueRef<'_>, declared: Option<Type>) {
        match value {
            ValueRef::Null => self.nulls += 1,
            ValueRef::Integer(number) => {
                self.integers += 1;
                self.times.add(Count::Whole(number));
                self.greatest = self.greatest.max(Some(number));
                self.has_misfit |= declared == Some(Type::Boolean) && !matches!(number, 0 | 1);
            }
            ValueRef::Real(number) => {
                self.reals += 1;
                self.times.add(Count::Real(number));
                self.has_misfit |= !number.is_finite();
            }
            ValueRef::Blob(bytes) => {
                self.blobs += 1;
                self.has_long_value |= bytes.len() > SAFE_KEY_BYTES;
            }
            ValueRef::Text(bytes) => {
                self.has_long_value |= bytes.len() > SAFE_KEY_BYTES;
                match str::from_utf8(bytes) {
                    Ok(text) if !text.contains('\0') => self.add_text(text, declared),
                    _ => self.binary_texts += 1,
                }
            }
        }
    }

    fn add_text(&mut self, text: &str, declared: Option<Type>) {
        self.texts += 1;
        if self.foldable.is_none() && !text.is_ascii() {
            let has_case = |c: &char| c.to_lowercase().ne([*c]) || c.to_uppercase().ne([*c]);
            self.foldable = text.chars().filter(|c| !c.is_ascii()).find(has_case);
        }
        if declared == Some(Type::Boolean) {
            self.has_misfit |= boolean(text).is_none();
        } else if declared == Some(Type::Json) {
            self.has_misfit |= json::check(text).is_err() || json::class_of(text) != Class::Json;
        } else if declared.is_some_and(Type::is_temporal) {
            let value = iso_time(text);
            self.has_misfit |= value.is_none();
            self.with_time += u64::from(value.is_some_and(|it| it.time.is_some()));
            self.with_offset += u64::from(value.is_some_and(|it| !it.offset.is_empty()));
        }
    }

    fn counts(&self) -> [(u64, &'static str); 5] {
        [
            (self.integers, "integer"),
            (self.reals, "real number"),
            (self.texts, "text"),
            (self.blobs, "blob"),
            (self.binary_texts, "non-UTF-8 or NUL-containing text"),
        ]
    }

    /// Returns whether all values have one storage class.
    pub(super) fn is_uniform(&self) -> bool {
        self.counts().iter().filter(|(count, _)| *count > 0).count() <= 1
    }

    pub(super) fn is_empty(&self) -> bool {
        self.counts().iter().all(|(count, _)| *count == 0)
    }

    /// Returns whether the column has numbers, and would be one of times if they had a unit.
    pub(super) fn needs_unit(&self, declared: Option<Type>) -> bool {
        self.has_numbers() && self.choose(declared, Some(TimeUnit::Seconds)).is_temporal()
    }

    /// Returns whether no value is text, which SQLite would count as 0 even if it is `t`.
    pub(super) fn is_numeric(&self) -> bool {
        self.texts == 0
    }

    pub(super) fn has_numbers(&self) -> bool {
        self.integers + self.reals > 0
    }

    /// Returns the declared type if it keeps every value, and otherwise one that does. `unit` is
    /// that of the numbers among times.
    pub(super) fn choose(&self, declared: Option<Type>, unit: Option<TimeUnit>) -> Type {
        let has_time = self.with_time > 0 || unit.is_some_and(|it| self.times.has_time_of_day(it));
        match declared {
            _ if self.blobs + self.binary_texts > 0 => Type::Bytes,
            _ if self.is_empty() => declared.unwrap_or(Type::Text),
            Some(Type::Json) if !self.has_misfit => Type::Json,
            Some(Type::Boolean) if !self.has_misfit && self.reals == 0 => Type::Boolean,
            Some(kind)
                if kind.is_temporal()
                    && !self.has_misfit
                    && (unit.is_some() || !self.has_numbers()) =>
            {
                match self.with_offset {
                    0 if has_time => Type::Timestamp,
                    0 => kind,
                    all if all == self.texts => Type::TimestampTz,
                    _ => Type::Text,
                }
            }
            _ if self.texts > 0 => Type::Text,
            Some(Type::Decimal) => Type::Decimal,
            _ if self.reals == 0 => Type::Integer,
            _ if self.integers == 0 && declared != Some(Type::Integer) => Type::Float,
            _ => Type::Decimal,
        }
    }

    /// Counts the values by storage class, if the type does not follow from the declaration.
    pub(super) fn surprise(&self, declared: Option<Type>, chosen: Type) -> Option<String> {
        let is_expected = match declared {
            _ if self.is_empty() => true,
            _ if self.binary_texts > 0 => false,
            _ if !self.is_uniform() && matches!(chosen, Type::Text | Type::Bytes) => false,
            Some(kind) => kind == chosen || kind.is_temporal() && chosen.is_temporal(),
            None => true,
        };
        let counts = self.counts().into_iter().filter(|(count, _)| *count > 0);
        let counts: Vec<_> = counts.map(|(count, noun)| counted(count, noun)).collect();
        let misfit = if self.has_misfit { ", not all of that kind" } else { "" };
        (!is_expected).then(|| counts.join(" and ") + misfit)
    }

    /// Returns whether values that differ in SQLite are certain to be valid, distinct keys.
    pub(super) fn stay_distinct(&self, chosen: Type) -> bool {
        let may_merge = chosen.is_temporal()
            || chosen == Type::Json
            || chosen == Type::Boolean && self.texts > 0
            || chosen == Type::NoCase && self.foldable.is_some();
        self.is_uniform() && !may_merge && !self.has_long_value
    }
}
