//! Converts between SQL's ISO text and days or microseconds since 1970. As in DuckDB, the largest
//! integer and its negation stand for the infinities.

use chrono::{Datelike, NaiveDate};

const SECOND: i64 = 1_000_000;
pub(super) const DAY: i64 = 86_400 * SECOND;
/// The day of the Common Era on which 1970 begins.
const EPOCH_DAY: i32 = 719_163;

/// Parses the date of a date or timestamp.
pub(super) fn parse_date(text: &str) -> Option<i32> {
    match text {
        "infinity" => return Some(i32::MAX),
        "-infinity" => return Some(-i32::MAX),
        _ => {}
    }
    let mut parts = text.split(['-', ' ']);
    let year: i32 = parts.next()?.parse().ok()?;
    let year = if text.ends_with(" BC") { 1 - year } else { year };
    let month = parts.next()?.parse().ok()?;
    let day = parts.next()?.parse().ok()?;
    Some(NaiveDate::from_ymd_opt(year, month, day)?.num_days_from_ce() - EPOCH_DAY)
}

pub(super) fn parse_time(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let seconds = whole
        .split(':')
        .try_fold(0, |sum: i64, part| Some(60 * sum + part.parse::<i64>().ok()?))?;
    let scale = 10_i64.pow(6_u32.checked_sub(fraction.len() as u32)?);
    Some(seconds * SECOND + fraction.parse::<i64>().ok()? * scale)
}

/// Parses a timestamp that has no offset or is in UTC.
pub(super) fn parse_timestamp(text: &str) -> Option<i64> {
    let days = i64::from(parse_date(text)?);
    match text.split(' ').nth(1) {
        Some(time) => days.checked_mul(DAY)?.checked_add(parse_time(time.trim_end_matches("+00"))?),
        None => Some(days.signum() * i64::MAX),
    }
}

fn infinity(is_negative: bool) -> String {
    if is_negative { "-infinity" } else { "infinity" }.to_owned()
}

/// Formats a date, with `time` before the era.
pub(super) fn date(days: i32, time: &str) -> Option<String> {
    if days.saturating_abs() == i32::MAX {
        return Some(infinity(days < 0));
    }
    let date = NaiveDate::from_num_days_from_ce_opt(days.checked_add(EPOCH_DAY)?)?;
    let (is_common_era, year) = date.year_ce();
    let era = if is_common_era { "" } else { " BC" };
    Some(format!("{year:04}-{:02}-{:02}{time}{era}", date.month(), date.day()))
}

/// Formats a time of day or a duration.
pub(super) fn time(micros: i64) -> String {
    let sign = if micros < 0 { "-" } else { "" };
    let seconds = (micros / SECOND).abs();
    let fraction = (micros % SECOND).abs();
    let whole = format!("{sign}{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60);
    if fraction == 0 { whole } else { format!("{whole}.{fraction:06}") }
}

pub(super) fn timestamp(micros: i64, is_utc: bool) -> Option<String> {
    if micros.saturating_abs() == i64::MAX {
        return Some(infinity(micros < 0));
    }
    let time = format!(" {}{}", time(micros.rem_euclid(DAY)), if is_utc { "+00" } else { "" });
    date(micros.div_euclid(DAY).try_into().ok()?, &time)
}
