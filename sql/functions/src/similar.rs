//! Translates SIMILAR TO patterns to regular expressions, as PostgreSQL does.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::regexp::substring_regex;
use super::signature::*;
use super::{EvalContext, Function};

/// Translates a pattern. The part between two escaped double quotes becomes a group, and the part
/// before it matches as little as possible.
fn expression(pattern: &str, escape: Option<char>) -> SqlResult<String> {
    let mut out = String::with_capacity(pattern.len() + 8);
    out.push_str("^(?:");
    // Bracket depth, and whether a class has just opened, in which case `]` is a literal.
    let mut depth = 0_u32;
    let mut begins = false;
    let mut quotes = 0;
    let mut chars = pattern.chars().peekable();
    while let Some(c) = chars.next() {
        let began = std::mem::take(&mut begins);
        if escape == Some(c) {
            match (chars.next(), quotes) {
                (Some('"'), 0) if depth == 0 => out.push_str("){1,1}?("),
                (Some('"'), 1) if depth == 0 => out.push_str("){1,1}(?:"),
                (Some('"'), _) if depth == 0 => {
                    let text = "SQL regular expression may not contain more than two escape-double-quote separators";
                    return Err(SqlError::new(SqlState::INVALID_USE_OF_ESCAPE_CHARACTER, text));
                }
                // Any character may be escaped.
                (other, _) => {
                    other.into_iter().for_each(|other| out.extend(['\\', other]));
                    continue;
                }
            }
            quotes += 1;
            continue;
        }
        match c {
            '[' => {
                out.push('[');
                if depth == 0 {
                    out.extend(chars.next_if_eq(&'^'));
                    begins = true;
                }
                depth += 1;
            }
            _ if depth > 0 => {
                if c == '\\' {
                    out.push('\\');
                }
                out.push(c);
                depth -= u32::from(c == ']' && !began);
            }
            '%' => out.push_str(".*"),
            '_' => out.push('.'),
            '(' => out.push_str("(?:"),
            '\\' | '.' | '^' | '$' => out.extend(['\\', c]),
            _ => out.push(c),
        }
    }
    out.push_str(")$");
    Ok(out)
}

/// Returns the escape character, or `None` for an empty string.
fn escape(text: &str) -> SqlResult<Option<char>> {
    let mut chars = text.chars();
    let escape = chars.next();
    if chars.next().is_some() {
        let hint = "Escape string must be empty or one character.";
        let error = SqlError::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid escape string");
        return Err(error.hint(hint));
    }
    Ok(escape)
}

fn similar_to_escape(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let pattern = text(args, 0)?;
    let escape = if args.len() > 1 { escape(text(args, 1)?)? } else { Some('\\') };
    ctx.reserve(2 * pattern.len())?;
    expression(pattern, escape).map(Datum::text)
}

/// The function that SIMILAR TO used before PostgreSQL 13, still found in view definitions. A NULL
/// escape means a backslash.
fn similar_escape(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    match args {
        [Datum::Null, _] => Ok(Datum::Null),
        [pattern, Datum::Null] => similar_to_escape(ctx, std::slice::from_ref(pattern)),
        _ => similar_to_escape(ctx, args),
    }
}

/// `substring(text SIMILAR pattern ESCAPE escape)`.
fn substring_similar(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let pattern = similar_to_escape(ctx, &args[1..])?;
    substring_regex(ctx, &[args[0].clone(), pattern])
}

/// Functions of SIMILAR TO, by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(1623, "similar_escape", &[TEXT, TEXT], TEXT, similar_escape).lenient(),
    scalar(1986, "similar_to_escape", &[TEXT, TEXT], TEXT, similar_to_escape),
    scalar(1987, "similar_to_escape", &[TEXT], TEXT, similar_to_escape),
    scalar(2074, "substring", &[TEXT, TEXT, TEXT], TEXT, substring_similar),
];
