//! The `information_schema` views. A role sees objects that it owns or has privileges on.

mod constraints;
mod data_type;
mod privileges;
mod routines;
mod tables;
mod types;
mod usage;

use std::sync::Arc;

use sql_catalog::descriptor::rights::{Privileges, Rights, Securable};
use sql_catalog::descriptor::{ColumnId, ObjectKind, TableDescriptor};
use sql_catalog::function::EvalContext;
use sql_catalog::system::is_virtual_schema;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::{Builder, all_tables, text, without_others_temporary};

/// Columns of a row, by their names.
type Values = Vec<(&'static str, Datum)>;

/// Fills a view. Views of unsupported things, such as foreign tables, stay empty.
pub(super) fn rows(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    let add = match rows.table.name.as_str() {
        "information_schema_catalog_name" | "character_sets" => database,
        "schemata" => schemas,
        "tables" => tables::tables,
        "columns" | "column_udt_usage" | "column_domain_usage" => tables::columns,
        "column_column_usage" => tables::computed_columns,
        "sequences" => super::sequences::information,
        "views" => tables::views,
        "view_table_usage" | "view_column_usage" => tables::read_by_views,
        "triggers" => tables::triggers,
        "triggered_update_columns" => tables::triggering_columns,
        "table_constraints"
        | "key_column_usage"
        | "constraint_column_usage"
        | "constraint_table_usage"
        | "referential_constraints"
        | "check_constraints" => constraints::rows,
        "domains" | "domain_udt_usage" => types::domains,
        "domain_constraints" => types::domain_checks,
        "user_defined_types" | "attributes" => types::composites,
        "element_types" | "data_type_privileges" => types::places,
        "collations" | "collation_character_set_applicability" => types::collations,
        "routines" => routines::routines,
        "parameters" => routines::parameters,
        "routine_column_usage"
        | "routine_routine_usage"
        | "routine_sequence_usage"
        | "routine_table_usage" => usage::of_routines,
        "view_routine_usage" => usage::of_views,
        "check_constraint_routine_usage" => usage::of_checks,
        "enabled_roles" => privileges::enabled_roles,
        "applicable_roles" | "administrable_role_authorizations" => privileges::memberships,
        "table_privileges" | "role_table_grants" => privileges::on_tables,
        "column_privileges" | "role_column_grants" => privileges::on_columns,
        "routine_privileges" | "role_routine_grants" => privileges::on_routines,
        "usage_privileges" | "role_usage_grants" => privileges::to_use,
        "udt_privileges" | "role_udt_grants" => privileges::on_types,
        _ => return Ok(()),
    };
    add(rows, ctx)
}

fn yes(value: bool) -> Datum {
    text(if value { "YES" } else { "NO" })
}

/// Builds the catalog, schema and name columns with a given prefix.
macro_rules! named {
    ($word:literal, $ctx:expr, $schema:expr, $name:expr) => {
        vec![
            (concat!($word, "_catalog"), text($ctx.catalog.database())),
            (concat!($word, "_schema"), text(&*$schema)),
            (concat!($word, "_name"), text(&*$name)),
        ]
    };
}
use named;

/// Returns whether the current role owns an object or has a privilege on it.
fn concerns(rows: &Builder<'_>, rights: &Rights, kind: Securable) -> bool {
    rows.known.own.owns(rights) || !rows.known.own.privileges(rights, kind).is_empty()
}

/// True if the role owns the table or has a privilege on this column.
fn sees_column(rows: &Builder<'_>, table: &TableDescriptor, column: ColumnId) -> bool {
    let on_table = rows.known.own.privileges(&table.rights.own, Securable::Table);
    is_virtual_schema(&table.schema)
        || rows.known.own.owns(&table.rights.own)
        || !on_table.among(Securable::Column.all()).is_empty()
        || table
            .rights
            .parts
            .get(&u32::from(column.0))
            .is_some_and(|part| concerns(rows, part, Securable::Column))
}

/// True if the role owns the table or has a privilege other than SELECT on it or on a column.
fn may_modify(rows: &Builder<'_>, table: &TableDescriptor) -> bool {
    let role = &rows.known.own;
    let on_columns =
        table.rights.parts.values().map(|part| role.privileges(part, Securable::Column));
    let held = on_columns
        .fold(role.privileges(&table.rights.own, Securable::Table), |all, one| all.and(one));
    role.owns(&table.rights.own) || held.and(Privileges::SELECT) != Privileges::SELECT
}

/// Returns the tables and views visible to the role.
fn relations(rows: &Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<Vec<Arc<TableDescriptor>>> {
    Ok(visible_among(without_others_temporary(all_tables(ctx)?, ctx), rows))
}

fn visible_among(
    mut all: Vec<Arc<TableDescriptor>>,
    rows: &Builder<'_>,
) -> Vec<Arc<TableDescriptor>> {
    all.retain(|table| {
        let is_known = is_virtual_schema(&table.schema)
            || concerns(rows, &table.rights.own, Securable::Table)
            || table.rights.parts.values().any(|part| concerns(rows, part, Securable::Column));
        // The standard has no materialized views.
        is_known
            && !matches!(table.object_kind(), ObjectKind::Sequence | ObjectKind::MaterializedView)
    });
    all
}

/// Returns the visible relations that match the query's name filters.
fn named_relations(
    rows: &Builder<'_>,
    ctx: &EvalContext<'_>,
) -> SqlResult<Vec<Arc<TableDescriptor>>> {
    let all = without_others_temporary(super::lookup::relations(rows, ctx)?, ctx);
    let mut all = visible_among(all, rows);
    all.retain(|table| {
        rows.wanted.equal.iter().all(|(column, value)| match (column.as_str(), value) {
            ("table_name", Datum::Text(name)) => **name == *table.name,
            ("table_schema", Datum::Text(name)) => **name == *table.schema,
            _ => true,
        })
    });
    Ok(all)
}

fn database(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    let mut values = named!("default_collate", ctx, "pg_catalog", "C");
    values.extend([
        ("catalog_name", text(ctx.catalog.database())),
        ("character_set_name", text("UTF8")),
        ("character_repertoire", text("UCS")),
        ("form_of_use", text("UTF8")),
    ]);
    rows.add(&values);
    Ok(())
}

fn schemas(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for schema in rows.schemas.clone().into_keys() {
        let rights = rows.known.schema(&schema);
        if concerns(rows, &rights, Securable::Schema) || is_virtual_schema(&schema) {
            rows.add(&[
                ("catalog_name", text(ctx.catalog.database())),
                ("schema_name", text(schema)),
                ("schema_owner", rows.known.owner(&rights)),
            ]);
        }
    }
    Ok(())
}
