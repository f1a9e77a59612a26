//! `vector`, `halfvec` and `sparsevec`, with pgvector's text and binary formats.
//!
//! The stored bytes sort in value order. A dense vector is a sequence of big-endian floats, with
//! the sign bit set for positive numbers and all bits inverted for negative ones. Negative zero is
//! stored as zero. A sparse vector has a tag, an index and a float for each nonzero element, then
//! an end tag and its dimensions. The index of a positive element is inverted.

use std::fmt::Write;

use bytes::{Buf, BufMut, BytesMut};
use half::f16;

use super::definition::{Codec, Comparisons, Form, Modifier, TypeDef};
use super::float::write_f32;
use super::text::{invalid_syntax, trim};
use super::{Datum, SqlType, TextFormat, TypeId, wire};
use crate::error::{SqlError, SqlResult, SqlState};

/// The most elements of a dense vector, and nonzero elements of a sparse one.
pub const MAX_ELEMENTS: usize = 16_000;
const MAX_SPARSE_DIMENSIONS: usize = 1_000_000_000;

const NEGATIVE: u8 = 0;
const END: u8 = 1;
const POSITIVE: u8 = 2;

macro_rules! vector_type {
    ($variant:ident, $oid:literal, $name:literal, $examples:expr) => {
        TypeDef {
            array_oid: $oid + 1,
            functions: [
                ($oid + 2, concat!($name, "_in")),
                ($oid + 3, concat!($name, "_out")),
                ($oid + 4, concat!($name, "_recv")),
                ($oid + 5, concat!($name, "_send")),
            ],
            modifier: Some(&Modifier {
                typmod: |ty| declared(ty).map_or(-1, u32::cast_signed),
                with_typmod: |typmod| SqlType::$variant(u32::try_from(typmod).ok()),
                name: |ty| format!("{}({})", $name, declared(ty).unwrap_or(0)),
                stored: |ty| (declared(ty).unwrap_or(0), 0),
                of_stored: |dimensions, _| Some(SqlType::$variant(Some(dimensions))),
                functions: [($oid + 6, concat!($name, "_typmod_in")), (0, "")],
            }),
            fit: Some(fit),
            comparisons: Some(&Comparisons {
                less: ($oid + 10, concat!($name, "_lt"), $oid + 20),
                less_equal: ($oid + 11, concat!($name, "_le"), $oid + 21),
                equal: ($oid + 12, concat!($name, "_eq"), $oid + 22),
                greater_equal: ($oid + 13, concat!($name, "_ge"), $oid + 23),
                greater: ($oid + 14, concat!($name, "_gt"), $oid + 24),
                not_equal: ($oid + 15, concat!($name, "_ne"), $oid + 25),
                order: ($oid + 16, concat!($name, "_cmp")),
            }),
            examples: $examples,
            ..TypeDef::base(SqlType::$variant(None), $oid, $name, Form::Packed, CODEC)
        }
    };
}

const DENSE_EXAMPLES: &[&str] = &["[-2,1]", "[-1.5]", "[0]", "[0,0]", "[1,2]"];
const SPARSE_EXAMPLES: &[&str] = &["{1:-1}/2", "{2:-3}/2", "{}/2", "{2:3}/2", "{1:1,2:0.5}/2"];

pub(super) static VECTOR: TypeDef = vector_type!(Vector, 14_600, "vector", DENSE_EXAMPLES);
pub(super) static HALFVEC: TypeDef = vector_type!(HalfVec, 14_700, "halfvec", DENSE_EXAMPLES);
pub(super) static SPARSEVEC: TypeDef =
    vector_type!(SparseVec, 14_800, "sparsevec", SPARSE_EXAMPLES);

const CODEC: Codec = Codec { parse, write, receive, send };

fn invalid(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::DATA_EXCEPTION, text)
}

fn out_of_range(id: TypeId, number: &str) -> SqlError {
    let text = format!("\"{number}\" is out of range for type {}", id.def().name);
    SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, text)
}

fn declared(ty: SqlType) -> Option<u32> {
    match ty {
        SqlType::Vector(count) | SqlType::HalfVec(count) | SqlType::SparseVec(count) => count,
        _ => None,
    }
}

fn fit(value: Datum, ty: SqlType, _: bool) -> SqlResult<Datum> {
    match (declared(ty), dimensions(&value)) {
        (Some(wanted), found) if !value.is_null() && wanted as usize != found => {
            Err(invalid(format!("expected {wanted} dimensions, not {found}")))
        }
        _ => Ok(value),
    }
}

/// Returns the most dimensions that a vector type allows.
pub fn dimensions_max(id: TypeId) -> usize {
    if id == TypeId::SparseVec { MAX_SPARSE_DIMENSIONS } else { MAX_ELEMENTS }
}

/// Returns a vector's number of dimensions, or zero for any other value.
pub fn dimensions(value: &Datum) -> usize {
    match value {
        Datum::Packed(TypeId::Vector, bytes) => bytes.len() / 4,
        Datum::Packed(TypeId::HalfVec, bytes) => bytes.len() / 2,
        Datum::Packed(TypeId::SparseVec, bytes) => {
            bytes.last_chunk().map_or(0, |count| u32::from_be_bytes(*count) as usize)
        }
        _ => 0,
    }
}

/// Fails unless a vector type allows this number of dimensions.
pub fn check_dimensions(id: TypeId, count: usize) -> SqlResult<()> {
    let name = id.def().name;
    let max = dimensions_max(id);
    if count == 0 {
        return Err(invalid(format!("{name} must have at least 1 dimension")));
    }
    if count > max {
        let text = format!("{name} cannot have more than {max} dimensions");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
    }
    Ok(())
}

/// Fails with 22000 if two vectors have different dimensions.
pub fn check_same_dimensions(a: &Datum, b: &Datum) -> SqlResult<()> {
    let left = dimensions(a);
    let right = dimensions(b);
    if left == right {
        return Ok(());
    }
    Err(invalid(format!("different {} dimensions {left} and {right}", a.natural_type().name())))
}

fn check_finite(id: TypeId, element: f32) -> SqlResult<()> {
    if element.is_finite() {
        return Ok(());
    }
    let what = if element.is_nan() { "NaN" } else { "infinite value" };
    Err(invalid(format!("{what} not allowed in {}", id.def().name)))
}

fn encode_single(element: f32) -> [u8; 4] {
    let bits = element.to_bits();
    u32::to_be_bytes(if element < 0.0 { !bits } else { bits | 1 << 31 })
}

#[inline(always)]
pub(crate) fn decode_single(bytes: [u8; 4]) -> f32 {
    let stored = i32::from_be_bytes(bytes);
    f32::from_bits((stored ^ (!(stored >> 31) | i32::MIN)).cast_unsigned())
}

#[inline(always)]
pub(crate) fn decode_half(bytes: [u8; 2]) -> f32 {
    /// Two to the power of the difference between the exponent biases.
    const REBIAS: f32 = (1u128 << 112) as f32;
    let stored = i16::from_be_bytes(bytes);
    let bits = u32::from((stored ^ (!(stored >> 15) | i16::MIN)).cast_unsigned());
    // Elements are finite, so the conversion needs no branch and can be vectorized.
    f32::from_bits((bits & 0x8000) << 16 | (bits & 0x7fff) << 13) * REBIAS
}

/// Rounds a number to the precision of a vector type. The result may be infinite.
pub fn rounded(id: TypeId, element: f32) -> f32 {
    if id == TypeId::HalfVec { f16::from_f32(element).to_f32() } else { element }
}

/// Returns the elements of a `vector` or `halfvec`.
pub fn elements(value: &Datum) -> Option<Vec<f32>> {
    match value {
        Datum::Packed(TypeId::Vector, bytes) => {
            Some(bytes.as_chunks().0.iter().copied().map(decode_single).collect())
        }
        Datum::Packed(TypeId::HalfVec, bytes) => {
            Some(bytes.as_chunks().0.iter().copied().map(decode_half).collect())
        }
        _ => None,
    }
}

/// Returns the nonzero elements of a `sparsevec`, with their ascending, zero-based indexes.
pub fn sparse_entries(bytes: &[u8]) -> impl Iterator<Item = (u32, f32)> + '_ {
    bytes.as_chunks::<9>().0.iter().map(|&[tag, a, b, c, d, element @ ..]| {
        let index = u32::from_be_bytes([a, b, c, d]);
        (if tag == POSITIVE { !index } else { index }, decode_single(element))
    })
}

/// Creates a value of any vector type from all of its elements.
pub fn from_elements(id: TypeId, elements: &[f32]) -> SqlResult<Datum> {
    if id == TypeId::SparseVec {
        let entries = (0..).zip(elements.iter().copied()).filter(|(_, element)| *element != 0.0);
        return from_entries(elements.len(), entries.collect());
    }
    check_dimensions(id, elements.len())?;
    let mut bytes = Vec::with_capacity(4 * elements.len());
    for &element in elements {
        check_finite(id, element)?;
        if id == TypeId::Vector {
            bytes.extend(encode_single(element));
            continue;
        }
        let half = f16::from_f32(element);
        if half.is_infinite() {
            let mut shown = String::new();
            write_f32(&mut shown, element);
            return Err(out_of_range(id, &shown));
        }
        bytes.put_u16(if half < f16::ZERO { !half.to_bits() } else { half.to_bits() | 1 << 15 });
    }
    Ok(Datum::Packed(id, bytes.into()))
}

/// Creates a `sparsevec` from elements with zero-based indexes, in any order.
pub fn from_entries(dimensions: usize, mut entries: Vec<(u32, f32)>) -> SqlResult<Datum> {
    if entries.len() > MAX_ELEMENTS {
        let text = format!("sparsevec cannot have more than {MAX_ELEMENTS} non-zero elements");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
    }
    check_dimensions(TypeId::SparseVec, dimensions)?;
    entries.retain(|(_, element)| *element != 0.0);
    entries.sort_unstable_by_key(|(index, _)| *index);
    let mut bytes = Vec::with_capacity(9 * entries.len() + 5);
    let mut previous = None;
    for (index, element) in entries {
        check_finite(TypeId::SparseVec, element)?;
        if index as usize >= dimensions {
            return Err(invalid("sparsevec index out of bounds"));
        }
        if previous.replace(index) == Some(index) {
            return Err(invalid("sparsevec indices must not contain duplicates"));
        }
        bytes.put_u8(if element < 0.0 { NEGATIVE } else { POSITIVE });
        bytes.put_u32(if element < 0.0 { index } else { !index });
        bytes.extend(encode_single(element));
    }
    bytes.put_u8(END);
    bytes.put_u32(dimensions as u32);
    Ok(Datum::Packed(TypeId::SparseVec, bytes.into()))
}

fn parse(ty: SqlType, text: &str, _: &TextFormat) -> SqlResult<Datum> {
    let id = TypeId::of(ty).unwrap_or(TypeId::Vector);
    let malformed = || invalid_syntax(id.def().name, text);
    let element = |number: &str| match trim(number).parse::<f32>() {
        Ok(value) if value.is_infinite() && !number.contains(['i', 'I']) => {
            Err(out_of_range(id, trim(number)))
        }
        parsed => parsed.map_err(|_| malformed()),
    };
    let (open, close) = if id == TypeId::SparseVec { ('{', '}') } else { ('[', ']') };
    let parts = trim(text).strip_prefix(open).and_then(|rest| rest.split_once(close));
    let (list, rest) = parts.ok_or_else(malformed)?;
    let items = list.split(',').take(if trim(list).is_empty() { 0 } else { MAX_ELEMENTS + 1 });
    if id != TypeId::SparseVec {
        if !rest.is_empty() {
            return Err(malformed());
        }
        return from_elements(id, &items.map(element).collect::<SqlResult<Vec<_>>>()?);
    }
    let integer = |number: &str| match trim(number).parse::<i128>() {
        Ok(value) => Ok(value.clamp(0, u32::MAX.into()) as u32),
        Err(_) => Err(malformed()),
    };
    let entries = items.map(|item| {
        let (index, number) = item.split_once(':').ok_or_else(malformed)?;
        Ok((integer(index)?.wrapping_sub(1), element(number)?))
    });
    let dimensions = integer(trim(rest).strip_prefix('/').ok_or_else(malformed)?)?;
    from_entries(dimensions as usize, entries.collect::<SqlResult<_>>()?)
}

fn write(value: &Datum, ty: SqlType, format: &TextFormat, out: &mut String) {
    if let Datum::Packed(TypeId::SparseVec, bytes) = value {
        out.push('{');
        for (at, (index, element)) in sparse_entries(bytes).enumerate() {
            let _ = write!(out, "{}{}:", if at > 0 { "," } else { "" }, index + 1);
            write_f32(out, element);
        }
        let _ = write!(out, "}}/{}", dimensions(value));
        return;
    }
    let Some(elements) = elements(value) else {
        return value.write_as_natural_type(ty, format, out);
    };
    for (at, element) in elements.into_iter().enumerate() {
        out.push(if at > 0 { ',' } else { '[' });
        write_f32(out, element);
    }
    out.push(']');
}

fn receive(ty: SqlType, mut bytes: &[u8], _: u8) -> SqlResult<Datum> {
    let id = TypeId::of(ty).unwrap_or(TypeId::Vector);
    let (header_width, width) = match id {
        TypeId::SparseVec => (4, 8),
        TypeId::HalfVec => (2, 2),
        _ => (2, 4),
    };
    let mut header = || bytes.try_get_uint(header_width).map_err(|_| wire::too_short());
    let dimensions = header()? as usize;
    let count = if id == TypeId::SparseVec { header()? as usize } else { dimensions };
    if let unused @ 1.. = header()? {
        return Err(invalid(format!("expected unused to be 0, not {unused}")));
    }
    wire::check_consumed(bytes.get(count * width..).ok_or_else(wire::too_short)?)?;
    if id == TypeId::SparseVec {
        let (mut indexes, mut elements) = bytes.split_at(4 * count);
        let entries = (0..count).map(|_| (indexes.get_u32(), elements.get_f32()));
        return from_entries(dimensions, entries.take(MAX_ELEMENTS + 1).collect());
    }
    let elements = (0..count).map(|_| match id {
        TypeId::HalfVec => f16::from_bits(bytes.get_u16()).to_f32(),
        _ => bytes.get_f32(),
    });
    from_elements(id, &elements.collect::<Vec<_>>())
}

fn send(value: &Datum, ty: SqlType, out: &mut BytesMut) {
    if let Datum::Packed(TypeId::SparseVec, bytes) = value {
        for header in [dimensions(value), sparse_entries(bytes).count(), 0] {
            out.put_u32(header as u32);
        }
        sparse_entries(bytes).for_each(|(index, _)| out.put_u32(index));
        sparse_entries(bytes).for_each(|(_, element)| out.put_f32(element));
        return;
    }
    let Some(elements) = elements(value) else { return value.send_as_natural_type(ty, out) };
    out.put_u16(elements.len() as u16);
    out.put_u16(0);
    for element in elements {
        match ty {
            SqlType::HalfVec(_) => out.put_u16(f16::from_f32(element).to_bits()),
            _ => out.put_f32(element),
        }
    }
}
