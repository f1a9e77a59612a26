//! The encoding of a batch in a temporary file: each column's Arrow buffers, then a checksum.
//! Pushed-down scans also send it between nodes, so a change needs a new
//! `pushdown::program::VERSION`.

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, make_array};
use arrow_buffer::{Buffer, ToByteSlice};
use arrow_data::ArrayData;
use arrow_schema::DataType;
use bytes::{Buf, BufMut};
use sql_rows::decimal::PRECISION;
use sql_values::types::SqlType;
use xxhash_rust::xxh3::xxh3_64;

use crate::batch::{Batch, column};

/// Marks a Binary column. Other columns start with their decimal scale, or with zero.
const BINARY: i8 = -1;

pub(crate) fn encode(batch: &Batch) -> Vec<u8> {
    let mut out = Vec::with_capacity(batch.data_bytes());
    for values in batch.columns() {
        out.put_i8(match values.data_type() {
            DataType::Binary => BINARY,
            DataType::Decimal128(_, scale) => *scale,
            _ => 0,
        });
        let mut put = |bytes: &[u8]| {
            out.put_u64_le(bytes.len() as u64);
            out.put_slice(bytes);
        };
        let bitmap_len = values.len().div_ceil(8);
        match values.nulls() {
            Some(nulls) => put(&nulls.inner().sliced()[..bitmap_len]),
            None => put(&[]),
        }
        let data = values.to_data();
        if let Some(offsets) = column::offsets(values) {
            let start = offsets[0];
            let end = offsets[values.len()];
            put(offsets.iter().map(|offset| offset - start).collect::<Vec<_>>().to_byte_slice());
            put(&data.buffers()[1][start as usize..end as usize]);
        } else if let Some(flags) = values.as_boolean_opt() {
            put(&flags.values().sliced()[..bitmap_len]);
        } else {
            put(&data.buffers()[0]);
        }
    }
    let checksum = xxh3_64(&out);
    out.put_u64_le(checksum);
    out
}

/// Decodes columns of `len` rows. Returns `None` if the bytes are damaged.
pub(crate) fn decode(bytes: &[u8], types: &[SqlType], len: usize) -> Option<Vec<ArrayRef>> {
    let (mut rest, checksum) = bytes.split_last_chunk()?;
    if xxh3_64(rest) != u64::from_le_bytes(*checksum) {
        return None;
    }
    let decode_column = |ty: &SqlType| {
        let physical = match (rest.try_get_i8().ok()?, column::data_type(*ty)) {
            (BINARY, _) => DataType::Binary,
            (scale, DataType::Decimal128(..)) => DataType::Decimal128(PRECISION, scale),
            (_, physical) => physical,
        };
        let mut buffer = || {
            let len = rest.try_get_u64_le().ok()? as usize;
            Some(Buffer::from_slice_ref(rest.split_off(..len)?))
        };
        let nulls = Some(buffer()?).filter(|nulls| !nulls.is_empty());
        let mut buffers = vec![buffer()?];
        if matches!(physical, DataType::Binary | DataType::Utf8) {
            buffers.push(buffer()?);
        }
        ArrayData::try_new(physical, len, nulls, 0, buffers, Vec::new()).ok().map(make_array)
    };
    types.iter().map(decode_column).collect()
}
