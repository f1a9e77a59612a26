//! The compact form of a column in the column cache.
//!
//! Integers and decimals are stored as offsets from the chunk's minimum, and strings with few
//! distinct values as a dictionary. Unpacking restores the same Arrow type and values.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Decimal128Type, Int32Type, Int64Type};
use arrow_array::{Array, ArrayRef, ArrowPrimitiveType, PrimitiveArray, UInt8Array, UInt32Array};
use arrow_buffer::{NullBuffer, NullBufferBuilder};
use arrow_schema::DataType;
use arrow_select::take::take;
use sql_values::error::SqlResult;
use sql_values::types::SqlType;

use super::mask::Mask;
use crate::batch::{arrow_bug, column};

/// A dictionary is used if each value occurs this often on average.
const MIN_REPEATS: usize = 2;

pub(super) enum Packed {
    Plain(ArrayRef),
    Numbers(Numbers),
    /// The distinct values, NULL included, and each row's position among them.
    Dictionary(ArrayRef, UInt8Array),
}

pub(super) struct Numbers {
    ty: DataType,
    min: i128,
    offsets: Offsets,
    nulls: Option<NullBuffer>,
}

enum Offsets {
    U8(Box<[u8]>),
    U16(Box<[u16]>),
    U32(Box<[u32]>),
}

/// Evaluates an expression for the slice of whichever width the offsets have.
macro_rules! with_offsets {
    ($numbers:expr, |$offsets:ident| $body:expr) => {
        match &$numbers.offsets {
            Offsets::U8($offsets) => $body,
            Offsets::U16($offsets) => $body,
            Offsets::U32($offsets) => $body,
        }
    };
}

impl Packed {
    pub(super) fn new(values: ArrayRef) -> Packed {
        let packed = match values.data_type() {
            DataType::Int32 => numbers(values.as_primitive::<Int32Type>()),
            DataType::Int64 => numbers(values.as_primitive::<Int64Type>()),
            DataType::Decimal128(..) => numbers(values.as_primitive::<Decimal128Type>()),
            DataType::Utf8 => dictionary(&values, values.as_string::<i32>().iter()),
            DataType::Binary => dictionary(&values, values.as_binary::<i32>().iter()),
            _ => None,
        };
        packed.unwrap_or_else(|| Packed::plain(values))
    }

    pub(super) fn plain(mut values: ArrayRef) -> Packed {
        values.shrink_to_fit();
        Packed::Plain(values)
    }

    /// Returns the size of the heap data.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Packed::Plain(values) => values.get_array_memory_size(),
            Packed::Dictionary(values, rows) => values.get_array_memory_size() + rows.len(),
            Packed::Numbers(numbers) => {
                let nulls = numbers.nulls.as_ref().map_or(0, |nulls| nulls.buffer().capacity());
                with_offsets!(numbers, |offsets| size_of_val(&**offsets)) + nulls
            }
        }
    }

    pub(super) fn unpack(&self) -> Option<ArrayRef> {
        self.take(None).ok()
    }

    /// Unpacks some rows, or all.
    fn take(&self, rows: Option<&[u32]>) -> SqlResult<ArrayRef> {
        match (self, rows) {
            (Packed::Numbers(numbers), _) => Ok(unpack_numbers(&[(numbers, rows)])),
            (Packed::Plain(values), None) => Ok(Arc::clone(values)),
            (Packed::Plain(values), Some(rows)) => {
                take(values, &UInt32Array::from(rows.to_vec()), None)
            }
            (Packed::Dictionary(values, codes), None) => take(values, codes, None),
            (Packed::Dictionary(values, codes), Some(rows)) => {
                let codes = rows.iter().map(|row| codes.value(*row as usize).into());
                take(values, &UInt32Array::from_iter_values(codes), None)
            }
        }
        .map_err(arrow_bug)
    }
}

/// A column of a chunk, and the wanted rows unless that is all of them.
pub(super) type Part<'a, C> = (&'a C, Option<&'a [u32]>);

/// Unpacks rows of one column in at least one chunk.
pub(super) fn gather(ty: SqlType, parts: &[Part<'_, Packed>]) -> SqlResult<ArrayRef> {
    let numbers = parts.iter().map(|(column, rows)| match column {
        Packed::Numbers(numbers) => Some((numbers, *rows)),
        _ => None,
    });
    match numbers.collect::<Option<Vec<_>>>() {
        Some(parts) if parts.iter().all(|part| part.0.ty == parts[0].0.ty) => {
            Ok(unpack_numbers(&parts))
        }
        _ => {
            let arrays = parts.iter().map(|(column, rows)| column.take(*rows));
            column::concat(ty, &arrays.collect::<SqlResult<Vec<_>>>()?)
        }
    }
}

/// The parts must have one type.
fn unpack_numbers(parts: &[Part<'_, Numbers>]) -> ArrayRef {
    match parts[0].0.ty {
        DataType::Int32 => {
            unpack_as::<Int32Type>(parts, |min, n| (min as i32).wrapping_add_unsigned(n))
        }
        DataType::Int64 => {
            unpack_as::<Int64Type>(parts, |min, n| (min as i64).wrapping_add(n.into()))
        }
        _ => unpack_as::<Decimal128Type>(parts, |min, n| min.wrapping_add(n.into())),
    }
}

fn unpack_as<T: ArrowPrimitiveType>(
    parts: &[Part<'_, Numbers>],
    value: impl Fn(i128, u32) -> T::Native,
) -> ArrayRef {
    fn append<O: Copy + Into<u32>, N>(
        values: &mut Vec<N>,
        (offsets, rows): Part<'_, Box<[O]>>,
        value: impl Fn(u32) -> N,
    ) {
        match rows {
            None => values.extend(offsets.iter().map(|n| value((*n).into()))),
            Some(rows) => values.extend(rows.iter().map(|at| value(offsets[*at as usize].into()))),
        }
    }
    let count = |(numbers, rows): &Part<'_, Numbers>| {
        rows.map_or(with_offsets!(numbers, |offsets| offsets.len()), <[u32]>::len)
    };
    let len = parts.iter().map(count).sum();
    let mut values = Vec::with_capacity(len);
    let mut nulls = NullBufferBuilder::new(len);
    for part @ &(numbers, rows) in parts {
        let min = numbers.min;
        with_offsets!(numbers, |offsets| append(&mut values, (offsets, rows), |n| value(min, n)));
        match (&numbers.nulls, rows) {
            (None, _) => nulls.append_n_non_nulls(count(part)),
            (Some(own), None) => nulls.append_buffer(own),
            (Some(own), Some(rows)) => {
                rows.iter().for_each(|row| nulls.append(own.is_valid(*row as usize)));
            }
        }
    }
    let values = PrimitiveArray::<T>::new(values.into(), nulls.finish());
    Arc::new(values.with_data_type(parts[0].0.ty.clone()))
}

impl Numbers {
    /// Returns the number of fractional digits of the values.
    pub(super) fn scale(&self) -> u8 {
        if let DataType::Decimal128(_, scale) = self.ty { scale as u8 } else { 0 }
    }

    /// Keeps the rows whose unscaled value is in `range`.
    pub(super) fn keep_within(&self, range: RangeInclusive<i128>, mask: &mut Mask) {
        // Comparisons of the offsets' own width fill a vector register with the most values.
        fn keep<O: Copy + Ord + TryFrom<i128>>(
            offsets: &[O],
            (low, high): (i128, i128),
            mask: &mut Mask,
        ) {
            let largest = (1 << (8 * size_of::<O>())) - 1;
            match (O::try_from(low.max(0)), O::try_from(high.min(largest))) {
                (Ok(low), Ok(high)) => mask.retain(offsets, |n| (low <= n) & (n <= high)),
                _ => mask.clear(),
            }
        }
        let ends = (range.start().saturating_sub(self.min), range.end().saturating_sub(self.min));
        mask.retain_valid(self.nulls.as_ref());
        with_offsets!(self, |offsets| keep(offsets, ends, mask));
    }

    /// Keeps the rows whose value `holds` accepts, unless the values are decimals.
    pub(super) fn keep_integers(&self, holds: impl Fn(i64) -> bool, mask: &mut Mask) {
        if self.ty.is_integer() {
            let min = self.min as i64;
            mask.retain_valid(self.nulls.as_ref());
            with_offsets!(self, |all| mask.retain(all, |n| holds(min.wrapping_add(n.into()))));
        }
    }
}

fn numbers<T: ArrowPrimitiveType<Native: Into<i128>>>(
    values: &PrimitiveArray<T>,
) -> Option<Packed> {
    let all = || values.iter().map(|value| value.map(Into::<i128>::into));
    let min = all().flatten().min().unwrap_or(0);
    let range = all().flatten().max().unwrap_or(0).checked_sub(min)?;
    let offsets = all().map(|value| value.map_or(0, |value| value - min));
    let offsets = match u32::try_from(range).ok()? {
        0..=0xff => Offsets::U8(offsets.map(|n| n as u8).collect()),
        0x100..=0xffff => Offsets::U16(offsets.map(|n| n as u16).collect()),
        _ if size_of::<T::Native>() == size_of::<u32>() => return None,
        _ => Offsets::U32(offsets.map(|n| n as u32).collect()),
    };
    let ty = values.data_type().clone();
    let nulls = values.nulls().cloned();
    Some(Packed::Numbers(Numbers { ty, min, offsets, nulls }))
}

fn dictionary<K: Ord>(values: &ArrayRef, keys: impl Iterator<Item = K>) -> Option<Packed> {
    let mut known = BTreeMap::new();
    let mut first_rows = Vec::new();
    let mut rows = Vec::with_capacity(values.len());
    for (row, key) in keys.enumerate() {
        let position = *known.entry(key).or_insert_with(|| {
            first_rows.push(row as u32);
            first_rows.len() - 1
        });
        rows.push(u8::try_from(position).ok()?);
    }
    if first_rows.len() * MIN_REPEATS > rows.len() {
        return None;
    }
    let distinct = take(values, &UInt32Array::from(first_rows), None).ok()?;
    Some(Packed::Dictionary(distinct, rows.into()))
}

#[cfg(test)]
mod tests {
    use arrow_array::{Decimal128Array, Int32Array, Int64Array, StringArray};

    use super::*;

    /// Checks that the values survive packing, and returns the whole bytes per row.
    fn width(values: impl Array + 'static) -> usize {
        let values: ArrayRef = Arc::new(values);
        let packed = Packed::new(values.clone());
        assert_eq!(&packed.unpack().unwrap(), &values);
        let gathered = gather(SqlType::Unknown, &[(&packed, Some(&[1, 2][..])), (&packed, None)]);
        let parts = [values.slice(1, 2), values.clone()];
        assert_eq!(&gathered.unwrap(), &column::concat(SqlType::Unknown, &parts).unwrap());
        packed.bytes() / values.len()
    }

    fn column<T: Copy>(low: T, high: T) -> Vec<Option<T>> {
        [Some(high), None, Some(low), Some(low)].repeat(256)
    }

    #[test]
    fn numbers_take_the_width_of_their_range() {
        let widths =
            [(255, 1), (256, 2), (65_535, 2), (65_536, 4), ((1 << 32) - 1, 4), (1 << 32, 8)];
        for (range, bytes) in widths {
            for low in [i64::MIN, -7, i64::MAX - range] {
                assert_eq!(width(Int64Array::from(column(low, low + range))), bytes);
            }
        }
        assert_eq!(width(Int32Array::from(column(i32::MAX - 300, i32::MAX))), 2);
        assert_eq!(width(Int32Array::from(column(i32::MIN, i32::MAX))), 4);
        assert_eq!(width(Int32Array::new_null(1_024)), 1);
        let max = 10_i128.pow(38) - 1;
        for (low, bytes) in [(max - 9, 1), (-max, 16)] {
            let values = Decimal128Array::from(column(low, max));
            assert_eq!(width(values.with_precision_and_scale(38, 2).unwrap()), bytes);
        }
    }

    #[test]
    fn repeated_strings_use_a_dictionary() {
        assert_eq!(width(StringArray::from(column("", "größer"))), 1);
        let texts = |n| StringArray::from_iter_values((0..1_024).map(|i| format!("{:8}", i % n)));
        assert!(width(texts(256)) < 6 && width(texts(257)) >= 12);
    }
}
