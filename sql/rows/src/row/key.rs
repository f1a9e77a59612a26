//! Order-preserving encoding of datums in keys.

mod json;

use std::sync::Arc;

use bytes::Bytes;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::json::Json;
use sql_values::types::numeric::NumericSign;
use sql_values::types::{
    Array, Bound, Datum, Dimension, Form, Interval, MAX_ARRAY_DIMENSIONS, Numeric, Range, SqlType,
    TypeId, datetime,
};

use super::{corrupted, ordered};

/// Tag of a non-NULL value. Descending columns invert every byte, so NULL sorts first there.
const VALUE: u8 = 0x10;
/// Tag of NULL, which sorts after every value.
pub(super) const NULL: u8 = 0xf0;
/// Array terminator, which sorts before every element.
const ARRAY_END: u8 = 0x01;

/// Terminator of an array whose dimensions follow. Sorts after a plain array of the same elements.
const SHAPED_END: u8 = 0x02;
/// Terminator of a one-dimensional array with a lower bound below 1. Sorts before the plain array.
const EARLY_END: u8 = 0x00;

/// Strings escape bytes 00 and 01, so that the terminator sorts before any continuation.
const ESCAPE: u8 = 0x01;
const TERMINATOR: u8 = 0x01;
const ESCAPED_ZERO: u8 = 0x02;
const ESCAPED_ONE: u8 = 0x03;

const NUMERIC_NEGATIVE_INFINITY: u8 = 1;
const NUMERIC_NEGATIVE: u8 = 2;
const NUMERIC_ZERO: u8 = 3;
const NUMERIC_POSITIVE: u8 = 4;
const NUMERIC_INFINITY: u8 = 5;
const NUMERIC_NAN: u8 = 6;
/// Numeric terminator, which sorts before every digit.
const NUMERIC_END: u8 = 0x01;

/// Lengths of fixed-width fields, in 7-bit digits (see [`ordered`]).
const WEIGHT_DIGITS: usize = 3;
const FLOAT_DIGITS: usize = 10;
const SPAN_DIGITS: usize = 11;
/// Bias that makes an interval's total microseconds positive. Their magnitude is below 2^74.
const SPAN_ZERO: i128 = 1 << 75;

/// Appends a value to a key. Fails if the value is not of type `ty` or the type has no ordering.
pub fn encode_key_datum(
    out: &mut Vec<u8>,
    ty: SqlType,
    value: &Datum,
    descending: bool,
) -> SqlResult<()> {
    let start = out.len();
    if value.is_null() {
        out.push(NULL);
    } else {
        out.push(VALUE);
        encode(out, ty, value)?;
    }
    if descending {
        out[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
    Ok(())
}

fn encode(out: &mut Vec<u8>, ty: SqlType, value: &Datum) -> SqlResult<()> {
    let mismatch =
        || SqlError::internal(format!("{value:?} cannot be a key of type {}", ty.name()));
    match (ty.form(), value) {
        (Form::Bool, Datum::Bool(value)) => ordered::put_integer(out, u8::from(*value)),
        (Form::Int2, _) => {
            let value = value.as_i64().and_then(|v| i16::try_from(v).ok()).ok_or_else(mismatch)?;
            ordered::put_integer(out, value);
        }
        (Form::Int4, _) => {
            let value = value.as_i64().and_then(|v| i32::try_from(v).ok()).ok_or_else(mismatch)?;
            ordered::put_integer(out, value);
        }
        (Form::Int8, _) => ordered::put_integer(out, value.as_i64().ok_or_else(mismatch)?),
        (Form::Float4, Datum::Float4(_)) | (Form::Float8, Datum::Float8(_)) => {
            let value = value.as_f64().ok_or_else(mismatch)?;
            ordered::put_digits(out, float_bits(value).into(), FLOAT_DIGITS);
        }
        (Form::Numeric, Datum::Numeric(value)) => put_numeric(out, value),
        (Form::Text | Form::Padded, _) if let Some(order) = ty.text_order() => match value {
            Datum::Text(text) => put_string(out, &order.key(ty.unpadded(text))),
            // A span bound that is already a collation sort key.
            Datum::Bytea(key) => put_string(out, key),
            _ => return Err(mismatch()),
        },
        (Form::Padded, Datum::Text(text)) => {
            put_string(out, text.trim_end_matches(' ').as_bytes());
        }
        (Form::Text, Datum::Text(text)) => put_string(out, text.as_bytes()),
        (Form::Bytea, Datum::Bytea(bytes)) => put_string(out, bytes),
        (Form::Date, Datum::Date(days)) => ordered::put_integer(out, *days),
        (Form::Time, Datum::Time(micros))
        | (Form::Timestamp, Datum::Timestamp(micros))
        | (Form::TimestampTz, Datum::TimestampTz(micros)) => ordered::put_integer(out, *micros),
        (Form::Interval, Datum::Interval { months, days, micros }) => {
            let span = Interval { months: *months, days: *days, micros: *micros }.span();
            ordered::put_digits(out, (span + SPAN_ZERO) as u128, SPAN_DIGITS);
        }
        (Form::Uuid, Datum::Uuid(bytes)) => out.extend_from_slice(bytes),
        (Form::Oid, Datum::Oid(_) | Datum::Int4(_)) => {
            let oid = value.as_i64().unwrap_or(0) as u32;
            ordered::put_integer(out, oid);
        }
        (Form::Packed, Datum::Packed(of, bytes)) if of.def().oid == ty.def().oid => {
            put_string(out, bytes);
        }
        (Form::Enum, Datum::Enum(value)) => put_string(out, value.place()),
        (Form::Jsonb, Datum::Packed(_, bytes)) => json::put(out, Json::of(bytes)),
        (Form::Range, Datum::Range(range)) => put_range(out, ty, range)?,
        (Form::Multirange, Datum::Array(ranges)) => {
            let ty = ty.as_range().ok_or_else(mismatch)?;
            for range in ranges.iter() {
                encode_key_datum(out, ty, range, false)?;
            }
            out.push(ARRAY_END);
        }
        (Form::Record, Datum::Record(values)) => {
            let SqlType::Composite(ty) = ty.underlying() else { return Err(mismatch()) };
            for (field, value) in ty.get().fields.iter().zip(values.iter()) {
                encode_key_datum(out, field.ty, value, false)?;
            }
        }
        (Form::Array, Datum::Array(values)) => {
            let element = ty.element().ok_or_else(mismatch)?;
            for value in values.iter() {
                encode_key_datum(out, element, value, false)?;
            }
            match values.shape() {
                None => out.push(ARRAY_END),
                Some(dimensions) => {
                    let is_early = matches!(dimensions, [only] if only.lower < 1);
                    out.push(if is_early { EARLY_END } else { SHAPED_END });
                    ordered::put_integer(out, dimensions.len() as u8);
                    let lens = dimensions.iter().map(|dimension| dimension.len);
                    let lowers = dimensions.iter().map(|dimension| dimension.lower);
                    lens.chain(lowers).for_each(|number| ordered::put_integer(out, number));
                }
            }
        }
        _ => return Err(mismatch()),
    }
    Ok(())
}

/// Range bound tags: negative infinity, finite and positive infinity. After a finite value, `FIRST`
/// and `LAST` place the bound just before or just after it.
const FIRST: u8 = 1;
const AT: u8 = 2;
const LAST: u8 = 3;

/// Encodes a range. Empty ranges sort first, and others by lower bound, then upper bound.
fn put_range(out: &mut Vec<u8>, ty: SqlType, range: &Range) -> SqlResult<()> {
    let Some((lower, upper)) = &range.bounds else {
        out.push(FIRST);
        return Ok(());
    };
    out.push(AT);
    let subtype = ty.subtype().unwrap_or(SqlType::Unknown);
    for (bound, infinite, is_behind) in
        [(lower, FIRST, !lower.inclusive), (upper, LAST, upper.inclusive)]
    {
        match &bound.value {
            None => out.push(infinite),
            Some(value) => {
                out.push(AT);
                encode(out, subtype, value)?;
                out.push(if is_behind { LAST } else { FIRST });
            }
        }
    }
    Ok(())
}

/// Maps a float to order-preserving bits. Both zeros are equal, and NaN sorts last.
fn float_bits(value: f64) -> u64 {
    let canonical = if value.is_nan() {
        f64::NAN.abs()
    } else if value == 0.0 {
        0.0
    } else {
        value
    };
    let bits = canonical.to_bits();
    if bits >> 63 == 1 { !bits } else { bits | 1 << 63 }
}

fn float_from_bits(bits: u64) -> f64 {
    f64::from_bits(if bits >> 63 == 1 { bits & !(1 << 63) } else { !bits })
}

fn put_string(out: &mut Vec<u8>, bytes: &[u8]) {
    out.reserve(bytes.len() + 2);
    for byte in bytes {
        match byte {
            0x00 => out.extend_from_slice(&[ESCAPE, ESCAPED_ZERO]),
            0x01 => out.extend_from_slice(&[ESCAPE, ESCAPED_ONE]),
            byte => out.push(*byte),
        }
    }
    out.extend_from_slice(&[ESCAPE, TERMINATOR]);
}

/// Encodes a class byte, the weight, the digits and a terminator. Each base-10000 digit takes two
/// 7-bit digits, the first incremented by one. Negative numbers invert all bytes after the class.
fn put_numeric(out: &mut Vec<u8>, value: &Numeric) {
    let class = match value.sign {
        NumericSign::NegativeInfinity => NUMERIC_NEGATIVE_INFINITY,
        NumericSign::Infinity => NUMERIC_INFINITY,
        NumericSign::NaN => NUMERIC_NAN,
        _ if value.is_zero() => NUMERIC_ZERO,
        NumericSign::Negative => NUMERIC_NEGATIVE,
        NumericSign::Positive => NUMERIC_POSITIVE,
    };
    out.push(class);
    if class != NUMERIC_NEGATIVE && class != NUMERIC_POSITIVE {
        return;
    }
    let start = out.len();
    let weight = (value.weight ^ i16::MIN) as u16;
    ordered::put_digits(out, weight.into(), WEIGHT_DIGITS);
    for digit in &value.digits {
        let at = out.len();
        ordered::put_digits(out, (*digit).into(), 2);
        out[at] += NUMERIC_END;
    }
    out.push(NUMERIC_END);
    if class == NUMERIC_NEGATIVE {
        out[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
}

/// Reads key bytes, undoing the inversion of a descending column.
struct Reader<'a, 'b> {
    rest: &'a mut &'b [u8],
    invert: u8,
}

impl Reader<'_, '_> {
    fn byte(&mut self) -> SqlResult<u8> {
        let (first, rest) =
            self.rest.split_first().ok_or_else(|| corrupted("a key is cut short"))?;
        *self.rest = rest;
        Ok(first ^ self.invert)
    }

    fn bytes<const N: usize>(&mut self) -> SqlResult<[u8; N]> {
        let mut out = [0; N];
        for slot in &mut out {
            *slot = self.byte()?;
        }
        Ok(out)
    }

    fn string(&mut self) -> SqlResult<Vec<u8>> {
        let (mut out, invert) = (Vec::new(), self.invert);
        loop {
            let escape = self.rest.iter().position(|byte| *byte == ESCAPE ^ invert);
            let escape = escape.ok_or_else(|| corrupted("a key is cut short"))?;
            out.extend(self.rest[..escape].iter().map(|byte| byte ^ invert));
            *self.rest = &self.rest[escape + 1..];
            match self.byte()? {
                ESCAPED_ZERO => out.push(0x00),
                ESCAPED_ONE => out.push(0x01),
                TERMINATOR => return Ok(out),
                _ => return Err(corrupted("a key has an unknown escape")),
            }
        }
    }

    fn numeric(&mut self) -> SqlResult<Numeric> {
        let class = self.byte()?;
        Ok(match class {
            NUMERIC_NEGATIVE_INFINITY => Numeric::NEGATIVE_INFINITY,
            NUMERIC_INFINITY => Numeric::INFINITY,
            NUMERIC_NAN => Numeric::NAN,
            NUMERIC_ZERO => Numeric::ZERO,
            NUMERIC_NEGATIVE | NUMERIC_POSITIVE => {
                let negative = class == NUMERIC_NEGATIVE;
                let out_of_range = || corrupted("a key has a digit out of range");
                let invert = if negative { 0xff } else { 0 };
                let mut next = || Ok::<u8, SqlError>(self.byte()? ^ invert);
                let weight = ordered::take_digits(WEIGHT_DIGITS, &mut next)?;
                let weight = u16::try_from(weight).map_err(|_| out_of_range())?;
                let weight = weight as i16 ^ i16::MIN;
                let mut digits = Vec::new();
                loop {
                    let first = next()?;
                    if first == NUMERIC_END {
                        break;
                    }
                    let mut pair = [first.wrapping_sub(NUMERIC_END), next()?].into_iter();
                    let digit = ordered::take_digits(2, || pair.next().ok_or_else(out_of_range))?;
                    if digit >= 10_000 {
                        return Err(out_of_range());
                    }
                    digits.push(digit as u16);
                }
                let bounded = digits.first().is_some_and(|d| *d != 0)
                    && digits.last().is_some_and(|d| *d != 0);
                // Keys do not store the scale, so derive it from the position of the last digit.
                let scale = (digits.len() as i64 - 1 - i64::from(weight)).max(0) * 4;
                if !bounded || scale > 16_384 {
                    return Err(corrupted("a key has a numeric out of range"));
                }
                let sign = if negative { NumericSign::Negative } else { NumericSign::Positive };
                Numeric { sign, digits, weight, scale: scale as u16 }.trim_scale()
            }
            _ => return Err(corrupted("a key has an unknown numeric")),
        })
    }

    fn text(&mut self) -> SqlResult<Arc<str>> {
        let text = String::from_utf8(self.string()?);
        Ok(text.map_err(|_| corrupted("a key has text that is not UTF-8"))?.into())
    }

    fn datum(&mut self, ty: SqlType) -> SqlResult<Datum> {
        match self.byte()? {
            NULL => return Ok(Datum::Null),
            VALUE => {}
            _ => return Err(corrupted("a key has an unknown tag")),
        }
        self.value(ty)
    }

    fn integer<T: TryFrom<i128>>(&mut self) -> SqlResult<T> {
        let value = ordered::take_integer(|| self.byte())?;
        T::try_from(value).map_err(|_| corrupted("a key has an integer out of range"))
    }

    fn float(&mut self) -> SqlResult<f64> {
        let bits = ordered::take_digits(FLOAT_DIGITS, || self.byte())?;
        let bits = u64::try_from(bits).map_err(|_| corrupted("a key has a float out of range"))?;
        Ok(float_from_bits(bits))
    }

    fn range(&mut self, ty: SqlType) -> SqlResult<Range> {
        let invalid = || corrupted("a key has an unknown range");
        let ty_of_range = TypeId::of(ty).ok_or_else(invalid)?;
        let subtype = ty.subtype().ok_or_else(invalid)?;
        if self.byte()? == FIRST {
            return Ok(Range { ty: ty_of_range, bounds: None });
        }
        let mut ends = Vec::with_capacity(2);
        for is_lower in [true, false] {
            ends.push(match self.byte()? {
                AT => {
                    let value = Some(self.value(subtype)?);
                    let is_behind = self.byte()? == LAST;
                    Bound { value, inclusive: is_behind != is_lower }
                }
                _ => Bound { value: None, inclusive: false },
            });
        }
        let upper = ends.pop().ok_or_else(invalid)?;
        let lower = ends.pop().ok_or_else(invalid)?;
        Ok(Range { ty: ty_of_range, bounds: Some((lower, upper)) })
    }

    /// Reads the dimensions that follow an array's elements.
    fn shaped(&mut self, values: Vec<Datum>) -> SqlResult<Array> {
        let invalid = || corrupted("array in key does not match its dimensions");
        let count: u8 = self.integer()?;
        if usize::from(count) > MAX_ARRAY_DIMENSIONS {
            return Err(invalid());
        }
        let mut dimensions = vec![Dimension { len: 0, lower: 0 }; count.into()];
        for dimension in &mut dimensions {
            dimension.len = self.integer()?;
        }
        for dimension in &mut dimensions {
            dimension.lower = self.integer()?;
        }
        Array::shaped(values, dimensions).map_err(|_| invalid())
    }

    fn value(&mut self, ty: SqlType) -> SqlResult<Datum> {
        Ok(match ty.form() {
            Form::Bool => match self.integer()? {
                0u8 => Datum::Bool(false),
                1 => Datum::Bool(true),
                _ => return Err(corrupted("a key has an unknown boolean")),
            },
            Form::Int2 => Datum::Int2(self.integer()?),
            Form::Int4 => Datum::Int4(self.integer()?),
            Form::Int8 => Datum::Int8(self.integer()?),
            Form::Float4 => Datum::Float4(self.float()? as f32),
            Form::Float8 => Datum::Float8(self.float()?),
            Form::Numeric => Datum::Numeric(self.numeric()?),
            // The key of a nondeterministic collation does not contain the text, so return the key
            // itself.
            Form::Text | Form::Padded if let Some(order) = ty.text_order() => {
                let key = self.string()?;
                order.text_in(&key).map(Datum::text).unwrap_or_else(|| Datum::Bytea(key.into()))
            }
            Form::Padded => Datum::Text(self.text()?).apply_modifier(ty, true)?,
            Form::Text => Datum::Text(self.text()?),
            Form::Bytea => Datum::Bytea(Bytes::from(self.string()?)),
            Form::Date => Datum::Date(self.integer()?),
            Form::Time => Datum::Time(self.integer()?),
            Form::Timestamp => Datum::Timestamp(self.integer()?),
            Form::TimestampTz => Datum::TimestampTz(self.integer()?),
            Form::Interval => {
                let span = ordered::take_digits(SPAN_DIGITS, || self.byte())?;
                interval_of(span as i128 - SPAN_ZERO)?.into()
            }
            Form::Uuid => Datum::Uuid(self.bytes()?),
            Form::Oid => Datum::Oid(self.integer()?),
            Form::Packed => {
                let id =
                    TypeId::of(ty).ok_or_else(|| corrupted("a type cannot be part of a key"))?;
                Datum::Packed(id, self.string()?.into())
            }
            Form::Enum => ty.adopt_stored(Datum::Packed(TypeId::Enum, self.string()?.into()))?,
            Form::Jsonb => json::take(self)?,
            Form::Record => match ty.underlying() {
                SqlType::Composite(ty) => {
                    let ty = ty.get();
                    let fields = ty.fields.iter().map(|field| self.datum(field.ty));
                    ty.row(fields.collect::<SqlResult<_>>()?)
                }
                _ => return Err(corrupted("a type cannot be part of a key")),
            },
            Form::Range => self.range(ty)?.into(),
            Form::Multirange => {
                let range = ty.as_range().unwrap_or(ty);
                let mut ranges = Vec::new();
                loop {
                    match self.byte()? {
                        ARRAY_END => break,
                        VALUE => ranges.push(self.value(range)?),
                        _ => return Err(corrupted("a key has an unknown tag")),
                    }
                }
                Datum::Array(ranges.into())
            }
            Form::Array => {
                let element =
                    ty.element().ok_or_else(|| corrupted("a type cannot be part of a key"))?;
                let mut values = Vec::new();
                loop {
                    match self.byte()? {
                        ARRAY_END => break,
                        SHAPED_END | EARLY_END => return self.shaped(values).map(Datum::Array),
                        NULL => values.push(Datum::Null),
                        VALUE => values.push(self.value(element)?),
                        _ => return Err(corrupted("a key has an unknown tag")),
                    }
                }
                Datum::Array(values.into())
            }
        })
    }
}

/// Converts total microseconds to the equal interval with the smallest day and time fields.
fn interval_of(span: i128) -> SqlResult<Interval> {
    let month = 30 * i128::from(datetime::DAY);
    let day = i128::from(datetime::DAY);
    let invalid = |_| corrupted("a key has an interval out of range");
    // Overflow from months goes into days and time.
    let months = (span / month).clamp(i128::from(i32::MIN), i128::from(i32::MAX));
    let rest = span - months * month;
    let days = (rest / day).clamp(i128::from(i32::MIN), i128::from(i32::MAX));
    Ok(Interval {
        months: months as i32,
        days: days as i32,
        micros: i64::try_from(rest - days * day).map_err(invalid)?,
    })
}

/// Decodes one value from the front of `rest`.
pub fn decode_key_datum(rest: &mut &[u8], ty: SqlType, descending: bool) -> SqlResult<Datum> {
    Reader { rest, invert: if descending { 0xff } else { 0 } }.datum(ty)
}
