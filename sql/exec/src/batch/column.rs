//! Columns: SQL types as Arrow types, by the form that they keep values in.
//!
//! | SQL | Arrow | meaning |
//! |---|---|---|
//! | boolean | Boolean | |
//! | smallint, integer, bigint | Int16, Int32, Int64 | |
//! | real, double precision | Float32, Float64 | |
//! | text, varchar, character, name, "char", unknown, void | Utf8 | as the datum has it (character: padded) |
//! | bytea | Binary | |
//! | date | Int32 | days since 2000-01-01, not Arrow's Date32, whose epoch is another |
//! | time, timestamp, timestamptz | Int64 | microseconds as the datum has them, infinities included |
//! | oid, regclass and its kin | UInt32 | |
//! | numeric | Decimal128 | if all values of the array fit 38 digits and have one display scale |
//! | other numerics, interval, uuid, packed types, arrays, records | Binary | as values lie in rows |

use std::ops::Range;
use std::sync::Arc;

use arrow_array::builder::{
    ArrayBuilder, BinaryBuilder, BooleanBuilder, PrimitiveBuilder, StringBuilder,
};
use arrow_array::cast::AsArray;
use arrow_array::types::{
    Decimal128Type, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type, UInt32Type,
};
use arrow_array::{Array, ArrayRef, BinaryArray, Int64Array, new_null_array};
use arrow_buffer::ScalarBuffer;
use arrow_schema::DataType;
use bytes::Bytes;
use sql_rows::decimal::{Decimal, PRECISION};
use sql_rows::row::{Encoded, Row, decode_datum, decode_passing, encode_passing};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, Form, SqlType};

use super::arrow_bug;

/// The physical representation of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    Bool,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    UInt32,
    Utf8,
    Binary,
    /// Decimal128, or like `Encoded`.
    Numeric,
    Encoded,
}

pub(crate) fn layout(ty: SqlType) -> Layout {
    match ty.form() {
        Form::Bool => Layout::Bool,
        Form::Int2 => Layout::Int16,
        Form::Int4 | Form::Date => Layout::Int32,
        Form::Int8 | Form::Time | Form::Timestamp | Form::TimestampTz => Layout::Int64,
        Form::Float4 => Layout::Float32,
        Form::Float8 => Layout::Float64,
        Form::Oid => Layout::UInt32,
        Form::Text | Form::Padded => Layout::Utf8,
        Form::Bytea => Layout::Binary,
        Form::Numeric => Layout::Numeric,
        Form::Interval
        | Form::Uuid
        | Form::Packed
        | Form::Enum
        | Form::Jsonb
        | Form::Array
        | Form::Record
        | Form::Range
        | Form::Multirange => Layout::Encoded,
    }
}

/// Returns the Arrow type of a column without values.
pub(crate) fn data_type(ty: SqlType) -> DataType {
    match layout(ty) {
        Layout::Bool => DataType::Boolean,
        Layout::Int16 => DataType::Int16,
        Layout::Int32 => DataType::Int32,
        Layout::Int64 => DataType::Int64,
        Layout::Float32 => DataType::Float32,
        Layout::Float64 => DataType::Float64,
        Layout::UInt32 => DataType::UInt32,
        Layout::Utf8 => DataType::Utf8,
        Layout::Numeric => decimal_type(0),
        Layout::Binary | Layout::Encoded => DataType::Binary,
    }
}

pub(crate) fn decimal_type(scale: u8) -> DataType {
    DataType::Decimal128(PRECISION, scale as i8)
}

/// True if the type is stored as integers that preserve its ordering.
pub(crate) fn is_integer(ty: SqlType) -> bool {
    matches!(layout(ty), Layout::Int16 | Layout::Int32 | Layout::Int64 | Layout::UInt32)
}

/// A finished column with more bytes than this gives up its spare capacity.
const SHRINK_BYTES: usize = 16 << 10;
/// Initial column capacity, enough for most batches of subqueries and short statements.
pub(super) const FEW: usize = 16;
/// Initial capacity for each variable-length value.
const SHORT_VALUE_BYTES: usize = 8;

enum Builder {
    Bool(BooleanBuilder),
    Int16(PrimitiveBuilder<Int16Type>),
    Int32(PrimitiveBuilder<Int32Type>),
    Int64(PrimitiveBuilder<Int64Type>),
    Float32(PrimitiveBuilder<Float32Type>),
    Float64(PrimitiveBuilder<Float64Type>),
    UInt32(PrimitiveBuilder<UInt32Type>),
    Utf8(StringBuilder),
    Binary(BinaryBuilder),
    /// Numerics and their common scale, which the first value sets.
    Decimal(PrimitiveBuilder<Decimal128Type>, Option<u8>),
    Encoded(BinaryBuilder),
}

/// Makes a column from values.
pub(crate) struct ColumnBuilder {
    ty: SqlType,
    form: Form,
    builder: Builder,
}

impl ColumnBuilder {
    pub(crate) fn new(ty: SqlType) -> Self {
        ColumnBuilder::with_capacity(ty, FEW)
    }

    pub(super) fn with_capacity(ty: SqlType, rows: usize) -> Self {
        let bytes = rows * SHORT_VALUE_BYTES;
        let builder = match layout(ty) {
            Layout::Bool => Builder::Bool(BooleanBuilder::with_capacity(rows)),
            Layout::Int16 => Builder::Int16(PrimitiveBuilder::with_capacity(rows)),
            Layout::Int32 => Builder::Int32(PrimitiveBuilder::with_capacity(rows)),
            Layout::Int64 => Builder::Int64(PrimitiveBuilder::with_capacity(rows)),
            Layout::Float32 => Builder::Float32(PrimitiveBuilder::with_capacity(rows)),
            Layout::Float64 => Builder::Float64(PrimitiveBuilder::with_capacity(rows)),
            Layout::UInt32 => Builder::UInt32(PrimitiveBuilder::with_capacity(rows)),
            Layout::Utf8 => Builder::Utf8(StringBuilder::with_capacity(rows, bytes)),
            Layout::Binary => Builder::Binary(BinaryBuilder::with_capacity(rows, bytes)),
            Layout::Numeric => Builder::Decimal(PrimitiveBuilder::with_capacity(rows), None),
            Layout::Encoded => Builder::Encoded(BinaryBuilder::with_capacity(rows, bytes)),
        };
        ColumnBuilder { ty, form: ty.form(), builder }
    }

    pub(crate) fn push(&mut self, datum: &Datum) -> SqlResult<()> {
        if datum.is_null() {
            self.push_null();
            return Ok(());
        }
        match (&mut self.builder, datum, self.form) {
            (Builder::Bool(column), Datum::Bool(value), _) => column.append_value(*value),
            (Builder::Int16(column), Datum::Int2(value), _) => column.append_value(*value),
            (Builder::Int32(column), Datum::Int4(value), Form::Int4)
            | (Builder::Int32(column), Datum::Date(value), Form::Date) => {
                column.append_value(*value);
            }
            (Builder::Int64(column), Datum::Int8(value), Form::Int8)
            | (Builder::Int64(column), Datum::Time(value), Form::Time)
            | (Builder::Int64(column), Datum::Timestamp(value), Form::Timestamp)
            | (Builder::Int64(column), Datum::TimestampTz(value), Form::TimestampTz) => {
                column.append_value(*value);
            }
            (Builder::Float32(column), Datum::Float4(value), _) => column.append_value(*value),
            (Builder::Float64(column), Datum::Float8(value), _) => column.append_value(*value),
            (Builder::UInt32(column), Datum::Oid(value), _) => column.append_value(*value),
            (Builder::Utf8(column), Datum::Text(value), _) => column.append_value(value),
            (Builder::Binary(column), Datum::Bytea(value), _) => column.append_value(value),
            (Builder::Decimal(..), Datum::Numeric(number), _)
                if let Some(decimal) = Decimal::from_numeric(number) =>
            {
                self.push_decimal(decimal)?;
            }
            (Builder::Decimal(..), ..) => self.push_as_binary(datum)?,
            (Builder::Encoded(column), value, _) => column.append_value(encode_passing(value)?),
            (_, other, _) => {
                let ty = self.ty;
                return Err(SqlError::internal(format!("{other:?} in a slot of type {ty:?}")));
            }
        }
        Ok(())
    }

    /// Adds a value to a numeric column.
    #[inline]
    pub(crate) fn push_decimal(&mut self, decimal: Decimal) -> SqlResult<()> {
        if let Builder::Decimal(column, scale) = &mut self.builder
            && *scale.get_or_insert(decimal.scale) == decimal.scale
        {
            column.append_value(decimal.value);
            return Ok(());
        }
        self.push_as_binary(&Datum::Numeric(decimal.to_numeric()))
    }

    /// Adds a numeric that Decimal128 cannot hold beside the earlier ones, and re-encodes those.
    fn push_as_binary(&mut self, datum: &Datum) -> SqlResult<()> {
        if matches!(self.builder, Builder::Decimal(..)) {
            let earlier = self.finish();
            self.builder = Builder::Encoded(BinaryBuilder::with_capacity(FEW, FEW));
            (0..earlier.len()).try_for_each(|row| self.push_from(&earlier, row))?;
        }
        self.push(datum)
    }

    /// Copies a value from another column of the same SQL type.
    fn push_from(&mut self, column: &ArrayRef, row: usize) -> SqlResult<()> {
        if self.form == Form::Numeric && column.is_valid(row) {
            match Decimals::of(column) {
                Some(Decimals::Scaled(values, scale)) => {
                    return self.push_decimal(Decimal { value: values[row], scale });
                }
                Some(Decimals::Encoded(values)) => {
                    return self.push_encoded(Encoded(values.value(row)));
                }
                None => {}
            }
        }
        self.push(&read(column, self.ty, row)?)
    }

    /// Like [`ColumnBuilder::push`], for a value in a stored row.
    #[inline]
    pub(crate) fn push_encoded(&mut self, value: Encoded<'_>) -> SqlResult<()> {
        let pushed = match &mut self.builder {
            Builder::Int32(column) => {
                value.integer().and_then(|v| v.try_into().ok()).map(|v| column.append_value(v))
            }
            Builder::Int64(column) => value.integer().map(|v| column.append_value(v)),
            Builder::Utf8(column) => value.text().map(|text| column.append_value(text)),
            Builder::Binary(column) => value.bytea().map(|bytes| column.append_value(bytes)),
            Builder::Encoded(column) => value.is_flat().then(|| column.append_value(value.0)),
            Builder::Decimal(..) if let Some(decimal) = value.decimal() => {
                return self.push_decimal(decimal);
            }
            _ => None,
        };
        match pushed {
            Some(()) => Ok(()),
            None => self.push(&decode_datum(value.0)?),
        }
    }

    /// Number of values.
    pub(crate) fn len(&self) -> usize {
        match &self.builder {
            Builder::Bool(column) => column.len(),
            Builder::Int16(column) => column.len(),
            Builder::Int32(column) => column.len(),
            Builder::Int64(column) => column.len(),
            Builder::Float32(column) => column.len(),
            Builder::Float64(column) => column.len(),
            Builder::UInt32(column) => column.len(),
            Builder::Decimal(column, _) => column.len(),
            Builder::Utf8(column) => column.len(),
            Builder::Binary(column) | Builder::Encoded(column) => column.len(),
        }
    }

    fn push_null(&mut self) {
        match &mut self.builder {
            Builder::Bool(column) => column.append_null(),
            Builder::Int16(column) => column.append_null(),
            Builder::Int32(column) => column.append_null(),
            Builder::Int64(column) => column.append_null(),
            Builder::Float32(column) => column.append_null(),
            Builder::Float64(column) => column.append_null(),
            Builder::UInt32(column) => column.append_null(),
            Builder::Decimal(column, _) => column.append_null(),
            Builder::Utf8(column) => column.append_null(),
            Builder::Binary(column) | Builder::Encoded(column) => column.append_null(),
        }
    }

    pub(crate) fn finish(&mut self) -> ArrayRef {
        let mut column: ArrayRef = match &mut self.builder {
            Builder::Bool(column) => Arc::new(column.finish()),
            Builder::Int16(column) => Arc::new(column.finish()),
            Builder::Int32(column) => Arc::new(column.finish()),
            Builder::Int64(column) => Arc::new(column.finish()),
            Builder::Float32(column) => Arc::new(column.finish()),
            Builder::Float64(column) => Arc::new(column.finish()),
            Builder::UInt32(column) => Arc::new(column.finish()),
            Builder::Utf8(column) => Arc::new(column.finish()),
            Builder::Binary(column) | Builder::Encoded(column) => Arc::new(column.finish()),
            Builder::Decimal(column, scale) => {
                Arc::new(column.finish().with_data_type(decimal_type(scale.unwrap_or(0))))
            }
        };
        if variable_bytes(&column) > SHRINK_BYTES {
            column.shrink_to_fit();
        }
        column
    }
}

/// Reads one value. The column must have been built for `ty`.
pub(crate) fn read(column: &ArrayRef, ty: SqlType, row: usize) -> SqlResult<Datum> {
    let mut found = Datum::Null;
    if column.is_valid(row) {
        read_each(column, ty, row..row + 1, |_, value| found = value)?;
    }
    Ok(found)
}

/// Appends each value of a column to its row.
pub(crate) fn append_to(rows: &mut [Row], column: &ArrayRef, ty: SqlType) -> SqlResult<()> {
    read_each(column, ty, 0..rows.len(), |row, value| rows[row].push(value))
}

/// Passes the values of some rows to `emit`. It looks at the type only once.
#[inline]
pub(super) fn read_each(
    column: &ArrayRef,
    ty: SqlType,
    rows: Range<usize>,
    mut emit: impl FnMut(usize, Datum),
) -> SqlResult<()> {
    macro_rules! each {
        ($array:expr, $datum:expr) => {{
            let array = $array;
            let nulls = array.nulls();
            for row in rows {
                let is_null = nulls.is_some_and(|nulls| nulls.is_null(row));
                emit(row, if is_null { Datum::Null } else { $datum(array.value(row))? });
            }
        }};
    }
    fn plain<T>(datum: impl Fn(T) -> Datum) -> impl Fn(T) -> SqlResult<Datum> {
        move |value| Ok(datum(value))
    }
    let int32 = || column.as_primitive::<Int32Type>();
    let int64 = || column.as_primitive::<Int64Type>();
    match ty.form() {
        Form::Bool => each!(column.as_boolean(), plain(Datum::Bool)),
        Form::Int2 => each!(column.as_primitive::<Int16Type>(), plain(Datum::Int2)),
        Form::Int4 => each!(int32(), plain(Datum::Int4)),
        Form::Date => each!(int32(), plain(Datum::Date)),
        Form::Int8 => each!(int64(), plain(Datum::Int8)),
        Form::Time => each!(int64(), plain(Datum::Time)),
        Form::Timestamp => each!(int64(), plain(Datum::Timestamp)),
        Form::TimestampTz => each!(int64(), plain(Datum::TimestampTz)),
        Form::Float4 => each!(column.as_primitive::<Float32Type>(), plain(Datum::Float4)),
        Form::Float8 => each!(column.as_primitive::<Float64Type>(), plain(Datum::Float8)),
        Form::Oid => each!(column.as_primitive::<UInt32Type>(), plain(Datum::Oid)),
        Form::Text | Form::Padded => each!(column.as_string::<i32>(), plain(Datum::text)),
        Form::Bytea => {
            each!(column.as_binary::<i32>(), plain(|it| Datum::Bytea(Bytes::copy_from_slice(it))))
        }
        Form::Numeric if let Some(values) = column.as_primitive_opt::<Decimal128Type>() => {
            let scale = values.scale() as u8;
            each!(values, plain(|value| Datum::Numeric(Decimal { value, scale }.to_numeric())))
        }
        _ => {
            let decode = |bytes: &[u8]| ty.adopt_stored(decode_passing(bytes)?);
            each!(column.as_binary::<i32>(), decode)
        }
    }
    Ok(())
}

/// A numeric column in either of its representations.
#[derive(Clone, Copy)]
pub(crate) enum Decimals<'a> {
    Scaled(&'a [i128], u8),
    Encoded(&'a BinaryArray),
}

impl<'a> Decimals<'a> {
    pub(crate) fn of(column: &'a ArrayRef) -> Option<Self> {
        match column.as_primitive_opt::<Decimal128Type>() {
            Some(column) => Some(Decimals::Scaled(column.values(), column.scale() as u8)),
            None => column.as_binary_opt().map(Decimals::Encoded),
        }
    }

    /// Returns a value if it fits a [`Decimal`]. The result for a NULL is unspecified.
    #[inline]
    pub(crate) fn get(self, row: usize) -> Option<Decimal> {
        match self {
            Decimals::Scaled(values, scale) => Some(Decimal { value: values[row], scale }),
            Decimals::Encoded(values) => Encoded(values.value(row)).decimal(),
        }
    }
}

/// Widens a column that is stored as integers. The values of NULLs are unspecified.
pub(crate) fn integers(column: &ArrayRef) -> Option<ScalarBuffer<i64>> {
    fn widen<T: Copy + Into<i64>>(values: &[T]) -> ScalarBuffer<i64> {
        values.iter().map(|value| (*value).into()).collect()
    }
    Some(match column.data_type() {
        DataType::Int16 => widen(column.as_primitive::<Int16Type>().values()),
        DataType::Int32 => widen(column.as_primitive::<Int32Type>().values()),
        DataType::UInt32 => widen(column.as_primitive::<UInt32Type>().values()),
        DataType::Int64 => column.as_primitive::<Int64Type>().values().clone(),
        _ => return None,
    })
}

/// The inverse of [`integers`]. The values must fit the type.
pub(crate) fn from_integers(ty: SqlType, values: Int64Array) -> ArrayRef {
    match layout(ty) {
        Layout::Int16 => Arc::new(values.unary::<_, Int16Type>(|value| value as i16)),
        Layout::Int32 => Arc::new(values.unary::<_, Int32Type>(|value| value as i32)),
        Layout::UInt32 => Arc::new(values.unary::<_, UInt32Type>(|value| value as u32)),
        _ => Arc::new(values),
    }
}

/// Widens a column of floats.
pub(crate) fn floats(column: &ArrayRef) -> Option<ScalarBuffer<f64>> {
    Some(match column.as_primitive_opt::<Float32Type>() {
        Some(short) => short.values().iter().map(|value| f64::from(*value)).collect(),
        None => column.as_primitive_opt::<Float64Type>()?.values().clone(),
    })
}

/// Returns the offsets of a column of variable-length values.
pub(crate) fn offsets(column: &ArrayRef) -> Option<&[i32]> {
    match column.data_type() {
        DataType::Utf8 => Some(column.as_string::<i32>().value_offsets()),
        DataType::Binary => Some(column.as_binary::<i32>().value_offsets()),
        _ => None,
    }
}

/// Returns the size of a column's variable-length values.
pub(crate) fn variable_bytes(column: &ArrayRef) -> usize {
    offsets(column).map_or(0, |offsets| (offsets[column.len()] - offsets[0]) as usize)
}

pub(crate) fn nulls(ty: SqlType, len: usize) -> ArrayRef {
    new_null_array(&data_type(ty), len)
}

/// Returns the arrays if they have one Arrow type, as Arrow's kernels require.
fn uniform(parts: &[ArrayRef]) -> Option<Vec<&dyn Array>> {
    let first = parts.first()?.data_type();
    parts.iter().map(|part| (part.data_type() == first).then_some(part.as_ref())).collect()
}

/// Concatenates columns of type `ty`.
pub(crate) fn concat(ty: SqlType, parts: &[ArrayRef]) -> SqlResult<ArrayRef> {
    if let [only] = parts {
        return Ok(Arc::clone(only));
    }
    if let Some(parts) = uniform(parts) {
        return arrow_select::concat::concat(&parts).map_err(arrow_bug);
    }
    let mut builder = ColumnBuilder::new(ty);
    for part in parts {
        (0..part.len()).try_for_each(|row| builder.push_from(part, row))?;
    }
    Ok(builder.finish())
}

/// Gathers values from columns of type `ty`. Each place is a column's number and a row.
pub(crate) fn interleave(
    ty: SqlType,
    parts: &[ArrayRef],
    places: &[(usize, usize)],
) -> SqlResult<ArrayRef> {
    if let Some(parts) = uniform(parts) {
        return arrow_select::interleave::interleave(&parts, places).map_err(arrow_bug);
    }
    let mut builder = ColumnBuilder::new(ty);
    places.iter().try_for_each(|(part, row)| builder.push_from(&parts[*part], *row))?;
    Ok(builder.finish())
}
