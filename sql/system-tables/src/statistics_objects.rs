//! `pg_statistic_ext`, `pg_stats_ext` and `pg_stats_ext_exprs`.

use sql_catalog::descriptor::policy::restricts;
use sql_catalog::descriptor::statistics_object::StatisticsObject;
use sql_catalog::descriptor::{ColumnId, Descriptor, TableDescriptor};
use sql_catalog::function::EvalContext;
use sql_catalog::statistics::{ColumnGroup, TableStatistics};
use sql_values::error::SqlResult;
use sql_values::memory::row_bytes;
use sql_values::types::{Array, Datum};

use super::column_statistics::{array, distribution};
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

/// Lists the analyzed objects or their expressions. As in PostgreSQL, only the table's owner sees
/// them.
pub(super) fn data(
    system: &SystemTables<'_>,
    rows: &mut Builder<'_>,
    ctx: &EvalContext<'_>,
) -> SqlResult<()> {
    let mut held = ctx.memory.reserve();
    for (schema, _) in ctx.catalog.schemas() {
        for descriptor in ctx.catalog.descriptors(&schema)? {
            let Some((name, object)) = descriptor.statistics_object() else { continue };
            let Some(record) = system.analyses.get(&object.table) else { continue };
            let Some(table) = ctx.catalog.table_by_id(object.table)? else { continue };
            let role = system.bound.as_ref();
            if role.is_some_and(|role| !role.owns(&table.rights.own) || restricts(&table, role)) {
                continue;
            }
            let analyzed = record.decode(&table, record.summary.analyzed_rows.unwrap_or(0) as f64);
            ctx.interrupt.spend((analyzed.columns.len() + analyzed.groups.len()) as u32)?;
            let names = [
                ("schemaname", text(table.schema.as_str())),
                ("tablename", text(table.name.as_str())),
                ("statistics_schemaname", text(schema.as_str())),
                ("statistics_name", text(name)),
                ("statistics_owner", rows.known.owner(&descriptor.rights.own)),
            ];
            let owner = Descriptor::from(&table);
            let shown = object.expressions.iter();
            let shown = shown.map(|it| ctx.catalog.shown_over(&owner, it, false).map(text));
            let shown = shown.collect::<SqlResult<Vec<Datum>>>()?;
            let ids = object.expressions.iter().map(|own| {
                analyzed.expressions.iter().find(|(_, text)| text == own).map(|(id, _)| *id)
            });
            let first = rows.rows.len();
            if rows.table.name == "pg_stats_ext_exprs" {
                let details = record.details(&table);
                for (id, expression) in ids.zip(shown) {
                    let found = analyzed.columns.iter().find(|column| Some(column.id) == id);
                    let mut values = match found {
                        Some(found) => distribution(found, &details, ctx)?,
                        None => Vec::new(),
                    };
                    values.push(("expr", expression));
                    rows.add(&[&names[..], &values].concat());
                }
            } else {
                // PostgreSQL numbers the expressions of an object from -1 downwards.
                let columns = column_numbers(object, &table).into_iter();
                let mut parts: Vec<_> = columns.map(|id| (ColumnId(id), i32::from(id))).collect();
                parts.extend(ids.zip(1..).filter_map(|(id, nth): (_, i32)| Some((id?, -nth))));
                let Some(mut values) = of_groups(object, &analyzed, &parts, ctx)? else { continue };
                values.push(("exprs", array(shown.into_iter())));
                rows.add(&[&names[..], &values].concat());
            }
            held.grow(rows.rows[first..].iter().map(|row| row_bytes(row)).sum())?;
        }
    }
    Ok(())
}

/// Returns an object's data for `pg_stats_ext`, if it was analyzed. `parts` has the numbers under
/// which its columns and expressions are shown.
fn of_groups(
    object: &StatisticsObject,
    analyzed: &TableStatistics,
    parts: &[(ColumnId, i32)],
    ctx: &EvalContext<'_>,
) -> SqlResult<Option<Vec<(&'static str, Datum)>>> {
    let place = |id: &ColumnId| parts.iter().position(|(own, _)| own == id);
    let mut groups: Vec<(Vec<usize>, &ColumnGroup)> = Vec::new();
    for group in &analyzed.groups {
        let places: Option<Vec<usize>> = group.columns.iter().map(place).collect();
        groups.extend(places.map(|places| (places, group)));
    }
    groups.iter_mut().for_each(|(places, _)| places.sort_unstable());
    groups.sort_by_key(|(places, _)| (places.len(), places.clone()));
    if groups.is_empty() && parts.iter().all(|(_, number)| *number > 0) {
        return Ok(None);
    }
    let mut counts = Vec::new();
    let mut dependencies = Vec::new();
    for (places, group) in &groups {
        let numbers: Vec<String> = places.iter().map(|at| parts[*at].1.to_string()).collect();
        let numbers = numbers.join(", ");
        let count = group.combinations(analyzed.rows);
        counts.extend(count.map(|count| format!("\"{numbers}\": {count:.0}")));
        for (id, degree) in &group.determines {
            let number = place(id).map(|at| parts[at].1);
            dependencies.extend(number.map(|it| format!("\"{numbers} => {it}\": {degree:.6}")));
        }
    }
    let shown = |kind: char, entries: Vec<String>| {
        if !object.kinds.contains(kind) || entries.is_empty() {
            return Datum::Null;
        }
        text(format!("{{{}}}", entries.join(", ")))
    };
    let kinds = object.kinds.chars().chain(object.expressions.first().map(|_| 'e'));
    let mut values = vec![
        ("attnames", array(object.columns.iter().map(|name| text(name.as_str())))),
        ("kinds", Datum::Array(kinds.map(letter).collect())),
        ("inherited", Datum::Bool(false)),
        ("n_distinct", shown('d', counts)),
        ("dependencies", shown('f', dependencies)),
    ];
    let count = object.columns.len() + object.expressions.len();
    if let Some((_, whole)) = groups.iter().find(|(places, _)| places.len() == count)
        && object.kinds.contains('m')
        && !whole.common.is_empty()
    {
        values.extend(combinations(whole, analyzed, parts, ctx)?);
    }
    Ok(Some(values))
}

/// Shows a group's common combinations, with their values in the order of `parts`.
fn combinations(
    group: &ColumnGroup,
    analyzed: &TableStatistics,
    parts: &[(ColumnId, i32)],
    ctx: &EvalContext<'_>,
) -> SqlResult<[(&'static str, Datum); 4]> {
    let format = ctx.text_format();
    let common = &group.common;
    let mut values = Vec::new();
    let mut nulls = Vec::new();
    for combination in common {
        ctx.interrupt.spend(parts.len() as u32)?;
        let shown = parts.iter().filter_map(|(id, _)| {
            let value = &combination.values[group.columns.iter().position(|own| own == id)?];
            let ty = analyzed.columns.iter().find(|column| column.id == *id)?.ty;
            Some(if value.is_null() { Datum::Null } else { text(value.to_text(ty, &format)) })
        });
        let shown: Array = shown.collect();
        nulls.push(Datum::Array(shown.iter().map(|it| Datum::Bool(it.is_null())).collect()));
        values.push(Datum::Array(shown));
    }
    Ok([
        ("most_common_vals", Datum::Array(Array::nested(&values)?)),
        ("most_common_val_nulls", Datum::Array(Array::nested(&nulls)?)),
        ("most_common_freqs", array(common.iter().map(|it| Datum::Float8(it.frequency)))),
        ("most_common_base_freqs", array(common.iter().map(|it| Datum::Float8(it.base_frequency)))),
    ])
}
