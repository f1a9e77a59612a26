//! `pg_stats`: the distributions of the columns that the current role may read.

use sql_catalog::descriptor::policy::restricts;
use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::function::EvalContext;
use sql_values::error::SqlResult;
use sql_values::memory::row_bytes;
use sql_values::types::Datum;

use super::{Builder, SystemTables, text};

pub(super) fn rows(
    system: &SystemTables<'_>,
    rows: &mut Builder<'_>,
    ctx: &EvalContext<'_>,
) -> SqlResult<()> {
    let (format, mut held) = (ctx.text_format(), ctx.memory.reserve());
    for (id, record) in &system.analyses {
        let table = ctx.catalog.table_by_id(*id)?;
        let Some(table) = table.filter(|table| rows.may_want(table)) else { continue };
        for statistics in record.columns(&table) {
            let Some(column) = table.position(statistics.id).map(|at| &table.columns[at]) else {
                continue;
            };
            let may_read = system.bound.as_ref().is_none_or(|role| {
                !restricts(&table, role)
                    && role.may_with_columns(&table, Privileges::SELECT, &[column.id].into())
            });
            if column.hidden || !may_read {
                continue;
            }
            let (common, histogram) = (&statistics.common, &statistics.histogram);
            ctx.interrupt.spend((1 + common.len() + histogram.len()) as u32)?;
            let shown = |value: &Datum| text(value.to_text(column.ty, &format));
            let real = |number: f64| Datum::Float4(number as f32);
            rows.add(&[
                ("schemaname", text(table.schema.as_str())),
                ("tablename", text(table.name.as_str())),
                ("attname", text(column.name.as_str())),
                ("inherited", Datum::Bool(false)),
                ("null_frac", real(statistics.null_fraction)),
                ("avg_width", Datum::Int4(statistics.average_width as i32)),
                ("n_distinct", real(statistics.distinct)),
                ("most_common_vals", array(common.iter().map(|(value, _)| shown(value)))),
                ("most_common_freqs", array(common.iter().map(|(_, frequency)| real(*frequency)))),
                ("histogram_bounds", array(histogram.iter().map(shown))),
            ]);
            held.grow(rows.rows.last().map_or(0, |row| row_bytes(row)))?;
        }
    }
    Ok(())
}

/// An empty list is NULL.
fn array(values: impl ExactSizeIterator<Item = Datum>) -> Datum {
    if values.len() == 0 { Datum::Null } else { Datum::Array(values.collect()) }
}
