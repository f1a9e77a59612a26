//! The format of large values, which lie in chunks in the side span of their row's index.
//!
//! ```text
//!  table ‖ index ‖ key                          ─▶ 02 … (column, 1b length locator) …
//!  table ‖ side  ‖ key ‖ column ‖ digest ‖ n    ─▶ chunk n of the encoded value
//!                  └────── locator ────┘
//! ```
//!
//! - LARGE-1. A chunk's key determines its bytes, so any visible version of it is the right one.
//! - LARGE-2. Only the row with its key refers to a value. The transaction that adds or removes the
//!   reference also writes or deletes the chunks.
//! - LARGE-3. Decoding a reference fails. A reader first replaces those that it needs
//!   (`sql_rows::large`).

use std::borrow::Cow;

use bytes::{BufMut, Bytes, BytesMut};
use sha2::{Digest, Sha256};
use sql_catalog::descriptor::ColumnId;
use sql_catalog::descriptor::layout::XMIN;
use sql_catalog::function::MAX_VALUE_LEN;
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::{
    MAX_DEPTH, NULL, Projection, REFERENCE, VALUE_VERSION, WITH_REFERENCES, corrupted, encoded,
    get_bytes, get_datum, get_varint, of_encoded, put_bytes, put_varint, short,
};

/// A longer encoded value is stored beside its row. A shorter one costs less than a second read.
pub const LARGE_BYTES: usize = 16 << 10;
const CHUNK_BYTES: usize = 256 << 10;
const DIGEST_BYTES: usize = 16;

/// The version of a covering copy that has only its row's primary key.
pub(crate) const IN_ROW: u8 = 3;

/// True if a stored row or covering copy does not contain all its values.
#[inline]
pub fn is_partial(stored: &[u8]) -> bool {
    matches!(stored, [WITH_REFERENCES | IN_ROW, ..])
}

/// The place of a large value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    /// The ID under which the row stores the column.
    pub column: ColumnId,
    /// The length of the encoded value.
    pub bytes: usize,
    /// The start of the keys of all its chunks, [relative](crate::row::relative) to the side span.
    pub locator: Vec<u8>,
}

impl Reference {
    fn decode(column: ColumnId, value: &[u8]) -> SqlResult<Option<Reference>> {
        let Some(mut rest) = value.strip_prefix(&[REFERENCE]) else { return Ok(None) };
        let mut rest = get_bytes(&mut rest)?;
        let bytes = usize::try_from(get_varint(&mut rest)?).ok().filter(|it| *it <= MAX_VALUE_LEN);
        let bytes = bytes.ok_or_else(|| corrupted("a large value has an invalid length"))?;
        Ok(Some(Reference { column, bytes, locator: rest.to_vec() }))
    }

    fn encode(&self) -> Bytes {
        let mut body = BytesMut::new();
        let mut out = BytesMut::new();
        put_varint(&mut body, self.bytes as u64);
        body.put_slice(&self.locator);
        out.put_u8(REFERENCE);
        put_bytes(&mut out, &body);
        out.freeze()
    }

    /// Returns the keys of its chunks, given the prefix of the side span.
    pub fn keys(&self, side: &[u8]) -> Vec<Bytes> {
        let start = crate::row::slots::absolute(side, &self.locator);
        let key = |number: u16| [&start[..], &number.to_be_bytes()[..]].concat().into();
        (0..self.bytes.div_ceil(CHUNK_BYTES) as u16).map(key).collect()
    }

    /// Returns the keys and values of the chunks of its encoded `value`.
    pub fn chunks(&self, side: &[u8], value: &Bytes) -> Vec<(Bytes, Bytes)> {
        let chunks = value.chunks(CHUNK_BYTES).map(|chunk| value.slice_ref(chunk));
        self.keys(side).into_iter().zip(chunks).collect()
    }
}

/// Returns the stored IDs and the encoded values of a row's columns.
fn columns(row: &[u8]) -> SqlResult<Vec<(ColumnId, &[u8])>> {
    let [VALUE_VERSION | WITH_REFERENCES, rest @ ..] = row else {
        return Err(corrupted("a row has an unknown version"));
    };
    let (mut rest, mut found) = (rest, Vec::new());
    while !rest.is_empty() {
        let id = ColumnId(get_varint(&mut rest)?.try_into().map_err(short)?);
        let start = rest;
        match encoded::skip(rest) {
            Some(after) => rest = after,
            None => drop(get_datum(&mut rest, MAX_DEPTH)?),
        }
        found.push((id, &start[..start.len() - rest.len()]));
    }
    Ok(found)
}

/// Returns a row's references, including those of dropped columns.
pub fn references(row: &[u8]) -> SqlResult<Vec<Reference>> {
    if !is_partial(row) {
        return Ok(Vec::new());
    }
    let all = columns(row)?.into_iter();
    all.filter_map(|(id, value)| Reference::decode(id, value).transpose()).collect()
}

/// Replaces the large values of a row with references, and returns them. `key` is the row's key
/// [relative](crate::row::relative) to its index.
pub fn split(key: &[u8], row: &mut Bytes) -> SqlResult<Vec<(Reference, Bytes)>> {
    let mut kept = Vec::new();
    let mut large = Vec::new();
    for (column, value) in columns(row)? {
        let bytes = value.len();
        let value = row.slice_ref(value);
        if bytes <= LARGE_BYTES {
            kept.push((column, value));
            continue;
        }
        if bytes > MAX_VALUE_LEN {
            let text = format!("value is too big: size {bytes}, maximum size {MAX_VALUE_LEN}");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        // An update skips a value with the same digest, so users must be unable to forge one.
        let digest = Sha256::digest(&value);
        let locator = [key, &column.0.to_be_bytes()[..], &digest[..DIGEST_BYTES]].concat();
        let reference = Reference { column, bytes, locator };
        kept.push((column, reference.encode()));
        large.push((reference, value));
    }
    if !large.is_empty() {
        *row = of_encoded(kept.iter().map(|(id, value)| (*id, &value[..])));
    }
    Ok(large)
}

/// Returns the row `new`, in which the columns with the stored IDs `kept` are as in `old`.
pub fn with_values_of(new: &[u8], old: &[u8], kept: &[ColumnId]) -> SqlResult<Bytes> {
    let mut old = columns(old)?;
    old.retain(|(id, _)| kept.contains(id));
    let all = columns(new)?.into_iter();
    Ok(of_encoded(all.map(|own| old.iter().find(|it| it.0 == own.0).copied().unwrap_or(own))))
}

/// What takes the place of a reference.
pub(crate) enum Replacement {
    Unchanged,
    Null,
    /// Another encoded value.
    Other(Bytes),
    Chunks(Vec<Bytes>),
}

/// Replaces the references of a row. Its `xmin` stays the same.
pub(crate) fn with_replacements(
    row: &[u8],
    replace: &mut dyn FnMut(&Reference) -> SqlResult<Replacement>,
) -> SqlResult<Bytes> {
    let mut out = BytesMut::with_capacity(row.len() + 16);
    out.put_u8(VALUE_VERSION);
    for (id, value) in columns(row)?.into_iter().filter(|(id, _)| *id != XMIN) {
        put_varint(&mut out, id.0.into());
        let Some(reference) = Reference::decode(id, value)? else {
            out.put_slice(value);
            continue;
        };
        match replace(&reference)? {
            Replacement::Unchanged => {
                out[0] = WITH_REFERENCES;
                out.put_slice(value);
            }
            Replacement::Null => out.put_u8(NULL),
            Replacement::Other(other) => out.put_slice(&other),
            Replacement::Chunks(chunks) => {
                if chunks.iter().map(Bytes::len).sum::<usize>() != reference.bytes {
                    return Err(corrupted("a large value has an invalid length"));
                }
                out.reserve(reference.bytes + row.len());
                chunks.into_iter().for_each(|chunk| out.put_slice(&chunk));
            }
        }
    }
    Projection::new(&[XMIN]).each(row, &mut |_, xmin| {
        put_varint(&mut out, XMIN.0.into());
        out.put_slice(xmin.0);
        Ok(())
    })?;
    Ok(out.freeze())
}

/// Returns a row with NULL for its large values, for a reader that does not use them.
pub fn without_large(row: &[u8]) -> SqlResult<Cow<'_, [u8]>> {
    if !is_partial(row) {
        return Ok(Cow::Borrowed(row));
    }
    Ok(Cow::Owned(with_replacements(row, &mut |_| Ok(Replacement::Null))?.into()))
}
