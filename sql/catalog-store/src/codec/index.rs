//! The stored form of an index.

use std::sync::Arc;

use prost::Message;
use sql_catalog::descriptor::method::{ExclusionOperator, IndexMethod};
use sql_catalog::descriptor::{FIRST_INDEX, IndexDescriptor, IndexId};
use sql_values::error::SqlResult;

use super::distribution::{StoredShards, decode_shards, encode_shards};
use super::{DEFERRALS, column_id, column_ids, corrupted, number_of, numbered, numbers};

/// The collation version of all releases that recorded none.
pub(super) const FIRST_COLLATION_VERSION: u32 = 1;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Index {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(uint32, tag = "2")]
    oid: u32,
    #[prost(string, tag = "3")]
    name: String,
    #[prost(bool, tag = "4")]
    unique: bool,
    #[prost(bool, tag = "5")]
    constraint: bool,
    #[prost(message, repeated, tag = "6")]
    key: Vec<KeyColumn>,
    /// Since version 4: index into [`DEFERRALS`].
    #[prost(uint32, tag = "10")]
    deferral: u32,
    /// Since version 4: marks a declared primary key that is not the clustering key.
    #[prost(bool, tag = "11")]
    primary: bool,
    /// Since version 4: the last column is the condition of a partial index.
    #[prost(bool, tag = "12")]
    partial: bool,
    /// Since version 4.
    #[prost(uint32, repeated, tag = "13")]
    include: Vec<u32>,
    /// Since version 6: NULLS NOT DISTINCT.
    #[prost(bool, tag = "20")]
    nulls_equal: bool,
    /// Since version 8.
    #[prost(uint32, optional, tag = "30")]
    parent: Option<u32>,
    /// Since version 14.
    #[prost(uint32, tag = "31")]
    buckets: u32,
    /// Since version 17: index into [`IndexMethod::ALL`].
    #[prost(uint32, tag = "101")]
    method: u32,
    /// Indexes into [`ExclusionOperator::ALL`].
    #[prost(uint32, repeated, tag = "103")]
    exclusion: Vec<u32>,
    #[prost(bool, tag = "104")]
    predicate_buckets: bool,
    #[prost(bool, tag = "110")]
    canonical_keys: bool,
    /// Since version 24.
    #[prost(bool, tag = "901")]
    has_terms: bool,
    /// Since version 24.
    #[prost(message, optional, tag = "902")]
    shards: Option<StoredShards>,
    #[prost(bool, tag = "111")]
    stores_include: bool,
    /// Absent for the [first](FIRST_COLLATION_VERSION).
    #[prost(uint32, optional, tag = "112")]
    collation_version: Option<u32>,
    /// Since version 17.
    #[prost(message, repeated, tag = "102")]
    options: Vec<StorageOption>,
}

#[derive(Clone, PartialEq, Message)]
struct KeyColumn {
    #[prost(uint32, tag = "1")]
    column: u32,
    #[prost(bool, tag = "2")]
    descending: bool,
    #[prost(bool, tag = "3")]
    other_nulls: bool,
    /// Since version 17.
    #[prost(string, optional, tag = "101")]
    class: Option<String>,
}

pub(super) fn encode_index(index: &IndexDescriptor) -> Index {
    let key = index.key.iter().enumerate().map(|(at, &(column, descending))| KeyColumn {
        column: column.0.into(),
        descending,
        other_nulls: index.other_nulls.contains(&at),
        class: index.class_clause(at).map(str::to_owned),
    });
    Index {
        id: index.id.0,
        oid: index.oid,
        name: index.name.clone(),
        unique: index.unique,
        constraint: index.constraint,
        key: key.collect(),
        deferral: number_of(&DEFERRALS, &index.deferral),
        primary: index.primary && index.id != FIRST_INDEX,
        partial: index.partial,
        predicate_buckets: index.predicate_buckets,
        canonical_keys: index.canonical_keys,
        has_terms: index.has_terms,
        stores_include: index.stores_include,
        collation_version: Some(index.collation_version)
            .filter(|it| *it != FIRST_COLLATION_VERSION),
        include: numbers(&index.include),
        buckets: index.buckets.into(),
        shards: index.shards.as_deref().map(encode_shards),
        method: number_of(&IndexMethod::ALL, &index.method),
        exclusion: index
            .exclusion
            .iter()
            .map(|it| number_of(&ExclusionOperator::ALL, it))
            .collect(),
        options: encode_options(&index.options),
        nulls_equal: index.nulls_equal,
        parent: index.parent,
    }
}

pub(super) fn decode_index(index: Index) -> SqlResult<IndexDescriptor> {
    let key = index.key.iter().map(|part| Ok((column_id(part.column)?, part.descending)));
    let exclusion = index.exclusion.iter().map(|it| numbered(&ExclusionOperator::ALL, *it));
    let shards = index.shards.map(|shards| decode_shards(shards, index.key.len())).transpose()?;
    Ok(IndexDescriptor {
        shards: shards.map(Arc::new),
        id: IndexId(index.id),
        oid: index.oid,
        name: index.name,
        unique: index.unique,
        constraint: index.constraint,
        // Before version 4, a primary key was always the clustering key.
        primary: index.primary || (index.constraint && index.id == FIRST_INDEX.0),
        deferral: numbered(&DEFERRALS, index.deferral)?,
        key: key.collect::<SqlResult<_>>()?,
        other_nulls: (0..index.key.len()).filter(|at| index.key[*at].other_nulls).collect(),
        partial: index.partial,
        predicate_buckets: index.predicate_buckets,
        canonical_keys: index.canonical_keys,
        has_terms: index.has_terms,
        stores_include: index.stores_include,
        collation_version: index.collation_version.unwrap_or(FIRST_COLLATION_VERSION),
        is_side: false,
        include: column_ids(&index.include)?,
        method: numbered(&IndexMethod::ALL, index.method)?,
        exclusion: exclusion.collect::<SqlResult<_>>()?,
        options: decode_options(index.options),
        classes: index
            .key
            .iter()
            .enumerate()
            .filter_map(|(at, part)| Some((at, part.class.clone()?)))
            .collect(),
        buckets: u8::try_from(index.buckets)
            .map_err(|_| corrupted("an index with too many buckets"))?,
        nulls_equal: index.nulls_equal,
        parent: index.parent,
    })
}

/// A parameter of an index, a table or a text search dictionary.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StorageOption {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

pub(super) fn encode_options(options: &[(String, String)]) -> Vec<StorageOption> {
    options.iter().cloned().map(|(name, value)| StorageOption { name, value }).collect()
}

pub(super) fn decode_options(options: Vec<StorageOption>) -> Vec<(String, String)> {
    options.into_iter().map(|option| (option.name, option.value)).collect()
}
