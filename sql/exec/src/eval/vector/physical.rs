//! Comparisons of values whose physical order is their SQL order.
//!
//! Arrow has such kernels, but for all of its types, and they take as long to compile as this crate.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{ByteArrayType, Int16Type, Int32Type, Int64Type, UInt32Type};
use arrow_array::{Array, ArrayRef, ArrowPrimitiveType, BooleanArray, GenericByteArray};
use arrow_buffer::{BooleanBuffer, Buffer, NullBuffer};
use arrow_schema::DataType;
use sql_catalog::function::Kernel;

/// The two tests to which all six comparisons reduce.
#[derive(Clone, Copy)]
enum Test {
    Equal,
    Less,
}

/// Compares two arrays of one type. Either may be a single value, which must not be NULL.
pub(super) fn compare(kernel: Kernel, a: &ArrayRef, b: &ArrayRef) -> Option<ArrayRef> {
    let (test, a, b, is_negated) = match kernel {
        Kernel::Equal => (Test::Equal, a, b, false),
        Kernel::NotEqual => (Test::Equal, a, b, true),
        Kernel::Less => (Test::Less, a, b, false),
        Kernel::GreaterEqual => (Test::Less, a, b, true),
        Kernel::Greater => (Test::Less, b, a, false),
        Kernel::LessEqual => (Test::Less, b, a, true),
        Kernel::Add | Kernel::Subtract | Kernel::Multiply | Kernel::Divide => return None,
    };
    let len = if a.len() == 1 { b.len() } else { a.len() };
    if b.len() != 1 && b.len() != len {
        return None;
    }
    let values = match a.data_type() {
        DataType::Int16 => integers::<Int16Type>(test, a, b, len)?,
        DataType::Int32 => integers::<Int32Type>(test, a, b, len)?,
        DataType::Int64 => integers::<Int64Type>(test, a, b, len)?,
        DataType::UInt32 => integers::<UInt32Type>(test, a, b, len)?,
        DataType::Utf8 => bytes(test, a.as_string::<i32>(), b.as_string_opt()?, len),
        DataType::Binary => bytes(test, a.as_binary::<i32>(), b.as_binary_opt()?, len),
        _ => return None,
    };
    let [a, b] = [a, b].map(|values| values.nulls().filter(|_| values.len() == len));
    let values = if is_negated { !&values } else { values };
    Some(Arc::new(BooleanArray::new(values, NullBuffer::union(a, b))))
}

fn integers<T>(test: Test, a: &ArrayRef, b: &ArrayRef, len: usize) -> Option<BooleanBuffer>
where
    T: ArrowPrimitiveType<Native: Ord>,
{
    let a = a.as_primitive_opt::<T>()?.values();
    let b = b.as_primitive_opt::<T>()?.values();
    let words = match test {
        Test::Equal => pack(a, b, |a, b| a == b),
        Test::Less => pack(a, b, |a, b| a < b),
    };
    Some(BooleanBuffer::new(Buffer::from_vec(words), 0, len))
}

/// Returns one bit for each pair of values, in Arrow's order.
fn pack<T: Copy>(a: &[T], b: &[T], holds: impl Fn(T, T) -> bool) -> Vec<u64> {
    let mut words: Vec<u64> = match (a, b) {
        (a, &[b]) => a.chunks(64).map(|a| packed_bits(a.iter().map(|&a| holds(a, b)))).collect(),
        (&[a], b) => b.chunks(64).map(|b| packed_bits(b.iter().map(|&b| holds(a, b)))).collect(),
        _ => {
            let word =
                |(a, b): (&[T], &[T])| packed_bits(a.iter().zip(b).map(|(&a, &b)| holds(a, b)));
            a.chunks(64).zip(b.chunks(64)).map(word).collect()
        }
    };
    words.iter_mut().for_each(|word| *word = word.to_le());
    words
}

/// Packs up to 64 bits, with the first as the lowest. The detour through bytes lets the compiler
/// vectorize the comparisons, and one multiplication then gathers the low bits of eight bytes.
#[inline]
pub(crate) fn packed_bits(bits: impl Iterator<Item = bool>) -> u64 {
    let mut bytes = [0u8; 64];
    bytes.iter_mut().zip(bits).for_each(|(byte, bit)| *byte = bit.into());
    let gather =
        |bytes: &[u8; 8]| u64::from_le_bytes(*bytes).wrapping_mul(0x0102_0408_1020_4080) >> 56;
    bytes.as_chunks::<8>().0.iter().rev().fold(0, |word, bytes| word << 8 | gather(bytes))
}

fn bytes<T: ByteArrayType<Offset = i32>>(
    test: Test,
    a: &GenericByteArray<T>,
    b: &GenericByteArray<T>,
    len: usize,
) -> BooleanBuffer {
    let [a, b] = [a, b].map(|values| {
        let offsets = values.value_offsets();
        let data = values.value_data();
        let step = usize::from(values.len() != 1);
        move |row: usize| &data[offsets[row * step] as usize..offsets[row * step + 1] as usize]
    });
    match test {
        // Most values differ at one end, which saves the call of `memcmp`.
        Test::Equal => BooleanBuffer::collect_bool(len, |row| {
            let a = a(row);
            let b = b(row);
            (a.first() == b.first()) & (a.last() == b.last()) && a == b
        }),
        Test::Less => BooleanBuffer::collect_bool(len, |row| a(row) < b(row)),
    }
}

#[cfg(test)]
mod tests {
    use arrow_array::{Int32Array, StringArray};

    use super::*;

    #[test]
    fn results_are_right_across_words_and_in_slices() {
        let value =
            |seed: usize, row: usize| (row * seed % 11 != 3).then_some((row * seed % 5) as i32);
        for (is_text, len) in [(false, 64), (false, 131), (true, 131)] {
            let array = |seed, len| -> ArrayRef {
                let values = (0..len + 2).map(|row| value(seed, row));
                match is_text {
                    true => Arc::new(
                        values
                            .map(|v| v.map(|v| v.to_string()))
                            .collect::<StringArray>()
                            .slice(2, len),
                    ),
                    false => Arc::new(values.collect::<Int32Array>().slice(2, len)),
                }
            };
            for (a_len, b_len) in [(len, len), (len, 1), (1, len)] {
                let found = compare(Kernel::GreaterEqual, &array(3, a_len), &array(8, b_len));
                let expected = (0..len)
                    .map(|row| Some(value(3, row % a_len + 2)? >= value(8, row % b_len + 2)?));
                assert_eq!(found.unwrap().as_boolean(), &expected.collect::<BooleanArray>());
            }
        }
    }
}
