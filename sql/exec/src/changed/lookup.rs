//! The locking read of one key, which may be that of a row or of its entry in a unique index.

use bytes::Bytes;
use sql_catalog::descriptor::IndexDescriptor;
use sql_plan::{RowLock, node};
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::LockBatch;

use super::{locking, moves, outcome};
use crate::context::Run;

/// What one lookup must check after it has locked its row.
pub(crate) struct Lookup {
    /// The key is that of an entry, and so may lead to another row after a wait.
    is_indirect: bool,
    /// Set if a row that has moved may match under another key (MOVES-2).
    movable: Option<RowLock>,
    /// Set if the row's lock must be released when the row is gone (MOVES-7).
    batch: Option<LockBatch>,
}

impl Lookup {
    /// Call before the scan reads its key. A scan without a `lock` has nothing to check.
    pub(crate) fn begin(
        scan: &node::Scan,
        index: &IndexDescriptor,
        lock: Option<RowLock>,
        run: &mut Run<'_>,
    ) -> Lookup {
        let is_indirect = !scan.table.holds_rows(index);
        let movable =
            lock.filter(|_| !is_indirect && !run.shared.is_single_read && moves::may_match(scan));
        if let Some(lock) = movable {
            moves::watch(scan, lock, run);
        }
        let batch = lock.filter(|_| is_indirect).and_then(|it| moves::begin_entry_batch(it, run));
        Lookup { is_indirect, movable, batch }
    }

    /// Locks and reads the key for a statement that also reads other rows at its snapshot.
    pub(crate) async fn lock_at_snapshot(
        key: &Bytes,
        lock: RowLock,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Bytes>> {
        Ok(locking::keys(std::slice::from_ref(key), lock, run).await?.pop().flatten())
    }

    /// Call with the value that the key has. Restarts the statement if its row has moved.
    pub(crate) async fn check(
        &self,
        key: &Bytes,
        value: &Option<Bytes>,
        run: &mut Run<'_>,
    ) -> SqlResult<()> {
        let Some(lock) = self.movable else { return Ok(()) };
        let keys = std::slice::from_ref(key);
        let values = std::slice::from_ref(value);
        moves::check_keys(keys, values, lock, run).await.or_sql()
    }

    /// Call if none of the rows with these keys satisfies the scan's filter under its lock.
    pub(crate) async fn end_unmatched(self, keys: Vec<Bytes>, run: &mut Run<'_>) -> SqlResult<()> {
        run.shared.has_skipped_replaced |= self.is_indirect && !run.shared.superseded.0.is_empty();
        self.release(keys, run).await
    }

    /// Call if a scan without a filter has found an entry, but yields none of the rows with these keys.
    pub(crate) async fn end_lost(self, keys: Vec<Bytes>, run: &mut Run<'_>) -> SqlResult<()> {
        // Another row may have taken the entry, so the write cannot count as having begun after its wait.
        if run.shared.writes {
            for (key, old) in keys.iter().zip(outcome::seen(&keys, run).await?) {
                run.shared.superseded.note(key, old.as_deref(), None);
            }
            run.shared.has_skipped_replaced = true;
        }
        self.release(keys, run).await
    }

    /// True if [`Self::end_lost`] has anything to do.
    pub(crate) fn minds_loss(&self, run: &Run<'_>) -> bool {
        run.shared.is_single_read && (run.shared.writes || self.batch.is_some())
    }

    async fn release(self, keys: Vec<Bytes>, run: &mut Run<'_>) -> SqlResult<()> {
        match self.batch {
            Some(batch) => Box::pin(moves::free_unused(keys, batch, run)).await,
            None => Ok(()),
        }
    }
}
