//! `hstore`: a map from text keys to text values or NULL.
//!
//! A value is stored in its binary wire format: the number of pairs, then each key and value with
//! a four-byte length, which is -1 for NULL. Keys are distinct and sorted by length, then bytewise.

use bytes::{Buf, BufMut};

use super::definition::{Codec, Form, TypeDef};
use super::text::trim;
use super::{Datum, SqlType, TextFormat, TypeId, wire};
use crate::error::{SqlError, SqlResult, SqlState};

/// A key and its value.
pub type Pair<'a> = (&'a str, Option<&'a str>);

pub(super) static HSTORE: TypeDef = TypeDef {
    array_oid: 14_101,
    functions: [
        (14_102, "hstore_in"),
        (14_103, "hstore_out"),
        (14_104, "hstore_recv"),
        (14_105, "hstore_send"),
    ],
    examples: &["", r#""a"=>"\"1\\""#, r#""b"=>NULL, "aa"=>"""#],
    ..TypeDef::base(SqlType::Hstore, 14_100, "hstore", Form::Packed, CODEC)
};

const CODEC: Codec = Codec {
    parse: |_, text, _| parse(text),
    write,
    receive,
    send: |value, ty, out| match value {
        Datum::Packed(TypeId::Hstore, bytes) => out.put_slice(bytes),
        other => other.send_as_natural_type(ty, out),
    },
};

/// Reads a string or NULL. Returns `None` at the end of the input.
fn take<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match usize::try_from(bytes.try_get_i32().ok()?) {
        Ok(len) => bytes.split_off(..len).map(Some),
        Err(_) => Some(None),
    }
}

fn raw_pairs(bytes: &[u8]) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
    let mut rest = bytes.get(4..).unwrap_or_default();
    std::iter::from_fn(move || Some((take(&mut rest)??, take(&mut rest)?)))
}

fn as_text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap_or_default()
}

/// Returns the pairs of a stored value, in order.
pub fn pairs(bytes: &[u8]) -> impl Iterator<Item = Pair<'_>> {
    raw_pairs(bytes).map(|(key, value)| (as_text(key), value.map(as_text)))
}

/// Looks up a key. The inner option is `None` for a NULL value.
pub fn get<'a>(bytes: &'a [u8], key: &str) -> Option<Option<&'a str>> {
    let (_, value) = raw_pairs(bytes).find(|(own, _)| *own == key.as_bytes())?;
    Some(value.map(as_text))
}

/// Creates a value. The first pair with each key wins.
pub fn from_pairs(mut pairs: Vec<Pair<'_>>) -> Datum {
    pairs.sort_by_key(|(key, _)| (key.len(), *key));
    pairs.dedup_by_key(|(key, _)| *key);
    let mut bytes = (pairs.len() as u32).to_be_bytes().to_vec();
    for text in pairs.into_iter().flat_map(|(key, value)| [Some(key), value]) {
        bytes.put_i32(text.map_or(-1, |text| text.len() as i32));
        bytes.put_slice(text.unwrap_or_default().as_bytes());
    }
    Datum::Packed(TypeId::Hstore, bytes.into())
}

/// Returns the error for a NULL key.
pub fn null_key() -> SqlError {
    SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, "null value not allowed for hstore key")
}

/// Reads a quoted string, or a bare one that ends at whitespace or `delimiter`, and the whitespace
/// after it.
fn read_string(rest: &mut &str, delimiter: char) -> Option<String> {
    let is_quoted = rest.starts_with('"');
    let mut chars = rest[usize::from(is_quoted)..].chars();
    let mut string = String::new();
    loop {
        *rest = chars.as_str();
        match chars.next() {
            None if is_quoted || string.is_empty() => return None,
            None => break,
            Some('\\') => string.push(chars.next()?),
            Some('"') if is_quoted => {
                *rest = chars.as_str();
                break;
            }
            Some('=') if !is_quoted && delimiter == '=' && string.is_empty() => return None,
            Some(c) if is_quoted || string.is_empty() => string.push(c),
            Some(c) if c == delimiter || c.is_ascii_whitespace() => break,
            Some(c) => string.push(c),
        }
    }
    *rest = rest.trim_ascii_start();
    Some(string)
}

fn read_pair(rest: &mut &str) -> Option<(String, Option<String>)> {
    let key = read_string(rest, '=')?;
    *rest = rest.strip_prefix("=>")?.trim_ascii_start();
    let is_quoted = rest.starts_with('"');
    let value = read_string(rest, ',')?;
    if !rest.is_empty() {
        *rest = rest.strip_prefix(',')?.trim_ascii_start();
    }
    Some((key, (is_quoted || !value.eq_ignore_ascii_case("null")).then_some(value)))
}

fn parse(text: &str) -> SqlResult<Datum> {
    let mut rest = text.trim_ascii_start();
    let mut pairs = Vec::new();
    while !rest.is_empty() {
        pairs.push(read_pair(&mut rest).ok_or_else(|| {
            let message = match (trim(rest).chars().next(), text.len() - rest.len()) {
                (Some(c), at) => format!("syntax error in hstore, near \"{c}\" at position {at}"),
                (None, _) => "syntax error in hstore: unexpected end of string".to_owned(),
            };
            SqlError::new(SqlState::SYNTAX_ERROR, message)
        })?);
    }
    Ok(from_pairs(pairs.iter().map(|(key, value)| (key.as_str(), value.as_deref())).collect()))
}

fn write_quoted(text: &str, out: &mut String) {
    out.push('"');
    for c in text.chars() {
        out.extend(matches!(c, '"' | '\\').then_some('\\'));
        out.push(c);
    }
    out.push('"');
}

fn write(value: &Datum, ty: SqlType, format: &TextFormat, out: &mut String) {
    let Datum::Packed(TypeId::Hstore, bytes) = value else {
        return value.write_as_natural_type(ty, format, out);
    };
    for (at, (key, value)) in pairs(bytes).enumerate() {
        out.push_str(if at > 0 { ", " } else { "" });
        write_quoted(key, out);
        out.push_str("=>");
        match value {
            Some(value) => write_quoted(value, out),
            None => out.push_str("NULL"),
        }
    }
}

fn receive(_: SqlType, mut bytes: &[u8], _: u8) -> SqlResult<Datum> {
    let count = bytes.try_get_u32().map_err(|_| wire::too_short())?;
    let mut pairs = Vec::new();
    for _ in 0..count {
        let key = take(&mut bytes).ok_or_else(wire::too_short)?.ok_or_else(null_key)?;
        let value = take(&mut bytes).ok_or_else(wire::too_short)?;
        pairs.push((wire::checked_text(key)?, value.map(wire::checked_text).transpose()?));
    }
    wire::check_consumed(bytes)?;
    Ok(from_pairs(pairs))
}
