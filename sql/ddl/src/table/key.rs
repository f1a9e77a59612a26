//! Validation of index, constraint and partition keys.

pub(super) mod global_key;

use sql_catalog::descriptor::family::KeySource;
use sql_catalog::descriptor::method::IndexMethod;
use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, IndexDescriptor, TableDescriptor};
use sql_parse::{ConstraintKind, ConstraintSpec};
use sql_planner::bind::{self, Environment};
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;
use txn::db::TxnHandle;
use txn::version::Gate;

use crate::change::Table;
use crate::columns::{MAX_KEY, column_name, columns_in};
use crate::errors::{not_supported, undefined_object};

/// Fails with 42704 for an unordered type, which cannot be indexed.
pub(super) fn check_ordered(ty: SqlType) -> SqlResult<()> {
    if ty.is_ordered() {
        return Ok(());
    }
    let ty = ty.name();
    let text = format!("data type {ty} has no default operator class for access method \"btree\"");
    Err(undefined_object(text).hint(
        "You must specify an operator class for the index or define a default operator class for the data type.",
    ))
}

/// Resolves key column names to IDs.
pub(super) fn key_columns<'n>(
    table: &TableDescriptor,
    columns: impl Iterator<Item = (&'n str, bool)>,
) -> SqlResult<Vec<(ColumnId, bool)>> {
    let mut key: Vec<(ColumnId, bool)> = Vec::new();
    for (name, descending) in columns {
        let visible = |column: &&ColumnDescriptor| column.name == name && !column.hidden;
        let column = table.columns.iter().find(visible).ok_or_else(|| {
            let text = format!("column \"{name}\" named in key does not exist");
            SqlError::new(SqlState::UNDEFINED_COLUMN, text)
        })?;
        check_ordered(column.ty)?;
        if key.iter().any(|(id, _)| *id == column.id) {
            let text = format!("column \"{name}\" appears twice in a key");
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, text));
        }
        key.push((column.id, descending));
    }
    if key.len() > MAX_KEY {
        let text = format!("cannot use more than {MAX_KEY} columns in an index");
        return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, text));
    }
    Ok(key)
}

/// Fails with 0A000 unless a unique key covers the partition key, as indexes are per partition.
fn check_covers(table: &TableDescriptor, key: &[(ColumnId, bool)], what: &str) -> SqlResult<()> {
    for part in table.family.partitioning.iter().flat_map(|by| &by.key) {
        match &part.of {
            KeySource::Expression(_) => {
                let text = format!("unsupported {what} constraint with partition key definition");
                return Err(not_supported(text).detail(format!(
                    "{what} constraints cannot be used when partition keys include expressions."
                )));
            }
            KeySource::Column(id) if key.iter().any(|(column, _)| column == id) => {}
            KeySource::Column(id) => {
                let text =
                    "unique constraint on partitioned table must include all partitioning columns";
                return Err(not_supported(text).detail(format!(
                    "{what} constraint on table \"{}\" lacks column \"{}\" which is part of the partition key.",
                    table.name,
                    column_name(table, *id)
                )));
            }
        }
    }
    Ok(())
}

/// Returns the columns that the partition key uses, including in expressions.
pub(super) async fn columns_of_key(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
) -> SqlResult<Vec<ColumnId>> {
    let mut found = Vec::new();
    for part in table.family.partitioning.iter().flat_map(|by| &by.key) {
        match &part.of {
            KeySource::Column(id) => found.push(*id),
            KeySource::Expression(text) => {
                let expression = sql_parse::parse_expression(text)?;
                let bind = |environment: &Environment<'_>| {
                    bind::bind_partition_key(&expression, table, environment)
                };
                found.extend(columns_in(&cx.bind_with(&[], bind).await?, table));
            }
        }
    }
    Ok(found)
}

/// Removes each UNIQUE constraint of CREATE TABLE that repeats the primary key or an earlier one.
/// The remaining constraint takes its name, unless it has one.
pub(super) fn without_duplicates(constraints: &[ConstraintSpec]) -> Vec<ConstraintSpec> {
    let mut kept = constraints.to_vec();
    let mut at = 0;
    while let Some(own) = kept.get(at) {
        let is_same = |other: &ConstraintSpec| {
            matches!(
                (&own.kind, &other.kind),
                (ConstraintKind::Unique(a), ConstraintKind::Unique(b) | ConstraintKind::PrimaryKey(b))
                    if a == b
            ) && (&own.include, &own.options, own.buckets)
                == (&other.include, &other.options, other.buckets)
                && (&own.deferrable, own.nulls_equal) == (&other.deferrable, other.nulls_equal)
        };
        let primary = kept.iter().position(|it| matches!(it.kind, ConstraintKind::PrimaryKey(_)));
        match primary.into_iter().chain(0..at).find(|other| is_same(&kept[*other])) {
            Some(original) => {
                kept[original].name = kept[original].name.take().or(kept[at].name.take());
                kept.remove(at);
            }
            None => at += 1,
        }
    }
    kept
}

/// True if a unique index whose entries are yet to be written should have canonical keys.
pub(crate) fn wants_canonical_keys(table: &TableDescriptor, index: &IndexDescriptor) -> bool {
    let mut columns = index.key.iter().filter_map(|(id, _)| table.position(*id));
    index.demands_unique() && columns.any(|at| !table.columns[at].ty.has_canonical_keys())
}

/// True if an index whose entries are yet to be written should store its INCLUDE columns.
pub(crate) fn wants_copies(index: &IndexDescriptor) -> bool {
    !index.include.is_empty() && index.is_ordered()
}

/// Lets a hash index whose entries are yet to be written take values of any length, by giving it the
/// entries of an inverted index. Other types keep ordered entries, which need no recheck.
pub(crate) fn choose_terms(txn: &TxnHandle, table: &TableDescriptor, index: &mut IndexDescriptor) {
    let is_unbounded = |(id, _): &(ColumnId, bool)| {
        table.position(*id).is_some_and(|at| table.columns[at].ty.underlying().typlen() < 0)
    };
    // A stored hash index may have clauses that only ordered entries support.
    let is_plain =
        !index.unique && !index.is_exclusion() && index.include.is_empty() && index.buckets == 0;
    if index.method == IndexMethod::Hash
        && is_plain
        && index.declared().iter().any(is_unbounded)
        && txn.gateway().version().is_active(Gate::Definitions5)
    {
        index.has_terms = true;
        index.predicate_buckets = false;
    }
}
