//! Unicode normalization and escapes.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;
use unicode_normalization::{UnicodeNormalization, is_nfc, is_nfd, is_nfkc, is_nfkd};

use super::signature::*;
use super::{EvalContext, Function};

/// Parses the name of a normalization form.
fn form(args: &[Datum]) -> SqlResult<[char; 2]> {
    let name = if args.len() > 1 { text(args, 1)? } else { "NFC" };
    Ok(match name.to_ascii_uppercase().as_str() {
        "NFC" => ['C', ' '],
        "NFD" => ['D', ' '],
        "NFKC" => ['C', 'K'],
        "NFKD" => ['D', 'K'],
        _ => {
            let text = format!("invalid normalization form: {name}");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        }
    })
}

fn normalize(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let source = text(args, 0)?;
    let form = form(args)?;
    if source.is_ascii() {
        return Ok(Datum::text(source));
    }
    // One character can expand to eighteen.
    ctx.reserve(source.len().saturating_mul(18))?;
    Ok(Datum::text(match form {
        ['C', ' '] => source.nfc().collect::<String>(),
        ['D', ' '] => source.nfd().collect(),
        ['C', _] => source.nfkc().collect(),
        _ => source.nfkd().collect(),
    }))
}

fn is_normalized(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let source = text(args, 0)?;
    Ok(Datum::Bool(match form(args)? {
        ['C', ' '] => is_nfc(source),
        ['D', ' '] => is_nfd(source),
        ['C', _] => is_nfkc(source),
        _ => is_nfkd(source),
    }))
}

/// `\XXXX`, `\+XXXXXX`, `\uXXXX` and `\UXXXXXXXX` as characters.
fn unistr(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let source = text(args, 0)?;
    ctx.reserve(source.len())?;
    let pair = || SqlError::new(SqlState::SYNTAX_ERROR, "invalid Unicode surrogate pair");
    let mut out = String::new();
    let mut rest = source;
    let mut high = None;
    while let Some(at) = rest.find('\\') {
        if high.is_some() && at > 0 {
            return Err(pair());
        }
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('\\') {
            if high.is_some() {
                return Err(pair());
            }
            out.push('\\');
            rest = after;
            continue;
        }
        let (skip, digits) = match rest.as_bytes().first() {
            Some(b'+') => (1, 6),
            Some(b'u') => (1, 4),
            Some(b'U') => (1, 8),
            _ => (0, 4),
        };
        let number =
            rest.get(skip..skip + digits).filter(|d| d.bytes().all(|b| b.is_ascii_hexdigit()));
        let number = number.and_then(|digits| u32::from_str_radix(digits, 16).ok());
        let number = number.ok_or_else(|| {
            SqlError::new(SqlState::SYNTAX_ERROR, "invalid Unicode escape")
                .hint("Unicode escapes must be \\XXXX, \\+XXXXXX, \\uXXXX, or \\UXXXXXXXX.")
        })?;
        rest = &rest[skip + digits..];
        let c = match (high.take(), number) {
            (None, 0xd800..0xdc00) => {
                high = Some(number);
                continue;
            }
            (Some(high), 0xdc00..0xe000) => {
                char::from_u32(0x10000 + ((high - 0xd800) << 10) + (number - 0xdc00))
            }
            (Some(_), _) | (None, 0xdc00..0xe000) => return Err(pair()),
            (None, 0) => None,
            (None, number) => char::from_u32(number),
        };
        out.push(c.ok_or_else(|| {
            let text = format!("invalid Unicode code point: {number:04X}");
            SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
        })?);
    }
    if high.is_some() {
        return Err(pair());
    }
    out.push_str(rest);
    Ok(Datum::text(out))
}

/// Functions to register, listed by oid.
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(4350, "normalize", &[TEXT, TEXT], TEXT, normalize),
    scalar(4351, "is_normalized", &[TEXT, TEXT], BOOL, is_normalized),
    scalar(6198, "unistr", &[TEXT], TEXT, unistr),
];
