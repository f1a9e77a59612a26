//! Hash-sharded indexes. Sequential keys all land at one end of an index, making one range a
//! hotspot. A bucket byte before the columns spreads these writes.
//!
//! ```text
//!  03 ‖ table ‖ index ‖ bucket ‖ columns [‖ primary key columns]
//! ```
//!
//! - BUCKETS-1. The bucket depends only on the encoded key columns. Equal values encode equally
//!   (ROW-3), so they share a bucket and a uniqueness check reads one key.
//! - BUCKETS-2. Apart from the bucket, keys match those of an unsharded index. Scans merge the
//!   buckets in that order (`op::scan`), so the planner can rely on index order without knowing
//!   about buckets.
//! - BUCKETS-3. A partial index keeps the rows that satisfy its predicate in bucket 1, and the
//!   others in bucket 2. A scan reads only the first if its conditions imply the predicate. The
//!   second keeps a cached plan correct for all parameter values.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::distribution::hash;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};

use super::{index_prefix, prefix_end};

/// Returns the one-based bucket for encoded columns. This function is part of the storage format.
fn bucket_of(columns: &[u8], buckets: u8) -> u8 {
    (hash(columns) % u32::from(buckets)) as u8 + 1
}

fn bucket_in(index: &IndexDescriptor, columns: &[u8]) -> u8 {
    match index.predicate_buckets {
        // The last column is ascending, and either true or NULL.
        true => 1 + u8::from(columns.last() == Some(&super::key::NULL)),
        false => bucket_of(columns, index.buckets),
    }
}

/// Inserts the bucket byte at `start`. The rest of the key must be exactly the index's columns.
#[inline]
pub(super) fn insert(key: &mut Vec<u8>, start: usize, index: &IndexDescriptor) {
    if index.bucket_count() > 0 {
        key.insert(start, bucket_in(index, &key[start..]));
    }
}

/// Maps an unbucketed span to one span per bucket. If `is_one_key`, the span fixes every column and
/// maps to a single bucket.
pub fn in_buckets(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    span: &Range<Bytes>,
    is_one_key: bool,
) -> Vec<Range<Bytes>> {
    let prefix = index_prefix(table.place(), index.id);
    let within = |bucket: u8, key: &[u8]| match key.strip_prefix(&prefix[..]) {
        Some(columns) => [&prefix[..], &[bucket], columns].concat().into(),
        // The end of the index.
        None => prefix_end(&[&prefix[..], &[bucket]].concat()),
    };
    let only = span
        .start
        .get(prefix.len()..)
        .filter(|_| is_one_key)
        .map(|columns| bucket_in(index, columns));
    let buckets = only.map_or(1..=index.bucket_count(), |only| only..=only);
    buckets.map(|bucket| within(bucket, &span.start)..within(bucket, &span.end)).collect()
}

#[cfg(test)]
mod tests {
    use sql_values::types::{Datum, SqlType};

    use super::*;
    use crate::row::encode_key_datum;

    #[test]
    fn numbers_that_follow_each_other_are_spread_evenly() {
        for (buckets, step) in [(2, 1), (8, 1), (16, 1_000_000), (7, 128), (128, 1)] {
            let mut counts = vec![0; usize::from(buckets)];
            for number in 0..400 * i64::from(buckets) {
                let mut key = Vec::new();
                encode_key_datum(&mut key, SqlType::Int8, &Datum::Int8(number * step), false)
                    .unwrap();
                counts[usize::from(bucket_of(&key, buckets)) - 1] += 1;
            }
            assert!(counts.iter().all(|count| (320..480).contains(count)), "{counts:?}");
        }
    }

    #[test]
    fn buckets_are_those_that_stores_have() {
        assert_eq!(
            [&b""[..], b"\x10\x11", b"\x10abc\x01\x01"].map(|key| bucket_of(key, 128)),
            [85, 45, 100]
        );
    }
}
