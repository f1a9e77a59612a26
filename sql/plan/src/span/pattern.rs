//! The literal prefix that all matches of a text pattern share.

use sql_values::types::{Form, SqlType};

/// The syntax of a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pattern {
    /// `LIKE`, with backslash as the escape character.
    Like,
    /// A case-sensitive regular expression.
    Regex,
    /// The argument of `starts_with`.
    Literal,
}

impl Pattern {
    /// Returns a prefix, possibly empty, of every key of type `key` that matches `pattern`.
    pub fn prefix(self, pattern: &str, key: SqlType) -> String {
        let mut prefix = match self {
            Pattern::Like => like_prefix(pattern),
            Pattern::Regex => regex_prefix(pattern).to_owned(),
            Pattern::Literal => pattern.to_owned(),
        };
        // Keys of `character(n)` have no trailing blanks, so neither bound may end in one.
        if key.form() == Form::Padded {
            prefix.truncate(prefix.trim_end_matches(|letter| letter <= ' ').len());
        }
        prefix
    }
}

fn like_prefix(pattern: &str) -> String {
    let mut letters = pattern.chars();
    let next = || match letters.next()? {
        '%' | '_' => None,
        '\\' => letters.next(),
        letter => Some(letter),
    };
    std::iter::from_fn(next).collect()
}

fn regex_prefix(pattern: &str) -> &str {
    let Some(mut rest) = pattern.strip_prefix('^').filter(|rest| !rest.contains('|')) else {
        return "";
    };
    // SIMILAR TO and psql wrap the whole pattern in one group.
    let group = rest.strip_prefix("(?:").or_else(|| rest.strip_prefix('('));
    if let Some(inner) = group.and_then(|group| group.strip_suffix(")$"))
        && !inner.contains(['(', ')'])
    {
        rest = inner;
    }
    let end = rest.find(|letter| r"\.[](){}*+?^$".contains(letter)).unwrap_or(rest.len());
    let mut literal = rest[..end].chars();
    // A quantifier, which may follow a comment, can make the last letter optional.
    if rest[end..].starts_with(['*', '?', '{', '(']) {
        literal.next_back();
    }
    literal.as_str()
}

/// Returns the least text that is greater than all texts with this prefix, if there is one.
pub(super) fn successor(prefix: &str) -> Option<String> {
    prefix.char_indices().rev().find_map(|(at, letter)| {
        // A blank would be trimmed from a key of `character(n)`.
        let next = (letter..=char::MAX).skip(1).find(|next| *next != ' ')?;
        Some(format!("{}{next}", &prefix[..at]))
    })
}
