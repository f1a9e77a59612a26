//! Updates or deletes many rows of one table without locking them first.
//!
//! The statement starts row by row. Once it has proved large, it starts over with a plain scan, and
//! sends its writes as sorted runs. A DELETE decodes only the columns of the filter and the keys.
//!
//! - BULK-CHANGE-1. This applies only to a statement's first attempt. After a conflict, it is retried
//!   with locks. If the statement is its whole transaction, the commit validates the scan at every
//!   isolation level. Any other needs READ COMMITTED, and validates the scan itself once all its
//!   writes are intents, which then stand in for the locks.
//! - BULK-CHANGE-2. The filter reads only its own row, and the scan has passed every deleted row.
//!   The deletions therefore need not be hidden from the statement. Updates are hidden, because the
//!   scan may meet their new index entries.
//! - BULK-CHANGE-3. An update changes no unique key. It therefore reads no key of an index, and
//!   need not wait for FOR KEY SHARE.

use sql_catalog::descriptor::{ColumnId, IndexDescriptor, TableDescriptor};
use sql_plan::{Expr, Node, node};
use sql_rows::{OrSql, large, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;
use txn::db::{At, Flush, Validate, WithPolicy, Writers};

use super::Input;
use crate::bulk::{SortedWriter, entries};
use crate::context::Run;

/// Rows and search index entries between two checks of the memory.
const CHECKED_KEYS: usize = 1_000;

/// Returns whether the node's expressions depend only on their row, and have no effects.
fn is_pure(node: &Node) -> bool {
    let mut is_pure = true;
    node.exprs(&mut |expr| is_pure &= !expr.waits() && !expr.is_volatile());
    is_pure
}

/// True on the first attempt of a statement that can run again (BULK-CHANGE-1).
fn is_first_attempt(run: &Run<'_>) -> bool {
    let attempt = run.txn.attempt();
    // A referential action inherits `may_repeat`, and follows the writes of its statement.
    run.ctx.may_repeat && !run.txn.writes().has_writes
        || run.ctx.may_restart && attempt.can_repeat && attempt.failures == 0
}

/// Returns how the scan reads without locks.
pub(super) fn unlocked_reads(run: &Run<'_>) -> (Validate, Writers, At) {
    let validate = if run.ctx.may_repeat { Validate::AtCommit } else { Validate::ByLevel };
    (validate, Writers::Pass, At::Latest)
}

/// Fails with 40001 if a row of the scan has changed.
pub(super) async fn validate(run: &mut Run<'_>) -> SqlResult<()> {
    if run.txn.try_catch_up().await.or_sql()? {
        return Ok(());
    }
    let text = "could not serialize access due to concurrent update";
    Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text))
}

/// Ends a statement that has read without locks (BULK-CHANGE-1).
pub(super) async fn conclude(run: &mut Run<'_>) -> SqlResult<()> {
    if run.ctx.may_repeat {
        return Ok(());
    }
    run.shared.pending.send_entries(run.txn).await?;
    run.shared.pending.send_deferred(run.txn, run.ctx.eval.interrupt).await?;
    run.txn.flush(Flush::Complete).await.or_sql()?;
    validate(run).await
}

/// Returns a statement's input if it is a scan that may start over without locks (BULK-CHANGE-1).
fn repeatable_scan<'n>(
    table: &TableDescriptor,
    input: &'n Node,
    run: &Run<'_>,
) -> Option<&'n node::Scan> {
    let Node::Scan(scan @ node::Scan { limit: None, .. }) = input else { return None };
    let is_alone = is_first_attempt(run)
        && !run.shared.has_ctes
        && run.shared.profile.is_none()
        && !run.shared.pending.has_written_through();
    let is_plain =
        table.triggers.is_empty() && table.building.is_empty() && table.layout.transition.is_none();
    (is_alone && is_plain && is_pure(input)).then_some(scan)
}

/// Returns whether a statement must continue row by row, to learn which large values it frees.
pub(super) async fn meets_large_values(node: &Node, run: &mut Run<'_>) -> SqlResult<bool> {
    match node {
        Node::Update(node::Update { table, .. }) | Node::Delete(node::Delete { table, .. })
            if run.ctx.may_repeat || is_first_attempt(run) =>
        {
            large::are_in(run.txn, table).await
        }
        _ => Ok(false),
    }
}

/// Returns the UPDATE with a plain scan, if it may start over with that.
pub(super) fn unlocked_update(node: &Node, run: &Run<'_>) -> Option<node::Update> {
    let Node::Update(update @ node::Update { leaves: None, returning: None, .. }) = node else {
        return None;
    };
    let node::Update { table, input, assignments, rules, .. } = update;
    let scan = repeatable_scan(table, input, run)?;
    let is_set = |id: ColumnId| {
        let mut set = assignments.iter().chain(&rules.generated);
        set.any(|(at, _)| table.position(id) == Some(*at))
    };
    let is_checked = |index: &&IndexDescriptor| {
        index.unique || index.is_checked_late() || index.is_exclusion() || table.holds_rows(index)
    };
    let mut keys = table.indexes.iter().filter(is_checked).flat_map(|index| &index.key);
    let keeps_keys = !keys.any(|(id, _)| is_set(*id)) && scan.lock.is_some();
    (keeps_keys && is_pure(node)).then(|| {
        let input = Node::Scan(node::Scan { lock: None, looks: None, ..scan.clone() });
        node::Update { input: Box::new(input), ..update.clone() }
    })
}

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
    let scan = repeatable_scan(table, input, run).filter(|_| table.references.is_empty());
    let Some(scan) = scan else { return Ok(None) };
    run.shared.pending.drop_entries();
    let run = &mut *run.with_policy(unlocked_reads(run));
    let count = delete_all(table, narrowed(scan), run).await?;
    conclude(run).await?;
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
    let mut input = Input::new(&scan);
    let mut row = vec![Datum::Null; table.columns.len()];
    let indexes = table.indexes.iter().map(|index| (index, false));
    let mut count = 0;
    let mut writer = SortedWriter::new(table, indexes, &run.shared.pool).with_sides(table);
    let mut key = Vec::new();
    let mut value = Vec::new();
    let mut unchecked = 0;
    let mut values = Vec::new();
    while let Some(batch) = input.next_batch(&scan, false, run).await? {
        run.ctx.eval.interrupt.spend(batch.len() as u32)?;
        batch.read_rows(0..batch.len(), &mut values)?;
        let width = batch.types().len();
        for number in 0..batch.len() {
            let values = &mut values[number * width..][..width];
            for (at, value) in places.iter().zip(values) {
                if let Some(at) = at {
                    std::mem::swap(&mut row[*at], value);
                }
            }
            for (at, index) in table.indexes.iter().enumerate() {
                if table.holds_rows(index) {
                    row::encode_primary_key(table, index, &row, &mut key)?;
                    writer.push(at, (&key, None), count)?;
                } else if index.is_ordered() {
                    row::encode_index_entry(table, index, &row, (&mut key, &mut value))?;
                    writer.push(at, (&key, None), count)?;
                    if index.stores_include {
                        writer.push(
                            table.indexes.len() + at,
                            (&row::side_key(table, index, &key), None),
                            count,
                        )?;
                    }
                } else {
                    for entry in entries(table, index, &row)? {
                        writer.push(at, (&entry.key, None), count)?;
                        unchecked += 1;
                    }
                }
            }
            (count, unchecked) = (count + 1, unchecked + 1);
            if unchecked >= CHECKED_KEYS {
                unchecked = 0;
                writer.make_room_behind_rows(run.txn, run.ctx.eval.interrupt).await?;
            }
        }
    }
    writer.finish(run.txn, run.ctx.eval.interrupt).await?;
    Ok(count)
}
