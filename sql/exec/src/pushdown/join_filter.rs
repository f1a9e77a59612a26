//! A summary of a hash join's build keys, with which a scan drops rows that cannot match.
//!
//! The filter may pass other keys too, and a scan may ignore it, because the join checks every row.

use arrow_array::{Array, ArrayRef, BooleanArray};
use arrow_buffer::{BooleanBuffer, bit_util};
use bytes::Bytes;
use sql_values::error::SqlResult;

use crate::batch::{Batch, column};

/// Every request of the scan carries the bitmap.
const MAX_BITS: usize = 1 << 20;
/// The size that a bitmap has if it can, and the size below which it rejects too little.
const BITS_PER_KEY: usize = 128;
const MIN_BITS_PER_KEY: usize = 4;
/// The size that even a few keys get, unless they lie closer together.
const MIN_BITS: usize = 1 << 14;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct JoinFilter {
    /// The slot of the key, which is stored as integers.
    #[prost(uint32, tag = "1")]
    pub(crate) slot: u32,
    #[prost(sint64, tag = "2")]
    min: i64,
    /// The difference between the largest and the smallest key.
    #[prost(uint64, tag = "3")]
    range: u64,
    /// One bit for each offset from `min`, modulo the size, which is a power of two.
    #[prost(bytes = "bytes", tag = "4")]
    bits: Bytes,
}

impl JoinFilter {
    /// Returns `None` if the keys are not integers, or too many.
    pub(crate) fn of(keys: &ArrayRef, slot: usize) -> Option<JoinFilter> {
        if keys.len() > MAX_BITS / MIN_BITS_PER_KEY {
            return None;
        }
        let values = column::integers(keys)?;
        let nulls = keys.nulls();
        let rows = (0..keys.len()).filter(|row| nulls.is_none_or(|nulls| nulls.is_valid(*row)));
        let values = rows.map(|row| values[row]);
        let min = values.clone().min()?;
        let range = values.clone().max()?.abs_diff(min);
        let wanted = (keys.len() * BITS_PER_KEY).max(MIN_BITS);
        let size = range.saturating_add(1).min(wanted as u64) as usize;
        let size = size.clamp(8, MAX_BITS).next_power_of_two();
        let mut bits = vec![0; size / 8];
        values
            .for_each(|key| bit_util::set_bit(&mut bits, key.abs_diff(min) as usize & (size - 1)));
        Some(JoinFilter { slot: slot as u32, min, range, bits: bits.into() })
    }

    /// Returns the filter for an input that has the key in another slot.
    pub(crate) fn for_slot(&self, slot: usize) -> JoinFilter {
        JoinFilter { slot: slot as u32, ..self.clone() }
    }

    /// Returns a function that says whether a key passes.
    #[inline]
    pub(super) fn test_fn(&self) -> impl Fn(i64) -> bool {
        let min = self.min;
        let range = self.range;
        let bits = &self.bits[..];
        let mask = (bits.len() * 8).wrapping_sub(1);
        move |key| {
            let offset = key.wrapping_sub(min) as u64;
            let at = offset as usize & mask;
            (offset <= range) & bits.get(at / 8).is_none_or(|byte| byte >> (at % 8) & 1 == 1)
        }
    }

    fn test(&self, rows: &Batch) -> Option<BooleanBuffer> {
        let keys = rows.column(self.slot as usize)?;
        let values = column::integers(keys)?;
        let passes = self.test_fn();
        let passes = BooleanBuffer::collect_bool(values.len(), |row| passes(values[row]));
        Some(keys.nulls().map(|nulls| &passes & nulls.inner()).unwrap_or(passes))
    }

    /// Returns the rows that pass all filters, if any.
    pub(crate) fn apply(filters: &[JoinFilter], rows: Batch) -> SqlResult<Option<Batch>> {
        match filters.iter().filter_map(|filter| filter.test(&rows)).reduce(|a, b| &a & &b) {
            Some(passes) => rows.filter(&BooleanArray::new(passes, None)),
            None => Ok(Some(rows)),
        }
    }
}
