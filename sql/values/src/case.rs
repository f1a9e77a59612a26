//! Letters and their case, for `citext`, trigrams and text search. Indexes store the results.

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
