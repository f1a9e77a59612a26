//! COPY's binary format: a header, rows of a field count and length-prefixed values, and a trailer.

use bytes::{Buf, BufMut, BytesMut};
use sql_rows::Row;
use sql_values::encoding::Encoding;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::recode;
use sql_values::types::{Datum, SqlType};

/// The file signature.
const SIGNATURE: &[u8] = b"PGCOPY\n\xff\r\n\0";
/// Estimated ratio of decoded to encoded size, based on array elements.
const GROWTH: usize = 8;

fn wrong(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, text)
}

/// The header, without extensions.
pub(super) fn header() -> BytesMut {
    let mut out = BytesMut::from(SIGNATURE);
    out.put_i32(0);
    out.put_i32(0);
    out
}

/// Encodes a row.
pub(super) fn row(row: &[Datum], types: &[SqlType], encoding: Encoding) -> SqlResult<BytesMut> {
    let mut out = BytesMut::new();
    out.put_i16(row.len() as i16);
    for (value, ty) in row.iter().zip(types) {
        if value.is_null() {
            out.put_i32(-1);
            continue;
        }
        let at = out.len();
        out.put_i32(0);
        recode::write_binary(value, *ty, encoding, &mut out)?;
        let length = (out.len() - at - size_of::<i32>()) as i32;
        out[at..at + size_of::<i32>()].copy_from_slice(&length.to_be_bytes());
    }
    Ok(out)
}

/// Encodes the trailer.
pub(super) fn end() -> BytesMut {
    let mut out = BytesMut::new();
    out.put_i16(-1);
    out
}

/// The result of decoding the next item.
pub(super) enum Next {
    /// More input is needed.
    Part,
    /// A row, and how many bytes it has.
    Row(Row, usize),
    /// The trailer.
    End,
}

/// Returns the header's length, or `None` if it is incomplete.
pub(super) fn read_header(data: &[u8]) -> SqlResult<Option<usize>> {
    let part = data.len().min(SIGNATURE.len());
    if data[..part] != SIGNATURE[..part] {
        return Err(wrong("COPY file signature not recognized"));
    }
    let Some(mut rest) = data.get(SIGNATURE.len()..).filter(|rest| rest.len() >= 8) else {
        return Ok(None);
    };
    if rest.get_u32() >> 16 != 0 {
        return Err(wrong("unrecognized critical flags in COPY file header"));
    }
    let extension = usize::try_from(rest.get_i32());
    let extension = extension.map_err(|_| wrong("invalid COPY file header (missing length)"))?;
    let length = SIGNATURE.len() + 8 + extension;
    Ok((length <= data.len()).then_some(length))
}

/// Decodes a row after accounting for its memory through `count`.
pub(super) fn read_row(
    data: &[u8],
    types: &[SqlType],
    encoding: Encoding,
    count: impl FnOnce(usize) -> SqlResult<()>,
) -> SqlResult<Next> {
    let mut rest = data;
    let Ok(columns) = rest.try_get_i16() else { return Ok(Next::Part) };
    if columns == -1 {
        return Ok(Next::End);
    }
    if usize::try_from(columns) != Ok(types.len()) {
        let expected = types.len();
        return Err(wrong(format!("row field count is {columns}, expected {expected}")));
    }
    let mut values: Vec<Option<&[u8]>> = Vec::with_capacity(types.len());
    for _ in types {
        let Ok(length) = rest.try_get_i32() else { return Ok(Next::Part) };
        if length == -1 {
            values.push(None);
            continue;
        }
        let length = usize::try_from(length).map_err(|_| wrong("invalid field size"))?;
        let Some((value, after)) = rest.split_at_checked(length) else { return Ok(Next::Part) };
        values.push(Some(value));
        rest = after;
    }
    let length = data.len() - rest.len();
    let is_flat = |ty: &SqlType| ty.is_text() || ty.base() == SqlType::Bytea;
    let flat = values.iter().zip(types).filter(|(_, ty)| is_flat(ty));
    let flat: usize = flat.map(|(value, _)| value.map_or(0, <[u8]>::len)).sum();
    count(flat + GROWTH * (length - flat))?;
    let values = values.into_iter().zip(types).map(|(value, ty)| match value {
        Some(value) => recode::read_binary(ty.base(), value, encoding),
        None => Ok(Datum::Null),
    });
    Ok(Next::Row(values.collect::<SqlResult<_>>()?, length))
}
