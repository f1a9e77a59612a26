//! The locking reads of scans. None yields a row that has replaced the selected one (MOVES-5).
//!
//! An open transaction may commit below a statement's snapshot, unless the statement has read a key
//! that it writes. The statement would then see all the writes of a transaction that it has waited
//! for. It therefore first tries without waiting, and reads the rows at its snapshot if that fails.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use sql_plan::{LockStrength, RowLock};
use sql_rows::{OrSql, row};
use sql_values::error::SqlResult;
use txn::db::{
    self, Access, LockBatch, LockCondition, StatementSnapshot, SuspendedWait, TxnError, WaitPolicy,
    written,
};
use txn::mvcc::Order;
use txn::rows::Rows;

use super::{moves, outcome, relocated};
use crate::context::Run;
use crate::spans::rest_after;
use crate::store;

/// Returns the lock that a scan requests for a row. As in PostgreSQL, a READ COMMITTED statement
/// neither locks a key without a row nor waits for its inserter. At the other levels, that lock
/// turns a later 40001 into a wait.
pub(crate) fn of_row(lock: RowLock, run: &Run<'_>) -> db::RowLock {
    // A referential action has no snapshot, and must not miss a row that is on its way.
    let condition =
        if run.txn.reads().has_snapshot { LockCondition::IfPresent } else { LockCondition::Always };
    db::RowLock { condition, is_query: !run.shared.writes, ..store::txn_lock(lock) }
}

/// Returns the lock to try first, if a wait could otherwise show in the statement's snapshot.
fn without_wait(lock: db::RowLock, run: &Run<'_>) -> Option<db::RowLock> {
    // FOR KEY SHARE must always know whether it waits.
    let may_show = !run.shared.is_single_read || lock.strength == db::LockStrength::KeyShare;
    let applies = lock.policy == WaitPolicy::Block && run.txn.reads().has_snapshot && may_show;
    applies.then_some(db::RowLock { policy: WaitPolicy::Error, ..lock })
}

/// Where the keys of a locking read come from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The statement may not have read them yet.
    Lookup,
    /// It has read their rows at its snapshot.
    Snapshot,
}

impl Source {
    /// True if the statement must read the keys at its snapshot around a wait. FOR KEY SHARE must
    /// always know whether it waits (RECHECK-5).
    fn needs_read(self, lock: RowLock) -> bool {
        self == Source::Lookup || lock.strength == LockStrength::KeyShare
    }
}

/// Locks and reads keys. Restarts the statement if one of their rows has moved (MOVES-2).
pub(crate) async fn lock_keys(
    wanted: &[Bytes],
    lock: RowLock,
    run: &mut Run<'_>,
) -> SqlResult<Vec<Option<Bytes>>> {
    let values = keys(wanted, lock, run).await?;
    moves::check_keys(wanted, &values, lock, run).await.or_sql().map(|()| values)
}

/// Like [`lock_keys`], without MOVES-2.
pub(super) async fn keys(
    keys: &[Bytes],
    lock: RowLock,
    run: &mut Run<'_>,
) -> SqlResult<Vec<Option<Bytes>>> {
    let batch = moves::begin_batch(lock, run);
    lock_batch(keys, (lock, batch), Source::Lookup, run).await
}

/// Locks and reads keys that the statement has read at its snapshot. `batch` must have just begun.
/// A row that a cursor's transaction has since written counts as absent.
pub(super) async fn seen_keys(
    seen: &[Bytes],
    (lock, batch): (RowLock, Option<LockBatch>),
    run: &mut Run<'_>,
) -> SqlResult<Vec<Option<Bytes>>> {
    let mut values = lock_batch(seen, (lock, batch), Source::Snapshot, run).await?;
    // Above READ COMMITTED, this read joins the read set, and so must follow the wait.
    if run.shared.is_paused && !run.txn.reads().has_snapshot {
        let written = written::written_since_pin(run.txn, seen).await.or_sql()?;
        let own = seen.iter().zip(&mut values).filter(|(key, _)| written.contains(*key));
        own.for_each(|(_, value)| *value = None);
    }
    Ok(values)
}

async fn lock_batch(
    keys: &[Bytes],
    (lock, batch): (RowLock, Option<LockBatch>),
    source: Source,
    run: &mut Run<'_>,
) -> SqlResult<Vec<Option<Bytes>>> {
    run.shared.followed.clear();
    let mut outcome = lock_wanted(keys, (lock, batch), source, run).await;
    if let Ok(values) = &mut outcome {
        if run.txn.reads().is_snapshot_behind {
            let how = (lock, batch);
            let compared = Box::pin(compare_with_snapshot(keys, values, how, source, run)).await;
            outcome = compared.and(outcome);
        } else if outcome::tracks_pages(lock, run) {
            // Any other lock keeps its key as the snapshot has it (RECHECK-6).
            let may_change =
                |value: &Option<Bytes>| value.is_none() || lock.strength == LockStrength::KeyShare;
            for (key, _) in keys.iter().zip(&*values).filter(|(_, value)| may_change(value)) {
                StatementSnapshot::track_read(run.txn, (key.clone(), row::after(key)));
            }
        }
    }
    moves::free_for_restart(&outcome, keys, batch, run).await;
    outcome
}

/// Enforces RECHECK-6 and MOVES-5 for locked keys, which may be newer than the snapshot.
async fn compare_with_snapshot(
    keys: &[Bytes],
    values: &mut [Option<Bytes>],
    (lock, batch): (RowLock, Option<LockBatch>),
    source: Source,
    run: &mut Run<'_>,
) -> SqlResult<()> {
    // This comes first, because it advances the snapshot over a commit that may have preceded it.
    if outcome::tracks_pages(lock, run) && source.needs_read(lock) {
        run.txn.read_many(keys, Access::Plain).await.or_sql()?;
    }
    if keys.iter().any(|key| relocated::applies(key, run)) {
        let wanted = of_row(lock, run);
        run.shared.followed = relocated::follow(keys, values, wanted, run).await?;
    }
    // A cursor locks only rows that it has seen. SKIP LOCKED has not locked the absent keys.
    let frees_absent = (source == Source::Snapshot || run.shared.is_paused)
        && lock.policy != sql_plan::WaitPolicy::Skip;
    match batch.filter(|_| run.txn.reads().is_snapshot_behind) {
        Some(batch) => moves::skip_replaced(keys, values, (batch, frees_absent), run).await,
        None => Ok(()),
    }
}

/// Locks and reads keys, apart from those whose rows the statement is known to skip.
async fn lock_wanted(
    keys: &[Bytes],
    (lock, batch): (RowLock, Option<LockBatch>),
    source: Source,
    run: &mut Run<'_>,
) -> SqlResult<Vec<Option<Bytes>>> {
    let wanted = of_row(lock, run);
    let mut skipped = BTreeSet::new();
    // A cursor skips the rows that its transaction has since written.
    if run.shared.is_paused && run.txn.reads().has_snapshot {
        skipped = written::written_since_pin(run.txn, keys).await.or_sql()?;
    }
    let reads = source.needs_read(lock) && without_wait(wanted, run).is_some();
    let may_be_stale = moves::may_be_stale(lock, run);
    if !reads && !may_be_stale {
        return await_locks(keys, skipped, lock, run).await;
    }
    let at_once = db::RowLock { policy: WaitPolicy::Error, ..wanted };
    match lock_except(keys, &skipped, at_once, run).await {
        Err(TxnError::Locked) => {}
        values => return values.or_sql(),
    }
    let seen = match (reads, outcome::tracks_pages(lock, run)) {
        // The snapshot must not advance over the awaited transaction (RECHECK-6).
        (true, true) => run.txn.read_many(keys, Access::Plain).await.or_sql()?,
        (true, false) => run.txn.read_many(keys, Access::Look(wanted)).await.or_sql()?,
        (false, _) => Vec::new(),
    };
    run.shared.has_waited |= reads;
    let mut deleted = BTreeSet::new();
    if may_be_stale {
        deleted = Box::pin(moves::find_deleted(keys, run)).await?;
        skipped.extend(deleted.iter().cloned());
    }
    let values = await_locks(keys, skipped, lock, run).await?;
    if let Some(batch) = batch {
        // The first request may have locked them.
        batch.release(run.txn, deleted.into_iter().collect()).await;
    }
    for ((old, key), value) in seen.iter().zip(keys).zip(&values) {
        run.shared.superseded.note(key, old.as_deref(), value.as_deref());
    }
    Ok(values)
}

/// Like [`lock_except`], and also skips the keys that lose their rows meanwhile (MOVES-9).
async fn await_locks(
    keys: &[Bytes],
    mut skipped: BTreeSet<Bytes>,
    lock: RowLock,
    run: &mut Run<'_>,
) -> SqlResult<Vec<Option<Bytes>>> {
    let wanted = of_row(lock, run);
    let mut wait = SuspendedWait::default();
    if !moves::may_go_stale(keys, lock, run) {
        return lock_except(keys, &skipped, wanted, run).await.or_sql();
    }
    loop {
        let rest = except(keys, &skipped);
        let values = run.txn.get_many_or_suspend(&rest, wanted, &mut wait).await.or_sql()?;
        if let Some(values) = values {
            return Ok(with_absent(keys, &skipped, values));
        }
        let awaited = Vec::from_iter(wait.key().cloned());
        let deleted = Box::pin(moves::find_deleted(&awaited, run)).await?;
        if !deleted.is_empty() {
            skipped.extend(deleted);
            wait = SuspendedWait::default();
        }
    }
}

/// Locks and reads keys. The `skipped` ones count as absent.
async fn lock_except(
    keys: &[Bytes],
    skipped: &BTreeSet<Bytes>,
    lock: db::RowLock,
    run: &mut Run<'_>,
) -> Result<Vec<Option<Bytes>>, TxnError> {
    let values = run.txn.read_many(&except(keys, skipped), Access::Lock(lock)).await?;
    Ok(with_absent(keys, skipped, values))
}

fn except<'k>(keys: &'k [Bytes], skipped: &BTreeSet<Bytes>) -> Cow<'k, [Bytes]> {
    match skipped.is_empty() {
        true => Cow::Borrowed(keys),
        false => keys.iter().filter(|key| !skipped.contains(*key)).cloned().collect(),
    }
}

/// Returns a value for each key, given the values of those that are not `skipped`.
fn with_absent(
    keys: &[Bytes],
    skipped: &BTreeSet<Bytes>,
    values: Vec<Option<Bytes>>,
) -> Vec<Option<Bytes>> {
    if skipped.is_empty() {
        return values;
    }
    let mut values = values.into_iter();
    let value = |key: &Bytes| if skipped.contains(key) { None } else { values.next().flatten() };
    keys.iter().map(value).collect()
}

/// Locks and reads the first `limit` rows of a span. Also returns the rest of the span, if it may have
/// rows.
pub(crate) async fn lock_page(
    keys: Range<Bytes>,
    (order, limit): (Order, usize),
    lock: RowLock,
    run: &mut Run<'_>,
) -> SqlResult<(Rows, Option<Range<Bytes>>)> {
    let ends = (keys.start.clone(), keys.end.clone());
    let (rows, last) = span(ends, (order, limit), lock, run).await?;
    let rest = last.map(|last| rest_after(&keys, last, order));
    let covered = match (&rest, order) {
        (Some(rest), Order::Ascending) => keys.start..rest.start.clone(),
        (Some(rest), Order::Descending) => rest.end.clone()..keys.end,
        (None, _) => keys,
    };
    if outcome::tracks_pages(lock, run) {
        StatementSnapshot::track_read(run.txn, (covered.start.clone(), covered.end.clone()));
    }
    if !relocated::applies(&covered.start, run) {
        moves::check_span(covered, lock, run).await.or_sql()?;
    }
    Ok((rows, rest.filter(|rest| !rest.is_empty())))
}

/// Locks and reads the rows of a page. Also returns the last key that it has examined, if the span may
/// have more.
async fn span(
    span: (Bytes, Bytes),
    (order, limit): (Order, usize),
    lock: RowLock,
    run: &mut Run<'_>,
) -> SqlResult<(Rows, Option<Bytes>)> {
    let tracks = outcome::tracks_pages(lock, run);
    // A locking scan reads at the transaction's timestamp. Others could still insert rows between
    // that and a later snapshot.
    let is_ahead = tracks && run.txn.reads().snapshot_ts > Some(run.txn.read_ts());
    // Only the keys of the snapshot lead to the rows that have left them.
    let follows = relocated::applies(&span.0, run);
    if !is_ahead
        && !follows
        && let Some(page) = lock_span(span.clone(), (order, limit), lock, run).await?
    {
        return Ok(page);
    }
    // A locking scan would also wait for the rows that others are inserting.
    let seen = match tracks {
        true => run.txn.read_span(span, order, limit, Access::Plain).await,
        false => run.txn.read_span(span, order, limit, Access::Look(store::txn_lock(lock))).await,
    };
    let (seen, last) = with_last(seen.or_sql()?, limit);
    let keys = outcome::keys_of(&seen);
    let batch = moves::begin_batch(lock, run);
    let values = Box::pin(seen_keys(&keys, (lock, batch), run)).await?;
    if follows {
        moves::check_keys(&keys, &values, lock, run).await.or_sql()?;
    }
    for ((key, old), value) in seen.iter().zip(&values) {
        run.shared.superseded.note(key, Some(old), value.as_deref());
    }
    Ok((found(keys, values), last))
}

/// Like [`span`], in one scan. Returns `None` if the statement must read the rows before it waits.
async fn lock_span(
    span: (Bytes, Bytes),
    (order, limit): (Order, usize),
    lock: RowLock,
    run: &mut Run<'_>,
) -> SqlResult<Option<(Rows, Option<Bytes>)>> {
    let wanted = of_row(lock, run);
    let batch = moves::begin_batch(lock, run);
    // Open inserts must neither hold up a referential action, which has no snapshot, nor fail NOWAIT.
    let passes = match wanted.policy {
        WaitPolicy::Block => !run.txn.reads().has_snapshot && moves::is_watching(run),
        WaitPolicy::Error => run.txn.reads().has_snapshot,
        WaitPolicy::Skip => false,
    } && run.txn.reads().may_pass;
    let at_once = db::RowLock { policy: WaitPolicy::Error, ..wanted };
    let first = if passes { Some(at_once) } else { without_wait(wanted, run) };
    let (rows, last) = match run
        .txn
        .read_span(span, order, limit, first.or(Some(wanted)).map_or(Access::Plain, Access::Lock))
        .await
    {
        Err(TxnError::Locked) if first.is_some() => {
            run.shared.has_waited |= wanted.policy == WaitPolicy::Block;
            return Ok(None);
        }
        rows => with_last(rows.or_sql()?, limit),
    };
    if !run.txn.reads().is_snapshot_behind {
        return Ok(Some((rows, last)));
    }
    let keys = outcome::keys_of(&rows);
    let mut values: Vec<_> = rows.to_vec().into_iter().map(|row| Some(row.value)).collect();
    let compared = compare_with_snapshot(&keys, &mut values, (lock, batch), Source::Lookup, run);
    let compared = Box::pin(compared).await;
    moves::free_for_restart(&compared, &keys, batch, run).await;
    compared.map(|()| Some((found(keys, values), last)))
}

/// Returns the keys that have values.
pub(crate) fn found(keys: Vec<Bytes>, values: Vec<Option<Bytes>>) -> Rows {
    keys.into_iter().zip(values).filter_map(|(key, value)| Some((key, value?))).collect()
}

/// Returns a page with its last key, if it is full.
pub(crate) fn with_last(rows: Rows, limit: usize) -> (Rows, Option<Bytes>) {
    let last = rows.last_key().filter(|_| rows.len() == limit).map(Bytes::copy_from_slice);
    (rows, last)
}
