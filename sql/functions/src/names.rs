//! `parse_ident`, which splits a qualified name.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::signature::*;
use super::{EvalContext, Function};

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | '\r' | '\x0c')
}

fn parse(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let whole = text(args, 0)?;
    let strict = boolean(args, 1)?;
    ctx.reserve(4 * whole.len())?;
    let invalid = |detail: &str| {
        let text = format!("string is not a valid identifier: \"{whole}\"");
        let error = SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text);
        if detail.is_empty() { error } else { error.detail(detail) }
    };
    let starts = |c: char| c.is_ascii_alphabetic() || c == '_' || !c.is_ascii();
    let continues = |c: char| starts(c) || c.is_ascii_digit() || c == '$';
    let mut parts = Vec::new();
    let mut rest = whole.trim_start_matches(is_blank);
    loop {
        if let Some(quoted) = rest.strip_prefix('"') {
            let mut part = String::new();
            let mut behind = quoted;
            loop {
                let Some((before, after)) = behind.split_once('"') else {
                    return Err(invalid("String has unclosed double quotes."));
                };
                part.push_str(before);
                behind = after;
                match behind.strip_prefix('"') {
                    // A doubled quote is a literal quote.
                    Some(more) => behind = more,
                    None => break,
                }
                part.push('"');
            }
            if part.is_empty() {
                return Err(invalid("Quoted identifier must not be empty."));
            }
            parts.push(Datum::text(part));
            rest = behind;
        } else if rest.starts_with(starts) {
            let behind = rest.trim_start_matches(continues);
            let part = &rest[..rest.len() - behind.len()];
            parts.push(Datum::text(part.to_ascii_lowercase()));
            rest = behind;
        } else {
            return Err(invalid(match () {
                () if rest.starts_with('.') => "No valid identifier before \".\".",
                () if !parts.is_empty() => "No valid identifier after \".\".",
                () => "",
            }));
        }
        rest = rest.trim_start_matches(is_blank);
        match rest.strip_prefix('.') {
            Some(next) => rest = next.trim_start_matches(is_blank),
            None if rest.is_empty() || !strict => return Ok(Datum::Array(parts.into())),
            None => return Err(invalid("")),
        }
    }
}

/// Functions to register, listed by oid.
pub(super) static FUNCTIONS: &[Function] =
    &[scalar(1268, "parse_ident", &[TEXT, BOOL], TEXT_ARRAY, parse)];
