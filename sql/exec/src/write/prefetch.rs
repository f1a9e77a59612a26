//! Predicts the keys of a batch's uniqueness checks (WRITE-2), to lock and read them together.
//!
//! - WRITE-PREFETCH-1. Prediction is best effort. A missed key is read on demand, and an unneeded
//!   key stays locked until the transaction ends. Row errors are ignored here and recur when the
//!   row is written.

use std::collections::BTreeSet;

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor, TableId};
use sql_plan::{Expr, GlobalKeys, Leaves, Node, OnConflict, node};
use sql_rows::Row;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::global_key;
use super::modify::{lies_in, row_key, stored_part};
use super::unique::{IfTaken, RowKey, UniqueKey};
use crate::context::Run;
use crate::store;

/// Locks and reads the keys that writing `rows` will need.
pub(super) async fn prefetch_rows(run: &mut Run<'_>, node: &Node, rows: &[Row]) -> SqlResult<()> {
    if let Node::Insert(insert) = node
        && let Some(keys) = &insert.rules.global_keys
    {
        Box::pin(prefetch_global_keys(run, insert, keys, rows)).await?;
    }
    match node {
        Node::Insert(node::Insert { table, leaves: Some(leaves), on_conflict, .. }) => {
            // Ignoring the arbiter only locks a few extra keys.
            match IfTaken::of(on_conflict.as_ref()) {
                IfTaken::Update => Ok(()),
                if_taken => prefetch_placed(run, table, leaves, rows, if_taken).await,
            }
        }
        Node::Update(node::Update { table, input, leaves: Some(leaves), .. })
        | Node::Delete(node::Delete { table, input, leaves: Some(leaves), .. })
        | Node::Merge(node::Merge { table, input, leaves: Some(leaves), .. }) => {
            if run.shared.pending.has_written_through() && !yields_rows_once(input, run) {
                // WRITE-3. An unmatched row of a MERGE lies in no leaf.
                let mut keys = Vec::new();
                for row in rows {
                    if let Ok((_, leaf, old)) = lies_in(table, leaves, row) {
                        keys.push(row_key(&leaf.table, &old)?);
                    }
                }
                run.find_written(&keys).await?;
            }
            // The locks of global keys must precede all others.
            if let Node::Update(update) = node
                && rows.len() > 1
                && update.rules.global_keys.is_none()
                && !run.txn.gateway().is_only_node()
            {
                Box::pin(prefetch_moved(run, table, leaves, &update.assignments, rows)).await?;
            }
            Ok(())
        }
        // A single key is read on demand.
        Node::Insert(node::Insert { table, on_conflict: None, .. })
            if rows.len() == 1 && table.maintained().filter(|it| it.unique).nth(1).is_none() =>
        {
            Ok(())
        }
        Node::Insert(node::Insert { table, on_conflict: None, .. }) => {
            let keys = keys_of(run, table, |_| true, rows.iter().enumerate());
            run.prefetch(keys, IfTaken::Fail).await
        }
        Node::Insert(node::Insert { table, on_conflict: Some(conflict), .. }) => {
            if run.must_choose_lock(node) {
                Box::pin(run.choose_upsert_lock(table, conflict, rows)).await?;
            }
            prefetch_conflicts(run, table, conflict, rows).await
        }
        Node::Delete(node::Delete { input, .. }) if yields_rows_once(input, run) => Ok(()),
        Node::Delete(node::Delete { table, .. }) => prefetch_written(run, table, rows).await,
        Node::Update(node::Update { table, input, assignments, .. }) => {
            if !yields_rows_once(input, run) {
                prefetch_written(run, table, rows).await?;
            }
            if rows.len() < 2 {
                return Ok(());
            }
            let keys = moved_keys(run, table, assignments, rows).await;
            run.prefetch(keys, IfTaken::Fail).await
        }
        Node::Merge(node::Merge { table, .. }) => prefetch_written(run, table, rows).await,
        _ => Ok(()),
    }
}

/// Checks a batch's global keys in one round trip. Its locks precede all others, to keep their order.
async fn prefetch_global_keys(
    run: &mut Run<'_>,
    node::Insert { table, leaves, on_conflict, .. }: &node::Insert,
    keys: &GlobalKeys,
    rows: &[Row],
) -> SqlResult<()> {
    let mut global_values = Vec::new();
    for row in rows {
        let own = match leaves {
            Some(leaves) => (run.placed(table, leaves, row).await)
                .and_then(|(leaf, row)| global_key::values_of(keys, &leaf.table, None, &row)),
            None => global_key::values_of(keys, table, None, row),
        };
        global_values.extend(own.unwrap_or_default());
    }
    global_key::lock(&global_values, IfTaken::of(on_conflict.as_ref()), run).await?;
    // A single row that conflicts in its own partition needs no other.
    if rows.len() > 1 { global_key::read(&global_values, run).await } else { Ok(()) }
}

/// True if the input scans each table once, and nothing else in the statement writes.
fn yields_rows_once(input: &Node, run: &Run<'_>) -> bool {
    let scans = match input {
        Node::Append(append) => {
            let tables: BTreeSet<_> = append.inputs.iter().filter_map(scanned_table).collect();
            tables.len() == append.inputs.len()
        }
        input => scanned_table(input).is_some(),
    };
    scans && !run.shared.has_ctes && !run.shared.pending.is_touched()
}

fn scanned_table(node: &Node) -> Option<TableId> {
    match node {
        Node::Scan(scan) => Some(scan.table.id),
        Node::Project(project) => scanned_table(&project.input),
        _ => None,
    }
}

/// Prefetches for inserted rows that are routed to leaf tables.
async fn prefetch_placed(
    run: &mut Run<'_>,
    table: &TableDescriptor,
    leaves: &Leaves,
    rows: &[Row],
    if_taken: IfTaken,
) -> SqlResult<()> {
    if rows.len() < 2 {
        return Ok(());
    }
    let mut keys = Vec::new();
    for (number, row) in rows.iter().enumerate() {
        if let Ok((leaf, row)) = run.placed(table, leaves, row).await {
            keys.extend(keys_of(run, &leaf.table, |_| true, [(number, &row)]));
        }
    }
    run.prefetch(keys, if_taken).await
}

/// Prefetches the new unique keys of updated rows that stay in their leaf tables.
async fn prefetch_moved(
    run: &mut Run<'_>,
    table: &TableDescriptor,
    leaves: &Leaves,
    assignments: &[(usize, Expr)],
    rows: &[Row],
) -> SqlResult<()> {
    let is_assigned = |column: usize| assignments.iter().any(|(at, _)| *at == column);
    if !store::key_columns(table).any(is_assigned)
        || assignments.iter().any(|(_, value)| value.is_volatile() || value.has_effects())
    {
        return Ok(());
    }
    let mut keys = Vec::new();
    for row in rows {
        let Ok((_, leaf, old)) = lies_in(table, leaves, row) else { continue };
        let mut new = old.clone();
        if super::assign(&mut new, assignments, row, Some(leaf), run).await.is_err()
            || !run.stays(leaf, leaves, &new).await.unwrap_or(false)
        {
            continue;
        }
        let table = &*leaf.table;
        for index in table.maintained().filter(|index| index.unique) {
            let key =
                |row: &[Datum]| run.ctx.encoder.exclusive_key(table, index, row).ok().flatten();
            let claimed = key(&new).filter(|after| key(&old).as_ref() != Some(after));
            keys.extend(claimed.map(|key| UniqueKey { table, index, key }.of_row(0)));
        }
    }
    run.prefetch(keys, IfTaken::Fail).await
}

/// Finds rows that an earlier flush has written, so that none is written twice (WRITE-3).
async fn prefetch_written(
    run: &mut Run<'_>,
    table: &TableDescriptor,
    rows: &[Row],
) -> SqlResult<()> {
    if !run.shared.pending.has_written_through() {
        return Ok(());
    }
    let key = |row: &Row| {
        let primary = table.primary()?;
        let row = stored_part(table, row).ok()?;
        store::entry_key(table, primary, row).ok()
    };
    let keys: Vec<Bytes> = rows.iter().filter_map(key).collect();
    run.find_written(&keys).await
}

/// Prefetches arbiter keys first, because a conflicting row needs no other index.
async fn prefetch_conflicts(
    run: &mut Run<'_>,
    table: &TableDescriptor,
    conflict: &OnConflict,
    rows: &[Row],
) -> SqlResult<()> {
    let is_arbiter = |index: &IndexDescriptor| conflict.is_arbiter(index.id);
    let decisive = keys_of(run, table, is_arbiter, rows.iter().enumerate());
    if table.maintained().all(|index| !index.unique || is_arbiter(index)) {
        return run.prefetch(decisive, IfTaken::of(Some(conflict))).await;
    }
    run.prefetch(decisive.clone(), IfTaken::of(Some(conflict))).await?;
    let mut is_new = vec![true; rows.len()];
    for RowKey { row, unique } in &decisive {
        is_new[*row] &= run.shared.pending.known(&unique.key) == Some(&None);
    }
    let new = rows.iter().enumerate().filter(|(number, _)| is_new[*number]);
    let keys = keys_of(run, table, |index| !is_arbiter(index), new);
    run.prefetch(keys, IfTaken::Fail).await
}

/// Returns the new unique keys of updated rows. This evaluates the assignments an extra time,
/// but only if they change a unique index's columns.
async fn moved_keys<'t>(
    run: &mut Run<'_>,
    table: &'t TableDescriptor,
    assignments: &[(usize, Expr)],
    rows: &[Row],
) -> Vec<RowKey<'t>> {
    let is_assigned = |index: &&IndexDescriptor| {
        let mut columns = index.key.iter().filter_map(|(id, _)| table.position(*id));
        let is_moved = columns.any(|column| assignments.iter().any(|(at, _)| *at == column));
        index.unique && is_moved
    };
    let moved: Vec<_> = table.maintained().filter(is_assigned).collect();
    let mut keys = Vec::new();
    // A volatile expression must not be evaluated twice.
    let is_volatile = |(_, value): &(usize, Expr)| value.is_volatile() || value.has_effects();
    if moved.is_empty() || assignments.iter().any(is_volatile) {
        return keys;
    }
    for row in rows {
        let Ok(old) = stored_part(table, row) else { continue };
        let mut new = old.to_vec();
        if super::assign(&mut new, assignments, row, None, run).await.is_err() {
            continue;
        }
        for index in &moved {
            let key =
                |row: &[Datum]| run.ctx.encoder.exclusive_key(table, index, row).ok().flatten();
            let claimed = key(&new).filter(|after| key(old).as_ref() != Some(after));
            keys.extend(claimed.map(|key| UniqueKey { table, index, key }.of_row(0)));
        }
    }
    keys
}

/// Returns the keys of numbered rows that need uniqueness checks in the wanted indexes.
pub(super) fn keys_of<'t, 'r>(
    run: &Run<'_>,
    table: &'t TableDescriptor,
    is_wanted: impl Fn(&IndexDescriptor) -> bool,
    rows: impl IntoIterator<Item = (usize, &'r Row)>,
) -> Vec<RowKey<'t>> {
    let mut keys = Vec::new();
    for (number, row) in rows {
        for index in table.maintained().filter(|index| is_wanted(index)) {
            if let Ok(Some(key)) = run.ctx.encoder.exclusive_key(table, index, row) {
                keys.push(UniqueKey { table, index, key }.of_row(number));
            }
        }
    }
    keys
}
