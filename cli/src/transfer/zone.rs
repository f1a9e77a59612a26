//! Time zones that the server may read otherwise than their writer meant them.
//!
//! People, Java and JavaScript write `GMT+2` for two hours east of Greenwich. The server follows
//! POSIX, in which an offset after a name counts westward.

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum OffsetSign {
    /// 12:00 GMT+2 is 10:00 UTC
    Iso,
    /// 12:00 GMT+2 is 14:00 UTC, as in COPY
    Posix,
}

/// A time with an offset after a zone's name.
pub(super) struct NamedOffset<'t> {
    time: &'t str,
    /// Includes the sign.
    offset: &'t str,
    /// The sign that such a name normally has. POSIX zones such as `CET-1` do occur.
    pub usual: OffsetSign,
}

impl<'t> NamedOffset<'t> {
    pub(super) fn find(text: &'t str) -> Option<Self> {
        let (before, offset) = text.split_at(text.rfind(['+', '-'])?);
        let named = before.trim_end();
        let time = named.trim_end_matches(|c: char| c.is_ascii_alphabetic());
        let name = &named[time.len()..];
        let is_among = |words: &[&str]| words.iter().any(|word| name.eq_ignore_ascii_case(word));
        let is_utc = is_among(&["GMT", "UTC", "UT"]);
        // Other words are months, or follow a time without naming a zone.
        let is_zone = is_utc || time.contains(':') && !is_among(&["", "AM", "PM", "AD", "BC"]);
        // A slash marks a zone such as `Etc/GMT+2`, whose meaning is not in doubt.
        let is_apart = time.ends_with(|c: char| c == ' ' || c.is_ascii_digit());
        let usual = if is_utc { OffsetSign::Iso } else { OffsetSign::Posix };
        (is_zone && is_apart && offset[1..].starts_with(|c: char| c.is_ascii_digit()))
            .then_some(NamedOffset { time, offset, usual })
    }

    /// Returns whether the sign makes a difference.
    pub(super) fn has_direction(&self) -> bool {
        self.offset.contains(|c| matches!(c, '1'..='9'))
    }
}

/// Removes the name before an offset that has the ISO sign, so that the server reads it so.
pub(super) fn with_plain_offset(text: &str, sign: Option<OffsetSign>) -> Option<String> {
    let NamedOffset { time, offset, usual } = NamedOffset::find(text)?;
    (sign.unwrap_or(usual) == OffsetSign::Iso).then(|| format!("{} {offset}", time.trim_end()))
}

/// What surrounds the items of an array, a range or a list.
pub(super) const DELIMITERS: [char; 9] = ['{', '}', '[', ']', '(', ')', ',', '"', '\''];

/// Applies [`with_plain_offset`] to each time in an array or a range.
pub(super) fn with_plain_offsets(text: &str, sign: Option<OffsetSign>) -> String {
    let respell = |part: &str| {
        let time = part.trim_end_matches(DELIMITERS);
        with_plain_offset(time, sign).unwrap_or_else(|| time.to_owned()) + &part[time.len()..]
    };
    text.split_inclusive(DELIMITERS).map(respell).collect()
}

/// Returns whether a time ends with an abbreviation that several populous zones share.
pub(super) fn has_shared_abbreviation(text: &str) -> bool {
    let name = &text[text.trim_end_matches(|c: char| c.is_ascii_alphabetic()).len()..];
    name.eq_ignore_ascii_case("IST") || name.eq_ignore_ascii_case("CST")
}
