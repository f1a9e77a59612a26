//! Enforces global keys: unique keys of a partitioned table that lack its partition key.
//!
//! Each partition has an ordinary unique index, its *part* of the key.
//!
//! - GLOBAL-KEY-1. A writer of a new value reads it in all other parts, and its commit validates
//!   those reads at every isolation level. Of two writers of one value, the later one therefore
//!   fails.
//! - GLOBAL-KEY-2. A writer that should not fail with 40001 first locks the value in all parts, in
//!   key order. Other writers then wait for it. Locks cannot replace GLOBAL-KEY-1: a released lock
//!   does not keep an older transaction from committing below its holder.
//! - GLOBAL-KEY-3. The statement counts as a writer of the parent and of all partitions, so no part
//!   joins the key or moves while its transaction is open.

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, IndexId, TableDescriptor};
use sql_plan::GlobalKeys;
use sql_rows::{OrSql, row};
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::Mutant;
use txn::db::{Access, Isolation, OuterReads, OwnWrites, Prefetch, TxnError, TxnHandle, Validate};

use super::unique::{IfTaken, UniqueKey};
use crate::context::Run;
use crate::search::key_values;
use crate::store;

/// A row's new value of a global key.
pub(super) struct GlobalValue<'k> {
    own: UniqueKey<'k>,
    others: Vec<UniqueKey<'k>>,
}

/// Returns the values that a row of a partition has, and its `old` version had not.
pub(super) fn values_of<'k>(
    keys: &'k GlobalKeys,
    table: &'k TableDescriptor,
    old: Option<&[Datum]>,
    new: &[Datum],
) -> SqlResult<Vec<GlobalValue<'k>>> {
    let mut global_values = Vec::new();
    for whole in keys.parent.global_keys() {
        let Some(index) = table.part_of(whole) else { continue };
        let Some(key) = store::is_exclusive(table, index, new)
            .then(|| store::entry_key(table, index, new))
            .transpose()?
        else {
            continue;
        };
        if let Some(old) = old
            && store::entry_key(table, index, old)? == key
        {
            continue;
        }
        let values = key_values(table, index, new);
        let mut others = Vec::new();
        for table in keys.partitions.iter().filter(|other| other.id != table.id) {
            if let Some(index) = table.part_of(whole) {
                others.push(UniqueKey {
                    table,
                    index,
                    key: row::point_key(table, index, &values)?,
                });
            }
        }
        global_values.push(GlobalValue { own: UniqueKey { table, index, key }, others });
    }
    Ok(global_values)
}

/// Locks the values in all parts, at READ COMMITTED or after a failed attempt (GLOBAL-KEY-2).
pub(super) async fn lock(
    global_values: &[GlobalValue<'_>],
    if_taken: IfTaken,
    run: &mut Run<'_>,
) -> SqlResult<()> {
    let must_succeed =
        run.txn.isolation() == Isolation::ReadCommitted || run.txn.attempt().failures > 0;
    if run.ctx.may_repeat || !must_succeed {
        return Ok(());
    }
    let mut values = Vec::new();
    for (row, global) in global_values.iter().enumerate() {
        let start = values.len();
        values.extend(global.others.iter().chain([&global.own]).map(|key| key.clone().of_row(row)));
        values[start..].sort_by(|a, b| a.unique.key.cmp(&b.unique.key));
    }
    run.prefetch(values, if_taken).await
}

/// Reads the values in the other parts, unless the batch has done so (GLOBAL-KEY-1).
pub(super) async fn read(global_values: &[GlobalValue<'_>], run: &mut Run<'_>) -> SqlResult<()> {
    // A value that is taken is not written, and its row may be unlocked (UNIQUE-3).
    let is_free = |it: &&GlobalValue<'_>| !it.others.iter().any(|key| run.is_taken(key));
    let mut keys: Vec<Bytes> = global_values
        .iter()
        .filter(is_free)
        .flat_map(|global| &global.others)
        .map(|place| place.key.clone())
        .collect();
    keys.retain(|key| run.shared.pending.validated.insert(key.clone()));
    if keys.is_empty() {
        return Ok(());
    }
    let before =
        run.txn.gateway().mutation(Mutant::GlobalKeyUnvalidated).then(|| OuterReads::of(run.txn));
    // The rows that the statement has flushed count too.
    let validate = if before.is_none() { Validate::AtCommit } else { Validate::ByLevel };
    let absent = absent_keys(keys, &mut run.txn.with((OwnWrites::ALL, validate))).await;
    if let Some(before) = before {
        before.restore(run.txn);
    }
    absent.or_sql()?.iter().try_for_each(|key| run.shared.pending.know(key, None))
}

async fn absent_keys(keys: Vec<Bytes>, txn: &mut TxnHandle) -> Result<Vec<Bytes>, TxnError> {
    let spans: Vec<_> = keys.iter().map(|key| key.clone()..row::after(key)).collect();
    let found = txn.prefetch(&spans, Prefetch::AllSpans).await?;
    let mut absent = Vec::new();
    let mut unread = Vec::new();
    for (key, rows) in keys.into_iter().zip(found) {
        match rows {
            Some(rows) => absent.extend(rows.is_empty().then_some(key)),
            None => unread.push(key),
        }
    }
    let values = txn.read_many(&unread, Access::Plain).await?;
    absent.extend(unread.into_iter().zip(values).filter(|it| it.1.is_none()).map(|it| it.0));
    Ok(absent)
}

/// An entry of another partition with a claimed value.
pub(super) struct Taken<'c> {
    /// The written partition's part of the key.
    pub(super) index: &'c IndexDescriptor,
    pub(super) place: &'c UniqueKey<'c>,
    pub(super) value: Bytes,
}

/// Locks and returns the first entry that conflicts in the `arbiter`, or without one in any key.
pub(super) async fn find<'c>(
    global_values: &'c [GlobalValue<'c>],
    arbiter: Option<IndexId>,
    if_taken: IfTaken,
    run: &mut Run<'_>,
) -> SqlResult<Option<Taken<'c>>> {
    read(global_values, run).await?;
    for GlobalValue { own, others } in global_values {
        if arbiter.is_some_and(|id| id != own.index.id) {
            continue;
        }
        let taken = others.iter().find(|place| run.is_taken(place));
        for place in taken.into_iter().chain(others) {
            if let Some(value) = run.claim(place, if_taken).await? {
                return Ok(Some(Taken { index: own.index, place, value }));
            }
        }
    }
    Ok(None)
}

/// Fails with 23505 if another partition has one of the values of a row of `table`.
pub(super) async fn check(
    global_values: &[GlobalValue<'_>],
    table: &TableDescriptor,
    row: &[Datum],
    run: &mut Run<'_>,
) -> SqlResult<()> {
    match find(global_values, None, IfTaken::Fail, run).await? {
        Some(taken) => Err(run.duplicate(table, taken.index, row)),
        None => Ok(()),
    }
}
