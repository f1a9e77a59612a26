//! Intervals: months, days and microseconds, which are kept apart.

use super::{DAY, SECOND};
use crate::types::Datum;
use crate::types::datetime::interval_span;

/// Seconds in a day of 24 hours.
const DAY_SECONDS: f64 = 86_400.0;

/// An interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Interval {
    /// Months.
    pub months: i32,
    /// Days.
    pub days: i32,
    /// Microseconds.
    pub micros: i64,
}

impl From<Interval> for Datum {
    fn from(Interval { months, days, micros }: Interval) -> Datum {
        Datum::Interval { months, days, micros }
    }
}

impl Interval {
    /// An interval of microseconds alone.
    pub fn of_micros(micros: i64) -> Interval {
        Interval { months: 0, days: 0, micros }
    }

    /// Returns the comparison key in microseconds, assuming 30-day months and 24-hour days.
    pub fn span(self) -> i128 {
        interval_span(self.months, self.days, self.micros)
    }

    /// Negates each field.
    pub fn checked_neg(self) -> Option<Interval> {
        Some(Interval {
            months: self.months.checked_neg()?,
            days: self.days.checked_neg()?,
            micros: self.micros.checked_neg()?,
        })
    }

    /// Adds field by field.
    pub fn checked_add(self, other: Interval) -> Option<Interval> {
        Some(Interval {
            months: self.months.checked_add(other.months)?,
            days: self.days.checked_add(other.days)?,
            micros: self.micros.checked_add(other.micros)?,
        })
    }

    /// Multiplies by a factor. Fractions carry down from months to days to microseconds, never up.
    pub fn checked_mul(self, factor: f64) -> Option<Interval> {
        self.scale(|part| part * factor)
    }

    /// Divides by a non-zero number.
    pub fn checked_div(self, divisor: f64) -> Option<Interval> {
        self.scale(|part| part / divisor)
    }

    fn scale(self, by: impl Fn(f64) -> f64) -> Option<Interval> {
        // Round to millionths of a day or second to remove floating-point noise.
        let rounded = |value: f64| (value * 1e6).round_ties_even() / 1e6;
        let months_exact = by(f64::from(self.months));
        let days_exact = by(f64::from(self.days));
        let months = to_i32(months_exact.trunc())?;
        let days = to_i32(days_exact.trunc())?;
        let month_rest = rounded((months_exact - f64::from(months)) * 30.0);
        let day_rest = days_exact - f64::from(days) + month_rest - month_rest.trunc();
        let mut seconds = rounded(day_rest * DAY_SECONDS);
        let mut days = days.checked_add(to_i32(month_rest.trunc())?)?;
        if seconds.abs() >= DAY_SECONDS {
            let whole = (seconds / DAY_SECONDS).trunc();
            days = days.checked_add(to_i32(whole)?)?;
            seconds -= whole * DAY_SECONDS;
        }
        let micros = by(self.micros as f64) + seconds * SECOND as f64;
        Some(Interval { months, days, micros: to_i64(micros.round_ties_even())? })
    }

    /// Whole days of 24 hours move from the microseconds to the days.
    pub fn justify_hours(self) -> Option<Interval> {
        let mut days = i64::from(self.days) + self.micros / DAY;
        let mut micros = self.micros % DAY;
        if days > 0 && micros < 0 {
            micros += DAY;
            days -= 1;
        } else if days < 0 && micros > 0 {
            micros -= DAY;
            days += 1;
        }
        Some(Interval { months: self.months, days: i32::try_from(days).ok()?, micros })
    }

    /// Justifies both hours and days, giving all fields the same sign.
    pub fn justify(self) -> Option<Interval> {
        let mut months = i64::from(self.months);
        let mut days = i64::from(self.days);
        let mut micros = self.micros;
        let carry = |months: &mut i64, days: &mut i64| {
            *months += *days / 30;
            *days %= 30;
        };
        // Carry days into months first, so that the carry from hours cannot overflow them.
        if (days > 0 && micros > 0) || (days < 0 && micros < 0) {
            carry(&mut months, &mut days);
        }
        days += micros / DAY;
        micros %= DAY;
        carry(&mut months, &mut days);
        if months > 0 && (days < 0 || (days == 0 && micros < 0)) {
            days += 30;
            months -= 1;
        } else if months < 0 && (days > 0 || (days == 0 && micros > 0)) {
            days -= 30;
            months += 1;
        }
        if days > 0 && micros < 0 {
            micros += DAY;
            days -= 1;
        } else if days < 0 && micros > 0 {
            micros -= DAY;
            days += 1;
        }
        let months = i32::try_from(months).ok()?;
        let days = i32::try_from(days).ok()?;
        Some(Interval { months, days, micros })
    }

    /// Whole months of 30 days move from the days to the months.
    pub fn justify_days(self) -> Option<Interval> {
        let mut months = i64::from(self.months) + i64::from(self.days / 30);
        let mut days = self.days % 30;
        if months > 0 && days < 0 {
            days += 30;
            months -= 1;
        } else if months < 0 && days > 0 {
            days -= 30;
            months += 1;
        }
        Some(Interval { months: i32::try_from(months).ok()?, days, micros: self.micros })
    }
}

fn to_i32(value: f64) -> Option<i32> {
    (value >= f64::from(i32::MIN) && value <= f64::from(i32::MAX)).then_some(value as i32)
}

fn to_i64(value: f64) -> Option<i64> {
    // `i64::MAX` rounds up to 2^63 as a float, so the upper bound is exclusive.
    (value >= i64::MIN as f64 && value < i64::MAX as f64).then_some(value as i64)
}
