//! The rows that a statement's Materialize nodes keep (K3 of `op::materialize`).

use std::collections::BTreeMap;

use bytes::Bytes;
use sql_values::memory::{Pool, Reservation};

use crate::batch::Batch;

/// Which part of a statement's memory they may take.
const PART: usize = 8;
/// And how many bytes at most.
const BYTES_MAX: usize = 16 << 20;
/// About what a batch needs beside its columns and its key.
const ENTRY_BYTES: usize = 256;

/// The address of a node, and the values that it has taken from outside.
pub(crate) type Key = (usize, Bytes);

/// By key the first answers of an input to the question for its next rows; the last of all is none.
pub(crate) struct Materialized {
    answers: BTreeMap<Key, Vec<Option<Batch>>>,
    held: Reservation,
    bytes_max: usize,
}

impl Materialized {
    pub(crate) fn new(pool: &Pool) -> Self {
        let bytes_max = (pool.limit() / PART).min(BYTES_MAX);
        Materialized { answers: BTreeMap::new(), held: pool.reserve(), bytes_max }
    }

    /// The answer of a number, if it is kept.
    pub(crate) fn get(&self, key: &Key, number: usize) -> Option<Option<Batch>> {
        self.answers.get(key)?.get(number).cloned()
    }

    /// Keeps the answer of a number, if those before it are kept and there is room.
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
