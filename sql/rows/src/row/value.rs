//! Row value encoding. Each column has a number and a type tag, so a reader can skip unknown
//! columns without the schema.

mod decoder;
mod encoded;
pub(super) mod large;

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use sql_catalog::descriptor::layout::{STAMP, XMIN};
use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{
    Array, Bound, Datum, Dimension, Form, Numeric, Range, Record, SqlType, TypeId, tid,
};
use xxhash_rust::xxh3::xxh3_64;

pub use self::decoder::RowDecoder;
pub use self::encoded::Encoded;
use super::{VALUE_VERSION, corrupted};

/// Maximum nesting depth of stored arrays and records.
const MAX_DEPTH: u8 = 8;

const NULL: u8 = 0;
const FALSE: u8 = 1;
const TRUE: u8 = 2;
const INT2: u8 = 3;
const INT4: u8 = 4;
const INT8: u8 = 5;
const FLOAT4: u8 = 6;
const FLOAT8: u8 = 7;
const NUMERIC: u8 = 8;
const TEXT: u8 = 9;
const BYTEA: u8 = 10;
const DATE: u8 = 11;
const TIME: u8 = 12;
const TIMESTAMP: u8 = 13;
const TIMESTAMPTZ: u8 = 14;
const INTERVAL: u8 = 15;
const UUID: u8 = 16;
const OID: u8 = 17;
const ARRAY: u8 = 18;
const RECORD: u8 = 19;
/// Followed by a varint type OID and length-prefixed bytes.
const PACKED: u8 = 20;
/// Followed by field names and the record. Used only in memory. Names in a stored row are ignored.
const NAMED: u8 = 21;
/// Followed by dimensions and the array. Omitted for a one-dimensional array that starts at 1.
const SHAPED: u8 = 22;
/// Followed by the range type's OID, a flags byte and the finite bounds.
const RANGE: u8 = 23;
/// An enum in an untyped record: its type number and its label's sort key. Never stored.
const LABELLED: u8 = 24;
/// Followed by pairs of a field position and a type OID, and by the record. Never stored.
const DECLARED: u8 = 25;
/// Followed by a comparison pattern and the record. Never stored.
const PATTERNED: u8 = 26;
/// Followed by the length-prefixed reference to a large value. It is only ever a whole column.
const REFERENCE: u8 = 27;

/// The version of a row that has a reference.
const WITH_REFERENCES: u8 = 2;

/// Encodes a row. `row` has all columns, in table order, and may end with an `xmin` to keep.
pub fn encode_row(table: &TableDescriptor, row: &[Datum]) -> SqlResult<Bytes> {
    let mut out = BytesMut::with_capacity(16 * row.len() + 1);
    put_row(&mut out, table, row)?;
    Ok(out.freeze())
}

/// Like [`encode_row`], into an empty buffer.
pub(super) fn put_row(out: &mut BytesMut, table: &TableDescriptor, row: &[Datum]) -> SqlResult<()> {
    if let Some((columns, [xmin @ Datum::Oid(_)])) = row.split_at_checked(table.columns.len()) {
        put_row(out, table, columns)?;
        return put_column(out, XMIN, xmin);
    }
    if row.len() != table.columns.len() {
        return Err(SqlError::internal(format!(
            "a row of {} has {} columns instead of {}",
            table.name,
            row.len(),
            table.columns.len()
        )));
    }
    out.put_u8(VALUE_VERSION);
    for (column, value) in table.columns.iter().zip(row) {
        put_column(out, table.layout.stored(column.id), value)?;
    }
    Ok(())
}

/// Appends a value under a stored ID.
#[inline]
pub(super) fn put_column(out: &mut BytesMut, column: ColumnId, value: &Datum) -> SqlResult<()> {
    put_varint(out, u64::from(column.0));
    put_datum(out, value, MAX_DEPTH)
}

/// Builds a row from the stored IDs and the values of some columns.
pub(super) fn of_values<'v>(
    columns: impl Iterator<Item = (ColumnId, &'v Datum)>,
) -> SqlResult<Bytes> {
    let mut out = BytesMut::with_capacity(64);
    out.put_u8(VALUE_VERSION);
    for (column, value) in columns {
        put_column(&mut out, column, value)?;
    }
    Ok(out.freeze())
}

/// Builds a row from the stored IDs and the encoded values of its columns.
pub fn of_encoded<'v>(columns: impl Iterator<Item = (ColumnId, &'v [u8])>) -> Bytes {
    let mut out = BytesMut::with_capacity(128);
    out.put_u8(VALUE_VERSION);
    for (column, value) in columns {
        put_varint(&mut out, u64::from(column.0));
        out.put_slice(value);
        if value.first() == Some(&REFERENCE) {
            out[0] = WITH_REFERENCES;
        }
    }
    out.freeze()
}

/// Appends a column that an encoded row lacks.
pub fn append_column(row: Bytes, column: ColumnId, value: &Datum) -> SqlResult<Bytes> {
    let mut out = BytesMut::from(row);
    put_column(&mut out, column, value)?;
    Ok(out.freeze())
}

/// Returns a stored row with these values under these stored IDs. Its other columns keep their
/// bytes, and its `xmin` stays the same. It loses its stamp, which would make it look like a change.
pub fn with_columns(row: &[u8], columns: &[ColumnId], values: &[Datum]) -> SqlResult<Bytes> {
    let xmin = decode_columns(row, &[XMIN])?.pop().flatten();
    let mut out = BytesMut::with_capacity(row.len() + 32);
    let mut rest = &row[1..];
    out.put_u8(row[0]);
    while !rest.is_empty() {
        let start = rest;
        let id = get_varint(&mut rest)?;
        match encoded::skip(rest) {
            Some(after) => rest = after,
            None => drop(get_datum(&mut rest, MAX_DEPTH)?),
        }
        if columns.iter().chain([&XMIN, &STAMP]).all(|column| u64::from(column.0) != id) {
            out.put_slice(&start[..start.len() - rest.len()]);
        }
    }
    for (column, value) in columns.iter().zip(values).chain([&XMIN].into_iter().zip(&xmin)) {
        put_varint(&mut out, u64::from(column.0));
        put_datum(&mut out, value, MAX_DEPTH)?;
    }
    Ok(out.freeze())
}

/// Decodes the columns with the given stored IDs, in that order. `None` means that the column was
/// added after the row was written, so its value is the default it was added with, or NULL.
pub fn decode_columns(bytes: &[u8], wanted: &[ColumnId]) -> SqlResult<Vec<Option<Datum>>> {
    let mut out = vec![None; wanted.len()];
    Projection::new(wanted).each(bytes, &mut |at, value| {
        out[at] = Some(decode_datum(value.0)?);
        Ok(())
    })?;
    Ok(out)
}

/// The columns to decode from each row.
pub struct Projection<'c> {
    columns: &'c [ColumnId],
    /// True if `columns` contains a duplicate.
    twice: bool,
    /// One bit for each requested ID modulo 64, to reject most other columns without a search.
    mask: u64,
}

impl<'c> Projection<'c> {
    /// Creates a projection onto `columns`, in that order.
    pub fn new(columns: &'c [ColumnId]) -> Self {
        let is_again = |(at, column): (usize, &ColumnId)| columns[..at].contains(column);
        let mask = columns.iter().fold(0, |mask, column| mask | 1 << (column.0 % 64));
        Projection { columns, twice: columns.iter().enumerate().any(is_again), mask }
    }

    /// Returns the number of columns.
    #[inline]
    pub fn width(&self) -> usize {
        self.columns.len()
    }

    /// Calls `show` for each requested column in stored order, with its index in the request. Skips
    /// columns that the row lacks, except that a digest of the row stands in for its `xmin`.
    pub fn each(
        &self,
        bytes: &[u8],
        show: &mut impl FnMut(usize, Encoded<'_>) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let mut rest = bytes;
        let version = rest.try_get_u8().map_err(|_| corrupted("a row is empty"))?;
        if !matches!(version, VALUE_VERSION | WITH_REFERENCES) {
            return Err(corrupted("a row has an unknown version"));
        }
        // Columns are stored in table order and usually requested in that order.
        let mut likely = 0;
        let mut left = self.columns.len();
        let mut lacks_xmin = self.mask & 1 << (XMIN.0 % 64) != 0;
        while !rest.is_empty() && (left > 0 || self.twice) {
            let id = u16::try_from(get_varint(&mut rest)?)
                .map_err(|_| corrupted("a row has a column number out of range"))?;
            let start = rest;
            match encoded::skip(rest) {
                Some(after) => rest = after,
                None => drop(get_datum(&mut rest, MAX_DEPTH)?),
            }
            if self.mask & 1 << (id % 64) == 0 {
                continue;
            }
            let is_it = |column: &ColumnId| column.0 == id;
            let at = match self.columns.get(likely).is_some_and(is_it) {
                true => Some(likely),
                false => self.columns.iter().position(is_it),
            };
            let Some(at) = at else { continue };
            lacks_xmin &= id != XMIN.0;
            likely = at + 1;
            left = left.saturating_sub(1);
            let value = Encoded(&start[..start.len() - rest.len()]);
            show(at, value)?;
            if self.twice {
                for (again, column) in self.columns.iter().enumerate() {
                    if again != at && is_it(column) {
                        show(again, value)?;
                    }
                }
            }
        }
        if lacks_xmin {
            let [a, b, c, d] = (xxh3_64(bytes) as u32 | tid::DIGEST_BIT).to_be_bytes();
            for at in (0..self.columns.len()).filter(|at| self.columns[*at] == XMIN) {
                show(at, Encoded(&[OID, a, b, c, d]))?;
            }
        }
        Ok(())
    }
}

/// Decodes all columns. Columns added after the row was written get their `missing` value.
pub fn decode_row(table: &TableDescriptor, bytes: &[u8]) -> SqlResult<Vec<Datum>> {
    let wanted: Vec<ColumnId> = table.columns.iter().map(|column| column.id).collect();
    decode_wanted(table, &wanted, bytes)
}

/// Like [`decode_row`], but decodes only `wanted`, in that order.
pub fn decode_wanted(
    table: &TableDescriptor,
    wanted: &[ColumnId],
    bytes: &[u8],
) -> SqlResult<Vec<Datum>> {
    let mut row = match table.columns.iter().any(|column| column.missing.is_some()) {
        true => wanted.iter().map(|id| missing(table, *id)).collect(),
        false => vec![Datum::Null; wanted.len()],
    };
    let stored = table.layout.all_stored(wanted);
    let is_widened = table.layout.is_widened;
    Projection::new(&stored).each(bytes, &mut |at, value| {
        row[at] = decoder::decoded(value, is_widened, || decoder::type_of(table, wanted[at]))?;
        Ok(())
    })?;
    Ok(row)
}

/// Returns a column's value for rows written before the column was added.
pub fn missing(table: &TableDescriptor, column: ColumnId) -> Datum {
    let column = table.position(column).map(|position| &table.columns[position]);
    column.and_then(|column| column.missing.clone()).unwrap_or(Datum::Null)
}

/// Encodes a single datum in the row format.
pub fn encode_datum(value: &Datum) -> SqlResult<Bytes> {
    let mut out = BytesMut::new();
    put_datum(&mut out, value, MAX_DEPTH)?;
    Ok(out.freeze())
}

/// See [`encode_datum`].
pub fn decode_datum(mut bytes: &[u8]) -> SqlResult<Datum> {
    let value = get_datum(&mut bytes, MAX_DEPTH)?;
    if bytes.is_empty() { Ok(value) } else { Err(corrupted("value has trailing bytes")) }
}

/// Like [`encode_datum`], for one of several datums in a buffer.
pub fn append_datum(out: &mut BytesMut, value: &Datum) -> SqlResult<()> {
    put_datum(out, value, MAX_DEPTH)
}

/// Decodes and removes the first datum of such a buffer.
pub fn take_datum(bytes: &mut &[u8]) -> SqlResult<Datum> {
    get_datum(bytes, MAX_DEPTH)
}

/// Encodes a datum for use within an execution, allowing deeper nesting than stored rows do.
pub fn encode_passing(value: &Datum) -> SqlResult<BytesMut> {
    let mut out = BytesMut::with_capacity(16);
    put_datum(&mut out, value, u8::MAX)?;
    Ok(out)
}

/// See [`encode_passing`].
pub fn decode_passing(mut bytes: &[u8]) -> SqlResult<Datum> {
    get_datum(&mut bytes, u8::MAX)
}

fn put_varint(out: &mut BytesMut, mut value: u64) {
    // Unlike `put_u8`, this is inlined and calls no `memcpy`.
    while value >= 0x80 {
        out.extend_from_slice(&[value as u8 | 0x80]);
        value >>= 7;
    }
    out.extend_from_slice(&[value as u8]);
}

/// Appends a zigzag varint.
fn put_signed(out: &mut BytesMut, value: i64) {
    put_varint(out, (value << 1 ^ value >> 63) as u64);
}

fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.put_slice(bytes);
}

/// Appends a datum. `left` is the remaining nesting depth.
fn put_datum(out: &mut BytesMut, value: &Datum, left: u8) -> SqlResult<()> {
    let mut signed = |tag: u8, value: i64| {
        out.extend_from_slice(&[tag]);
        put_signed(out, value);
    };
    match value {
        Datum::Int2(value) => signed(INT2, i64::from(*value)),
        Datum::Int4(value) => signed(INT4, i64::from(*value)),
        Datum::Int8(value) => signed(INT8, *value),
        Datum::Date(value) => signed(DATE, i64::from(*value)),
        Datum::Time(value) => signed(TIME, *value),
        Datum::Timestamp(value) => signed(TIMESTAMP, *value),
        Datum::TimestampTz(value) => signed(TIMESTAMPTZ, *value),
        Datum::Null => out.put_u8(NULL),
        Datum::Bool(value) => out.put_u8(if *value { TRUE } else { FALSE }),
        Datum::Float4(value) => {
            out.put_u8(FLOAT4);
            out.put_f32(*value);
        }
        Datum::Float8(value) => {
            out.put_u8(FLOAT8);
            out.put_f64(*value);
        }
        Datum::Numeric(value) => {
            out.put_u8(NUMERIC);
            out.put_u16(value.wire_sign());
            out.put_i16(value.weight);
            out.put_u16(value.scale);
            put_varint(out, value.digits.len() as u64);
            value.digits.iter().for_each(|digit| out.put_u16(*digit));
        }
        Datum::Text(text) => {
            out.put_u8(TEXT);
            put_bytes(out, text.as_bytes());
        }
        Datum::Bytea(bytes) => {
            out.put_u8(BYTEA);
            put_bytes(out, bytes);
        }
        Datum::Interval { months, days, micros } => {
            out.put_u8(INTERVAL);
            put_signed(out, i64::from(*months));
            put_signed(out, i64::from(*days));
            put_signed(out, *micros);
        }
        Datum::Uuid(bytes) => {
            out.put_u8(UUID);
            out.put_slice(bytes);
        }
        Datum::Oid(value) => {
            out.put_u8(OID);
            out.put_u32(*value);
        }
        Datum::Packed(ty, bytes) => {
            out.put_u8(PACKED);
            put_varint(out, ty.def().oid.into());
            put_bytes(out, bytes);
        }
        // Inside an untyped record, the value must carry its enum type. Stored rows never use this.
        Datum::Enum(value) if (MAX_DEPTH + 1..u8::MAX).contains(&left) => {
            out.put_u8(LABELLED);
            put_signed(out, SqlType::Enum(value.ty()).number());
            put_bytes(out, value.place());
        }
        Datum::Enum(value) => {
            out.put_u8(PACKED);
            put_varint(out, TypeId::Enum.def().oid.into());
            put_bytes(out, value.place());
        }
        Datum::Array(values) => {
            if let Some(dimensions) = values.shape() {
                out.put_u8(SHAPED);
                put_varint(out, dimensions.len() as u64);
                for dimension in dimensions {
                    put_signed(out, dimension.len.into());
                    put_signed(out, dimension.lower.into());
                }
            }
            put_values(out, ARRAY, values, left)?;
        }
        Datum::Range(range) => put_range(out, range, left)?,
        Datum::Record(record) => {
            if let Some(pattern) = record.pattern().filter(|_| left > MAX_DEPTH) {
                out.put_u8(PATTERNED);
                put_datum(out, pattern, left)?;
            }
            if left > MAX_DEPTH && !record.declared().is_empty() {
                out.put_u8(DECLARED);
                put_varint(out, record.declared().len() as u64);
                for (at, oid) in record.declared() {
                    put_signed(out, *at as i64);
                    put_signed(out, i64::from(*oid));
                }
            }
            // Stored records omit field names: readers take the current names from the type.
            if let Some(names) = record.names().filter(|_| left > MAX_DEPTH) {
                out.put_u8(NAMED);
                put_varint(out, names.len() as u64);
                names.iter().for_each(|name| put_bytes(out, name.as_bytes()));
            }
            put_values(out, RECORD, record, left)?;
        }
    }
    Ok(())
}

/// Range flags: which bounds are present and which are inclusive.
const LOWER: u8 = 1;
const UPPER: u8 = 2;
const LOWER_INCLUSIVE: u8 = 4;
const UPPER_INCLUSIVE: u8 = 8;
const EMPTY: u8 = 16;

fn put_range(out: &mut BytesMut, range: &Range, left: u8) -> SqlResult<()> {
    out.put_u8(RANGE);
    put_varint(out, range.ty.def().oid.into());
    let Some((lower, upper)) = &range.bounds else {
        out.put_u8(EMPTY);
        return Ok(());
    };
    let flag = |is: bool, flag: u8| if is { flag } else { 0 };
    out.put_u8(
        flag(lower.value.is_some(), LOWER)
            | flag(upper.value.is_some(), UPPER)
            | flag(lower.inclusive, LOWER_INCLUSIVE)
            | flag(upper.inclusive, UPPER_INCLUSIVE),
    );
    let values = [&lower.value, &upper.value].into_iter().flatten();
    values.into_iter().try_for_each(|value| put_datum(out, value, left))
}

fn get_range(rest: &mut &[u8], left: u8) -> SqlResult<Range> {
    let invalid = || corrupted("a row has a range of an unknown type");
    let oid = u32::try_from(get_varint(rest)?).map_err(|_| invalid())?;
    let ty = SqlType::from_oid(oid).filter(|ty| ty.form() == Form::Range);
    let ty = ty.and_then(TypeId::of).ok_or_else(invalid)?;
    let flags = rest.try_get_u8().map_err(short)?;
    if flags & EMPTY != 0 {
        return Ok(Range { ty, bounds: None });
    }
    let mut bound = |is_there, inclusive| {
        let value = match flags & is_there {
            0 => None,
            _ => Some(get_datum(rest, left)?),
        };
        Ok(Bound { value, inclusive: flags & inclusive != 0 })
    };
    let bounds = (bound(LOWER, LOWER_INCLUSIVE)?, bound(UPPER, UPPER_INCLUSIVE)?);
    Ok(Range { ty, bounds: Some(bounds) })
}

fn put_values(out: &mut BytesMut, tag: u8, values: &[Datum], left: u8) -> SqlResult<()> {
    if left == 0 {
        return Err(SqlError::unsupported("a value nested more than 8 levels deep"));
    }
    out.put_u8(tag);
    put_varint(out, values.len() as u64);
    values.iter().try_for_each(|value| put_datum(out, value, left - 1))
}

fn short<E>(_: E) -> SqlError {
    corrupted("a row is cut short")
}

#[inline]
fn get_varint(rest: &mut &[u8]) -> SqlResult<u64> {
    let Some((value, after)) = encoded::varint(rest) else { return get_long_varint(rest) };
    *rest = after;
    Ok(value)
}

#[cold]
fn get_long_varint(rest: &mut &[u8]) -> SqlResult<u64> {
    let mut out = 0u64;
    for shift in (0..64).step_by(7) {
        let byte = rest.try_get_u8().map_err(short)?;
        let bits = u64::from(byte & 0x7f);
        if shift == 63 && bits > 1 {
            break;
        }
        out |= bits << shift;
        if byte & 0x80 == 0 {
            return Ok(out);
        }
    }
    Err(corrupted("a row has a number of more than 64 bits"))
}

fn get_signed(rest: &mut &[u8]) -> SqlResult<i64> {
    let value = get_varint(rest)?;
    Ok((value >> 1) as i64 ^ -((value & 1) as i64))
}

fn get_fitting<T: TryFrom<i64>>(rest: &mut &[u8]) -> SqlResult<T> {
    T::try_from(get_signed(rest)?).map_err(|_| corrupted("a row has a number out of range"))
}

fn get_bytes<'a>(rest: &mut &'a [u8]) -> SqlResult<&'a [u8]> {
    let len = usize::try_from(get_varint(rest)?).map_err(short)?;
    let (bytes, tail) = rest.split_at_checked(len).ok_or(()).map_err(short)?;
    *rest = tail;
    Ok(bytes)
}

fn get_numeric(rest: &mut &[u8]) -> SqlResult<Numeric> {
    let sign = rest.try_get_u16().map_err(short)?;
    let weight = rest.try_get_i16().map_err(short)?;
    let scale = rest.try_get_u16().map_err(short)?;
    let count = usize::try_from(get_varint(rest)?).map_err(short)?;
    if count > rest.len() / 2 {
        return Err(short(()));
    }
    let digits = (0..count).map(|_| rest.get_u16()).collect();
    Numeric::from_wire(digits, weight, sign, scale)
        .map_err(|_| corrupted("a row has a numeric out of range"))
}

fn get_datum(rest: &mut &[u8], left: u8) -> SqlResult<Datum> {
    Ok(match rest.try_get_u8().map_err(short)? {
        NULL => Datum::Null,
        FALSE => Datum::Bool(false),
        TRUE => Datum::Bool(true),
        INT2 => Datum::Int2(get_fitting(rest)?),
        INT4 => Datum::Int4(get_fitting(rest)?),
        INT8 => Datum::Int8(get_signed(rest)?),
        FLOAT4 => Datum::Float4(rest.try_get_f32().map_err(short)?),
        FLOAT8 => Datum::Float8(rest.try_get_f64().map_err(short)?),
        NUMERIC => Datum::Numeric(get_numeric(rest)?),
        TEXT => {
            let text = std::str::from_utf8(get_bytes(rest)?)
                .map_err(|_| corrupted("a row has text that is not UTF-8"))?;
            Datum::text(text)
        }
        BYTEA => Datum::Bytea(Bytes::copy_from_slice(get_bytes(rest)?)),
        DATE => Datum::Date(get_fitting(rest)?),
        TIME => Datum::Time(get_signed(rest)?),
        TIMESTAMP => Datum::Timestamp(get_signed(rest)?),
        TIMESTAMPTZ => Datum::TimestampTz(get_signed(rest)?),
        INTERVAL => Datum::Interval {
            months: get_fitting(rest)?,
            days: get_fitting(rest)?,
            micros: get_signed(rest)?,
        },
        UUID => {
            let mut bytes = [0; 16];
            rest.try_copy_to_slice(&mut bytes).map_err(short)?;
            Datum::Uuid(bytes)
        }
        OID => Datum::Oid(rest.try_get_u32().map_err(short)?),
        PACKED => {
            let oid = u32::try_from(get_varint(rest)?).ok().and_then(SqlType::from_oid);
            let ty = oid
                .filter(|ty| matches!(ty.form(), Form::Packed | Form::Jsonb | Form::Enum))
                .and_then(TypeId::of);
            let ty = ty.ok_or_else(|| corrupted("a row has a value of an unknown type"))?;
            Datum::Packed(ty, get_bytes(rest)?.into())
        }
        LABELLED if left > MAX_DEPTH => {
            let ty = SqlType::numbered(get_signed(rest)?);
            let ty = ty.ok_or_else(|| corrupted("a value has an unknown enum"))?;
            ty.adopt(Datum::Packed(TypeId::Enum, get_bytes(rest)?.into()))
        }
        ARRAY => Datum::Array(get_values(rest, left)?.into()),
        SHAPED => {
            let count = get_varint(rest)?;
            let dimension =
                |_| Ok(Dimension { len: get_fitting(rest)?, lower: get_fitting(rest)? });
            let dimensions = (0..count).map(dimension).collect::<SqlResult<_>>()?;
            match get_datum(rest, left)? {
                Datum::Array(values) => Array::shaped(values.to_vec(), dimensions)
                    .map(Datum::Array)
                    .map_err(|_| corrupted("array in row does not match its dimensions"))?,
                _ => return Err(corrupted("row has dimensions for a non-array value")),
            }
        }
        RANGE => get_range(rest, left)?.into(),
        RECORD => Datum::record(get_values(rest, left)?),
        PATTERNED if left > MAX_DEPTH => {
            let pattern = get_datum(rest, left)?;
            let Datum::Record(record) = get_datum(rest, left)? else {
                return Err(corrupted("row has a comparison pattern for a non-record"));
            };
            Datum::Record(Arc::new(Arc::unwrap_or_clone(record).with_pattern(pattern)))
        }
        DECLARED if left > MAX_DEPTH => {
            let count = get_varint(rest)?;
            let field = |_| Ok((get_fitting(rest)?, get_fitting(rest)?));
            let declared = (0..count).map(field).collect::<SqlResult<_>>()?;
            let Datum::Record(record) = get_datum(rest, left)? else {
                return Err(corrupted("row has field types for a non-record"));
            };
            Datum::Record(Arc::new(Arc::unwrap_or_clone(record).with_declared(declared)))
        }
        NAMED => {
            let count = get_varint(rest)?;
            let name = |_| Ok(String::from_utf8_lossy(get_bytes(rest)?).into());
            let names = (0..count).map(name).collect::<SqlResult<Vec<Arc<str>>>>()?;
            match get_datum(rest, left)? {
                Datum::Record(values) if left <= MAX_DEPTH => Datum::Record(values),
                Datum::Record(values) => {
                    Datum::Record(Arc::new(Record::named(values.to_vec(), Some(names.into()))))
                }
                _ => return Err(corrupted("row has field names for a non-record")),
            }
        }
        REFERENCE => return Err(corrupted("a large value was not loaded with its row")),
        _ => return Err(corrupted("a row has an unknown tag")),
    })
}

fn get_values(rest: &mut &[u8], left: u8) -> SqlResult<Vec<Datum>> {
    if left == 0 {
        return Err(corrupted("a row is nested too deeply"));
    }
    let count = usize::try_from(get_varint(rest)?).map_err(short)?;
    // Every element has a byte at least.
    if count > rest.len() {
        return Err(short(()));
    }
    let mut values = Vec::new();
    for _ in 0..count {
        values.push(get_datum(rest, left - 1)?);
    }
    Ok(values)
}
