//! Compares the version of a row that a statement has locked with the one that it has selected.

use bytes::Bytes;
use sql_catalog::descriptor::TableDescriptor;
use sql_plan::{LockStrength, RowLock, WaitPolicy};
use sql_rows::{OrSql, row};
use sql_values::error::SqlResult;
use txn::db::Access;
use txn::rows::Rows;

use crate::context::Run;
use crate::store;

/// What has happened to a locked row since the statement selected it. A row that is gone has no
/// outcome, because a locking read yields nothing for it.
#[derive(Clone, Copy)]
pub(super) enum Outcome<'v> {
    Unchanged,
    /// It has changed, but the statement goes on with this version of its snapshot (RECHECK-5).
    Kept(&'v Bytes),
    /// The statement must test the locked version. It has selected this one.
    Updated(&'v Bytes),
    /// The statement's snapshot does not have it.
    Inserted,
}

impl<'v> Outcome<'v> {
    pub(super) fn of(
        table: &TableDescriptor,
        lock: Option<RowLock>,
        seen: Option<&'v Bytes>,
        locked: &Bytes,
        run: &Run<'_>,
    ) -> SqlResult<Self> {
        let Some(seen) = seen else { return Ok(Outcome::Inserted) };
        if seen == locked {
            return Ok(Outcome::Unchanged);
        }
        let admits_updates = lock.is_some_and(|lock| lock.strength == LockStrength::KeyShare)
            && !run.shared.has_waited
            && run.txn.reads().has_snapshot;
        let keys = |stored: &[u8]| row::decode_row(table, &row::without_large(stored)?);
        if admits_updates && !store::changes_key(table, &keys(seen)?, &keys(locked)?) {
            return Ok(Outcome::Kept(seen));
        }
        Ok(Outcome::Updated(seen))
    }
}

/// Call before using a newer version of a row than the snapshot has (RECHECK-4).
pub(super) fn accept_newer(lock: Option<RowLock>, run: &Run<'_>) -> SqlResult<()> {
    let waits = lock.is_some_and(|lock| lock.policy != WaitPolicy::Skip);
    match waits && run.shared.rereads_ctid && !run.shared.is_streaming() {
        true => Err(store::restart_error()),
        false => Ok(()),
    }
}

/// Returns the versions of rows that the statement's snapshot has.
pub(super) async fn seen(keys: &[Bytes], run: &mut Run<'_>) -> SqlResult<Vec<Option<Bytes>>> {
    run.txn.read_many(keys, Access::Peek).await.or_sql()
}

/// True if RECHECK-6 applies to a scan. SKIP LOCKED promises no consistent view.
pub(crate) fn tracks_pages(lock: RowLock, run: &Run<'_>) -> bool {
    run.txn.reads().has_snapshot && !run.shared.is_single_read && lock.policy != WaitPolicy::Skip
}

/// Returns copies of the keys of rows.
pub(crate) fn keys_of(rows: &Rows) -> Vec<Bytes> {
    rows.iter().map(|(key, _)| Bytes::copy_from_slice(key)).collect()
}
