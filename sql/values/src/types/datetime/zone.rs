//! Time zones by name.

use std::sync::LazyLock;

use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, Dst, Offset, TimeZone, TimeZoneDatabase};

use super::abbreviation::{ABBREVIATIONS, OF_ZONES};
use super::calendar::Civil;
use super::{DAY, SECOND, UNIX_EPOCH_DAYS};

/// The tz database that is part of the binary: the same on every node.
static DATABASE: LazyLock<TimeZoneDatabase> = LazyLock::new(TimeZoneDatabase::bundled);

/// Maximum UTC offset in seconds (15:59:59).
const MAX_OFFSET: i32 = 15 * 3600 + 59 * 60 + 59;

/// Exclusive bound on a numeric `TimeZone` setting, in hours.
const SETTING_HOURS_END: f64 = 168.0;

/// A time zone.
#[derive(Clone, Debug)]
pub enum Zone {
    /// A fixed offset in seconds east of UTC.
    Fixed(i32),
    /// A zone with transition rules.
    Named(TimeZone),
    /// An abbreviation whose offset in this zone has changed over time.
    Abbreviated(&'static str, TimeZone),
}

impl Zone {
    /// UTC.
    pub const UTC: Zone = Zone::Fixed(0);

    /// Resolves an abbreviation, an offset (`+02`, hours east), a tz database name or a POSIX rule
    /// (hours west).
    pub fn find(name: &str) -> Option<Zone> {
        if let Some((zone, _)) = zone_of(name) {
            return Some(zone);
        }
        if let Some(offset) = parse_offset(name) {
            return Some(Zone::Fixed(offset));
        }
        Zone::named(name)
    }

    /// Resolves a tz database name or a POSIX rule.
    pub(super) fn named(name: &str) -> Option<Zone> {
        DATABASE.get(name).or_else(|_| TimeZone::posix(name)).ok().map(Zone::Named)
    }

    /// Parses a POSIX rule that starts with its offset. As in PostgreSQL, the rest names a DST zone
    /// with US transition dates. So `-1.5` is one hour east in winter, and five hours west under a
    /// DST zone named `.`.
    pub fn of_nameless_rule(rule: &str) -> Option<Zone> {
        let is_offset = |c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | ':');
        let (winter, rest) = rule.split_at(rule.find(|c: char| !is_offset(c))?);
        let summer = rest.trim_start_matches(|c: char| !c.is_ascii_digit() && !",+-".contains(c));
        if winter.is_empty() || !summer.chars().all(is_offset) {
            return None;
        }
        TimeZone::posix(&format!("STD{winter}DST{summer},M3.2.0,M11.1.0")).ok().map(Zone::Named)
    }

    /// Creates an abbreviation that is defined by a tz database zone.
    pub(super) fn abbreviated(abbreviation: &'static str, zone: &str) -> Option<Zone> {
        Some(Zone::Abbreviated(abbreviation, DATABASE.get(zone).ok()?))
    }

    /// Resolves a `TimeZone` setting: a tz database name or a POSIX rule. Abbreviations are not
    /// consulted, so CET observes DST. A bare offset means hours west.
    pub fn of_setting(name: &str) -> Option<Zone> {
        if let Ok(zone) = DATABASE.get(name) {
            return Some(Zone::Named(zone));
        }
        let offset = match name.strip_prefix('<').and_then(|rest| rest.split_once('>')) {
            Some((_, offset)) if offset.starts_with(|c: char| c.is_ascii_digit()) => {
                parse_offset(&format!("+{offset}"))
            }
            Some((_, offset)) => parse_offset(offset),
            None if name.contains(':') && name.starts_with(|c: char| c.is_ascii_digit()) => {
                parse_offset(&format!("+{name}"))
            }
            None => parse_offset(name),
        };
        match offset {
            Some(west) => Some(Zone::Fixed(-west)),
            None => TimeZone::posix(name).ok().map(Zone::Named),
        }
    }

    /// Normalizes a `TimeZone` setting for display: canonical names, and numeric hours as a POSIX
    /// rule.
    pub fn shown(setting: &str) -> Option<String> {
        if let Ok(hours) = setting.parse::<f64>() {
            return (hours.abs() < SETTING_HOURS_END).then(|| Zone::posix((hours * 3600.0) as i32));
        }
        match Zone::of_setting(setting)? {
            Zone::Named(zone) => Some(zone.iana_name().unwrap_or(setting).to_owned()),
            Zone::Fixed(_) | Zone::Abbreviated(..) => Some(setting.to_owned()),
        }
    }

    /// Formats a fixed offset in seconds east as a POSIX rule, such as `<+02>-02`.
    pub fn posix(east: i32) -> String {
        let hours = east.abs() / 3600;
        let minutes = east.abs() / 60 % 60;
        let seconds = east.abs() % 60;
        let mut offset = format!("{hours:02}");
        if minutes != 0 || seconds != 0 {
            offset += &format!(":{minutes:02}");
        }
        if seconds != 0 {
            offset += &format!(":{seconds:02}");
        }
        let (east, west) = if east < 0 { ('-', '+') } else { ('+', '-') };
        format!("<{east}{offset}>{west}{offset}")
    }

    /// The names of all zones of the database.
    pub fn names() -> Vec<String> {
        DATABASE.available().map(|name| name.to_string()).collect()
    }

    /// True if DST is in effect at an instant.
    pub fn is_summer_at(&self, utc_micros: i64) -> bool {
        match self {
            Zone::Fixed(_) | Zone::Abbreviated(..) => false,
            Zone::Named(zone) => {
                let unix = within_rules(utc_micros).div_euclid(SECOND) + UNIX_EPOCH_DAYS * 86_400;
                jiff::Timestamp::from_second(unix)
                    .is_ok_and(|at| zone.to_offset_info(at).dst() == Dst::Yes)
            }
        }
    }

    /// Seconds east of UTC at an instant.
    pub fn offset_at(&self, utc_micros: i64) -> i32 {
        match self {
            Zone::Fixed(offset) => *offset,
            Zone::Named(zone) => {
                let unix = within_rules(utc_micros).div_euclid(SECOND) + UNIX_EPOCH_DAYS * 86_400;
                jiff::Timestamp::from_second(unix).map_or(0, |at| zone.to_offset(at).seconds())
            }
            Zone::Abbreviated(abbreviation, zone) => meaning(abbreviation, zone, utc_micros),
        }
    }

    /// Returns seconds east of UTC for a local time. As in PostgreSQL, a skipped time uses the
    /// offset before the transition, and a repeated time the offset after it.
    pub fn offset_for_local(&self, local_micros: i64) -> i32 {
        match self {
            Zone::Fixed(offset) => *offset,
            Zone::Named(zone) => {
                let Some(local) = datetime(within_rules(local_micros)) else { return 0 };
                let offset = match zone.to_ambiguous_timestamp(local).offset() {
                    AmbiguousOffset::Unambiguous { offset } => offset,
                    AmbiguousOffset::Gap { before, .. } => before,
                    AmbiguousOffset::Fold { after, .. } => after,
                };
                offset.seconds()
            }
            Zone::Abbreviated(abbreviation, zone) => {
                let probable = Zone::Named(zone.clone()).offset_for_local(local_micros);
                let utc = local_micros.saturating_sub(i64::from(probable) * SECOND);
                meaning(abbreviation, zone, utc)
            }
        }
    }

    /// Returns the abbreviation in use at an instant (`CET`), or the numeric offset.
    pub fn abbreviation_at(&self, utc_micros: i64) -> String {
        match self {
            Zone::Fixed(0) => "UTC".to_owned(),
            Zone::Fixed(offset) => {
                Offset::from_seconds(*offset).map_or(String::new(), |o| o.to_string())
            }
            Zone::Abbreviated(abbreviation, _) => (*abbreviation).to_owned(),
            Zone::Named(zone) => {
                let unix = within_rules(utc_micros).div_euclid(SECOND) + UNIX_EPOCH_DAYS * 86_400;
                jiff::Timestamp::from_second(unix)
                    .map_or(String::new(), |at| zone.to_offset_info(at).abbreviation().to_owned())
            }
        }
    }
}

/// Maximum number of transitions to search, more than any zone has had.
const CHANGES: usize = 1_000;

/// Returns an abbreviation's offset in seconds east at its last use before an instant, or else at
/// its first use after.
fn meaning(abbreviation: &str, zone: &TimeZone, utc_micros: i64) -> i32 {
    let unix = within_rules(utc_micros).div_euclid(SECOND) + UNIX_EPOCH_DAYS * 86_400;
    let Ok(at) = jiff::Timestamp::from_second(unix) else { return 0 };
    let present = zone.to_offset_info(at);
    if present.abbreviation().eq_ignore_ascii_case(abbreviation) {
        return present.offset().seconds();
    }
    let changes = zone.preceding(at).take(CHANGES).chain(zone.following(at).take(CHANGES));
    let mut used =
        changes.filter(|change| change.abbreviation().eq_ignore_ascii_case(abbreviation));
    used.next().map_or(present.offset(), |change| change.offset()).seconds()
}

/// Maps a far-future time to an equivalent year that jiff can represent. The calendar repeats every
/// 400 years, and the rules are constant by then.
fn within_rules(micros: i64) -> i64 {
    const CYCLE: i64 = 146_097 * DAY;
    // The year 9000: rules repeat long before.
    const END: i64 = 7000 * 365 * DAY;
    if micros < END { micros } else { END - CYCLE + (micros - END).rem_euclid(CYCLE) }
}

fn datetime(local_micros: i64) -> Option<DateTime> {
    let civil = Civil::from_micros(local_micros);
    let seconds = civil.micros / SECOND;
    DateTime::new(
        i16::try_from(civil.year).ok()?,
        i8::try_from(civil.month).ok()?,
        i8::try_from(civil.day).ok()?,
        i8::try_from(seconds / 3600).ok()?,
        i8::try_from(seconds / 60 % 60).ok()?,
        i8::try_from(seconds % 60).ok()?,
        0,
    )
    .ok()
}

/// Reads `+HH`, `-HH:MM`, `+HH:MM:SS`, `-HHMM`: seconds east.
pub(super) fn parse_offset(text: &str) -> Option<i32> {
    let (sign, rest) = match text.as_bytes().first()? {
        b'+' => (1, &text[1..]),
        b'-' => (-1, &text[1..]),
        _ => return None,
    };
    if rest.is_empty() || !rest.bytes().all(|b| b.is_ascii_digit() || b == b':') {
        return None;
    }
    let number = |part: &str| (1..=2).contains(&part.len()).then(|| part.parse::<i32>().ok())?;
    let (hours, minutes, seconds) = if rest.contains(':') {
        let mut parts = rest.split(':');
        let hours = number(parts.next()?)?;
        let minutes = parts.next().map_or(Some(0), number)?;
        let seconds = parts.next().map_or(Some(0), number)?;
        if parts.next().is_some() {
            return None;
        }
        (hours, minutes, seconds)
    } else {
        match rest.len() {
            1 | 2 => (number(rest)?, 0, 0),
            3 => (number(&rest[..1])?, number(&rest[1..])?, 0),
            4 => (number(&rest[..2])?, number(&rest[2..])?, 0),
            6 => (number(&rest[..2])?, number(&rest[2..4])?, number(&rest[4..])?),
            _ => return None,
        }
    };
    let total = hours * 3600 + minutes * 60 + seconds;
    (minutes < 60 && seconds < 60 && total <= MAX_OFFSET).then_some(sign * total)
}

/// Looks up an abbreviation, ignoring case. Returns its zone and DST flag.
pub(super) fn zone_of(name: &str) -> Option<(Zone, bool)> {
    let upper = name.to_ascii_uppercase();
    let at = ABBREVIATIONS.binary_search_by_key(&upper.as_str(), |(name, ..)| *name).ok()?;
    let (_, minutes, is_summer) = ABBREVIATIONS[at];
    let of_zone = OF_ZONES.binary_search_by_key(&upper.as_str(), |(name, _)| *name);
    if let Ok(at) = of_zone
        && let Some(zone) = Zone::abbreviated(OF_ZONES[at].0, OF_ZONES[at].1)
    {
        return Some((zone, false));
    }
    Some((Zone::Fixed(minutes * 60), is_summer))
}
