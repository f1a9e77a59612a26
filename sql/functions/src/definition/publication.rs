//! `pg_get_publication_tables`.

use sql_catalog::descriptor::ColumnId;
use sql_catalog::published::{PublishedTable, publications, tables_of};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use crate::signature::{array, optional_text};
use crate::{EvalContext, SetRows};

/// Has the columns of PostgreSQL 15, and takes several names as later versions do.
pub(super) fn tables(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let all = publications(ctx.catalog)?;
    let mut named = Vec::new();
    for name in array(args, 0)?.iter().filter_map(optional_text) {
        named.push(all.iter().find(|it| it.name == name).cloned().ok_or_else(|| {
            SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!("publication \"{name}\" does not exist"),
            )
        })?);
    }
    let row = |PublishedTable { table, columns, filter }| {
        let numbers = |columns: Vec<ColumnId>| {
            Datum::Array(columns.into_iter().map(|id| Datum::Int2(id.0.cast_signed())).collect())
        };
        let columns = columns.map_or(Datum::Null, numbers);
        Ok(vec![Datum::Oid(table.id.0), columns, filter.map_or(Datum::Null, Datum::text)])
    };
    Ok(Box::new(tables_of(ctx.catalog, &named)?.into_iter().map(row)))
}
