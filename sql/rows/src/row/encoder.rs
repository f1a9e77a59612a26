//! Encodes many keys of one index, without consulting the descriptor again.

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};

use super::{encode_column, index_prefix, key_column, place};

/// Room for each column of a key, which is enough for a uuid.
const COLUMN_BYTES: usize = 18;

/// The prefix and the columns of an index. Its keys are those of [`super::point_key`].
pub struct KeyEncoder {
    prefix: Vec<u8>,
    types: Vec<SqlType>,
    descending: Vec<bool>,
    is_canonical: bool,
}

impl KeyEncoder {
    /// Resolves an index.
    pub fn new(table: &TableDescriptor, index: &IndexDescriptor) -> SqlResult<Self> {
        index.check_current()?;
        let columns = (0..index.key.len()).map(|at| key_column(table, index, at));
        let (types, descending) = columns.collect::<SqlResult<_>>()?;
        Ok(KeyEncoder {
            prefix: index_prefix(table.place(), index.id),
            types,
            descending,
            is_canonical: index.canonical_keys,
        })
    }

    /// Returns the types of the key columns.
    pub fn types(&self) -> &[SqlType] {
        &self.types
    }

    /// Appends the value of the key column at position `at`.
    pub fn push(&self, key: &mut Vec<u8>, at: usize, value: &Datum) -> SqlResult<()> {
        encode_column(key, self.types[at], value, self.descending[at], self.is_canonical)
    }

    /// Returns the key whose columns `push` appends with [`Self::push`], unless that gives up.
    pub fn key(
        &self,
        index: (&TableDescriptor, &IndexDescriptor),
        push: impl FnOnce(&mut Vec<u8>) -> Option<()>,
    ) -> Option<Bytes> {
        let mut key = Vec::with_capacity(self.prefix.len() + COLUMN_BYTES * self.types.len());
        self.encode(&mut key, index, push).map(|()| key.into())
    }

    /// Like [`Self::key`], into an empty buffer.
    pub(super) fn encode(
        &self,
        key: &mut Vec<u8>,
        (table, index): (&TableDescriptor, &IndexDescriptor),
        push: impl FnOnce(&mut Vec<u8>) -> Option<()>,
    ) -> Option<()> {
        key.extend_from_slice(&self.prefix);
        push(key)?;
        place(key, self.prefix.len(), table, index).ok()
    }
}
