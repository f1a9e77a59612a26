//! The pattern matching operators: LIKE, ILIKE and `~`.

use sql_values::case::CaseRules;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::case_mapping::{lowered, reserve_mapped};
use super::regular::{Expression, Purpose, RegexOptions, is_match};
use super::signature::*;
use super::{EvalContext, Function};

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
    let mut t = 0;
    let mut p = 0;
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

/// ILIKE, which compares the lower cases.
pub(super) fn ilike(ctx: &EvalContext<'_>, args: &[Datum], rules: CaseRules) -> SqlResult<bool> {
    let (text, pattern) = (text(args, 0)?, text(args, 1)?);
    reserve_mapped(ctx, text, rules)?;
    reserve_mapped(ctx, pattern, rules)?;
    like(ctx, &lowered(text, rules), &lowered(pattern, rules))
}

/// `~`, or `~*` if it ignores case.
pub(super) fn regex<const IGNORE_CASE: bool>(
    ctx: &EvalContext<'_>,
    args: &[Datum],
    rules: CaseRules,
) -> SqlResult<bool> {
    let options = RegexOptions::with_case(IGNORE_CASE, rules);
    is_match(ctx, &*Expression::of(ctx, text(args, 1)?, options, Purpose::Test)?, text(args, 0)?)
}

/// Declares an operator's function under a collation. It gives true if the test gives `$wanted`.
macro_rules! collated {
    ($oid:literal, $name:literal, $test:expr, $rules:ident, $wanted:literal) => {
        scalar($oid, $name, &[TEXT, TEXT], BOOL, |ctx, args| {
            Ok(Datum::Bool($test(ctx, args, CaseRules::$rules)? == $wanted))
        })
    };
}

/// The functions that the binder substitutes for the operators' own under other collations. ANY and
/// ALL need functions of two arguments, so the rules are part of the name.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    collated!(90_040, "ascii_texticlike", ilike, Ascii, true),
    collated!(90_041, "ascii_texticnlike", ilike, Ascii, false),
    collated!(90_042, "icu_texticlike", ilike, Icu, true),
    collated!(90_043, "icu_texticnlike", ilike, Icu, false),
    collated!(90_044, "turkic_texticlike", ilike, Turkic, true),
    collated!(90_045, "turkic_texticnlike", ilike, Turkic, false),
    collated!(90_046, "lithuanian_texticlike", ilike, Lithuanian, true),
    collated!(90_047, "lithuanian_texticnlike", ilike, Lithuanian, false),
    collated!(90_048, "ascii_textregexeq", regex::<false>, Ascii, true),
    collated!(90_049, "ascii_textregexne", regex::<false>, Ascii, false),
    collated!(90_050, "ascii_texticregexeq", regex::<true>, Ascii, true),
    collated!(90_051, "ascii_texticregexne", regex::<true>, Ascii, false),
    collated!(90_052, "icu_textregexeq", regex::<false>, Icu, true),
    collated!(90_053, "icu_textregexne", regex::<false>, Icu, false),
    collated!(90_054, "icu_texticregexeq", regex::<true>, Icu, true),
    collated!(90_055, "icu_texticregexne", regex::<true>, Icu, false),
];
