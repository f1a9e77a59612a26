//! Letters and their case. Indexes store the results.

use std::borrow::Cow;

/// Like [`char::is_alphanumeric`], but excludes fractions, superscripts and circled numbers.
#[inline]
pub fn is_letter_or_digit(c: char) -> bool {
    match c {
        '\u{80}'..'\u{600}' | '\u{2000}'..'\u{a000}' => c.is_alphabetic(),
        _ => c.is_alphanumeric(),
    }
}

/// Lower-cases one character, regardless of its context.
#[inline]
pub fn fold_char(c: char) -> char {
    if c.is_ascii() { c.to_ascii_lowercase() } else { c.to_lowercase().next().unwrap_or(c) }
}

/// Upper-cases one character. One whose upper case has several, like `ß`, stays as it is.
pub fn upper_char(c: char) -> char {
    let mut upper = c.to_uppercase();
    match (upper.next(), upper.next(), c) {
        (Some(single), None, _) => single,
        // Greek letters with an iota subscript also have a title case of one character.
        (.., 'ᾀ'..='ᾇ' | 'ᾐ'..='ᾗ' | 'ᾠ'..='ᾧ') => {
            char::from_u32(u32::from(c) + 8).unwrap_or(c)
        }
        (.., 'ᾳ' | 'ῃ' | 'ῳ') => char::from_u32(u32::from(c) + 9).unwrap_or(c),
        _ => c,
    }
}

/// The rules by which a collation maps case and classifies characters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum CaseRules {
    /// The database collation: all of Unicode, one character at a time.
    #[default]
    Database,
    /// "C" and "POSIX": only ASCII letters have case.
    Ascii,
    /// An ICU collation: all of Unicode, depending on the neighbouring characters.
    Icu,
    /// ICU, with dotless `ı` and dotted `İ`.
    Turkic,
    /// ICU, without accents in upper case.
    Greek,
    /// ICU, with `IJ` in title case.
    Dutch,
    /// ICU, with a dot kept below the accent of a lower-case `i`.
    Lithuanian,
}

impl CaseRules {
    const ALL: [CaseRules; 7] = {
        use CaseRules::{Ascii, Database, Dutch, Greek, Icu, Lithuanian, Turkic};
        [Database, Ascii, Icu, Turkic, Greek, Dutch, Lithuanian]
    };

    /// Returns the rules of an ICU locale such as `tr-TR`.
    pub fn of_icu_locale(locale: &str) -> CaseRules {
        let language = locale.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default();
        match language.to_ascii_lowercase().as_str() {
            "tr" | "az" => CaseRules::Turkic,
            "el" => CaseRules::Greek,
            "nl" => CaseRules::Dutch,
            "lt" => CaseRules::Lithuanian,
            _ => CaseRules::Icu,
        }
    }

    /// The inverse of `rules as i16`, which is how the binder passes the rules to a function.
    pub fn numbered(number: i16) -> CaseRules {
        CaseRules::ALL.into_iter().find(|rules| *rules as i16 == number).unwrap_or_default()
    }
}

/// Lower-cases each character of a text.
pub fn fold(text: &str) -> Cow<'_, str> {
    if !text.is_ascii() {
        Cow::Owned(text.chars().map(fold_char).collect())
    } else if text.bytes().any(|byte| byte.is_ascii_uppercase()) {
        Cow::Owned(text.to_ascii_lowercase())
    } else {
        Cow::Borrowed(text)
    }
}
