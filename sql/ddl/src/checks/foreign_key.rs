//! The rules for the tables, columns and types of a foreign key.

use std::collections::BTreeSet;
use std::sync::Arc;

use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog::descriptor::{ColumnId, Deferral, Persistence, TableDescriptor, TableId};
use sql_catalog::function::CastContext;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::Objects;
use crate::change::Table;
use crate::columns::{MAX_KEY, column, column_name};
use crate::errors::{invalid_table, type_mismatch, undefined_object};

pub(crate) fn columns_named(table: &TableDescriptor, names: &[String]) -> SqlResult<Vec<ColumnId>> {
    let column = |name: &String| {
        let found = table.columns.iter().find(|column| column.name == *name && !column.hidden);
        found.map(|column| column.id).ok_or_else(|| {
            let text =
                format!("column \"{name}\" referenced in foreign key constraint does not exist");
            SqlError::new(SqlState::UNDEFINED_COLUMN, text)
        })
    };
    if names.len() > MAX_KEY {
        let text = format!("cannot have more than {MAX_KEY} keys in a foreign key");
        return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, text));
    }
    names.iter().map(column).collect()
}

pub(crate) fn invalid(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_FOREIGN_KEY, text)
}

/// Returns the referenced columns and the OID of their unique index.
pub(crate) fn referred(
    target: &TableDescriptor,
    names: &[String],
) -> SqlResult<(Vec<ColumnId>, u32)> {
    let name = &target.name;
    let deferrable = |what: &str| {
        let text = format!("cannot use a deferrable {what} for referenced table \"{name}\"");
        SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
    };
    if names.is_empty() {
        let primary = target.primary_key().ok_or_else(|| {
            undefined_object(format!("there is no primary key for referenced table \"{name}\""))
        })?;
        if primary.deferral != Deferral::Never {
            return Err(deferrable("primary key"));
        }
        return Ok((primary.key.iter().map(|(id, _)| *id).collect(), primary.oid));
    }
    let columns = columns_named(target, names)?;
    let mut wanted = columns.clone();
    wanted.sort_unstable();
    if wanted.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(invalid("foreign key referenced-columns list must not contain duplicates"));
    }
    let mut fitting = target.indexes.iter().filter(|index| {
        let mut key: Vec<_> = index.key.iter().map(|(id, _)| *id).collect();
        key.sort_unstable();
        index.demands_unique() && key == wanted && !index.name.is_empty()
    });
    let first = fitting.clone().next();
    match fitting.find(|index| index.unique) {
        Some(index) => Ok((columns, index.oid)),
        None if first.is_some() => Err(deferrable("unique constraint")),
        None => Err(invalid(format!(
            "there is no unique constraint matching given keys for referenced table \"{name}\""
        ))),
    }
}

/// Fails with 42P16 if the two tables have incompatible persistence.
pub(crate) fn check_persistence(
    table: &TableDescriptor,
    target: &TableDescriptor,
) -> SqlResult<()> {
    let text = match (table.persistence, target.persistence) {
        (Persistence::Temporary(_), Persistence::Temporary(_))
        | (Persistence::Permanent, Persistence::Permanent)
        | (Persistence::Unlogged, Persistence::Permanent | Persistence::Unlogged) => return Ok(()),
        (Persistence::Temporary(_), _) => {
            "constraints on temporary tables may reference only temporary tables"
        }
        (Persistence::Permanent, _) => {
            "constraints on permanent tables may reference only permanent tables"
        }
        (Persistence::Unlogged, _) => {
            "constraints on unlogged tables may reference only permanent or unlogged tables"
        }
    };
    Err(invalid_table(text))
}

/// Returns the type's cross-type operator family, or zero.
fn family(ty: SqlType) -> u8 {
    match ty {
        SqlType::Int2 | SqlType::Int4 | SqlType::Int8 => 1,
        SqlType::Float4 | SqlType::Float8 => 2,
        SqlType::Date | SqlType::Timestamp(_) | SqlType::TimestampTz(_) => 3,
        _ => 0,
    }
}

/// Returns whether the index operators of `to` can compare it with `from`.
fn may_refer(from: SqlType, to: SqlType) -> bool {
    let is_implicit = || {
        let cast = sql_functions::registry().cast(from.base(), to.base());
        cast.is_some_and(|cast| cast.context == CastContext::Implicit)
    };
    from.base() == to.base() || family(from) != 0 && family(from) == family(to) || is_implicit()
}

/// 42804 unless the columns of a foreign key can be compared with those that they refer to.
pub(crate) fn check_types(
    name: &str,
    (table, columns): (&TableDescriptor, &[ColumnId]),
    (target, target_columns): (&TableDescriptor, &[ColumnId]),
) -> SqlResult<()> {
    let type_of = |table: &TableDescriptor, id| {
        table.position(id).map_or(SqlType::Unknown, |at| table.columns[at].ty)
    };
    for (from, to) in columns.iter().zip(target_columns) {
        let one = type_of(table, *from);
        let other = type_of(target, *to);
        let is_loose = |ty: SqlType| ty.text_order().is_some_and(|order| !order.is_deterministic);
        if (is_loose(one) || is_loose(other)) && !one.orders_like(other) {
            return Err(SqlError::unsupported(
                "a foreign key between a nondeterministic collation and another",
            ));
        }
        if !may_refer(one, other) {
            let text = format!("foreign key constraint \"{name}\" cannot be implemented");
            return Err(type_mismatch(text).detail(format!(
                "Key columns \"{}\" and \"{}\" are of incompatible types: {} and {}.",
                column_name(table, *from),
                column_name(target, *to),
                one.base().name(),
                other.base().name()
            )));
        }
    }
    Ok(())
}

/// Resolves the columns of ON DELETE SET, which must be among the `columns` of the key.
pub(crate) fn set_columns(
    table: &TableDescriptor,
    columns: &[ColumnId],
    names: &[String],
) -> SqlResult<Vec<ColumnId>> {
    let mut set_columns = Vec::new();
    for name in names {
        let Some(found) = columns_named(table, std::slice::from_ref(name))?.pop() else {
            continue;
        };
        if !columns.contains(&found) {
            let text = format!(
                "column \"{name}\" referenced in ON DELETE SET action must be part of foreign key"
            );
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, text));
        }
        if !set_columns.contains(&found) {
            set_columns.push(found);
        }
    }
    Ok(set_columns)
}

/// Returns the tables that transitively reference `tables`, with their partitions, in discovery
/// order.
pub(crate) fn referring_tables(objects: &dyn Objects, tables: &[Table]) -> Vec<Table> {
    let mut all: Vec<Table> = tables.to_vec();
    let mut seen: BTreeSet<TableId> = tables.iter().map(|table| table.id).collect();
    let mut at = 0;
    while let Some(table) = all.get(at).map(Arc::clone) {
        let parts = table.family.children.iter().map(|child| child.table);
        let parts = parts.filter(|_| at >= tables.len() && table.is_partitioned());
        let referring = table.references.iter().map(|reference| reference.table);
        let new = parts.chain(referring).filter(|id| seen.insert(*id));
        all.extend(new.filter_map(|id| objects.table(id)));
        at += 1;
    }
    all.split_off(tables.len())
}

/// Returns the foreign keys on either side of a column of a table or its descendants, each with its
/// referring table.
pub(crate) fn keys_with(
    objects: &dyn Objects,
    table: TableId,
    name: &str,
) -> Vec<(Table, ForeignKeyDescriptor)> {
    let mut found = Vec::new();
    for table in objects.with_tables_below(table) {
        let Ok(id) = column(&table, name).map(|column| column.id) else { continue };
        let own = table.foreign_keys.iter().filter(|key| key.columns.contains(&id));
        found.extend(own.map(|key| (table.clone(), key.clone())));
        for reference in table.references.iter().filter(|known| known.columns.contains(&id)) {
            for user in objects.with_tables_below(reference.table) {
                let keys = user.foreign_keys.iter().filter(|key| key.target == table.id);
                found.extend(keys.map(|key| (user.clone(), key.clone())));
            }
        }
    }
    found
}
