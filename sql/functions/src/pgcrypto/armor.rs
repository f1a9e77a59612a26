//! OpenPGP ASCII armor (RFC 4880, section 6).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::{failed, invalid};
use crate::signature::*;
use crate::{EvalContext, SetRows};

/// Input bytes per line, which encode to 76 characters.
const LINE_BYTES: usize = 57;

fn checksum(data: &[u8]) -> String {
    let shifted =
        |crc: u32, _| if crc & 0x80_0000 == 0 { crc << 1 } else { (crc << 1) ^ 0x186_4cfb };
    let crc = data
        .iter()
        .fold(0xb7_04ce, |crc, byte| (0..8).fold(crc ^ (u32::from(*byte) << 16), shifted));
    STANDARD.encode(&crc.to_be_bytes()[1..])
}

/// Validates and returns an array of header keys or values.
fn header_parts<'a>(args: &'a [Datum], at: usize, what: &str) -> SqlResult<Vec<&'a str>> {
    let part = |part: &'a Datum| match part {
        Datum::Text(text) if !text.is_ascii() => {
            Err(invalid(format!("header {what} must not contain non-ASCII characters")))
        }
        Datum::Text(text) if what == "key" && text.contains(": ") => {
            Err(invalid("header key must not contain \": \""))
        }
        Datum::Text(text) if text.contains('\n') => {
            Err(invalid(format!("header {what} must not contain newlines")))
        }
        Datum::Text(text) => Ok(&**text),
        _ => Err(SqlError::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            format!("null value not allowed for header {what}"),
        )),
    };
    match args.get(at) {
        Some(Datum::Array(parts)) if parts.shape().is_some_and(|shape| shape.len() > 1) => {
            Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "wrong number of array subscripts"))
        }
        Some(Datum::Array(parts)) => parts.iter().map(part).collect(),
        _ => Ok(Vec::new()),
    }
}

pub(super) fn armor(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let data = bytes(args, 0)?;
    let keys = header_parts(args, 1, "key")?;
    let values = header_parts(args, 2, "value")?;
    if keys.len() != values.len() {
        return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "mismatched array dimensions"));
    }
    let headers = keys.iter().chain(&values).map(|part| part.len() + 2).sum::<usize>();
    ctx.reserve(data.len() / 2 * 3 + headers)?;
    let mut text = "-----BEGIN PGP MESSAGE-----\n".to_owned();
    text.extend(keys.iter().zip(values).map(|(key, value)| format!("{key}: {value}\n")));
    text.push('\n');
    text.extend(data.chunks(LINE_BYTES).map(|line| STANDARD.encode(line) + "\n"));
    Ok(Datum::text(text + "=" + &checksum(data) + "\n-----END PGP MESSAGE-----\n"))
}

fn broken() -> SqlError {
    failed("Corrupt ascii-armor")
}

/// Returns the header lines and the body. Text outside the armor is ignored.
fn parts(text: &str) -> Option<(&str, &str)> {
    let line_at = |text: &str, word: &str| {
        let mut found = text.match_indices(word).map(|(at, _)| at);
        found.find(|at| *at == 0 || text[..*at].ends_with('\n'))
    };
    let (first, rest) = text[line_at(text, "-----BEGIN")?..].split_once('\n')?;
    if !first.trim_end().ends_with("-----") {
        return None;
    }
    let within = &rest[..line_at(rest, "-----END")?];
    let empty = line_at(within, "\n").into_iter().chain(line_at(within, "\r")).min();
    Some(within.split_at(empty.unwrap_or(within.len())))
}

pub(super) fn dearmor(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (_, body) = parts(text(args, 0)?).ok_or_else(broken)?;
    let (lines, sum) = body.rsplit_once('=').ok_or_else(broken)?;
    ctx.reserve(2 * lines.len())?;
    let data = STANDARD.decode(lines.split_ascii_whitespace().collect::<String>()).ok();
    let data = data.filter(|data| checksum(data) == sum.trim_end()).ok_or_else(broken)?;
    Ok(Datum::Bytea(data.into()))
}

pub(super) fn headers(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let (lines, _) = parts(text(args, 0)?).ok_or_else(broken)?;
    ctx.reserve(lines.len())?;
    let lines = lines.to_owned();
    let mut at = 0;
    Ok(Box::new(std::iter::from_fn(move || {
        let line = lines[at..].split_inclusive('\n').next()?;
        at += line.len();
        let pair = line.trim_end_matches(['\r', '\n']).split_once(": ").ok_or_else(broken);
        Some(pair.map(|(key, value)| vec![Datum::text(key), Datum::text(value)]))
    })))
}
