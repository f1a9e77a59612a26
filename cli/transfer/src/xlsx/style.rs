//! What a cell's number format says about its number.

use crate::date::DateSystem;
use crate::number::is_digits;
use crate::record::Class;

const DAY_MILLIS: f64 = 86_400_000.0;
/// The first count of days on which spreadsheets agree, which is 1 March 1900.
const FIRST_DAY: f64 = 61.0;
/// The significant digits with which Excel writes a float, and those that every float keeps.
const WRITTEN_DIGITS: usize = 17;
const SAFE_DIGITS: usize = f64::DIGITS as usize;

#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Style {
    #[default]
    Plain,
    /// Zeros pad a whole number to this many digits, as in a postal code.
    Padded(usize),
    /// A percentage, or a pattern such as `000-00-0000`. The number differs from what is shown.
    Masked,
    Date,
    Time,
    Duration,
}

impl Style {
    /// Classifies a format that workbooks name only by its number.
    pub(super) fn built_in(id: usize) -> Style {
        match id {
            9 | 10 | 67 | 68 => Style::Masked,
            18..=21 | 32 | 33 | 45 | 47 | 75 | 76 | 78 | 80 => Style::Time,
            46 | 79 => Style::Duration,
            // Those above 26 are East Asian and Thai.
            14..=17 | 22 | 27..=36 | 50..=58 | 71..=74 | 77 | 81 => Style::Date,
            _ => Style::Plain,
        }
    }

    /// Classifies a format by its section for positive numbers.
    pub(super) fn of_code(code: &str) -> Style {
        let mut marks = String::new();
        let mut characters = code.chars();
        while let Some(character) = characters.next() {
            match character {
                ';' => break,
                '"' => {
                    characters.find(|c| *c == '"');
                    marks.push(' ');
                }
                '\\' | '_' | '*' => {
                    characters.next();
                    marks.push(' ');
                }
                '[' => {
                    let inside: String = characters.by_ref().take_while(|c| *c != ']').collect();
                    if !inside.is_empty() && inside.chars().all(|c| "hmsHMS".contains(c)) {
                        return Style::Duration;
                    }
                }
                _ => marks.push(character.to_ascii_lowercase()),
            }
        }
        let marks = marks.replace("general", "");
        let whole = marks.split(['.', 'e']).next().unwrap_or_default();
        // Letters beside digits are a unit, as in `0.0 kWh`, unless the digits divide a second.
        let before_digits = marks.split_once(['0', '#', '?']).map(|(before, _)| before);
        let letters = match before_digits {
            Some(before) if !before.ends_with("s.") => "",
            _ => marks.as_str(),
        };
        if letters.contains(['y', 'd']) {
            Style::Date
        } else if letters.contains(['h', 's']) {
            Style::Time
        } else if letters.contains('m') {
            Style::Date
        } else if marks.len() > 1 && marks.len() < 256 && marks.chars().all(|c| c == '0') {
            Style::Padded(marks.len())
        } else if marks.contains('%') || whole.matches('0').count() > 1 {
            Style::Masked
        } else {
            Style::Plain
        }
    }

    pub(super) fn is_temporal(self) -> bool {
        matches!(self, Style::Date | Style::Time | Style::Duration)
    }

    /// Writes a number as the date, time or code that it stands for, if it stands for one.
    pub(super) fn apply(self, number: &str, system: DateSystem) -> Option<(String, Class)> {
        if let Style::Padded(width) = self {
            let is_padded = is_digits(number) && number.len() < width;
            return is_padded.then(|| (format!("{number:0>width$}"), Class::Unstated));
        }
        let days: f64 = number.parse().ok().filter(|_| self.is_temporal())?;
        let is_clock = match self {
            Style::Date => system == DateSystem::From1900 && days > 0.0 && days < 1.0,
            // A time format can hide a date.
            Style::Time => days < FIRST_DAY,
            _ => true,
        };
        if !is_clock {
            let text = system.timestamp(&days.to_string())?;
            return Some((text.trim_end_matches(" 00:00:00").to_owned(), Class::Unstated));
        }
        let millis = Some((days.abs() * DAY_MILLIS).round()).filter(|it| *it < 1e15)? as u64;
        let sign = if days < 0.0 { "-" } else { "" };
        let seconds = millis / 1000;
        let hours = seconds / 3600;
        let minutes = seconds / 60 % 60;
        let text =
            format!("{sign}{hours:02}:{minutes:02}:{:02}.{:03}", seconds % 60, millis % 1000);
        let is_time = self != Style::Duration && days >= 0.0 && hours < 24;
        let class = if is_time { Class::Time } else { Class::Duration };
        Some((text.trim_end_matches(".000").to_owned(), class))
    }
}

/// Returns the shortest digits of the float that a cell holds: Excel writes 19.99 as
/// `19.989999999999998`. Digits that are no float's, as other programs may write them, stay.
pub(super) fn shortest(text: &str) -> Option<String> {
    let value: f64 = text.parse().ok()?;
    let significant = |text: &str| {
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        let digits: String = mantissa.chars().filter(char::is_ascii_digit).collect();
        digits.trim_matches('0').to_owned()
    };
    let digits = significant(text);
    let is_float = digits.len() <= SAFE_DIGITS
        || !is_digits(text.trim_start_matches('-'))
            && digits == significant(&format!("{value:.*e}", WRITTEN_DIGITS - 1));
    let is_in_range = value.is_normal() || digits.is_empty();
    Some(if is_float && is_in_range { value.to_string() } else { text.to_owned() })
}
