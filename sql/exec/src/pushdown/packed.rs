//! The compact form of a column in the column cache.
//!
//! Integers and decimals are stored as offsets from the chunk's minimum, and strings with few
//! distinct values as a dictionary. Unpacking restores the same Arrow type and values.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Decimal128Type, Int32Type, Int64Type};
use arrow_array::{Array, ArrayRef, ArrowPrimitiveType, PrimitiveArray, UInt8Array, UInt32Array};
use arrow_buffer::NullBuffer;
use arrow_schema::DataType;
use arrow_select::take::take;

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
            Packed::Numbers(Numbers { offsets, nulls, .. }) => {
                let offsets = match offsets {
                    Offsets::U8(offsets) => size_of_val(&**offsets),
                    Offsets::U16(offsets) => size_of_val(&**offsets),
                    Offsets::U32(offsets) => size_of_val(&**offsets),
                };
                offsets + nulls.as_ref().map_or(0, |nulls| nulls.buffer().capacity())
            }
        }
    }

    pub(super) fn unpack(&self) -> Option<ArrayRef> {
        Some(match self {
            Packed::Plain(values) => Arc::clone(values),
            Packed::Dictionary(values, rows) => take(values, rows, None).ok()?,
            Packed::Numbers(numbers) => {
                let min = numbers.min;
                match numbers.ty {
                    DataType::Int32 => {
                        numbers.unpack::<Int32Type>(|n| (min as i32).wrapping_add_unsigned(n))
                    }
                    DataType::Int64 => {
                        numbers.unpack::<Int64Type>(|n| (min as i64).wrapping_add(n.into()))
                    }
                    _ => numbers.unpack::<Decimal128Type>(|n| min.wrapping_add(n.into())),
                }
            }
        })
    }
}

impl Numbers {
    fn unpack<T: ArrowPrimitiveType>(&self, value: impl Fn(u32) -> T::Native) -> ArrayRef {
        let values: Vec<T::Native> = match &self.offsets {
            Offsets::U8(offsets) => offsets.iter().map(|n| value((*n).into())).collect(),
            Offsets::U16(offsets) => offsets.iter().map(|n| value((*n).into())).collect(),
            Offsets::U32(offsets) => offsets.iter().map(|n| value(*n)).collect(),
        };
        let values = PrimitiveArray::<T>::new(values.into(), self.nulls.clone());
        Arc::new(values.with_data_type(self.ty.clone()))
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
    let (ty, nulls) = (values.data_type().clone(), values.nulls().cloned());
    Some(Packed::Numbers(Numbers { ty, min, offsets, nulls }))
}

fn dictionary<K: Ord>(values: &ArrayRef, keys: impl Iterator<Item = K>) -> Option<Packed> {
    let (mut known, mut first_rows) = (BTreeMap::new(), Vec::new());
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
