//! The options of a regular expression, and its errors.

use sql_values::case::CaseRules;
use sql_values::error::{SqlError, SqlResult, SqlState};

pub(super) fn invalid(reason: &str) -> SqlError {
    let text = format!("invalid regular expression: {reason}");
    SqlError::new(SqlState::INVALID_REGULAR_EXPRESSION, text)
}

pub(super) fn too_complex() -> SqlError {
    invalid("regular expression is too complex")
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Syntax {
    #[default]
    Advanced,
    /// POSIX extended syntax: no escapes, lazy quantifiers or `(?`.
    Extended,
    /// POSIX basic syntax: `\(`, `\{` and no alternatives.
    Basic,
    Literal,
}

/// PostgreSQL's regex options, given as flag letters or embedded in the pattern (`(?in)…`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegexOptions {
    pub(super) syntax: Syntax,
    pub(super) ignore_case: bool,
    /// A dot and `[^…]` do not match a newline.
    pub(super) lines: bool,
    /// `^` and `$` match at newlines.
    pub(super) anchors: bool,
    /// Whitespace and comments are ignored.
    pub(super) expanded: bool,
    /// The collation's letters, digits and cases.
    pub(super) rules: CaseRules,
    /// Find or replace all matches.
    pub(crate) global: bool,
}

impl RegexOptions {
    /// Returns the options for the match operators.
    pub(crate) fn with_case(ignore_case: bool, rules: CaseRules) -> RegexOptions {
        RegexOptions { ignore_case, rules, ..RegexOptions::default() }
    }

    /// Parses a function's flags argument.
    pub fn of(letters: &str, rules: CaseRules) -> SqlResult<RegexOptions> {
        let mut options = RegexOptions::with_case(false, rules);
        for letter in letters.chars() {
            match letter {
                'g' => options.global = true,
                // As a flag, `e` selects the basic syntax in PostgreSQL. Only `(?e)` is extended.
                'e' => options.syntax = Syntax::Basic,
                _ if options.set(letter) => {}
                _ => {
                    let text = format!("invalid regular expression option: \"{letter}\"");
                    return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
                }
            }
        }
        Ok(options)
    }

    /// Parses XQuery flags. A dot matches a newline only with `s`.
    pub(crate) fn of_xquery(letters: &str) -> RegexOptions {
        RegexOptions {
            syntax: if letters.contains('q') { Syntax::Literal } else { Syntax::Advanced },
            ignore_case: letters.contains('i'),
            lines: !letters.contains('s'),
            anchors: letters.contains('m'),
            ..RegexOptions::default()
        }
    }

    /// Applies an option letter. Returns false if there is no such option.
    pub(super) fn set(&mut self, letter: char) -> bool {
        match letter {
            'i' => self.ignore_case = true,
            'c' => self.ignore_case = false,
            'm' | 'n' => (self.lines, self.anchors) = (true, true),
            'p' => (self.lines, self.anchors) = (true, false),
            's' => (self.lines, self.anchors) = (false, false),
            'w' => (self.lines, self.anchors) = (false, true),
            'x' => self.expanded = true,
            't' => self.expanded = false,
            'q' => self.syntax = Syntax::Literal,
            'b' => self.syntax = Syntax::Basic,
            'e' => self.syntax = Syntax::Extended,
            _ => return false,
        }
        true
    }
}
