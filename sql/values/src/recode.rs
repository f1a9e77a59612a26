//! Converts the text within binary values between a client's encoding and UTF-8.

use std::borrow::Cow;

use bytes::{BufMut, BytesMut};

use crate::encoding::Encoding;
use crate::error::{SqlError, SqlResult, SqlState};
use crate::types::{Datum, Form, SqlType, checked_text};

/// Arrays and records may nest this deep.
const MAX_DEPTH: usize = 100;

type Convert<'c> = &'c dyn Fn(&[u8]) -> SqlResult<Vec<u8>>;

/// Appends a value's binary form, with its text in `encoding`.
pub fn write_binary(
    value: &Datum,
    ty: SqlType,
    encoding: Encoding,
    out: &mut BytesMut,
) -> SqlResult<()> {
    let start = out.len();
    value.write_binary(ty, out);
    if !encoding.is_native() {
        let encode = |text: &[u8]| encoding.encode(checked_text(text)?).map(Cow::into_owned);
        let bytes = convert(ty, &out[start..], &encode, 0)?;
        out.truncate(start);
        out.put_slice(&bytes);
    }
    Ok(())
}

/// Reads a value's binary form, with its text in `encoding`.
pub fn read_binary(ty: SqlType, bytes: &[u8], encoding: Encoding) -> SqlResult<Datum> {
    if encoding.is_native() {
        return Datum::from_binary(ty, bytes);
    }
    let decode = |text: &[u8]| encoding.decode(text).map(Cow::into_owned);
    Datum::from_binary(ty, &convert(ty, bytes, &decode, 0)?)
}

fn malformed() -> SqlError {
    SqlError::new(SqlState::new("22P03"), "incorrect binary data format")
}

/// Copies a 32-bit word and returns it.
fn copy_word(bytes: &mut &[u8], out: &mut Vec<u8>) -> SqlResult<u32> {
    let (word, rest) = bytes.split_first_chunk::<4>().ok_or_else(malformed)?;
    out.extend(word);
    *bytes = rest;
    Ok(u32::from_be_bytes(*word))
}

fn convert(ty: SqlType, mut bytes: &[u8], text: Convert<'_>, depth: usize) -> SqlResult<Vec<u8>> {
    let ty = ty.underlying();
    let mut out = Vec::new();
    let element = match (ty, ty.form()) {
        _ if depth > MAX_DEPTH => return Err(malformed()),
        (SqlType::InternalChar, _) => return Ok(bytes.to_vec()),
        // The version byte that some of these types begin with is ASCII.
        (SqlType::Json | SqlType::Jsonpath | SqlType::Ltree | SqlType::Lquery, _)
        | (SqlType::Xml, _)
        | (_, Form::Text | Form::Padded | Form::Enum | Form::Jsonb) => return text(bytes),
        (SqlType::TsVector | SqlType::TsQuery, _) if !bytes.is_ascii() => {
            return Err(SqlError::unsupported(format!(
                "binary {} in this client encoding",
                ty.name()
            )));
        }
        (SqlType::Hstore, _) => Some(SqlType::Text),
        (_, Form::Array) => Some(ty.element().unwrap_or(SqlType::Bytea)),
        (_, Form::Record) => None,
        _ => return Ok(bytes.to_vec()),
    };
    let count = copy_word(&mut bytes, &mut out)?;
    if matches!(ty.form(), Form::Array) {
        for _ in 0..2 + 2 * u64::from(count) {
            copy_word(&mut bytes, &mut out)?;
        }
    }
    let row = match ty {
        SqlType::Composite(row) => Some(row.get()),
        _ => None,
    };
    let mut fields = row.iter().flat_map(|row| row.fields.iter());
    while !bytes.is_empty() {
        let part = match element {
            Some(element) => element,
            None => {
                let declared = SqlType::from_oid(copy_word(&mut bytes, &mut out)?);
                fields.next().map(|field| field.ty).or(declared).unwrap_or(SqlType::Bytea)
            }
        };
        let length = copy_word(&mut bytes, &mut out)?;
        if length != u32::MAX {
            let value = bytes.split_off(..length as usize).ok_or_else(malformed)?;
            let value = convert(part, value, text, depth + 1)?;
            out.truncate(out.len() - 4);
            out.put_u32(value.len() as u32);
            out.extend(value);
        }
    }
    Ok(out)
}
