//! Locks the stored rows behind the rows of a join, in order and only as far as they are wanted.
//!
//! Without SKIP LOCKED, the input's reads are in the read set. Locking a row that has changed then
//! fails the refresh, and the statement restarts with the locks that it has.

use sql_plan::node::{self, LockSource};
use sql_rows::{OrSql, Row, of_table, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;
use txn::Timestamp;

use super::Op;
use super::limit::bound;
use crate::batch::Batch;
use crate::context::Run;
use crate::{read, store};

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
}

impl LockSources {
    pub(super) fn open(node: &node::LockSources) -> Self {
        let input = Op::open(&node.input);
        LockSources { input, pending: None, progress: None, seen: 0, passes_left: MAX_PASSES }
    }

    pub(super) async fn next(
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
        while let Some(batch) = self.candidates(node, left, run).await? {
            let rows = (0..batch.len()).map(|at| batch.row(at)).collect::<SqlResult<Vec<_>>>()?;
            let mut keep = vec![true; rows.len()];
            for source in &node.sources {
                if !(source.scan_may_lock && read::locks_in_scan(source.lock, run)) {
                    lock(source, &rows, &mut keep, began, run).await?;
                }
            }
            if let Some(locked) = batch.filter(&keep.into())? {
                (self.progress, self.passes_left) = (Some((began, left - locked.len() as u64)), 0);
                return Ok(Some(locked));
            }
        }
        Ok(None)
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
                (self.input, self.seen) = (Op::open(&node.input), 0);
                self.passes_left -= 1;
            }
        }
    }
}

/// Locks one table's part of the rows that are still kept, and clears `keep` where that fails.
async fn lock(
    source: &LockSource,
    rows: &[Row],
    keep: &mut [bool],
    began: Timestamp,
    run: &mut Run<'_>,
) -> SqlResult<()> {
    let table = &source.table;
    let index = table.primary().ok_or_else(|| SqlError::internal("a table without a key"))?;
    let (mut places, mut keys) = (Vec::new(), Vec::new());
    for (at, row) in rows.iter().enumerate() {
        let is_of_table = match &source.table_oid {
            Some(oid) => run.eval(oid, row).await? == Datum::Oid(table.id.0),
            None => true,
        };
        if !keep[at] || !is_of_table {
            continue;
        }
        let key = run.eval_all(&source.key, row).await?;
        if !key.iter().any(Datum::is_null) {
            places.push(at);
            keys.push(row::point_key(table, index, &key)?);
        }
    }
    let locked = run.txn.get_many_locked(&keys, store::txn_lock(source.lock)).await;
    let locked = locked.or_sql().map_err(|error| of_table(error, &table.name))?;
    let columns: Vec<_> = source.unchanged.iter().map(|(column, _)| *column).collect();
    for (at, stored) in places.into_iter().zip(locked) {
        keep[at] = stored.is_some();
        // A row can differ from what the input saw only if the read timestamp has advanced.
        let Some(stored) = stored.filter(|_| run.txn.read_ts() != began) else { continue };
        let current = row::decode_wanted(table, &columns, &stored)?;
        for ((_, seen), current) in source.unchanged.iter().zip(current) {
            let is_same = run.eval(seen, &rows[at]).await? == current;
            keep[at] &= is_same;
        }
    }
    Ok(())
}
