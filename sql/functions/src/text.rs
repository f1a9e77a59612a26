//! Functions of text and bytes. Lengths and positions count characters.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use md5::{Digest, Md5};
use sql_catalog::function::MAX_VALUE_LEN;
use sql_values::case::CaseRules;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, SqlType, TypeId};

use super::arithmetic::out_of_range;
use super::pattern::{bytes_like, ilike, like, like_escape, regex};
use super::regexp::substring_regex;
use super::signature::*;
use super::{EvalContext, Function};

fn negative_substring() -> SqlError {
    SqlError::new(SqlState::SUBSTRING_ERROR, "negative substring length not allowed")
}

fn concat_two(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let a = text(args, 0)?;
    let b = text(args, 1)?;
    ctx.reserve(a.len() + b.len())?;
    let mut out = String::with_capacity(a.len() + b.len());
    out.push_str(a);
    out.push_str(b);
    Ok(Datum::text(out))
}

/// Formats a value as text, inferring the type from the datum.
fn shown(ctx: &EvalContext<'_>, value: &Datum) -> SqlResult<String> {
    ctx.output(value.natural_type(), value)
}

/// Formats a value like a cast to `text`, which spells out booleans and the masks of addresses.
fn as_text(ctx: &EvalContext<'_>, value: &Datum) -> SqlResult<String> {
    match value {
        Datum::Bool(value) => Ok(value.to_string()),
        Datum::Packed(TypeId::Inet, _) => {
            shown(ctx, &ctx.cast(value.clone(), SqlType::Inet, SqlType::Text, true)?)
        }
        _ => shown(ctx, value),
    }
}

fn concat_any(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    match args {
        [a, b] => {
            let a = as_text(ctx, a)?;
            let b = as_text(ctx, b)?;
            ctx.reserve(a.len() + b.len())?;
            Ok(Datum::text(a + &b))
        }
        _ => Ok(Datum::Null),
    }
}

fn bytea_concat(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let a = bytes(args, 0)?.as_ref();
    let b = bytes(args, 1)?.as_ref();
    ctx.reserve(a.len() + b.len())?;
    Ok(Datum::Bytea([a, b].concat().into()))
}

fn concat(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    joined(ctx, args, "").map(Datum::text)
}

fn concat_ws(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    match args.split_first() {
        Some((Datum::Text(separator), rest)) => joined(ctx, rest, separator).map(Datum::text),
        _ => Ok(Datum::Null),
    }
}

fn joined(ctx: &EvalContext<'_>, values: &[Datum], separator: &str) -> SqlResult<String> {
    let mut out = String::new();
    for (at, value) in values.iter().filter(|value| !value.is_null()).enumerate() {
        let part = shown(ctx, value)?;
        ctx.reserve_piece(part.len() + separator.len())?;
        if at > 0 {
            out.push_str(separator);
        }
        out.push_str(&part);
    }
    Ok(out)
}

fn length(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(text(args, 0)?.chars().count() as i32))
}

fn unpadded_length(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(text(args, 0)?.trim_end_matches(' ').chars().count() as i32))
}

fn octets(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(match args.first() {
        Some(Datum::Bytea(bytes)) => bytes.len(),
        _ => text(args, 0)?.len(),
    } as i32))
}

/// Converts a 1-based start and a length to an offset and a count. Positions before 1 count towards
/// the length.
fn span(start: i64, len: Option<i64>) -> SqlResult<(usize, usize)> {
    let from = (start - 1).max(0) as usize;
    let Some(len) = len else { return Ok((from, usize::MAX)) };
    if len < 0 {
        return Err(negative_substring());
    }
    let end = (start - 1 + len).max(0) as usize;
    Ok((from, end.saturating_sub(from)))
}

fn substring(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve(text(args, 0)?.len())?;
    let len = if args.len() > 2 { Some(int(args, 2)?) } else { None };
    let (from, count) = span(int(args, 1)?, len)?;
    let out: String = text(args, 0)?.chars().skip(from).take(count).collect();
    Ok(Datum::text(out))
}

fn bytea_substring(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let len = if args.len() > 2 { Some(int(args, 2)?) } else { None };
    let (from, count) = span(int(args, 1)?, len)?;
    let bytes = bytes(args, 0)?;
    let from = from.min(bytes.len());
    let end = from.saturating_add(count).min(bytes.len());
    Ok(Datum::Bytea(bytes.slice(from..end)))
}

/// Returns the start and end offsets that `overlay` replaces. The length defaults to that of the
/// replacement.
fn overlaid(args: &[Datum], length: usize) -> SqlResult<(usize, usize)> {
    let from = int(args, 2)?;
    if from <= 0 {
        let text = "negative substring length not allowed";
        return Err(SqlError::new(SqlState::SUBSTRING_ERROR, text));
    }
    let length = if args.len() > 3 { int(args, 3)? } else { length as i64 };
    let end = i32::try_from(from + length).map_err(|_| out_of_range("integer"))?;
    let whole = |count: i64| usize::try_from(count - 1).unwrap_or(0);
    Ok((whole(from), whole(end.into())))
}

fn overlay(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let under = text(args, 0)?;
    let over = text(args, 1)?;
    let (before, after) = overlaid(args, over.chars().count())?;
    ctx.reserve(under.len().saturating_mul(2).saturating_add(over.len()))?;
    let start: String = under.chars().take(before).collect();
    let rest = under.chars().skip(after);
    Ok(Datum::text(start + over + &rest.collect::<String>()))
}

fn bytea_overlay(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let under = bytes(args, 0)?;
    let over = bytes(args, 1)?;
    let (before, after) = overlaid(args, over.len())?;
    ctx.reserve(under.len().saturating_mul(2).saturating_add(over.len()))?;
    let before = before.min(under.len());
    let after = after.min(under.len());
    Ok(Datum::Bytea([&under[..before], over, &under[after..]].concat().into()))
}

fn position(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let source = text(args, 0)?;
    let wanted = text(args, 1)?;
    let at = source.find(wanted);
    Ok(Datum::Int4(at.map_or(0, |at| source[..at].chars().count() as i32 + 1)))
}

fn bytea_position(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let source = bytes(args, 0)?;
    let wanted = bytes(args, 1)?;
    if wanted.is_empty() {
        return Ok(Datum::Int4(1));
    }
    for (at, window) in source.windows(wanted.len()).enumerate() {
        if at % 256 == 0 {
            ctx.interrupt.spend_bytes(256 * wanted.len().max(16))?;
        }
        if window == &wanted[..] {
            return Ok(Datum::Int4(at as i32 + 1));
        }
    }
    Ok(Datum::Int4(0))
}

fn replace(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let source = text(args, 0)?;
    let from = text(args, 1)?;
    let to = text(args, 2)?;
    if from.is_empty() {
        return Ok(Datum::text(source));
    }
    let count = source.matches(from).count();
    let kept = source.len() - count * from.len();
    ctx.reserve(kept.saturating_add(count.saturating_mul(to.len())))?;
    Ok(Datum::text(source.replace(from, to)))
}

fn translate(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let source = text(args, 0)?;
    ctx.reserve(source.len().saturating_mul(char::MAX.len_utf8()))?;
    ctx.reserve_elements(text(args, 1)?.len())?;
    let mut to = text(args, 2)?.chars();
    // For a duplicate character, the first mapping wins.
    let mut changes = BTreeMap::new();
    for c in text(args, 1)?.chars() {
        let into = to.next();
        changes.entry(c).or_insert(into);
    }
    let change = |c: char| changes.get(&c).copied().unwrap_or(Some(c));
    Ok(Datum::text(source.chars().filter_map(change).collect::<String>()))
}

/// Returns the characters to trim.
fn trim_set(args: &[Datum]) -> SqlResult<BTreeSet<char>> {
    Ok(if args.len() > 1 { text(args, 1)?.chars().collect() } else { BTreeSet::from([' ']) })
}

fn btrim(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve(text(args, 0)?.len())?;
    let set = trim_set(args)?;
    Ok(Datum::text(text(args, 0)?.trim_matches(|c| set.contains(&c))))
}

fn ltrim(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve(text(args, 0)?.len())?;
    let set = trim_set(args)?;
    Ok(Datum::text(text(args, 0)?.trim_start_matches(|c| set.contains(&c))))
}

fn rtrim(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve(text(args, 0)?.len())?;
    let set = trim_set(args)?;
    Ok(Datum::text(text(args, 0)?.trim_end_matches(|c| set.contains(&c))))
}

fn left(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve(text(args, 0)?.len())?;
    let text = text(args, 0)?;
    let count = int(args, 1)?;
    let keep = if count < 0 { text.chars().count() as i64 + count } else { count };
    Ok(Datum::text(text.chars().take(keep.max(0) as usize).collect::<String>()))
}

fn right(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve(text(args, 0)?.len())?;
    let text = text(args, 0)?;
    let count = int(args, 1)?;
    let len = text.chars().count() as i64;
    let skip = if count < 0 { -count } else { (len - count).max(0) };
    Ok(Datum::text(text.chars().skip(skip as usize).collect::<String>()))
}

/// Returns the padding and the string truncated to the target length.
fn padding(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<(String, String)> {
    let source = text(args, 0)?;
    let fill = if args.len() > 2 { text(args, 2)? } else { " " };
    let mut len = int(args, 1)?.max(0) as usize;
    if fill.is_empty() {
        // Nothing to pad with.
        len = len.min(source.chars().count());
    }
    // Like PostgreSQL, check the limit assuming maximum-width characters.
    if len > MAX_VALUE_LEN / char::MAX.len_utf8() {
        return ctx.reserve(usize::MAX).map(|()| Default::default());
    }
    let widest = if fill.is_ascii() && source.is_ascii() { 1 } else { char::MAX.len_utf8() };
    // Reserve for the padding and the text, and again for their concatenation.
    ctx.reserve(len * widest * 2)?;
    let kept: String = source.chars().take(len).collect();
    let missing = if fill.is_empty() { 0 } else { len.saturating_sub(source.chars().count()) };
    Ok((fill.chars().cycle().take(missing).collect(), kept))
}

fn lpad(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (pad, kept) = padding(ctx, args)?;
    Ok(Datum::text(pad + &kept))
}

fn rpad(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (pad, kept) = padding(ctx, args)?;
    Ok(Datum::text(kept + &pad))
}

fn repeat(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let text = text(args, 0)?;
    let count = int(args, 1)?.max(0) as usize;
    ctx.reserve(text.len().saturating_mul(count))?;
    Ok(Datum::text(text.repeat(count)))
}

fn reverse(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve(text(args, 0)?.len())?;
    Ok(Datum::text(text(args, 0)?.chars().rev().collect::<String>()))
}

fn split_part(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve(text(args, 0)?.len())?;
    let source = text(args, 0)?;
    let separator = text(args, 1)?;
    let field = int(args, 2)?;
    if field == 0 {
        return Err(SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "field position must not be zero",
        ));
    }
    let nth = field.unsigned_abs() as usize - 1;
    let part = if separator.is_empty() {
        (nth == 0).then_some(source).filter(|source| !source.is_empty())
    } else if field > 0 {
        source.split(separator).nth(nth)
    } else {
        let from_start = source.split(separator).count().checked_sub(nth + 1);
        from_start.and_then(|nth| source.split(separator).nth(nth))
    };
    Ok(Datum::text(part.unwrap_or("")))
}

fn ascii(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(text(args, 0)?.chars().next().map_or(0, |c| c as i32)))
}

fn chr(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let code = int(args, 0)?;
    let refuse = |what: &str| Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, what));
    if code == 0 {
        return refuse("null character not permitted");
    }
    if code < 0 {
        return Err(SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            "character number must be positive",
        ));
    }
    match u32::try_from(code).ok().and_then(char::from_u32) {
        Some(c) => Ok(Datum::text(c.to_string())),
        None if code > 0x0010_ffff => {
            refuse(&format!("requested character too large for encoding: {code}"))
        }
        None => refuse(&format!("requested character not valid for encoding: {code}")),
    }
}

fn to_hex(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(match args.first() {
        Some(Datum::Int4(value)) => format!("{value:x}"),
        _ => format!("{:x}", int(args, 0)?),
    }))
}

fn to_bin(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(match args.first() {
        Some(Datum::Int4(value)) => format!("{value:b}"),
        _ => format!("{:b}", int(args, 0)?),
    }))
}

fn to_oct(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(match args.first() {
        Some(Datum::Int4(value)) => format!("{value:o}"),
        _ => format!("{:o}", int(args, 0)?),
    }))
}

fn reverse_bytes(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = bytes(args, 0)?;
    ctx.reserve(value.len())?;
    Ok(Datum::Bytea(value.iter().rev().copied().collect()))
}

fn md5(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let digest = match args.first() {
        Some(Datum::Bytea(bytes)) => Md5::digest(bytes),
        _ => Md5::digest(text(args, 0)?),
    };
    let mut out = String::with_capacity(32);
    for byte in digest {
        // Writing to a string cannot fail.
        let _ = write!(out, "{byte:02x}");
    }
    Ok(Datum::text(out))
}

fn quote_ident(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve(text(args, 0)?.len().saturating_mul(2))?;
    Ok(Datum::text(quoted_identifier(text(args, 0)?)))
}

/// Quotes a string as an SQL literal.
pub(super) fn quoted(text: &str) -> String {
    let escape = if text.contains('\\') { "E" } else { "" };
    format!("{escape}'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

fn quote_literal(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve(text(args, 0)?.len().saturating_mul(2))?;
    Ok(Datum::text(quoted(text(args, 0)?)))
}

fn quote_any(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = args.first().unwrap_or(&Datum::Null);
    let shown = as_text(ctx, value)?;
    ctx.reserve(shown.len().saturating_mul(2))?;
    Ok(Datum::text(quoted(&shown)))
}

fn quote_nullable(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    match args.first() {
        Some(Datum::Null) | None => Ok(Datum::text("NULL")),
        _ => quote_any(ctx, args),
    }
}

fn starts_with(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(text(args, 0)?.starts_with(text(args, 1)?)))
}

fn text_like(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    like(ctx, text(args, 0)?, text(args, 1)?).map(Datum::Bool)
}

fn text_not_like(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    like(ctx, text(args, 0)?, text(args, 1)?).map(|matched| Datum::Bool(!matched))
}

fn text_ilike(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ilike(ctx, args, CaseRules::Database).map(Datum::Bool)
}

fn text_not_ilike(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ilike(ctx, args, CaseRules::Database).map(|matched| Datum::Bool(!matched))
}

fn escape(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve(text(args, 0)?.len().saturating_mul(2))?;
    like_escape(text(args, 0)?, text(args, 1)?).map(Datum::text)
}

fn bytea_like(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    bytes_like(ctx, bytes(args, 0)?, bytes(args, 1)?).map(Datum::Bool)
}

fn bytea_not_like(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    bytes_like(ctx, bytes(args, 0)?, bytes(args, 1)?).map(|matched| Datum::Bool(!matched))
}

fn bytea_escape(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve(bytes(args, 0)?.len().saturating_mul(4))?;
    // Map each byte to one character.
    let text = |bytes: &[u8]| bytes.iter().map(|byte| char::from(*byte)).collect::<String>();
    let pattern = like_escape(&text(bytes(args, 0)?), &text(bytes(args, 1)?))?;
    Ok(Datum::Bytea(pattern.chars().map(|c| c as u8).collect()))
}

fn regex_match<const IGNORE_CASE: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    regex::<IGNORE_CASE>(ctx, args, CaseRules::Database).map(Datum::Bool)
}

fn regex_differ<const IGNORE_CASE: bool>(
    ctx: &EvalContext<'_>,
    args: &[Datum],
) -> SqlResult<Datum> {
    regex::<IGNORE_CASE>(ctx, args, CaseRules::Database).map(|matched| Datum::Bool(!matched))
}

fn encode(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let name = text(args, 1)?;
    // An escaped byte takes four characters.
    let width = if name.eq_ignore_ascii_case("escape") { 4 } else { 2 };
    ctx.reserve(bytes(args, 0)?.len().saturating_mul(width))?;
    match name.to_ascii_lowercase().as_str() {
        "hex" => {
            let mut out = String::new();
            for byte in bytes(args, 0)? {
                let _ = write!(out, "{byte:02x}");
            }
            Ok(Datum::text(out))
        }
        "escape" => {
            let mut out = String::new();
            for byte in bytes(args, 0)? {
                match byte {
                    b'\\' => out.push_str("\\\\"),
                    0 | 128.. => {
                        let _ = write!(out, "\\{byte:03o}");
                    }
                    _ => out.push(char::from(*byte)),
                }
            }
            Ok(Datum::text(out))
        }
        "base64" => {
            // Every full line of 57 bytes ends with a newline, including the last.
            let lines = bytes(args, 0)?
                .chunks(57)
                .map(|line| BASE64.encode(line) + if line.len() == 57 { "\n" } else { "" });
            Ok(Datum::text(lines.collect::<String>()))
        }
        _ => Err(unknown_encoding(name)),
    }
}

/// Decodes Base64, ignoring whitespace.
fn from_base64(source: &str) -> SqlResult<Datum> {
    let bare: String = source.chars().filter(|c| !matches!(c, ' ' | '\t' | '\n' | '\r')).collect();
    let invalid = |text: String| SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text);
    let is_symbol = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '/' | '=');
    if let Some(other) = bare.chars().find(|c| !is_symbol(*c)) {
        return Err(invalid(format!(
            "invalid symbol \"{other}\" found while decoding base64 sequence"
        )));
    }
    BASE64.decode(&bare).map(|bytes| Datum::Bytea(bytes.into())).map_err(|_| {
        invalid("invalid base64 end sequence".into())
            .hint("Input data is missing padding, is truncated, or is otherwise corrupted.")
    })
}

fn unknown_encoding(name: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, format!("unrecognized encoding: \"{name}\""))
}

fn decode(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let source = text(args, 0)?;
    let name = text(args, 1)?;
    ctx.reserve(source.len())?;
    let literal = match name.to_ascii_lowercase().as_str() {
        "hex" => format!("\\x{source}"),
        "escape" => source.to_owned(),
        "base64" => return from_base64(source),
        _ => return Err(unknown_encoding(name)),
    };
    let format = sql_values::types::TextFormat::UTC;
    Datum::parse_text(SqlType::Bytea, &literal, &format)
}

/// Functions of text, by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(79, "nameregexeq", &[NAME, TEXT], BOOL, regex_match::<false>),
    scalar(720, "octet_length", &[BYTEA], INT4, octets),
    scalar(749, "overlay", &[BYTEA, BYTEA, INT4, INT4], BYTEA, bytea_overlay),
    scalar(752, "overlay", &[BYTEA, BYTEA, INT4], BYTEA, bytea_overlay),
    scalar(1257, "textlen", &[TEXT], INT4, length),
    scalar(1404, "overlay", &[TEXT, TEXT, INT4, INT4], TEXT, overlay),
    scalar(1405, "overlay", &[TEXT, TEXT, INT4], TEXT, overlay),
    scalar(849, "position", &[TEXT, TEXT], INT4, position),
    scalar(1571, "like", &[NAME, TEXT], BOOL, text_like),
    scalar(1572, "notlike", &[NAME, TEXT], BOOL, text_not_like),
    scalar(2005, "bytealike", &[BYTEA, BYTEA], BOOL, bytea_like),
    scalar(2006, "byteanlike", &[BYTEA, BYTEA], BOOL, bytea_not_like),
    scalar(2007, "like", &[BYTEA, BYTEA], BOOL, bytea_like),
    scalar(2008, "notlike", &[BYTEA, BYTEA], BOOL, bytea_not_like),
    scalar(2009, "like_escape", &[BYTEA, BYTEA], BYTEA, bytea_escape),
    scalar(850, "textlike", &[TEXT, TEXT], BOOL, text_like),
    scalar(851, "textnlike", &[TEXT, TEXT], BOOL, text_not_like),
    scalar(858, "namelike", &[NAME, TEXT], BOOL, text_like),
    scalar(859, "namenlike", &[NAME, TEXT], BOOL, text_not_like),
    scalar(868, "strpos", &[TEXT, TEXT], INT4, position),
    scalar(873, "lpad", &[TEXT, INT4, TEXT], TEXT, lpad),
    scalar(874, "rpad", &[TEXT, INT4, TEXT], TEXT, rpad),
    scalar(875, "ltrim", &[TEXT, TEXT], TEXT, ltrim),
    scalar(876, "rtrim", &[TEXT, TEXT], TEXT, rtrim),
    scalar(877, "substr", &[TEXT, INT4, INT4], TEXT, substring),
    scalar(878, "translate", &[TEXT, TEXT, TEXT], TEXT, translate),
    scalar(879, "lpad", &[TEXT, INT4], TEXT, lpad),
    scalar(880, "rpad", &[TEXT, INT4], TEXT, rpad),
    scalar(881, "ltrim", &[TEXT], TEXT, ltrim),
    scalar(882, "rtrim", &[TEXT], TEXT, rtrim),
    scalar(883, "substr", &[TEXT, INT4], TEXT, substring),
    scalar(884, "btrim", &[TEXT, TEXT], TEXT, btrim),
    scalar(885, "btrim", &[TEXT], TEXT, btrim),
    scalar(936, "substring", &[TEXT, INT4, INT4], TEXT, substring),
    scalar(937, "substring", &[TEXT, INT4], TEXT, substring),
    scalar(1238, "texticregexeq", &[TEXT, TEXT], BOOL, regex_match::<true>),
    scalar(1239, "texticregexne", &[TEXT, TEXT], BOOL, regex_differ::<true>),
    scalar(1240, "nameicregexeq", &[NAME, TEXT], BOOL, regex_match::<true>),
    scalar(1241, "nameicregexne", &[NAME, TEXT], BOOL, regex_differ::<true>),
    scalar(1252, "nameregexne", &[NAME, TEXT], BOOL, regex_differ::<false>),
    scalar(1254, "textregexeq", &[TEXT, TEXT], BOOL, regex_match::<false>),
    scalar(1256, "textregexne", &[TEXT, TEXT], BOOL, regex_differ::<false>),
    scalar(1258, "textcat", &[TEXT, TEXT], TEXT, concat_two),
    scalar(1282, "quote_ident", &[TEXT], TEXT, quote_ident),
    scalar(1283, "quote_literal", &[TEXT], TEXT, quote_literal),
    scalar(1285, "quote_literal", &[ANY_ELEMENT], TEXT, quote_any).stable(),
    scalar(1289, "quote_nullable", &[TEXT], TEXT, quote_nullable).lenient(),
    scalar(1290, "quote_nullable", &[ANY_ELEMENT], TEXT, quote_nullable).stable().lenient(),
    scalar(1317, "length", &[TEXT], INT4, length),
    scalar(1318, "length", &[BPCHAR], INT4, unpadded_length),
    scalar(1367, "character_length", &[BPCHAR], INT4, unpadded_length),
    scalar(1369, "character_length", &[TEXT], INT4, length),
    scalar(1372, "char_length", &[BPCHAR], INT4, unpadded_length),
    scalar(1374, "octet_length", &[TEXT], INT4, octets),
    scalar(1375, "octet_length", &[BPCHAR], INT4, octets),
    scalar(1381, "char_length", &[TEXT], INT4, length),
    scalar(1569, "like", &[TEXT, TEXT], BOOL, text_like),
    scalar(1570, "notlike", &[TEXT, TEXT], BOOL, text_not_like),
    scalar(1620, "ascii", &[TEXT], INT4, ascii),
    scalar(1621, "chr", &[INT4], TEXT, chr),
    scalar(1622, "repeat", &[TEXT, INT4], TEXT, repeat),
    scalar(1631, "bpcharlike", &[BPCHAR, TEXT], BOOL, text_like),
    scalar(1632, "bpcharnlike", &[BPCHAR, TEXT], BOOL, text_not_like),
    scalar(1633, "texticlike", &[TEXT, TEXT], BOOL, text_ilike),
    scalar(1634, "texticnlike", &[TEXT, TEXT], BOOL, text_not_ilike),
    scalar(1635, "nameiclike", &[NAME, TEXT], BOOL, text_ilike),
    scalar(1636, "nameicnlike", &[NAME, TEXT], BOOL, text_not_ilike),
    scalar(1637, "like_escape", &[TEXT, TEXT], TEXT, escape),
    scalar(1656, "bpcharicregexeq", &[BPCHAR, TEXT], BOOL, regex_match::<true>),
    scalar(1657, "bpcharicregexne", &[BPCHAR, TEXT], BOOL, regex_differ::<true>),
    scalar(1658, "bpcharregexeq", &[BPCHAR, TEXT], BOOL, regex_match::<false>),
    scalar(1659, "bpcharregexne", &[BPCHAR, TEXT], BOOL, regex_differ::<false>),
    scalar(1660, "bpchariclike", &[BPCHAR, TEXT], BOOL, text_ilike),
    scalar(1661, "bpcharicnlike", &[BPCHAR, TEXT], BOOL, text_not_ilike),
    scalar(1946, "encode", &[BYTEA, TEXT], TEXT, encode),
    scalar(1947, "decode", &[TEXT, TEXT], BYTEA, decode),
    scalar(2003, "textanycat", &[TEXT, ANY_NON_ARRAY], TEXT, concat_any).stable(),
    scalar(2004, "anytextcat", &[ANY_NON_ARRAY, TEXT], TEXT, concat_any).stable(),
    scalar(2010, "length", &[BYTEA], INT4, octets),
    scalar(2011, "byteacat", &[BYTEA, BYTEA], BYTEA, bytea_concat),
    scalar(2012, "substring", &[BYTEA, INT4, INT4], BYTEA, bytea_substring),
    scalar(2013, "substring", &[BYTEA, INT4], BYTEA, bytea_substring),
    scalar(2014, "position", &[BYTEA, BYTEA], INT4, bytea_position),
    scalar(2073, "substring", &[TEXT, TEXT], TEXT, substring_regex),
    scalar(2085, "substr", &[BYTEA, INT4, INT4], BYTEA, bytea_substring),
    scalar(2086, "substr", &[BYTEA, INT4], BYTEA, bytea_substring),
    scalar(2087, "replace", &[TEXT, TEXT, TEXT], TEXT, replace),
    scalar(2088, "split_part", &[TEXT, TEXT, INT4], TEXT, split_part),
    scalar(2089, "to_hex", &[INT4], TEXT, to_hex),
    scalar(2090, "to_hex", &[INT8], TEXT, to_hex),
    scalar(2311, "md5", &[TEXT], TEXT, md5),
    scalar(2321, "md5", &[BYTEA], TEXT, md5),
    scalar(3058, "concat", &[ANY], TEXT, concat).stable().lenient().variadic(),
    scalar(3059, "concat_ws", &[TEXT, ANY], TEXT, concat_ws).stable().lenient().variadic(),
    scalar(3060, "left", &[TEXT, INT4], TEXT, left),
    scalar(3061, "right", &[TEXT, INT4], TEXT, right),
    scalar(3062, "reverse", &[TEXT], TEXT, reverse),
    scalar(6330, "to_bin", &[INT4], TEXT, to_bin),
    scalar(6331, "to_bin", &[INT8], TEXT, to_bin),
    scalar(6332, "to_oct", &[INT4], TEXT, to_oct),
    scalar(6333, "to_oct", &[INT8], TEXT, to_oct),
    scalar(6382, "reverse", &[BYTEA], BYTEA, reverse_bytes),
    scalar(3696, "starts_with", &[TEXT, TEXT], BOOL, starts_with),
];
