//! The bounded row cache of a statement's Materialize nodes (MATERIALIZE-3).

use std::collections::BTreeMap;

use bytes::Bytes;
use sql_values::memory::{Pool, Reservation};

use crate::batch::Batch;

/// The cache may use the statement's memory limit divided by this number.
const PART: usize = 8;
/// Absolute size limit of the cache.
const MAX_BYTES: usize = 16 << 20;
/// Approximate overhead per cached batch, excluding its columns and key.
const ENTRY_BYTES: usize = 256;

/// A node's address and the encoded outer values that it depends on.
pub(crate) type Key = (usize, Bytes);

/// Caches a prefix of the input's batches for each key. `None` marks the end of the input.
pub(crate) struct Materialized {
    answers: BTreeMap<Key, Vec<Option<Batch>>>,
    held: Reservation,
    bytes_max: usize,
}

impl Materialized {
    pub(crate) fn new(pool: &Pool) -> Self {
        let bytes_max = (pool.buffer_limit() / PART).min(MAX_BYTES);
        Materialized { answers: BTreeMap::new(), held: pool.reserve(), bytes_max }
    }

    /// Returns the batch at position `number`, if it is cached.
    pub(crate) fn get(&self, key: &Key, number: usize) -> Option<Option<Batch>> {
        self.answers.get(key)?.get(number).cloned()
    }

    /// Caches the batch at position `number`, if all earlier ones are cached and it fits.
    pub(crate) fn put(&mut self, key: &Key, number: usize, answer: Option<&Batch>) {
        let bytes = ENTRY_BYTES + key.1.len() + answer.map_or(0, Batch::bytes);
        if self.answers.get(key).map_or(0, Vec::len) == number
            && self.held.bytes() + bytes <= self.bytes_max
            && self.held.grow(bytes).is_ok()
        {
            self.answers.entry(key.clone()).or_default().push(answer.cloned());
        }
    }
}
