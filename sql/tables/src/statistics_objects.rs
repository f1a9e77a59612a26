//! `pg_statistic_ext` and `pg_stats_ext`.

use sql_catalog::descriptor::policy::restricts;
use sql_catalog::descriptor::statistics_object::StatisticsObject;
use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_catalog::function::EvalContext;
use sql_catalog::statistics::ColumnGroup;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::{Builder, SystemTables, letter, text};

/// Returns the numbers of the columns that a statistics object lists.
pub(super) fn column_numbers(object: &StatisticsObject, table: &TableDescriptor) -> Vec<u16> {
    let listed = table.columns.iter().filter(|it| !it.hidden && object.columns.contains(&it.name));
    listed.map(|column| column.id.0).collect()
}

pub(super) fn rows(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for (schema, namespace) in ctx.catalog.schemas() {
        for descriptor in ctx.catalog.descriptors(&schema)? {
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

/// Lists the analyzed objects. As in PostgreSQL, only the table's owner sees them.
pub(super) fn data(
    system: &SystemTables<'_>,
    rows: &mut Builder<'_>,
    ctx: &EvalContext<'_>,
) -> SqlResult<()> {
    for (schema, _) in ctx.catalog.schemas() {
        for descriptor in ctx.catalog.descriptors(&schema)? {
            let Some((name, object)) = descriptor.statistics_object() else { continue };
            let Some(record) = system.analyses.get(&object.table) else { continue };
            let Some(table) = ctx.catalog.table_by_id(object.table)? else { continue };
            let role = system.bound.as_ref();
            if role.is_some_and(|role| !role.owns(&table.rights.own) || restricts(&table, role)) {
                continue;
            }
            let own = column_numbers(object, &table);
            let mut groups = record.groups(&table);
            groups.retain(|group| group.columns.iter().all(|id| own.contains(&id.0)));
            groups.sort_by_key(|group| (group.columns.len(), group.columns.clone()));
            ctx.interrupt.spend(groups.len() as u32)?;
            if groups.is_empty() {
                continue;
            }
            let analyzed = record.summary.analyzed_rows.unwrap_or(0) as f64;
            let counts = groups.iter().filter_map(|group| {
                let count = group.combinations(analyzed)?;
                Some(format!("\"{}\": {count:.0}", numbers(group)))
            });
            let dependencies = groups.iter().flat_map(|group| {
                let determined = group.determines.iter().filter(|(id, _)| own.contains(&id.0));
                determined.map(move |(ColumnId(id), degree)| {
                    format!("\"{} => {id}\": {degree:.6}", numbers(group))
                })
            });
            let shown = |kind: char, entries: Vec<String>| {
                if !object.kinds.contains(kind) || entries.is_empty() {
                    return Datum::Null;
                }
                text(format!("{{{}}}", entries.join(", ")))
            };
            let texts = |all: &[String]| match all {
                [] => Datum::Null,
                all => Datum::Array(all.iter().map(|one| text(one.as_str())).collect()),
            };
            let kinds = object.kinds.chars().chain(object.expressions.first().map(|_| 'e'));
            rows.add(&[
                ("schemaname", text(table.schema.as_str())),
                ("tablename", text(table.name.as_str())),
                ("statistics_schemaname", text(schema.as_str())),
                ("statistics_name", text(name)),
                ("statistics_owner", rows.known.owner(&descriptor.rights.own)),
                ("attnames", texts(&object.columns)),
                ("exprs", texts(&object.expressions)),
                ("kinds", Datum::Array(kinds.map(letter).collect())),
                ("inherited", Datum::Bool(false)),
                ("n_distinct", shown('d', counts.collect())),
                ("dependencies", shown('f', dependencies.collect())),
            ]);
        }
    }
    Ok(())
}

fn numbers(group: &ColumnGroup) -> String {
    group.columns.iter().map(|id| id.0.to_string()).collect::<Vec<_>>().join(", ")
}
