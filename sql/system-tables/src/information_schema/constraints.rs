//! Constraints of tables.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_catalog::descriptor::{
    ColumnId, Deferral, Descriptor, IndexDescriptor, TableDescriptor, TableId,
};
use sql_catalog::function::EvalContext;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, UserType};

use super::{Values, named, named_relations, relations, yes};
use crate::relations::visible;
use crate::{Builder, all_types, column_text, text};

/// The referenced tables, by id.
struct Tables(BTreeMap<TableId, Arc<TableDescriptor>>);

impl Tables {
    fn table(&self, id: TableId) -> Option<&TableDescriptor> {
        self.0.get(&id).map(|table| &**table)
    }

    /// An index of a table by its oid.
    fn index(&self, id: TableId, oid: u32) -> Option<(&TableDescriptor, &IndexDescriptor)> {
        let table = self.table(id)?;
        Some((table, table.indexes.iter().find(|index| index.oid == oid)?))
    }
}

pub(super) fn rows(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    // The other views name the referenced table, or none.
    let tables = match rows.table.name.as_str() {
        "table_constraints" | "key_column_usage" => named_relations(rows, ctx)?,
        _ => relations(rows, ctx)?,
    };
    let mut all = Tables(BTreeMap::new());
    if rows.table.name != "table_constraints" {
        for key in tables.iter().flat_map(|table| table.declared_foreign_keys()) {
            all.0.extend(ctx.catalog.table_by_id(key.target)?.map(|table| (table.id, table)));
        }
    }
    for table in tables.iter().filter(|table| table.is_stored()) {
        match rows.table.name.as_str() {
            "table_constraints" | "referential_constraints" if !super::may_modify(rows, table) => {}
            "table_constraints" => constraints(rows, ctx, table),
            "key_column_usage" => key_columns(rows, ctx, table, &all),
            "constraint_column_usage" => used_columns(rows, ctx, table, &all),
            "constraint_table_usage" => used_tables(rows, ctx, table, &all),
            "referential_constraints" => references(rows, ctx, table, &all),
            _ => checks(rows, ctx, table)?,
        }
    }
    if rows.table.name == "check_constraints" {
        for ty in all_types(ctx)? {
            let UserType::Domain(domain) = ty else { continue };
            let Some(owner) = ctx.catalog.descriptor_by_id(TableId(ty.oid()))? else { continue };
            for known in domain.get().checks.iter() {
                check(
                    rows,
                    named!("constraint", ctx, ty.schema(), known.name),
                    shown(ctx, &owner, &known.expr)?,
                );
            }
        }
    }
    Ok(())
}

/// Returns the qualified names of a constraint and its table.
fn constraint(ctx: &EvalContext<'_>, table: &TableDescriptor, name: &str) -> Values {
    [named!("constraint", ctx, table.schema, name), named!("table", ctx, table.schema, table.name)]
        .concat()
}

/// Returns NOT NULL constraints as checks, as the standard requires, with PostgreSQL's generated
/// names.
fn not_null(rows: &Builder<'_>, table: &TableDescriptor) -> Vec<(String, String)> {
    let schema = rows.schemas.get(&table.schema).copied().unwrap_or_default();
    let columns = visible(table).filter(|column| column.not_null);
    columns
        .map(|column| {
            let name = format!("{schema}_{}_{}_not_null", table.id.0, column.id.0);
            (name, format!("{} IS NOT NULL", column.name))
        })
        .collect()
}

fn constraints(rows: &mut Builder<'_>, ctx: &EvalContext<'_>, table: &TableDescriptor) {
    let keys = table.indexes.iter().filter(|index| index.constraint && !index.is_exclusion()).map(
        |index| {
            let kind = if index.primary { "PRIMARY KEY" } else { "UNIQUE" };
            (index.name.as_str(), kind, index.deferral)
        },
    );
    let checks = table.checks.iter().map(|check| (check.name.as_str(), "CHECK", Deferral::Never));
    let foreign =
        table.declared_foreign_keys().map(|key| (key.name.as_str(), "FOREIGN KEY", key.deferral));
    let not_null = not_null(rows, table);
    let not_null = not_null.iter().map(|(name, _)| (name.as_str(), "CHECK", Deferral::Never));
    for (name, kind, deferral) in keys.chain(checks).chain(foreign).chain(not_null) {
        let mut values = constraint(ctx, table, name);
        values.push(("constraint_type", text(kind)));
        values.push(("is_deferrable", yes(deferral != Deferral::Never)));
        values.push(("initially_deferred", yes(deferral == Deferral::Initially)));
        values.push(("enforced", yes(true)));
        if kind == "UNIQUE" {
            let index = table.indexes.iter().find(|index| index.name == name);
            let nulls_equal = index.is_some_and(|index| index.nulls_equal);
            values.push(("nulls_distinct", yes(!nulls_equal)));
        }
        rows.add(&values);
    }
}

/// Fills `key_column_usage` with primary, unique and foreign key columns.
fn key_columns(
    rows: &mut Builder<'_>,
    ctx: &EvalContext<'_>,
    table: &TableDescriptor,
    all: &Tables,
) {
    for index in table.indexes.iter().filter(|index| index.constraint && !index.is_exclusion()) {
        for ((id, _), number) in index.key.iter().zip(1..) {
            if !super::sees_column(rows, table, *id) {
                continue;
            }
            let mut values = constraint(ctx, table, &index.name);
            values.push(("column_name", column_text(table, *id)));
            values.push(("ordinal_position", Datum::Int4(number)));
            rows.add(&values);
        }
    }
    for key in table.declared_foreign_keys() {
        let unique = all.index(key.target, key.target_index);
        for ((id, to), number) in key.columns.iter().zip(&key.target_columns).zip(1..) {
            if !super::sees_column(rows, table, *id) {
                continue;
            }
            let place = unique.and_then(|(_, index)| index.key.iter().position(|(id, _)| id == to));
            let place = place.map_or(Datum::Null, |place| Datum::Int4(place as i32 + 1));
            let mut values = constraint(ctx, table, &key.name);
            values.push(("column_name", column_text(table, *id)));
            values.push(("ordinal_position", Datum::Int4(number)));
            values.push(("position_in_unique_constraint", place));
            rows.add(&values);
        }
    }
}

/// Fills `constraint_column_usage`. Foreign keys list their referenced columns.
fn used_columns(
    rows: &mut Builder<'_>,
    ctx: &EvalContext<'_>,
    table: &TableDescriptor,
    all: &Tables,
) {
    let mut add = |of: &TableDescriptor, name: &str, ids: &[ColumnId]| {
        for id in ids {
            let mut values = named!("constraint", ctx, table.schema, name);
            values.extend(named!("table", ctx, of.schema, of.name));
            values.push(("column_name", column_text(of, *id)));
            rows.add(&values);
        }
    };
    for index in table.indexes.iter().filter(|index| index.constraint && !index.is_exclusion()) {
        let ids: Vec<_> = index.key.iter().map(|(id, _)| *id).collect();
        add(table, &index.name, &ids);
    }
    for check in &table.checks {
        add(table, &check.name, &check.columns);
    }
    for key in table.declared_foreign_keys() {
        if let Some(target) = all.table(key.target) {
            add(target, &key.name, &key.target_columns);
        }
    }
}

fn references(
    rows: &mut Builder<'_>,
    ctx: &EvalContext<'_>,
    table: &TableDescriptor,
    all: &Tables,
) {
    for key in table.declared_foreign_keys() {
        let mut values = named!("constraint", ctx, table.schema, key.name);
        if let Some((target, index)) = all.index(key.target, key.target_index)
            && index.constraint
        {
            values.extend(named!("unique_constraint", ctx, target.schema, index.name));
        }
        values.push(("match_option", text(if key.match_full { "FULL" } else { "NONE" })));
        values.push(("update_rule", text(key.on_update.keyword())));
        values.push(("delete_rule", text(key.on_delete.keyword())));
        rows.add(&values);
    }
}

/// `constraint_table_usage`: the tables of keys, and those that foreign keys refer to.
fn used_tables(
    rows: &mut Builder<'_>,
    ctx: &EvalContext<'_>,
    table: &TableDescriptor,
    all: &Tables,
) {
    let keys = table.indexes.iter().filter(|index| index.constraint && !index.is_exclusion());
    let keys = keys.map(|index| (&index.name, table));
    let foreign =
        table.declared_foreign_keys().filter_map(|key| Some((&key.name, all.table(key.target)?)));
    for (name, used) in keys.chain(foreign) {
        let mut values = named!("constraint", ctx, table.schema, name.as_str());
        values.extend(named!("table", ctx, used.schema, used.name));
        rows.add(&values);
    }
}

fn shown(ctx: &EvalContext<'_>, owner: &Descriptor, condition: &str) -> SqlResult<String> {
    Ok(format!("({})", ctx.catalog.shown_over(owner, condition, false)?))
}

fn check(rows: &mut Builder<'_>, mut values: Values, condition: String) {
    values.push(("check_clause", text(condition)));
    rows.add(&values);
}

fn checks(
    rows: &mut Builder<'_>,
    ctx: &EvalContext<'_>,
    table: &Arc<TableDescriptor>,
) -> SqlResult<()> {
    for known in &table.checks {
        check(rows, constraint(ctx, table, &known.name), shown(ctx, &table.into(), &known.expr)?);
    }
    for (name, condition) in not_null(rows, table) {
        check(rows, constraint(ctx, table, &name), condition);
    }
    Ok(())
}
