//! The hash table of joins, grouping and DISTINCT, which works on whole columns.

mod integers;

use arrow_array::Array;
use arrow_buffer::{NullBuffer, ScalarBuffer};
use arrow_row::Rows;
use hashbrown::HashTable;
use sql_catalog::function::EvalContext;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::{Pool, Reservation};
use sql_values::types::SqlType;
use xxhash_rust::xxh3::xxh3_64;

use self::integers::IntegerNumbers;
pub(crate) use self::integers::mix;
use crate::batch::{Batch, NONE, column};
use crate::key_encoder::KeyEncoder;

/// From this size on, the copy that a growing key buffer makes is reserved in advance.
const LARGE_BYTES: usize = 32 << 20;

/// The keys of a batch, encoded by the [`KeyIndex`] that looks them up.
pub(crate) enum Keys {
    /// One column that is stored as integers, or no column.
    Integers(ScalarBuffer<i64>, Option<NullBuffer>),
    Rows(Rows),
}

impl Keys {
    /// Returns a row's hash, which depends only on its key.
    pub(crate) fn hash(&self, row: usize) -> u64 {
        match self {
            Keys::Integers(_, Some(nulls)) if nulls.is_null(row) => 0,
            Keys::Integers(values, _) => mix(values[row] as u64),
            Keys::Rows(rows) => xxh3_64(rows.row(row).data()),
        }
    }
}

/// Numbers distinct keys from zero, in insertion order. NULL equals NULL.
pub(crate) struct KeyIndex {
    integers: IntegerNumbers,
    /// The hash of each encoded key, and its number.
    table: HashTable<(u64, u32)>,
    /// The encoded keys by number, unless the keys are integers.
    encoded: Option<(KeyEncoder, Rows)>,
    /// The number of the integer key NULL.
    null: u32,
    len: usize,
    /// The size of the encoded keys, without spare capacity.
    key_bytes: usize,
    held: Reservation,
}

impl KeyIndex {
    pub(crate) fn new(types: &[SqlType], pool: &Pool) -> SqlResult<KeyIndex> {
        let mut encoded = None;
        if types.len() > 1 || !types.iter().all(|ty| column::is_integer(*ty)) {
            let encoder = KeyEncoder::for_equality(types)?;
            let rows = encoder.empty();
            encoded = Some((encoder, rows));
        }
        let integers = IntegerNumbers::new();
        let table = HashTable::new();
        let held = pool.reserve();
        Ok(KeyIndex { integers, table, encoded, null: NONE, len: 0, key_bytes: 0, held })
    }

    /// Number of keys.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn bytes(&self) -> usize {
        self.held.bytes()
    }

    /// Makes room for further keys. The next [`KeyIndex::number`] charges the memory.
    pub(crate) fn reserve(&mut self, keys: usize) {
        match self.encoded {
            Some(_) => self.table.reserve(keys, |entry| entry.0),
            None => self.integers.reserve(keys),
        }
    }

    /// Encodes a batch that consists of the key columns.
    pub(crate) fn encode(&self, keys: &Batch, ctx: &EvalContext<'_>) -> SqlResult<Keys> {
        Ok(match (&self.encoded, keys.column(0)) {
            (Some((encoder, _)), _) => Keys::Rows(encoder.encode(keys.columns(), ctx)?),
            (None, Some(only)) => {
                let values = column::integers(only);
                let values = values.ok_or_else(|| SqlError::internal("key is not an integer"))?;
                Keys::Integers(values, only.nulls().cloned())
            }
            (None, None) => Keys::Integers(vec![0; keys.len()].into(), None),
        })
    }

    /// Returns each row's key number, or [`NONE`] if the key is absent. Adds absent keys while the
    /// index has fewer than `capacity`.
    pub(crate) fn number(&mut self, keys: &Keys, capacity: usize) -> SqlResult<Vec<u32>> {
        let KeyIndex { integers, table, encoded, null, len, key_bytes, held } = self;
        if let (Keys::Rows(keys), Some((_, known))) = (keys, &*encoded)
            && *len < capacity
            && *key_bytes >= LARGE_BYTES
            // `size` includes the capacity of the offsets, up to two for each key.
            && *key_bytes + keys.size() + 2 * size_of::<usize>() * *len > known.size()
        {
            held.grow(*key_bytes)?;
        }
        if let (Keys::Integers(values, None), None) = (keys, &*encoded)
            && *len >= capacity
        {
            return Ok(integers.find_all(values));
        }
        if let Keys::Integers(values, nulls) = keys
            && *len < capacity
        {
            let count = *len + values.len();
            match nulls {
                Some(nulls) => integers.expect(nulls.valid_indices().map(|row| values[row]), count),
                None => integers.expect(values.iter().copied(), count),
            }
        }
        let mut next = || {
            (*len < capacity).then(|| {
                *len += 1;
                *len as u32 - 1
            })
        };
        let numbers = match (keys, &mut *encoded) {
            (Keys::Integers(values, nulls), None) => {
                let mut previous = None;
                let number = |(row, value): (usize, &i64)| {
                    if nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
                        if *null == NONE {
                            *null = next().unwrap_or(NONE);
                        }
                        return *null;
                    }
                    // Rows in key order repeat their keys.
                    let known = previous.filter(|(key, _)| key == value);
                    previous
                        .insert(
                            known.unwrap_or_else(|| (*value, integers.number(*value, &mut next))),
                        )
                        .1
                };
                values.iter().enumerate().map(number).collect()
            }
            (Keys::Rows(keys), Some((_, known))) => {
                // Hashing first shortens the search loop, so that its cache misses overlap.
                let hashes: Vec<u64> = keys.iter().map(|key| xxh3_64(key.data())).collect();
                let number = |(key, hash): (arrow_row::Row<'_>, u64)| {
                    let is_key = |at: &(u64, u32)| at.0 == hash && known.row(at.1 as usize) == key;
                    if let Some(entry) = table.find(hash, is_key) {
                        return entry.1;
                    }
                    let Some(number) = next() else { return NONE };
                    table.insert_unique(hash, (hash, number), |entry| entry.0);
                    *key_bytes += key.data().len();
                    known.push(key);
                    number
                };
                keys.iter().zip(hashes).map(number).collect()
            }
            _ => return Err(SqlError::internal("keys belong to another index")),
        };
        let known_bytes = encoded.as_ref().map_or(0, |(_, known)| known.size());
        held.set(integers.bytes() + table.allocation_size() + known_bytes)?;
        Ok(numbers)
    }
}
