//! Time zones that the server may read otherwise than their writer meant them.
//!
//! People, Java and JavaScript write `GMT+2` for two hours east of Greenwich. The server follows
//! POSIX, in which an offset after a name counts westward.

use anyhow::bail;
use clap::{Args, ValueEnum};

use crate::record::shown;

/// The abbreviations that populous zones with different offsets share, with two of those zones.
const SHARED: [(&str, &str, &str); 7] = [
    ("AMT", "Asia/Yerevan", "America/Manaus"),
    ("AST", "Asia/Riyadh", "America/Puerto_Rico"),
    ("BST", "+01:00", "Asia/Dhaka"),
    ("CDT", "-05:00", "-04:00"),
    ("CST", "-06:00", "Asia/Shanghai"),
    ("IST", "Asia/Kolkata", "+02:00"),
    ("PST", "-08:00", "Asia/Manila"),
];

/// What the options say about a file's zones.
#[derive(Debug, Args)]
pub(crate) struct Zones {
    /// The sign of an offset after a zone's name. By default iso after GMT and UTC.
    #[arg(long, value_name = "SIGN", ignore_case = true)]
    pub offset_sign: Option<OffsetSign>,
    /// The meaning of an abbreviation, as in IST=Asia/Kolkata or IST=+05:30. Can be repeated.
    #[arg(long = "zone", value_name = "NAME=ZONE", value_parser = parse_meaning)]
    meanings: Vec<(String, String)>,
}

/// Accepts only zones that leave no doubt themselves.
fn parse_meaning(text: &str) -> Result<(String, String), &'static str> {
    let is_offset = |zone: &str| {
        let digits = zone.strip_prefix(['+', '-']);
        digits.is_some_and(|digits| digits.split(':').all(crate::number::is_digits))
    };
    let parts = text.split_once('=').filter(|(name, zone)| {
        !name.is_empty()
            && split_name(name).0.is_empty()
            && (is_offset(zone) || zone.contains('/') || *zone == "UTC")
    });
    let parts = parts.ok_or("expected a form such as IST=Asia/Kolkata or IST=+05:30")?;
    Ok((parts.0.to_owned(), parts.1.to_owned()))
}

/// Splits off the letters at the end of a text.
fn split_name(text: &str) -> (&str, &str) {
    text.split_at(text.trim_end_matches(|c: char| c.is_ascii_alphabetic()).len())
}

/// Splits a time from the abbreviation after it. A name such as `Etc/UTC` is none.
fn split_abbreviation(text: &str) -> Option<(&str, &str)> {
    let (time, name) = split_name(text.trim_end());
    (!name.is_empty() && time.ends_with(|c: char| c == ' ' || c.is_ascii_digit()))
        .then_some((time.trim_end(), name))
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum OffsetSign {
    /// 12:00 GMT+2 is 10:00 UTC
    Iso,
    /// 12:00 GMT+2 is 14:00 UTC, as in COPY
    Posix,
}

/// A time with an offset after a zone's name.
struct NamedOffset<'t> {
    time: &'t str,
    /// Includes the sign.
    offset: &'t str,
    /// The name is that of UTC. After others, both `CET+1` and POSIX's `CET-1` are common.
    is_utc: bool,
}

impl<'t> NamedOffset<'t> {
    fn find(text: &'t str) -> Option<Self> {
        let (before, offset) = text.split_at(text.rfind(['+', '-'])?);
        let (time, name) = split_name(before.trim_end());
        let is_among = |words: &[&str]| words.iter().any(|word| name.eq_ignore_ascii_case(word));
        let is_utc = is_among(&["GMT", "UTC", "UT"]);
        // Other words are months, or follow a time without naming a zone.
        let is_zone = is_utc || time.contains(':') && !is_among(&["", "AM", "PM", "AD", "BC"]);
        // A slash marks a zone such as `Etc/GMT+2`, whose meaning is not in doubt.
        let is_apart = time.ends_with(|c: char| c == ' ' || c.is_ascii_digit());
        (is_zone && is_apart && offset[1..].starts_with(|c: char| c.is_ascii_digit()))
            .then_some(NamedOffset { time, offset, is_utc })
    }

    /// Returns whether the sign makes a difference.
    fn has_direction(&self) -> bool {
        self.offset.contains(|c| matches!(c, '1'..='9'))
    }
}

/// What surrounds the items of an array, a range or a list.
pub(crate) const DELIMITERS: [char; 9] = ['{', '}', '[', ']', '(', ')', ',', '"', '\''];

impl Zones {
    fn meaning(&self, name: &str) -> Option<&str> {
        let found = self.meanings.iter().rfind(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, zone)| zone.as_str())
    }

    /// Rewrites a time's zone if the server would otherwise misread it.
    pub(crate) fn respelled(&self, text: &str) -> Option<String> {
        let Some(NamedOffset { time, offset, is_utc }) = NamedOffset::find(text) else {
            let (time, name) = split_abbreviation(text)?;
            return Some(format!("{time} {}", self.meaning(name)?));
        };
        let is_iso = self.offset_sign.map_or(is_utc, |sign| sign == OffsetSign::Iso);
        is_iso.then(|| format!("{} {offset}", time.trim_end()))
    }

    /// Applies [`Zones::respelled`] to each time in an array or a range.
    pub(crate) fn respelled_items(&self, text: &str) -> String {
        let respell = |part: &str| {
            let time = part.trim_end_matches(DELIMITERS);
            self.respelled(time).unwrap_or_else(|| time.to_owned()) + &part[time.len()..]
        };
        text.split_inclusive(DELIMITERS).map(respell).collect()
    }

    /// Fails if a time's zone has two meanings. Returns whether it is one such as `GMT+2`, which
    /// COPY would read otherwise, and for which no option gives the sign.
    pub(crate) fn check(&self, text: &str) -> anyhow::Result<bool> {
        if let Some(named) = NamedOffset::find(text) {
            let is_open = self.offset_sign.is_none() && named.has_direction();
            if is_open && !named.is_utc {
                bail!(
                    "{} is ambiguous: an offset after a zone's name may count east or west. \
                    Pass --offset-sign iso if + is ahead of UTC, or --offset-sign posix if - is",
                    shown(text.trim())
                );
            }
            return Ok(is_open);
        }
        if let Some((_, name)) = split_abbreviation(text)
            && let Some((name, one, other)) =
                SHARED.iter().find(|(shared, ..)| shared.eq_ignore_ascii_case(name))
            && self.meaning(name).is_none()
        {
            bail!(
                "{} is ambiguous: several time zones are called {name}. \
                Name the right one, as in --zone {name}={one} or --zone {name}={other}",
                shown(text.trim())
            );
        }
        Ok(false)
    }
}
