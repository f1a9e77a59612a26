//! Locks the stored rows behind the rows of a join.
//!
//! At READ COMMITTED, a row that has changed is tested again ([`join`]). At other levels the
//! input's reads are in the transaction's read set, except with SKIP LOCKED. Locking a row that has
//! changed then fails the refresh, and the transaction restarts.

use bytes::Bytes;
use sql_catalog::descriptor::ColumnId;
use sql_plan::WaitPolicy;
use sql_plan::node::{self, LockSource};
use sql_rows::{OrSql, Row, of_table, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;
use txn::{Mutant, Timestamp};

use super::join::{self, Locked, is_same};
use super::outcome::{self, Outcome};
use super::{locking, moves};
use crate::batch::{Batch, BatchBuilder};
use crate::context::Run;

/// The locking of one join's rows.
#[derive(Default)]
pub(crate) struct JoinLocks {
    /// How often a recheck has run the join again.
    reruns: u32,
}

impl JoinLocks {
    /// Locks the sources of rows that the join has read since `began`, apart from those that
    /// `is_locked` already. Returns the rows that still qualify, with their locked versions.
    pub(crate) async fn lock(
        &mut self,
        node: &node::LockSources,
        batch: Batch,
        began: Timestamp,
        is_locked: fn(&LockSource, &Run<'_>) -> bool,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let mut rows: Vec<_> = batch.rows()?.into_iter().map(Some).collect();
        let mut parts = Vec::new();
        for source in &node.sources {
            if !is_locked(source, run) {
                parts.push(lock_source(node, source, &mut rows, began, run).await?);
            }
        }
        match parts.iter().flatten().all(Locked::is_unchanged) {
            true => batch.retain(|at| rows[at].is_some()),
            false => Box::pin(self.recheck(node, rows, &parts, run)).await,
        }
    }

    /// Returns the rows that still qualify. `parts` has each source's part of each row.
    async fn recheck(
        &mut self,
        node: &node::LockSources,
        rows: Vec<Option<Row>>,
        parts: &[Vec<Locked>],
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let mut builder = BatchBuilder::new(&node.types(), &run.shared.pool);
        for (at, row) in rows.into_iter().enumerate() {
            let Some(row) = row else { continue };
            let locked: Vec<Locked> = parts.iter().map(|parts| parts[at].clone()).collect();
            let row = match locked.iter().all(Locked::is_unchanged) {
                true => Some(row),
                false if !run.txn.reads().has_snapshot => None,
                false => join::row(node, row, &locked, &mut self.reruns, run).await?,
            };
            row.iter().try_for_each(|row| builder.push(row))?;
        }
        Ok(builder.finish())
    }
}

/// Locks one table's part of each row, and removes the rows where that fails.
async fn lock_source(
    node: &node::LockSources,
    source: &LockSource,
    rows: &mut [Option<Row>],
    began: Timestamp,
    run: &mut Run<'_>,
) -> SqlResult<Vec<Locked>> {
    let table = &source.table;
    let (places, keys) = keys_of(node, source, rows, run).await?;
    let read_ts = run.txn.read_ts();
    let lock = run.shared.lock_of(table.id, source.lock);
    let batch = moves::begin_batch(lock, run);
    let locked = locking::seen_keys(&keys, (lock, batch), run).await;
    let locked = locked.map_err(|error| of_table(error, &table.name))?;
    let skips = source.lock.policy == WaitPolicy::Skip;
    let mut seen = Vec::new();
    if !skips
        && run.txn.reads().is_snapshot_behind
        && !run.txn.gateway().mutation(Mutant::RecheckSkipped)
    {
        seen = outcome::seen(&keys, run).await?;
        if (seen != locked || run.txn.read_ts() != read_ts) && join::may_follow(node, source) {
            moves::check_keys(&keys, &locked, source.lock, run).await.or_sql()?;
        }
        // The source row of a MERGE now has no match, which only `merge_on` can express.
        if node.is_merge && node.merge_on.is_none() && locked.iter().any(Option::is_none) {
            run.txn.advance_snapshot().await.or_sql()?;
        }
    }
    // Without a snapshot, a row can differ from what the input saw only after a refresh.
    let compares = skips && (run.txn.reads().has_snapshot || run.txn.read_ts() != began);
    let mut parts = vec![Locked::default(); rows.len()];
    for (number, (at, stored)) in places.into_iter().zip(locked).enumerate() {
        if let Some(old) = seen.get(number)
            && let Some(version) =
                run.shared.superseded.note(&keys[number], old.as_deref(), stored.as_deref())
        {
            version.joined = rows[at].clone().map(|row| (std::ptr::from_ref(node).addr(), row));
        }
        // The source row of a MERGE outlives a target row that another transaction has deleted.
        let was_seen = matches!(seen.get(number), Some(Some(_)));
        if node.merge_on.is_some() && stored.is_none() && was_seen {
            parts[at].is_deleted = true;
            continue;
        }
        let (Some(row), Some(stored)) = (&rows[at], stored) else {
            rows[at] = None;
            continue;
        };
        run.record_large(table, table.primary_id(), &stored)?;
        let mut old: Vec<(ColumnId, Datum)> = Vec::new();
        if compares {
            for (id, value) in &source.unchanged {
                old.push((*id, run.eval(value, row).await?));
            }
        } else if let Some(seen) = seen.get(number) {
            match Outcome::of(table, Some(source.lock), seen.as_ref(), &stored, run)? {
                Outcome::Unchanged | Outcome::Inserted => {}
                Outcome::Kept(seen) => {
                    parts[at].stored = Some(seen.clone());
                    continue;
                }
                Outcome::Updated(seen) => {
                    outcome::accept_newer(Some(source.lock), run)?;
                    let values = run.decode(table, None, seen).await?;
                    old.extend(table.columns.iter().map(|column| column.id).zip(values));
                }
            }
        }
        if !old.is_empty() {
            let ids: Vec<_> = old.iter().map(|(id, _)| *id).collect();
            let both = old.into_iter().zip(run.decode(table, Some(&ids), &stored).await?);
            let changed = both.filter(|((_, old), new)| !is_same(old, new));
            parts[at].changed = changed.map(|(old, _)| old).collect();
        }
        parts[at].stored = Some(stored);
    }
    Ok(parts)
}

/// Returns the positions of the rows whose part of the source's table is to be locked, and their keys.
async fn keys_of(
    node: &node::LockSources,
    source: &LockSource,
    rows: &[Option<Row>],
    run: &mut Run<'_>,
) -> SqlResult<(Vec<usize>, Vec<Bytes>)> {
    let table = &source.table;
    let index = table.primary().ok_or_else(|| SqlError::internal("a table without a key"))?;
    let mut places = Vec::new();
    let mut keys = Vec::new();
    for (at, row) in rows.iter().enumerate() {
        let Some(row) = row else { continue };
        if let Some(oid) = &source.table_oid
            && run.eval(oid, row).await? != Datum::Oid(table.id.0)
        {
            continue;
        }
        let key = run.eval_all(&source.key, row).await?;
        // An outer join has found no row. A later column may be a tenant, which can be NULL.
        if key.first().is_none_or(Datum::is_null) {
            continue;
        }
        if let Some(condition) = &node.only_if
            && !run.holds(condition, row).await?
        {
            continue;
        }
        places.push(at);
        keys.push(row::point_key(table, index, &key)?);
    }
    Ok((places, keys))
}
