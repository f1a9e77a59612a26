//! Keys and checks in a descriptor, for both CREATE TABLE and ALTER TABLE.

use std::sync::Arc;

use sql_catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, Deferral, FIRST_INDEX, IndexDescriptor, IndexId,
    TableDescriptor,
};
use sql_parse::{ConstraintKind, ConstraintSpec};
use sql_planner::bind::Usage;
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;

use super::foreign_key::deferral_of;
use super::key::{global_key, key_columns, wants_canonical_keys, wants_copies};
use crate::catalog::Catalog;
use crate::change::Table;
use crate::columns::{column_name, columns_in};
use crate::distribution::table::with_other_key;
use crate::errors::{duplicate_constraint, invalid_table, taken};
use crate::rows::{self, check_no_index_build};
use crate::{columns, definition, ingestion, names};

/// Drops the primary key, rewriting the rows under a hidden key.
pub(super) async fn drop_primary_key(cx: &mut DataEditor<'_>, old: &Table) -> SqlResult<()> {
    check_no_index_build(old)?;
    let mut table = (**old).clone();
    let oid = Catalog::of(cx).allocate(1).await?;
    let replace = |table: &mut TableDescriptor| {
        table.indexes[0] = IndexDescriptor { id: old.primary_id(), ..hidden_primary(table, oid) };
    };
    with_other_key(&mut Catalog::of(cx), &mut table, replace).await?;
    choose_row_ids(cx, &mut table);
    let values = rows::values_of_rows(old, &table)?;
    ingestion::rewrite_preferring_intents(cx, old, &mut table, values).await?;
    Catalog::of(cx).update(old, table)
}

/// Fails with 42P07 if the constraint's name is taken.
pub(super) async fn check_constraint_name(
    catalog: &mut Catalog<'_>,
    old: &Table,
    name: &str,
) -> SqlResult<()> {
    if catalog.is_named(&old.schema, name).await? { Err(taken(name)) } else { Ok(()) }
}

/// The hidden key of a table without a declared one.
const HIDDEN_KEY: &str = "rowid";

/// The primary index: the declared one, or one over a hidden column.
pub(super) async fn add_primary(
    catalog: &mut Catalog<'_>,
    table: &mut TableDescriptor,
    constraints: &[ConstraintSpec],
) -> SqlResult<()> {
    let mut declared = constraints.iter().filter_map(|constraint| match &constraint.kind {
        ConstraintKind::PrimaryKey(columns) => Some((constraint, columns)),
        _ => None,
    });
    let primary = declared.next();
    if declared.next().is_some() {
        return Err(several_primary_keys(table));
    }
    table.next_index = FIRST_INDEX.0 + 1;
    let oid = catalog.allocate(1).await?;
    let Some((constraint, columns)) = primary else {
        let index = hidden_primary(table, oid);
        table.indexes.push(index);
        return Ok(());
    };
    let key = key_columns(table, columns.iter().map(|name| (name.as_str(), false)))?;
    for (id, _) in &key {
        if let Some(at) = table.position(*id) {
            table.columns[at].not_null = true;
        }
    }
    let name = match &constraint.name {
        Some(name) => {
            catalog.check_free(&table.schema, name).await?;
            name.clone()
        }
        None => {
            names::free_name(catalog, table, &[], "pkey", std::slice::from_ref(&table.name)).await?
        }
    };
    let mut index =
        key_constraint(table, constraint, IndexDescriptor::new(FIRST_INDEX, oid, name, key))?;
    global_key::check_new(catalog, table, &index, constraint.only).await?;
    if !index.unique {
        // The storage key must be unique at all times.
        let hidden = hidden_primary(table, catalog.allocate(1).await?);
        table.indexes.push(hidden);
        index.id = IndexId(table.next_index);
        table.next_index += 1;
    }
    table.indexes.push(index);
    Ok(())
}

/// Adds UNIQUE or CHECK to a descriptor. The caller handles any existing rows.
pub(super) async fn add_constraint(
    cx: &mut CatalogEditor<'_>,
    table: &mut TableDescriptor,
    constraint: &ConstraintSpec,
) -> SqlResult<()> {
    let mut taken: Vec<_> = table.indexes.iter().map(|index| index.name.clone()).collect();
    taken.extend(table.constraint_names().map(str::to_owned));
    taken.push(table.name.clone());
    if let Some(name) = &constraint.name
        && !matches!(constraint.kind, ConstraintKind::PrimaryKey(_))
    {
        // The new index's name conflicts first. Idempotent migrations catch that error.
        let is_relation = table.name == *name || table.indexes.iter().any(|it| it.name == *name);
        if is_relation && matches!(constraint.kind, ConstraintKind::Unique(_)) {
            return Err(crate::errors::taken(name));
        }
        if table.constraint_names().any(|known| known == name) {
            return Err(duplicate_constraint(table, name));
        }
    }
    match &constraint.kind {
        // These are added separately.
        ConstraintKind::PrimaryKey(_)
        | ConstraintKind::ForeignKey(_)
        | ConstraintKind::Exclusion(_) => {}
        ConstraintKind::Unique(columns) => {
            let key = key_columns(table, columns.iter().map(|name| (name.as_str(), false)))?;
            let name = match &constraint.name {
                Some(name) => {
                    Catalog::of(cx).check_free(&table.schema, name).await?;
                    name.clone()
                }
                None => {
                    let columns: Vec<_> =
                        columns.iter().chain(&constraint.include).map(String::as_str).collect();
                    names::free_name(&mut Catalog::of(cx), table, &columns, "key", &taken).await?
                }
            };
            let id = IndexId(table.next_index);
            let index = IndexDescriptor::new(id, Catalog::of(cx).allocate(1).await?, name, key);
            table.next_index += 1;
            let index = key_constraint(table, constraint, index)?;
            global_key::check_new(&mut Catalog::of(cx), table, &index, constraint.only).await?;
            table.indexes.push(index);
        }
        ConstraintKind::Check { expr, .. } => {
            if constraint.no_inherit && table.is_partitioned() {
                let name = &table.name;
                let text =
                    format!("cannot add NO INHERIT constraint to partitioned table \"{name}\"");
                return Err(invalid_table(text));
            }
            let scope = Arc::new(table.clone());
            let expr = definition::expression(cx, expr, Usage::Check(&scope)).await?;
            let condition =
                cx.bind_condition(&expr, &crate::virtual_column::unexpanded(table)).await?;
            let mut columns = columns_in(&condition, table);
            let mut ignored = definition::named_columns(cx, &expr, Usage::Check(&scope)).await?;
            ignored.retain(|id| !columns.contains(id));
            columns.extend(ignored);
            let name = match (&constraint.name, columns.as_slice()) {
                (Some(name), _) => name.clone(),
                (None, [column]) => {
                    let column = column_name(table, *column).to_owned();
                    names::free_name(&mut Catalog::of(cx), table, &[&column], "check", &taken)
                        .await?
                }
                (None, _) => {
                    names::free_name(&mut Catalog::of(cx), table, &[], "check", &taken).await?
                }
            };
            let validated = !constraint.not_valid;
            let oid = Some(Catalog::of(cx).allocate(1).await?);
            table.checks.push(CheckDescriptor {
                oid,
                name,
                expr,
                columns,
                validated,
                inherited: false,
                no_inherit: constraint.no_inherit,
            });
        }
    }
    Ok(())
}

/// Configures an index for a PRIMARY KEY or UNIQUE constraint.
pub(super) fn key_constraint(
    table: &TableDescriptor,
    constraint: &ConstraintSpec,
    index: IndexDescriptor,
) -> SqlResult<IndexDescriptor> {
    let include = constraint.include.iter().map(|name| Ok(columns::column(table, name)?.id));
    let deferral = deferral_of(constraint.deferrable);
    let index = IndexDescriptor {
        unique: deferral == Deferral::Never,
        constraint: true,
        primary: matches!(constraint.kind, ConstraintKind::PrimaryKey(_)),
        deferral,
        nulls_equal: constraint.nulls_equal,
        buckets: constraint.buckets,
        include: include.collect::<SqlResult<_>>()?,
        options: constraint.options.clone(),
        ..index
    };
    Ok(IndexDescriptor {
        canonical_keys: wants_canonical_keys(table, &index),
        stores_include: wants_copies(&index),
        ..index
    })
}

/// Returns the error for multiple primary keys (42P16).
pub(super) fn several_primary_keys(table: &TableDescriptor) -> SqlError {
    invalid_table(format!("multiple primary keys for table \"{}\" are not allowed", table.name))
}

/// Applies `default_row_id` to a new hidden key. Ascending IDs send every insert to one range.
pub(super) fn choose_row_ids(cx: &CatalogEditor<'_>, table: &mut TableDescriptor) {
    if cx.session.settings.get("default_row_id").as_deref() == Some("random") {
        for column in table.columns.iter_mut().filter(|column| column.is_row_id()) {
            column.default = Some("gen_random_uuid()".into());
        }
    }
}

/// Adds the hidden key column and returns its index. Keys ascend, so rows scan in insertion order.
pub(super) fn hidden_primary(table: &mut TableDescriptor, oid: u32) -> IndexDescriptor {
    let mut name = HIDDEN_KEY.to_owned();
    while table.columns.iter().any(|column| column.name == name) {
        name.push_str("_hidden");
    }
    let id = table.take_hidden_id();
    table.columns.push(ColumnDescriptor {
        not_null: true,
        default: Some("uuidv7()".into()),
        hidden: true,
        ..ColumnDescriptor::new(id, name, SqlType::Uuid)
    });
    let index = IndexDescriptor::new(FIRST_INDEX, oid, "", vec![(id, false)]);
    IndexDescriptor { unique: true, ..index }
}
