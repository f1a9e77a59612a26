//! The functions behind the statistics views.

use sql_catalog::function::Statistic;
use sql_catalog::system::PostgresVersion;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;

use crate::context::{ExecContext, ScanHints};

/// Reads one value of a statistics view.
pub(super) fn read(wanted: Statistic, ctx: &ExecContext<'_>) -> SqlResult<Datum> {
    let missing = || SqlError::internal("a statistics view lacks a column");
    let view = PostgresVersion::V15.table("pg_catalog", wanted.view).ok_or_else(missing)?;
    let names = wanted.key.iter().map(|(name, _)| *name).chain([wanted.column]);
    let columns = names.map(|name| view.columns.iter().position(|column| column.name == name));
    let hints = ScanHints {
        columns: columns.collect::<Option<_>>().ok_or_else(missing)?,
        equal: wanted
            .key
            .iter()
            .map(|(name, oid)| ((*name).to_owned(), Datum::Oid(*oid)))
            .collect(),
    };
    let mut rows = ctx.virtual_tables.rows(&view, &hints, &ctx.eval)?.into_iter();
    let found = rows.find(|row| hints.equal.iter().zip(row).all(|((_, key), own)| key == own));
    Ok(found.and_then(|mut row| row.pop()).unwrap_or(wanted.otherwise))
}
