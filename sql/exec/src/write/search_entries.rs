//! Maintains inverted indexes, vector indexes and the indexes of exclusion constraints.

use sql_catalog::descriptor::{ColumnId, IndexDescriptor, IndexId, TableDescriptor};
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::Mutant;

use crate::context::Run;
use crate::exclusion::ExclusionCheck;
use crate::search;

/// Replaces the entries of `old` with those of `new`, and leaves the common ones alone. Keeps those
/// of a `successor`, the row that has taken over the primary key of `old` (WRITE-9).
pub(super) fn replace(
    run: &mut Run<'_>,
    (table, index): (&TableDescriptor, &IndexDescriptor),
    [old, new, successor]: [Option<&[Datum]>; 3],
) -> SqlResult<()> {
    // EXCLUSION-5.
    let locks_removed = index.is_exclusion() && !run.stores_writes_soon();
    let mut removes = true;
    if let (Some(old), Some(new)) = (old, new) {
        let is_same = |id: ColumnId| table.position(id).is_some_and(|at| old[at] == new[at]);
        let indexes = table.primary_for(index).into_iter().chain([index]);
        if indexes.flat_map(|index| &index.key).all(|(id, _)| is_same(*id)) {
            return Ok(());
        }
        removes = !run.txn.gateway().mutation(Mutant::IndexEntryStays);
    }
    let entries = |row: Option<&[Datum]>| {
        let all = row.map(|row| search::entries(table, index, row)).transpose();
        all.map(|all| all.into_iter().flatten().peekable())
    };
    let pending = &mut run.shared.pending;
    let interrupt = run.ctx.eval.interrupt;
    let mut set = |key, value| interrupt.spend(1).and_then(|()| pending.set(key, value));
    let mut after = entries(new)?;
    for entry in entries(old)? {
        while let Some((key, value)) = after.next_if(|(key, _)| *key < entry.0) {
            set(key, Some(value))?;
        }
        if after.next_if_eq(&entry).is_none() && removes {
            if locks_removed {
                run.shared.rekeyed.push(entry.0.clone());
            }
            set(entry.0, None)?;
        }
    }
    after.chain(entries(successor)?).try_for_each(|(key, value)| set(key, Some(value)))
}

/// True if ON CONFLICT DO NOTHING skips a row because of an exclusion constraint.
pub(super) async fn is_excluded(
    run: &mut Run<'_>,
    table: &TableDescriptor,
    row: &[Datum],
    arbiter: Option<IndexId>,
) -> SqlResult<bool> {
    let pool = &run.shared.pool;
    let interrupt = run.ctx.eval.interrupt;
    for index in &table.indexes {
        if index.is_exclusion() && arbiter.is_none_or(|id| id == index.id) {
            let check = ExclusionCheck { table, index, pool, interrupt };
            let key = search::key_values(table, index, row);
            if check.rejects(&key, &run.shared.pending, run.txn).await? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
