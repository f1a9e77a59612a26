//! Times that are stored as numbers.

use chrono::{DateTime, Datelike, NaiveDateTime};
use clap::ValueEnum;

const DAY_MICROS: i64 = 86_400_000_000;
/// The Julian day on which 1970 began.
const EPOCH_DAY: f64 = 2_440_587.5;

/// What a number in a column of times counts.
#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum TimeUnit {
    /// 1706702400 is 2024-01-31 12:00 UTC
    Seconds,
    /// 1706702400000 is the same time
    Milliseconds,
    /// 1706702400000000 is the same time
    Microseconds,
    /// 2460341.0 is the same time
    JulianDays,
    /// The numbers are no times
    None,
}

const UNITS: [TimeUnit; 4] =
    [TimeUnit::Seconds, TimeUnit::Milliseconds, TimeUnit::Microseconds, TimeUnit::JulianDays];

/// A count. Integers do not pass through a float.
#[derive(Clone, Copy)]
pub(crate) enum Count {
    Whole(i64),
    Real(f64),
}

impl Count {
    pub(crate) fn parse(text: &str) -> Option<Count> {
        text.parse().map(Count::Whole).ok().or_else(|| text.parse().map(Count::Real).ok())
    }
}

impl TimeUnit {
    /// Returns the microseconds since 1970. A value beyond their range saturates.
    fn micros(self, count: Count) -> Option<i64> {
        let factor: i64 = match (self, count) {
            (TimeUnit::None, _) => return None,
            (_, Count::Real(real)) if !real.is_finite() => return None,
            (TimeUnit::JulianDays, Count::Whole(days)) => {
                return self.micros(Count::Real(days as f64));
            }
            // A float holds a Julian day only to the millisecond.
            (TimeUnit::JulianDays, Count::Real(days)) => {
                let millis = ((days - EPOCH_DAY) * 86_400_000.0).round() as i64;
                return Some(millis.saturating_mul(1_000));
            }
            (TimeUnit::Seconds, _) => 1_000_000,
            (TimeUnit::Milliseconds, _) => 1_000,
            (TimeUnit::Microseconds, _) => 1,
        };
        Some(match count {
            Count::Whole(whole) => whole.saturating_mul(factor),
            Count::Real(real) => (real * factor as f64).round() as i64,
        })
    }

    /// Returns the time in UTC, if it lies in the years 1 to 9999.
    pub(crate) fn time(self, count: Count) -> Option<NaiveDateTime> {
        let time = DateTime::from_timestamp_micros(self.micros(count)?)?.naive_utc();
        (1..=9_999).contains(&time.year()).then_some(time)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            TimeUnit::Seconds => "seconds since 1970",
            TimeUnit::Milliseconds => "milliseconds since 1970",
            TimeUnit::Microseconds => "microseconds since 1970",
            TimeUnit::JulianDays => "Julian days",
            TimeUnit::None => "numbers",
        }
    }
}

/// What a column's numbers say about their unit. Each array has an element for each of [`UNITS`].
#[derive(Default)]
pub(crate) struct Counts {
    /// Some number is a time from September 2001 to 2099. These ranges do not overlap between
    /// units, and exclude dates written as digits and Apple's seconds since 2001.
    is_recent: [bool; 4],
    has_time_of_day: [bool; 4],
    has_nonzero: bool,
}

impl Counts {
    pub(crate) fn add(&mut self, count: Count) {
        const RECENT_MICROS: std::ops::Range<i64> = 1_000_000_000_000_000..4_102_444_800_000_000;
        self.has_nonzero |= !matches!(count, Count::Whole(0));
        for (at, unit) in UNITS.into_iter().enumerate() {
            if let Some(micros) = unit.micros(count) {
                self.is_recent[at] |= RECENT_MICROS.contains(&micros);
                self.has_time_of_day[at] |= micros % DAY_MICROS != 0;
            }
        }
    }

    /// Returns the only unit in which some number is a recent time.
    pub(crate) fn evident_unit(&self) -> Option<TimeUnit> {
        // Zero is the same Unix time in every unit.
        if !self.has_nonzero {
            return Some(TimeUnit::Seconds);
        }
        let mut units = UNITS.into_iter().zip(self.is_recent).filter(|(_, is_recent)| *is_recent);
        units.next().filter(|_| units.next().is_none()).map(|(unit, _)| unit)
    }

    pub(crate) fn has_time_of_day(&self, unit: TimeUnit) -> bool {
        UNITS.into_iter().zip(self.has_time_of_day).any(|(it, has)| it == unit && has)
    }
}
