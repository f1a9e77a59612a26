//! Deletes many rows of one table without locking them first.
//!
//! A DELETE starts row by row. Once it has proved large, it starts over with a plain scan that
//! decodes only the columns of the filter and the keys, and sends the deletions while it scans.
//!
//! - K1. This applies only to a retryable single-statement transaction. The commit validates the
//!   scan at every isolation level. After a conflict, the statement is retried with locks.
//! - K2. The filter reads only its own row, and the scan has passed every deleted row. The
//!   deletions therefore need not be hidden from the statement.

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_plan::{Expr, Node, node};
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::Input;
use crate::bulk::entries;
use crate::context::Run;
use crate::store;

/// Deletions that are sent together.
const SENT_KEYS: usize = 25_000;
/// Approximate memory of a deferred key, excluding its bytes.
const KEY_OVERHEAD: usize = 80;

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
    let (mut count, mut deleter) = (0, Deleter::default());
    // Leaseholders handle neighbouring keys much faster, so secondary keys are sorted first.
    let (mut deferred, mut held) = (Vec::new(), run.shared.pool.reserve());
    while let Some(values) = input.next(&scan, run).await? {
        for (at, value) in places.iter().zip(values) {
            if let Some(at) = at {
                row[*at] = value;
            }
        }
        let mut bytes = 0;
        for index in &table.indexes {
            if table.holds_rows(index) {
                deleter.delete(store::entry_key(table, index, &row)?, run).await?;
                continue;
            }
            for entry in entries(table, index, &row)? {
                bytes += KEY_OVERHEAD + entry.key.len();
                deferred.push(entry.key);
            }
        }
        count += 1;
        if held.grow(bytes).is_err() || run.shared.pool.should_spill(held.bytes()) {
            deleter.delete_sorted(std::mem::take(&mut deferred), run).await?;
            held.clear();
        }
    }
    deleter.delete_sorted(deferred, run).await?;
    Ok(count)
}

/// Counts the buffered deletions, and sends them in the background.
#[derive(Default)]
struct Deleter {
    keys: usize,
    bytes: usize,
    has_sent: bool,
}

impl Deleter {
    async fn delete(&mut self, key: Bytes, run: &mut Run<'_>) -> SqlResult<()> {
        (self.keys, self.bytes) = (self.keys + 1, self.bytes + key.len());
        run.txn.delete(key).or_sql()?;
        // A statement that fits the buffer may still commit in one phase.
        let (keys, bytes) = run.txn.room();
        if self.keys >= keys || self.bytes >= bytes || self.has_sent && self.keys >= SENT_KEYS {
            *self = Deleter { has_sent: true, ..Deleter::default() };
            run.txn.send_buffered().await.or_sql()?;
            // Otherwise the sending task may wait on this thread until the next buffer is full.
            run.ctx.eval.interrupt.give_way().await?;
        }
        Ok(())
    }

    async fn delete_sorted(&mut self, mut keys: Vec<Bytes>, run: &mut Run<'_>) -> SqlResult<()> {
        keys.sort_unstable();
        for key in keys {
            self.delete(key, run).await?;
        }
        Ok(())
    }
}
