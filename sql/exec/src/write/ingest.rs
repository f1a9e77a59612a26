//! The part of writes that serves ingestion: loads, and the change logs of online builds.

use bytes::Bytes;
use sql_catalog::descriptor::TableDescriptor;
use sql_plan::node::Insert;
use sql_rows::row::{self, Row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;

use crate::bulk::{Load, Phase};
use crate::context::Run;
use crate::store;

/// Adds a batch to the load. Returns false, with the rows unchanged, if the load uses intents.
/// Uniqueness is checked when the load ends. An error carries the index of the failing row.
pub(super) async fn load_batch(
    load: &mut Load,
    Insert { table, rules, .. }: &Insert,
    rows: &mut [Row],
    run: &mut Run<'_>,
) -> Result<bool, (usize, SqlError)> {
    load.decide(rows, run.txn).await.map_err(|error| (0, error))?;
    let Phase::Ingesting(writer) = &mut load.phase else { return Ok(false) };
    for (at, row) in rows.iter_mut().enumerate() {
        let failed = |error| (at, error);
        run.step().await.map_err(failed)?;
        run.generate(table, row, rules).await.map_err(failed)?;
        run.check(table, row, rules).await.map_err(failed)?;
        writer.add(row, load.rows).map_err(failed)?;
        load.rows += 1;
        if !table.foreign_keys.is_empty() {
            run.ctx.changes.written(table, None, Some(row)).map_err(failed)?;
        }
    }
    run.ctx.changes.count(table.id, rows.len() as u64, rows.len() as i64);
    writer.make_room(run.ctx.eval.interrupt).await.map_err(|error| (0, error))?;
    Ok(true)
}

/// Records the key of a row that is added, changed or removed in the table's change logs (W11).
pub(super) fn log_change(
    run: &mut Run<'_>,
    table: &TableDescriptor,
    row: &[Datum],
) -> SqlResult<()> {
    for log in &table.layout.change_logs {
        let primary = table.primary().ok_or_else(|| SqlError::internal("no primary index"))?;
        let mut key = row::index_prefix(table.place(), *log);
        key.extend_from_slice(&store::entry_key(table, primary, row)?);
        run.shared.pending.set(key.into(), Some(Bytes::from_static(&[row::VALUE_VERSION])))?;
    }
    Ok(())
}
