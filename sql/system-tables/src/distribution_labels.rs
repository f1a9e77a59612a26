//! Shows the distribution of the current database and of its tables as security labels, which
//! `pg_dump` saves.

use sql_catalog::descriptor::distribution::{Choice, Distribution, Ids, Slot};
use sql_catalog::descriptor::unscoped::NO_SCHEMA;
use sql_catalog::descriptor::{Descriptor, TableDescriptor};
use sql_catalog::function::EvalContext;
use sql_catalog::system::ZONE_LABEL;
use sql_catalog_store::comments::PG_DATABASE;
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use sql_values::types::Datum;

use super::{Builder, oids, text, user_objects};

/// Returns what follows DISTRIBUTE, and then the isolated tenants if `shows_tenants`.
fn of_database(distribution: &Distribution, shows_tenants: bool) -> String {
    let Distribution { column, tenants, shards, ids, isolated, zones, .. } = distribution;
    let references = tenants.as_ref().map_or_else(String::new, |(schema, name)| {
        format!(" REFERENCES {}.{}", quoted_identifier(schema), quoted_identifier(name))
    });
    let ids = match ids {
        Ids::Ordered => "ordered",
        Ids::PerTenant => "per_tenant",
    };
    let clause = |(tenant, slot): &(String, Slot)| {
        let zone = zones.get(slot).map_or_else(String::new, |zone| format!(" USING {zone}"));
        format!(" ISOLATE ('{}' IN SHARD {}{zone})", tenant.replace('\'', "''"), slot.shard())
    };
    let isolated: String = isolated.iter().filter(|_| shows_tenants).map(clause).collect();
    let column = quoted_identifier(column);
    format!("BY {column}{references} WITH (shards = {shards}, ids = {ids}){isolated}")
}

/// Returns what follows SET DISTRIBUTION, unless the table needs no such statement.
fn of_table(table: &TableDescriptor, distribution: Option<&Distribution>) -> Option<String> {
    let by = |kind: &str, column: &str| format!("{kind} ({})", quoted_identifier(column));
    let through = table.shards().and_then(|shards| table.position(shards.through?));
    if let (Some(at), Some(Choice::Through(_)) | None) = (through, table.choice()) {
        return Some(by("THROUGH", &table.columns[at].name));
    }
    Some(match table.choice() {
        Some(Choice::Reference) => "REFERENCE".to_owned(),
        Some(Choice::AutomaticReference) => "REFERENCE AUTOMATIC".to_owned(),
        Some(Choice::Shared) => "SHARED".to_owned(),
        Some(Choice::Through(column)) => by("THROUGH", column),
        // A dump adds primary keys after the rows, and knows no earlier name of a column.
        choice @ (Some(Choice::Tenant(_)) | None) => {
            let tenant = table.tenant().and_then(|id| Some(&table.columns[table.position(id)?]));
            let tenant = tenant.filter(|column| !column.hidden).map(|column| column.name.as_str());
            match (tenant, choice) {
                (Some(name), None) if distribution.is_some_and(|it| it.column == name) => {
                    return None;
                }
                (Some(name), _) | (None, Some(Choice::Tenant(Some(name)))) => by("TENANT", name),
                (None, Some(_)) => "TENANT".to_owned(),
                (None, None) => return None,
            }
        }
    })
}

pub(super) fn rows(
    rows: &mut Builder<'_>,
    ctx: &EvalContext<'_>,
    shows_tenants: bool,
) -> SqlResult<()> {
    let unscoped = ctx.catalog.descriptors(NO_SCHEMA)?;
    let distribution = unscoped.iter().find_map(Descriptor::distribution);
    let common = |class: u32, object: u32, kind: &str, label: String| {
        vec![
            ("objoid", Datum::Oid(object)),
            ("classoid", Datum::Oid(class)),
            ("objsubid", Datum::Int4(0)),
            ("objtype", text(kind)),
            ("provider", text(sql_parse::DISTRIBUTION_PROVIDER)),
            ("label", text(label)),
        ]
    };
    if let Some(distribution) = distribution.filter(|_| rows.table.name != "pg_seclabel") {
        let id = ctx.catalog.database_id().0;
        rows.add(&common(PG_DATABASE, id, "database", of_database(distribution, shows_tenants)));
    }
    if rows.table.name == "pg_shseclabel" {
        return Ok(());
    }
    for table in user_objects(ctx)?.iter().filter_map(Descriptor::relation) {
        // A dump sets zone configurations after CREATE TABLE, which would have distributed the table.
        let mut parts = table.indexes.iter().map(|index| index.oid).chain([table.id.0]);
        let is_zoned = distribution.is_some()
            && !table.is_everywhere()
            && parts.any(|oid| ctx.catalog.comment(oid, ZONE_LABEL).is_some());
        let shared = is_zoned.then(|| "SHARED".to_owned());
        let Some(label) = shared.or_else(|| of_table(table, distribution)) else { continue };
        let mut values = common(oids::PG_CLASS, table.id.0, "table", label);
        values.push(("objnamespace", rows.schema_of(table)));
        values.push(("objname", text(table.name.as_str())));
        rows.add(&values);
    }
    Ok(())
}
