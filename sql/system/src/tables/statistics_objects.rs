//! `pg_statistic_ext`.

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::statistics_object::StatisticsObject;
use sql_catalog::function::EvalContext;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::{Builder, letter, text};

/// Returns the numbers of the columns that a statistics object lists.
pub(super) fn column_numbers(object: &StatisticsObject, table: &TableDescriptor) -> Vec<u16> {
    let listed = table.columns.iter().filter(|it| !it.hidden && object.columns.contains(&it.name));
    listed.map(|column| column.id.0).collect()
}

pub(super) fn rows(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for (schema, namespace) in ctx.catalog.schemas() {
        for descriptor in ctx.catalog.tables(&schema)? {
            let Some((name, object)) = descriptor.statistics_object() else { continue };
            let Some(table) = ctx.catalog.table_by_id(object.table)? else { continue };
            let keys = column_numbers(object, &table).into_iter().map(|id| Datum::Int2(id as i16));
            let expressions =
                (!object.expressions.is_empty()).then(|| object.expressions.join(", "));
            let kinds = object.kinds.chars().chain(expressions.as_ref().map(|_| 'e'));
            rows.add(&[
                ("oid", Datum::Oid(descriptor.id.0)),
                ("stxrelid", Datum::Oid(table.id.0)),
                ("stxname", text(name)),
                ("stxnamespace", Datum::Oid(namespace)),
                ("stxowner", Datum::Oid(descriptor.rights.own.owner)),
                ("stxstattarget", Datum::Int4(object.target)),
                ("stxkeys", Datum::Array(keys.collect())),
                ("stxkind", Datum::Array(kinds.map(letter).collect())),
                ("stxexprs", expressions.map_or(Datum::Null, text)),
            ]);
        }
    }
    Ok(())
}
