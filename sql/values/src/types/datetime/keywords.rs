//! Keywords of date and time input.

/// The meaning of a keyword.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Word {
    Month(i64),
    Weekday,
    /// `at`, `on`
    Ignored,
    Day(Special),
    /// Midnight in UTC.
    AllBalls,
    Afternoon(bool),
    BeforeChrist(bool),
    /// `dst`: adds one hour to the preceding zone.
    Summer,
    /// Labels the number that follows.
    Label(Label),
}

/// A special date keyword.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Special {
    Now,
    /// An offset in days from today.
    Day(i64),
    Epoch,
    Infinity(bool),
}

/// The field that a labelled number sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Label {
    Year,
    Month,
    Day,
    Hour,
    Minute,
    Second,
    /// Days since 4713 BC.
    Julian,
    /// A time, perhaps without delimiters.
    Time,
}

/// Number of significant characters in a keyword.
pub(super) const SIGNIFICANT: usize = 10;

/// Returns the significant prefix of a word.
pub(super) fn significant(word: &str) -> &str {
    word.get(..SIGNIFICANT).unwrap_or(word)
}

/// Looks up a lower-case keyword.
pub(super) fn word(word: &str) -> Option<Word> {
    Some(match significant(word) {
        "jan" | "january" => Word::Month(1),
        "feb" | "february" => Word::Month(2),
        "mar" | "march" => Word::Month(3),
        "apr" | "april" => Word::Month(4),
        "may" => Word::Month(5),
        "jun" | "june" => Word::Month(6),
        "jul" | "july" => Word::Month(7),
        "aug" | "august" => Word::Month(8),
        "sep" | "sept" | "september" => Word::Month(9),
        "oct" | "october" => Word::Month(10),
        "nov" | "november" => Word::Month(11),
        "dec" | "december" => Word::Month(12),
        "sun" | "sunday" | "mon" | "monday" | "tue" | "tues" | "tuesday" | "wed" | "weds"
        | "wednesday" | "thu" | "thur" | "thurs" | "thursday" | "fri" | "friday" | "sat"
        | "saturday" => Word::Weekday,
        "at" | "on" => Word::Ignored,
        "now" => Word::Day(Special::Now),
        "today" => Word::Day(Special::Day(0)),
        "tomorrow" => Word::Day(Special::Day(1)),
        "yesterday" => Word::Day(Special::Day(-1)),
        "epoch" => Word::Day(Special::Epoch),
        "infinity" | "+infinity" => Word::Day(Special::Infinity(true)),
        "-infinity" => Word::Day(Special::Infinity(false)),
        "allballs" => Word::AllBalls,
        "am" => Word::Afternoon(false),
        "pm" => Word::Afternoon(true),
        "ad" => Word::BeforeChrist(false),
        "bc" => Word::BeforeChrist(true),
        "dst" => Word::Summer,
        "y" => Word::Label(Label::Year),
        "m" => Word::Label(Label::Month),
        "d" => Word::Label(Label::Day),
        "h" => Word::Label(Label::Hour),
        "mm" => Word::Label(Label::Minute),
        "s" => Word::Label(Label::Second),
        "j" | "jd" | "julian" => Word::Label(Label::Julian),
        "t" => Word::Label(Label::Time),
        _ => return None,
    })
}
