//! Helpers for PostgreSQL's binary formats, which are big-endian and have no length prefix.

use bytes::{Buf, BufMut, BytesMut};

use super::{Datum, SqlType};
use crate::error::{SqlError, SqlResult, SqlState};

/// Returns the error for invalid binary input.
pub(super) fn invalid(what: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_BINARY_REPRESENTATION, what)
}

/// Returns the error for truncated input.
pub(super) fn too_short() -> SqlError {
    SqlError::new(SqlState::PROTOCOL_VIOLATION, "insufficient data left in message")
}

/// Fails if input remains after a value.
pub(super) fn check_consumed(rest: &[u8]) -> SqlResult<()> {
    exactly::<0>(rest).map(drop)
}

/// Returns the input as an array. Fails unless it has exactly `N` bytes.
pub(super) fn exactly<const N: usize>(bytes: &[u8]) -> SqlResult<[u8; N]> {
    if bytes.len() > N {
        return Err(invalid("incorrect binary data format"));
    }
    bytes.try_into().map_err(|_| too_short())
}

/// Validates that the bytes are UTF-8 without NUL characters.
///
/// # Errors
///
/// Fails with 22021, showing the bytes of the first invalid character.
pub fn checked_text(bytes: &[u8]) -> SqlResult<&str> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let bad = bytes.get(error.valid_up_to()..).unwrap_or_default();
        let len = match bad.first() {
            Some(0xc0..=0xdf) => 2,
            Some(0xe0..=0xef) => 3,
            Some(0xf0..=0xf7) => 4,
            _ => 1,
        };
        let shown: Vec<String> = bad.iter().take(len).map(|b| format!("0x{b:02x}")).collect();
        SqlError::new(
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            format!("invalid byte sequence for encoding \"UTF8\": {}", shown.join(" ")),
        )
    })?;
    if text.contains('\0') {
        return Err(SqlError::new(
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            "invalid byte sequence for encoding \"UTF8\": 0x00",
        ));
    }
    Ok(text)
}

/// Writes a length-prefixed value. A length of -1 means NULL.
pub(super) fn write_sized(value: &Datum, ty: SqlType, out: &mut BytesMut) {
    let at = out.len();
    out.put_i32(-1);
    if !value.is_null() {
        value.write_binary(ty, out);
        let len = (out.len() - at - 4) as i32;
        out[at..at + 4].copy_from_slice(&len.to_be_bytes());
    }
}

/// Reads a length-prefixed value.
pub(super) fn read_sized(ty: SqlType, bytes: &mut &[u8], depth: u8) -> SqlResult<Datum> {
    let len = bytes.try_get_i32().map_err(|_| too_short())?;
    if len == -1 {
        return Ok(Datum::Null);
    }
    let len = usize::try_from(len).map_err(|_| invalid("insufficient data left in message"))?;
    let (value, rest) = bytes.split_at_checked(len).ok_or_else(too_short)?;
    *bytes = rest;
    let ty = ty.underlying();
    (ty.def().codec.receive)(ty, value, depth)
}
