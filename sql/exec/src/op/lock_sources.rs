//! Locks the stored rows behind the rows of a join, in order and only as far as they are wanted.
//!
//! At READ COMMITTED, a row that has changed is tested again (`op::recheck`). At other levels the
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

use super::limit::bound;
use super::recheck::{self, Locked, is_same};
use super::{Op, lock_rows};
use crate::batch::{Batch, BatchBuilder};
use crate::context::Run;
use crate::{moves, read};

/// Maximum number of reruns of the input when other transactions lock all of its first rows.
const MAX_PASSES: u32 = 16;

pub(crate) struct LockSources {
    input: Op,
    /// Rows of the input that have not been locked yet.
    pending: Option<Batch>,
    /// The read timestamp before the input was read, and the number of rows still wanted.
    progress: Option<(Timestamp, u64)>,
    /// Rows that the input has given in this pass.
    seen: u64,
    /// Further passes allowed. None after a row has been yielded, because it would come again.
    passes_left: u32,
    /// How often a recheck has run the input again.
    reruns: u32,
}

impl LockSources {
    pub(super) fn open(node: &node::LockSources) -> Self {
        let input = Op::open(&node.input);
        LockSources {
            input,
            pending: None,
            progress: None,
            seen: 0,
            passes_left: MAX_PASSES,
            reruns: 0,
        }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::LockSources,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let needs_recheck = node.sources.iter().any(|source| source.needs_recheck);
        let is_write = node.sources.iter().any(|source| source.scan_may_lock);
        let scans_lock = match (needs_recheck, run.txn.has_snapshot()) {
            // INSERT alone gives no right to lock the matched rows.
            _ if node.is_merge && !run.ctx.may_lock_conflicts => Some(false),
            (true, false) => Some(true),
            (true, true) if !is_write => Some(false),
            // A write leaves the choice to its scans (`read::locks_in_scan`).
            _ => None,
        };
        let outer = std::mem::replace(&mut run.shared.scans_lock, scans_lock);
        let batch = self.next_locked(node, run).await;
        run.shared.scans_lock = outer;
        batch
    }

    async fn next_locked(
        &mut self,
        node: &node::LockSources,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let (began, left) = match self.progress {
            Some(progress) => progress,
            None => {
                let limit = bound(node.limit.as_ref(), "LIMIT", run).await?.unwrap_or(u64::MAX);
                let offset = bound(node.offset.as_ref(), "OFFSET", run).await?.unwrap_or(0);
                (run.txn.read_ts(), limit.saturating_add(offset))
            }
        };
        if left == 0 {
            return Ok(None);
        }
        let wanted = left.min(run.shared.demand);
        while let Some(batch) = self.candidates(node, wanted, run).await? {
            let mut rows: Vec<_> = batch.rows()?.into_iter().map(Some).collect();
            let mut parts = Vec::new();
            for source in &node.sources {
                let may_scan_lock = source.scan_may_lock || source.needs_recheck;
                if !(may_scan_lock && read::locks_in_scan(source.lock, run)) {
                    parts.push(lock(node, source, &mut rows, began, run).await?);
                }
            }
            let locked = match parts.iter().flatten().all(Locked::is_unchanged) {
                true => batch.retain(|at| rows[at].is_some())?,
                false => Box::pin(self.recheck(node, rows, &parts, run)).await?,
            };
            if let Some(locked) = locked {
                (self.progress, self.passes_left) = (Some((began, left - locked.len() as u64)), 0);
                return Ok(Some(locked));
            }
        }
        Ok(None)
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
                false if !run.txn.has_snapshot() => None,
                false => recheck::row(node, row, &locked, &mut self.reruns, run).await?,
            };
            row.iter().try_for_each(|row| builder.push(row))?;
        }
        Ok(builder.finish())
    }

    /// The next rows of the input, at most `wanted`.
    async fn candidates(
        &mut self,
        node: &node::LockSources,
        wanted: u64,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        loop {
            if let Some(batch) = self.pending.take() {
                let count = batch.len().min(usize::try_from(wanted).unwrap_or(usize::MAX));
                self.seen += count as u64;
                self.pending = batch.slice(count, batch.len() - count);
                return Ok(batch.slice(0, count));
            }
            self.pending = self.input.next(&node.input, run).await?;
            if self.pending.is_none() {
                if self.passes_left == 0 || node.first.is_none_or(|first| self.seen < first) {
                    return Ok(None);
                }
                lock_rows::catch_up(run).await?;
                (self.input, self.seen) = (Op::open(&node.input), 0);
                self.passes_left -= 1;
            }
        }
    }
}

/// Locks one table's part of each row, and removes the rows where that fails.
async fn lock(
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
    let locked = read::locking::seen_keys(&keys, (lock, batch), run).await;
    let locked = locked.map_err(|error| of_table(error, &table.name))?;
    let skips = source.lock.policy == WaitPolicy::Skip;
    let mut seen = Vec::new();
    if !skips && run.txn.is_snapshot_behind() && !run.txn.mutation(Mutant::RecheckSkipped) {
        seen = read::recheck::seen(&keys, run).await?;
        if (seen != locked || run.txn.read_ts() != read_ts) && recheck::may_follow(node, source) {
            moves::check_keys(&keys, &locked, source.lock, run).await.or_sql()?;
        }
        // The source row of a MERGE now has no match, which only `merge_on` can express.
        if node.is_merge && node.merge_on.is_none() && locked.iter().any(Option::is_none) {
            run.txn.advance_snapshot().await.or_sql()?;
        }
    }
    // Without a snapshot, a row can differ from what the input saw only after a refresh.
    let compares = skips && (run.txn.has_snapshot() || run.txn.read_ts() != began);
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
        } else if let Some(Some(seen)) = seen.get(number)
            && *seen != stored
        {
            if read::recheck::keeps_old(table, source.lock, (seen, &stored), run)? {
                parts[at].stored = Some(seen.clone());
                continue;
            }
            read::recheck::accept_newer(Some(source.lock), run)?;
            let values = run.decode(table, None, seen).await?;
            old.extend(table.columns.iter().map(|column| column.id).zip(values));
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
    let (mut places, mut keys) = (Vec::new(), Vec::new());
    for (at, row) in rows.iter().enumerate() {
        let Some(row) = row else { continue };
        if let Some(oid) = &source.table_oid
            && run.eval(oid, row).await? != Datum::Oid(table.id.0)
        {
            continue;
        }
        let key = run.eval_all(&source.key, row).await?;
        if key.iter().any(Datum::is_null) {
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
