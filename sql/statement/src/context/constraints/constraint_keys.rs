//! The values of constrained columns, as checks compare them and pass them to queries.

use std::collections::BTreeSet;

use sql_rows::row::encode_key_datum;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};

/// The size at which [`CheckedKeys`] forgets its keys, which only costs repeated lookups.
const CHECKED_BYTES: usize = 16 << 20;

pub(in crate::context) type Key = [Datum];

/// The encoded keys that a check of references has looked up.
#[derive(Default)]
pub(in crate::context) struct CheckedKeys {
    keys: BTreeSet<Vec<u8>>,
    bytes: usize,
}

impl CheckedKeys {
    /// Returns false if the key is known.
    pub(in crate::context) fn insert(&mut self, key: Vec<u8>) -> bool {
        if self.bytes > CHECKED_BYTES {
            *self = CheckedKeys::default();
        }
        let bytes = size_of_val(&key) + key.capacity();
        let is_new = self.keys.insert(key);
        self.bytes += if is_new { bytes } else { 0 };
        is_new
    }
}

/// Encodes a key so that equal keys have equal bytes.
pub(super) fn encoded(key: &Key, types: &[SqlType]) -> SqlResult<Vec<u8>> {
    let mut bytes = Vec::new();
    for (value, ty) in key.iter().zip(types) {
        encode_key_datum(&mut bytes, *ty, value, false)?;
    }
    Ok(bytes)
}

/// The keys column by column, as arrays; none if a type has no arrays.
pub(super) fn arrays(types: &[SqlType], keys: &[&Key]) -> Option<(Vec<SqlType>, Vec<Datum>)> {
    let column = |(at, ty): (usize, &SqlType)| {
        let values = keys.iter().map(|key| key.get(at).cloned().unwrap_or(Datum::Null));
        Some((ty.array_of()?, Datum::Array(values.collect())))
    };
    types.iter().enumerate().map(column).collect()
}
