//! Deletes many rows of one table without locking them first.
//!
//! A DELETE starts row by row. Once it has proved large, it starts over with a plain scan that
//! decodes only the columns of the filter and the keys, and sends the deletions while it scans.
//!
//! - K1. This applies only to a retryable single-statement transaction. The commit validates the
//!   scan at every isolation level. After a conflict, the statement is retried with locks.
//! - K2. The filter reads only its own row, and the scan has passed every deleted row. The
//!   deletions therefore need not be hidden from the statement.

use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_plan::{Expr, Node, node};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::Input;
use crate::bulk::entries;
use crate::context::Run;
use crate::errors::OrSql;
use crate::store;

/// Deletions that are sent together.
const SENT_KEYS: usize = 10_000;

/// Runs the whole DELETE and returns its row count, or returns `None` without effect. `deleted` is
/// the number of rows whose deletions are buffered.
pub(super) async fn try_delete(
    node: &Node,
    deleted: u64,
    run: &mut Run<'_>,
) -> SqlResult<Option<u64>> {
    let Node::Delete(node::Delete { table, input, leaves: None, returning: None, .. }) = node
    else {
        return Ok(None);
    };
    let Node::Scan(scan @ node::Scan { limit: None, .. }) = &**input else { return Ok(None) };
    let is_alone = run.ctx.may_repeat
        && !run.shared.has_ctes
        && run.shared.profile.is_none()
        && !run.shared.pending.has_written_through();
    let is_plain = table.references.is_empty()
        && table.triggers.is_empty()
        && table.building.is_empty()
        && table.layout.transition.is_none()
        && scan.filter.as_ref().is_none_or(|filter| !filter.waits() && !filter.is_volatile());
    if !is_alone || !is_plain {
        return Ok(None);
    }
    run.shared.pending.drop_entries();
    let relied = run.txn.rely(true);
    let count = delete_all(table, narrowed(scan), run).await;
    run.txn.rely(relied);
    let count = count?;
    let uncounted = count.saturating_sub(deleted);
    run.ctx.changes.count(table.id, uncounted, -(uncounted as i64));
    Ok(Some(count))
}

/// Returns the scan without its lock and without the columns that no key or filter needs.
fn narrowed(scan: &node::Scan) -> node::Scan {
    let mut columns: Vec<ColumnId> = Vec::new();
    let mut slot_of = |id: ColumnId| {
        columns.iter().position(|known| *known == id).unwrap_or_else(|| {
            columns.push(id);
            columns.len() - 1
        })
    };
    for (id, _) in scan.table.indexes.iter().flat_map(|index| &index.key) {
        slot_of(*id);
    }
    let mut filter = scan.filter.clone();
    if let Some(filter) = &mut filter {
        filter.map_slots(&mut |slot, ty| Expr::Slot(slot_of(scan.columns[slot]), ty));
    }
    node::Scan { columns, filter, lock: None, looks: None, ..scan.clone() }
}

async fn delete_all(
    table: &TableDescriptor,
    scan: node::Scan,
    run: &mut Run<'_>,
) -> SqlResult<u64> {
    let places: Vec<_> = scan.columns.iter().map(|id| table.position(*id)).collect();
    let scan = Node::Scan(scan);
    let (mut input, mut row) = (Input::new(&scan), vec![Datum::Null; table.columns.len()]);
    let (most_keys, most_bytes) = run.txn.room();
    let (mut count, mut keys, mut bytes) = (0, 0, 0);
    while let Some(values) = input.next(&scan, run).await? {
        for (at, value) in places.iter().zip(values) {
            if let Some(at) = at {
                row[*at] = value;
            }
        }
        for index in &table.indexes {
            let mut delete = |key: bytes::Bytes| {
                (keys, bytes) = (keys + 1, bytes + key.len());
                run.txn.delete(key).or_sql()
            };
            match table.holds_rows(index) {
                true => delete(store::entry_key(table, index, &row)?)?,
                false => entries(table, index, &row)?.try_for_each(|entry| delete(entry.key))?,
            }
        }
        count += 1;
        // A statement that fits the buffer may still commit in one phase.
        let is_sending = count as usize * table.indexes.len() > most_keys;
        if keys >= most_keys || bytes >= most_bytes || is_sending && keys >= SENT_KEYS {
            (keys, bytes) = (0, 0);
            run.txn.send_buffered().await.or_sql()?;
        }
    }
    Ok(count)
}
