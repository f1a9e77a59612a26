//! `meridian_distribution` and `meridian_tenants`.

use sql_values::types::Datum;

use super::{Builder, SystemTables, text};

pub(super) fn distribution(tables: &SystemTables<'_>, rows: &mut Builder<'_>) {
    for (table, kind, reason) in &tables.tenants.tables {
        rows.add(&[
            ("table_schema", text(table.schema.as_str())),
            ("table_name", text(table.name.as_str())),
            ("kind", text(kind.name())),
            ("reason", text(reason.as_str())),
        ]);
    }
}

pub(super) fn rows(tables: &SystemTables<'_>, rows: &mut Builder<'_>) {
    for one in &tables.tenants.tenants {
        rows.add(&[
            ("tenant", one.tenant.as_deref().map_or(Datum::Null, text)),
            ("shard", Datum::Int4(one.shard.into())),
            ("isolated", Datum::Bool(one.is_isolated)),
            ("node", Datum::Int8(one.node as i64)),
            ("bytes", Datum::Int8(one.bytes as i64)),
            ("statements", Datum::Int8(one.statements as i64)),
            ("cpu_ms", Datum::Float8(one.work.as_secs_f64() * 1_000.0)),
        ]);
    }
}
