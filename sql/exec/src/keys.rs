//! A hash table for keys that are looked up one at a time.

use std::cmp::Ordering;
use std::hash::Hasher;

use hashbrown::HashTable;
use sql_rows::Row;
use sql_values::error::SqlResult;
use sql_values::memory::{Reservation, row_bytes};
use sql_values::types::{Datum, SqlType};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

/// A set of keys, numbered from zero in insertion order. Equality follows each type's ordering, and
/// NULL equals NULL.
pub(crate) struct KeyTable {
    types: Vec<SqlType>,
    keys: Vec<Row>,
    /// Hashes, and positions in `keys`.
    index: HashTable<(u64, usize)>,
}

impl KeyTable {
    pub(crate) fn new(types: Vec<SqlType>) -> Self {
        KeyTable { types, keys: Vec::new(), index: HashTable::new() }
    }

    /// Returns the keys, by number.
    pub(crate) fn keys(&self) -> &[Row] {
        &self.keys
    }

    /// Returns a key's number, if it is present.
    pub(crate) fn find(&self, key: &[Datum]) -> Option<usize> {
        let hash = self.hash(key);
        let equal = |entry: &(u64, usize)| entry.0 == hash && self.is_key(entry.1, key);
        self.index.find(hash, equal).map(|entry| entry.1)
    }

    /// Returns a key's number and whether the key is new. Charges a new key to `held`.
    pub(crate) fn insert(&mut self, key: Row, held: &mut Reservation) -> SqlResult<(usize, bool)> {
        if let Some(number) = self.find(&key) {
            return Ok((number, false));
        }
        held.grow(row_bytes(&key) + 3 * size_of::<u64>())?;
        let hash = self.hash(&key);
        let number = self.keys.len();
        self.keys.push(key);
        self.index.insert_unique(hash, (hash, number), |entry| entry.0);
        Ok((number, true))
    }

    fn is_key(&self, number: usize, key: &[Datum]) -> bool {
        let mut sides = self.keys[number].iter().zip(key).zip(&self.types);
        sides.all(|((a, b), ty)| compare(*ty, a, b) == Ordering::Equal)
    }

    /// Returns a hash that is equal for equal keys.
    pub(crate) fn hash(&self, key: &[Datum]) -> u64 {
        let mut state = BufferedHasher::new();
        for (datum, ty) in key.iter().zip(&self.types) {
            match datum {
                Datum::Null => state.write_u8(0),
                value => ty.hash(value, &mut state),
            }
        }
        state.finish()
    }
}

/// A buffering hasher that hashes short keys, the common case, in one call.
struct BufferedHasher {
    bytes: [u8; 64],
    len: usize,
    /// The streaming state, once the key outgrows the buffer.
    long: Option<Box<Xxh3Default>>,
}

impl BufferedHasher {
    fn new() -> Self {
        BufferedHasher { bytes: [0; 64], len: 0, long: None }
    }
}

impl Hasher for BufferedHasher {
    fn write(&mut self, bytes: &[u8]) {
        if let Some(long) = &mut self.long {
            return long.update(bytes);
        }
        match self.bytes.get_mut(self.len..self.len + bytes.len()) {
            Some(place) => {
                place.copy_from_slice(bytes);
                self.len += bytes.len();
            }
            None => {
                let long = self.long.insert(Box::default());
                long.update(&self.bytes[..self.len]);
                long.update(bytes);
            }
        }
    }

    fn finish(&self) -> u64 {
        match &self.long {
            Some(long) => long.digest(),
            None => xxh3_64(&self.bytes[..self.len]),
        }
    }
}

/// Compares two values of a type, with NULL last.
pub(crate) fn compare(ty: SqlType, a: &Datum, b: &Datum) -> Ordering {
    match (a, b) {
        (Datum::Null, Datum::Null) => Ordering::Equal,
        (Datum::Null, _) => Ordering::Greater,
        (_, Datum::Null) => Ordering::Less,
        (a, b) => ty.compare(a, b),
    }
}
