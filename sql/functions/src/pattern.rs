//! Patterns: LIKE and regular expressions.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use regex::{Regex, RegexBuilder};
use regex_automata::util::syntax;
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::EvalContext;
use super::backtrack::{Program, invalid};
use super::search::{Engine, Expression, REGEX_SIZE_MAX};

/// Capacity of the compiled regex cache. Statements use few patterns, and compiling costs more than
/// matching.
const REGEX_CACHE_LEN_MAX: usize = 32;

static REGEX_CACHE: Mutex<VecDeque<(Key, Arc<Expression>)>> = Mutex::new(VecDeque::new());

/// Cache key: the pattern and its options.
type Key = (String, RegexOptions);

/// Number of LIKE steps between interrupt checks. Patterns with `%` can take quadratic time.
const LIKE_STEPS: u32 = 4_096;

/// `text LIKE pattern`, with a backslash as escape.
pub(super) fn like(ctx: &EvalContext<'_>, text: &str, pattern: &str) -> SqlResult<bool> {
    // Literals can be compared bytewise. Only wildcards need character boundaries.
    matches(ctx, text.as_bytes(), pattern.as_bytes(), width)
}

/// LIKE for `bytea`, where each byte is one character.
pub(super) fn bytes_like(ctx: &EvalContext<'_>, bytes: &[u8], pattern: &[u8]) -> SqlResult<bool> {
    matches(ctx, bytes, pattern, |_| 1)
}

fn matches(
    ctx: &EvalContext<'_>,
    text: &[u8],
    pattern: &[u8],
    width: impl Fn(u8) -> usize,
) -> SqlResult<bool> {
    let (mut t, mut p) = (0, 0);
    // Backtracking point: after a mismatch, the last `%` consumes one more character.
    let mut retry: Option<(usize, usize)> = None;
    let mut steps = 0;
    loop {
        steps += 1;
        if steps == LIKE_STEPS {
            ctx.spend(4)?;
            steps = 0;
        }
        // Bytes consumed from the pattern and the text.
        let matched = match pattern.get(p) {
            Some(b'%') => {
                p += 1;
                retry = Some((p, t));
                continue;
            }
            Some(b'_') => text.get(t).map(|first| (1, width(*first))),
            // At the end of the text, fail without validating the escape.
            Some(b'\\') if t == text.len() => None,
            Some(b'\\') => {
                let Some(literal) = pattern.get(p + 1) else {
                    return Err(SqlError::new(
                        SqlState::INVALID_ESCAPE_SEQUENCE,
                        "LIKE pattern must not end with escape character",
                    ));
                };
                (text.get(t) == Some(literal)).then_some((2, 1))
            }
            Some(literal) => (text.get(t) == Some(literal)).then_some((1, 1)),
            None if t == text.len() => return Ok(true),
            None => None,
        };
        match (matched, retry) {
            (Some((of_pattern, of_text)), _) => {
                p += of_pattern;
                t += of_text;
            }
            (None, Some((after, from))) if from < text.len() => {
                let next = from + width(text[from]);
                retry = Some((after, next));
                p = after;
                t = next;
            }
            _ => return Ok(false),
        }
    }
}

/// Returns the length of a UTF-8 character from its first byte.
fn width(first: u8) -> usize {
    match first {
        0xf0.. => 4,
        0xe0.. => 3,
        0xc0.. => 2,
        _ => 1,
    }
}

/// Rewrites a LIKE pattern with a custom escape character to use a backslash.
pub(super) fn like_escape(pattern: &str, escape: &str) -> SqlResult<String> {
    let mut chars = escape.chars();
    let escape = chars.next();
    if chars.next().is_some() {
        return Err(SqlError::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
            .hint("Escape string must be empty or one character."));
    }
    let mut out = String::with_capacity(pattern.len());
    let mut escaped = false;
    for c in pattern.chars() {
        if Some(c) == escape && !escaped {
            out.push('\\');
            escaped = true;
            continue;
        }
        if c == '\\' && !escaped {
            out.push('\\');
        }
        out.push(c);
        escaped = false;
    }
    Ok(out)
}

/// PostgreSQL's regex options, given as flag letters or embedded in the pattern (`(?in)…`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RegexOptions {
    ignore_case: bool,
    /// A dot and `[^…]` do not match a newline.
    lines: bool,
    /// `^` and `$` match at newlines.
    anchors: bool,
    /// Whitespace and comments are ignored.
    expanded: bool,
    /// The pattern is a literal string.
    literal: bool,
    /// Find or replace all matches.
    pub(super) global: bool,
}

impl RegexOptions {
    /// Returns the options for the match operators.
    pub(super) fn with_case(ignore_case: bool) -> RegexOptions {
        RegexOptions { ignore_case, ..RegexOptions::default() }
    }

    /// Parses a function's flags argument.
    pub(super) fn of(letters: &str) -> SqlResult<RegexOptions> {
        let mut options = RegexOptions::default();
        for letter in letters.chars() {
            match letter {
                'g' => options.global = true,
                _ => options.set(letter)?,
            }
        }
        Ok(options)
    }

    /// Parses XQuery flags. A dot matches a newline only with `s`.
    pub(super) fn of_xquery(letters: &str) -> RegexOptions {
        RegexOptions {
            ignore_case: letters.contains('i'),
            lines: !letters.contains('s'),
            anchors: letters.contains('m'),
            literal: letters.contains('q'),
            ..RegexOptions::default()
        }
    }

    /// Converts the options for the lazy DFA and the backtracking matcher.
    fn syntax(self) -> syntax::Config {
        syntax::Config::new()
            .case_insensitive(self.ignore_case)
            .dot_matches_new_line(!self.lines)
            .multi_line(self.anchors)
            .ignore_whitespace(self.expanded)
    }

    fn set(&mut self, letter: char) -> SqlResult<()> {
        match letter {
            'i' => self.ignore_case = true,
            'c' => self.ignore_case = false,
            'm' | 'n' => (self.lines, self.anchors) = (true, true),
            'p' => (self.lines, self.anchors) = (true, false),
            's' => (self.lines, self.anchors) = (false, false),
            'w' => (self.lines, self.anchors) = (false, true),
            'x' => self.expanded = true,
            't' => self.expanded = false,
            'q' => self.literal = true,
            // Basic and extended syntax are treated as advanced syntax, without their restrictions.
            'b' | 'e' => self.literal = false,
            other => {
                return Err(SqlError::new(
                    SqlState::INVALID_PARAMETER_VALUE,
                    format!("invalid regular expression option: \"{other}\""),
                ));
            }
        }
        Ok(())
    }

    /// Applies the options embedded at the start of a pattern and translates the rest.
    fn embedded(&mut self, pattern: &str) -> String {
        if self.literal {
            return regex::escape(pattern);
        }
        if let Some(text) = pattern.strip_prefix("***=") {
            return regex::escape(text);
        }
        let mut pattern = pattern.strip_prefix("***:").unwrap_or(pattern);
        if let Some((letters, rest)) = pattern.strip_prefix("(?").and_then(|p| p.split_once(')'))
            && !letters.is_empty()
            && letters.chars().all(|letter| "bceimnpqstwx".contains(letter))
        {
            for letter in letters.chars() {
                // The letters were validated above.
                let _ = self.set(letter);
            }
            pattern = rest;
        }
        if self.literal { regex::escape(pattern) } else { translate(pattern, self.lines) }
    }
}

/// Maximum pattern length, close to PostgreSQL's. The compiled size limit does not bound parsing,
/// where a two-character class can take kilobytes.
const PATTERN_BYTES_MAX: usize = 64 << 10;

/// Compiles a PostgreSQL regular expression, as far as Rust's syntax can express it.
pub(super) fn regex(pattern: &str, options: RegexOptions) -> SqlResult<Arc<Expression>> {
    // `global` does not affect compilation.
    let mut options = RegexOptions { global: false, ..options };
    let key = (pattern.to_owned(), options);
    if let Ok(cache) = REGEX_CACHE.lock()
        && let Some((_, found)) = cache.iter().find(|(known, _)| *known == key)
    {
        return Ok(found.clone());
    }
    if pattern.len() > PATTERN_BYTES_MAX {
        let text = "invalid regular expression: regular expression is too complex";
        return Err(SqlError::new(SqlState::INVALID_REGULAR_EXPRESSION, text));
    }
    let translated = options.embedded(pattern);
    let way = match Program::new(&translated, options.syntax())? {
        Some(program) => Engine::Tried(program),
        None => Engine::Whole(whole(&translated, options)?),
    };
    let built = Arc::new(Expression::new(way, translated, options.syntax()));
    if let Ok(mut cache) = REGEX_CACHE.lock() {
        if cache.len() == REGEX_CACHE_LEN_MAX {
            cache.pop_front();
        }
        cache.push_back((key, built.clone()));
    }
    Ok(built)
}

fn whole(translated: &str, options: RegexOptions) -> SqlResult<Regex> {
    let built = RegexBuilder::new(translated)
        .case_insensitive(options.ignore_case)
        .dot_matches_new_line(!options.lines)
        .multi_line(options.anchors)
        .ignore_whitespace(options.expanded)
        .size_limit(REGEX_SIZE_MAX)
        .build();
    built.map_err(|error| invalid(&error.to_string()))
}

/// Translates PostgreSQL regex syntax to Rust's.
fn translate(pattern: &str, lines: bool) -> String {
    let mut out = String::with_capacity(pattern.len());
    // The prefix that SIMILAR generates must match as little as possible, so make all its
    // repetitions lazy.
    if let Some(rest) = pattern.strip_prefix("^(?:")
        && let Some((front, part)) = rest.split_once("){1,1}?(")
    {
        return format!("^(?U:{})({}", translate(front, lines), translate(part, lines));
    }
    let mut chars = pattern.chars().peekable();
    let mut in_class = false;
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some('y') => out.push_str("\\b"),
                Some('Y') => out.push_str("\\B"),
                Some('m' | '<') => out.push_str("\\b{start}"),
                Some('M' | '>') => out.push_str("\\b{end}"),
                Some('Z') => out.push_str("\\z"),
                // Character escapes: backspace, backslash, ESC and control characters.
                Some('b') => out.push_str("\\x08"),
                Some('B') => out.push_str("\\\\"),
                Some('e') => out.push_str("\\x1b"),
                Some('c') if let Some(letter) = chars.next_if(char::is_ascii) => {
                    out.push_str(&format!("\\x{:02x}", letter as u32 & 31));
                }
                Some(next) if !next.is_ascii() => out.push(next),
                Some(next) => {
                    out.push('\\');
                    out.push(next);
                }
                None => out.push('\\'),
            },
            '[' if !in_class => {
                in_class = true;
                out.push('[');
                if chars.next_if_eq(&'^').is_some() {
                    out.push('^');
                    if lines {
                        out.push_str("\\n");
                    }
                }
                if chars.next_if_eq(&']').is_some() {
                    out.push_str("\\]");
                }
            }
            // In a class, PostgreSQL treats only `[:` as special. Rust also interprets `[`, `&&`
            // and `~~`.
            '[' if chars.peek() == Some(&':') => {
                out.push('[');
                for c in chars.by_ref() {
                    out.push(c);
                    if c == ']' {
                        break;
                    }
                }
            }
            '[' | '&' | '~' if in_class => {
                out.push('\\');
                out.push(c);
            }
            // A brace starts a repetition bound only before a digit.
            '{' if !in_class && !chars.peek().is_some_and(char::is_ascii_digit) => {
                out.push_str("\\{");
            }
            ']' if in_class => {
                in_class = false;
                out.push(']');
            }
            _ => out.push(c),
        }
    }
    out
}
