//! The entries of inverted indexes, vector indexes and exclusion constraints
//! (`docs/internals/search-indexes.md`).
//!
//! ```text
//!  index prefix ‖ column ‖ term ‖ 01 01 ‖ primary key  ─▶  01 [vector code]
//! ```
//!
//! - EXEC-SEARCH-1. A row's entries depend on that row alone. Writers therefore share no keys, and
//!   builds, splits and restores treat them like any other entries.
//! - EXEC-SEARCH-2. A row that satisfies a condition has the terms that the condition's [`Query`]
//!   asks for. Other rows may have them too, because terms are hashed and truncated, unless the
//!   condition [`is_exact`].

mod exact;
mod extents;
pub(crate) mod interval;
mod json;
pub(crate) mod key;
pub(crate) mod packed;
mod query;
mod terms;
pub(crate) mod vector;

use bytes::Bytes;
use sql_catalog::descriptor::method::ExclusionOperator;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_plan::search::TermKind;
use sql_rows::row::{self, VALUE_VERSION};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use exact::is_exact;
use key::TermSpace;
pub(crate) use query::Query;
pub(crate) use terms::{of_condition, of_range};

/// Returns the kind and type of a key column.
pub(crate) fn column(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    at: usize,
) -> SqlResult<(TermKind, SqlType)> {
    TermKind::of(table, index, at).ok_or_else(|| SqlError::internal("index column not found"))
}

/// Returns a row's values of an index's key columns.
pub fn key_values(table: &TableDescriptor, index: &IndexDescriptor, row: &[Datum]) -> Vec<Datum> {
    let value = |id| table.position(id).and_then(|at| row.get(at)).cloned();
    index.key.iter().map(|(id, _)| value(*id).unwrap_or(Datum::Null)).collect()
}

/// Returns a row's entries in key order.
pub(crate) fn entries(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
) -> SqlResult<impl Iterator<Item = (Bytes, Bytes)> + use<>> {
    index.check_current()?;
    let values = key_values(table, index, row);
    let is_excluded = index.partial && values.last().is_some_and(Datum::is_null);
    let mut prefixes = Vec::new();
    let mut stored = Bytes::from_static(&[VALUE_VERSION]);
    for (at, value) in values[..index.declared().len()].iter().enumerate() {
        if is_excluded || value.is_null() {
            continue;
        }
        let (space, (kind, ty)) = (TermSpace::new(table, index, at), column(table, index, at)?);
        terms::of_value(kind, ty, value, &mut |term| prefixes.push(space.prefix(term)))?;
        if index.method.is_vector() {
            stored = vector::quantize::encode(kind, value)?;
        }
    }
    if let Some(ExclusionPlace { space, interval }) = ExclusionPlace::of(table, index, &values)? {
        match interval {
            Some((interval, _)) => interval.terms(&mut |term| prefixes.push(space.prefix(term))),
            None => prefixes.push(space.prefix(&[])),
        }
    }
    prefixes.sort_unstable();
    prefixes.dedup();
    let suffix = row::primary_suffix(table, index, row)?;
    Ok(prefixes.into_iter().map(move |key| ([&key[..], &suffix].concat().into(), stored.clone())))
}

/// Where an exclusion constraint lists a row, next to the rows that it could conflict with.
pub(crate) struct ExclusionPlace {
    /// Shared by the rows that agree on all columns that are compared with `=`.
    pub(crate) space: TermSpace,
    /// The first range column, with its operator.
    pub(crate) interval: Option<(interval::Interval, ExclusionOperator)>,
}

impl ExclusionPlace {
    /// Returns `None` if a row with these key values cannot conflict.
    pub(crate) fn of(
        table: &TableDescriptor,
        index: &IndexDescriptor,
        values: &[Datum],
    ) -> SqlResult<Option<Self>> {
        if !index.is_exclusion() || values.iter().any(Datum::is_null) {
            return Ok(None);
        }
        let mut equal = Vec::new();
        let mut interval = None;
        let mut range_column = None;
        for (at, (operator, value)) in index.exclusion.iter().zip(values).enumerate() {
            let (_, ty) = column(table, index, at)?;
            if *operator == ExclusionOperator::Equal {
                row::encode_key_datum(&mut equal, ty, value, false)?;
            } else if operator.takes_ranges() && interval.is_none() {
                let Some(found) = interval::Interval::of(ty, value)? else { return Ok(None) };
                interval = Some((found, *operator));
                range_column = Some(at);
            }
        }
        let space = match range_column {
            Some(at) if equal.is_empty() => TermSpace::new(table, index, at),
            _ => TermSpace::of_group(table, index, xxh3_64(&equal)),
        };
        Ok(Some(ExclusionPlace { space, interval }))
    }
}
