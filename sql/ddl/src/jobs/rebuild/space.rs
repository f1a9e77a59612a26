//! Refuses a copy of a table that would fill the disks, which would stop all writes.

use sql_catalog::descriptor::TableDescriptor;
use sql_rows::{OrSql, Spans};
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{TxnOptions, bytes_in};

/// Fails with 53100 unless the nodes together have room for a second copy of a table's rows, and of
/// its indexes if the rows move. It counts them uncompressed, which leaves room for compactions.
pub(super) async fn check(engine: &SqlEngine, table: &TableDescriptor) -> SqlResult<()> {
    // A cluster that does not report its space still refuses writes to a full disk.
    let Ok(mut nodes) = engine.db.nodes().await else { return Ok(()) };
    nodes.retain(|node| node.stays());
    if nodes.is_empty() || nodes.iter().any(|node| node.spare_bytes == 0) {
        return Ok(());
    }
    let moves_rows = table.layout.transition.iter().any(|transition| transition.moves_rows);
    let copied = table.indexes.iter().filter(|index| moves_rows || table.holds_rows(index));
    let ids = copied.flat_map(|index| table.span_ids(index.id));
    let spans: Vec<_> = ids.flat_map(|id| Spans::of_index(table, id)).collect();
    let sizes = bytes_in(&mut engine.db.begin(TxnOptions::default()), &spans).await.or_sql()?;
    let replicas = engine.db.zone_config_at(&spans[0].start).replicas.min(nodes.len());
    let size: u64 = sizes.iter().sum();
    // A node has at most one replica of a range.
    let room: u64 = nodes.iter().map(|node| node.spare_bytes.min(size)).sum();
    let needed = size * replicas as u64;
    if room >= needed {
        return Ok(());
    }
    let [needed, room] = [needed, room].map(|bytes| bytes.div_ceil(1 << 20));
    let text = format!("not enough disk space to rewrite table \"{}\"", table.name);
    Err(SqlError::new(SqlState::DISK_FULL, text)
        .detail(format!("The copy needs {needed} MB for all replicas, and has room for {room} MB."))
        .hint("Add space or nodes. The old rows of a rewritten table stay for gc.ttlseconds."))
}
