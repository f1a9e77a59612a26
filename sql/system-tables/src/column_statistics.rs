//! `pg_stats`: the distributions of the columns that the current role may read.

use sql_catalog::descriptor::ColumnId;
use sql_catalog::descriptor::policy::restricts;
use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::function::EvalContext;
use sql_catalog::statistics::ColumnStatistics;
use sql_catalog_store::statistics::Details;
use sql_values::error::SqlResult;
use sql_values::memory::row_bytes;
use sql_values::types::Datum;

use super::{Builder, SystemTables, text};

pub(super) fn rows(
    system: &SystemTables<'_>,
    rows: &mut Builder<'_>,
    ctx: &EvalContext<'_>,
) -> SqlResult<()> {
    let mut held = ctx.memory.reserve();
    for (id, record) in &system.analyses {
        let table = ctx.catalog.table_by_id(*id)?;
        let Some(table) = table.filter(|table| rows.may_want(table)) else { continue };
        let details = record.details(&table);
        for statistics in record.decode(&table, 0.0).columns {
            let Some(column) = table.position(statistics.id).map(|at| &table.columns[at]) else {
                continue;
            };
            let may_read = system.bound.as_ref().is_none_or(|role| {
                !restricts(&table, role)
                    && role.may_with_columns(&table, Privileges::SELECT, &[column.id].into())
            });
            if column.hidden || column.is_computed_on_read || !may_read {
                continue;
            }
            let mut values = distribution(&statistics, &details, ctx)?;
            values.extend([
                ("schemaname", text(table.schema.as_str())),
                ("tablename", text(table.name.as_str())),
                ("attname", text(column.name.as_str())),
            ]);
            rows.add(&values);
            held.grow(rows.rows.last().map_or(0, |row| row_bytes(row)))?;
        }
    }
    Ok(())
}

/// Returns the values that `pg_stats` and `pg_stats_ext_exprs` have in common.
pub(super) fn distribution(
    statistics: &ColumnStatistics,
    details: &[(ColumnId, Details)],
    ctx: &EvalContext<'_>,
) -> SqlResult<Vec<(&'static str, Datum)>> {
    let ColumnStatistics { id, ty, common, histogram, .. } = statistics;
    ctx.interrupt.spend((1 + common.len() + histogram.len()) as u32)?;
    let format = ctx.text_format();
    let shown = |value: &Datum| text(value.to_text(*ty, &format));
    let real = |number: f64| Datum::Float4(number as f32);
    let mut values = vec![
        ("inherited", Datum::Bool(false)),
        ("null_frac", real(statistics.null_fraction)),
        ("avg_width", Datum::Int4(statistics.average_width as i32)),
        ("n_distinct", real(statistics.distinct)),
        ("most_common_vals", array(common.iter().map(|(value, _)| shown(value)))),
        ("most_common_freqs", array(common.iter().map(|(_, frequency)| real(*frequency)))),
        ("histogram_bounds", array(histogram.iter().map(shown))),
    ];
    if let Some((_, details)) = details.iter().find(|(own, _)| own == id) {
        let shown = |value: &Datum| text(value.to_text(ty.element().unwrap_or(*ty), &format));
        let reals = |numbers: &[f64]| array(numbers.iter().copied().map(real));
        values.extend([
            ("correlation", details.correlation.map_or(Datum::Null, real)),
            ("most_common_elems", array(details.elements.iter().map(shown))),
            ("most_common_elem_freqs", reals(&details.element_frequencies)),
            ("elem_count_histogram", reals(&details.element_counts)),
        ]);
    }
    Ok(values)
}

/// An empty list is NULL.
pub(super) fn array(values: impl ExactSizeIterator<Item = Datum>) -> Datum {
    if values.len() == 0 { Datum::Null } else { Datum::Array(values.collect()) }
}
