//! Detects that a key has lost the row that a READ COMMITTED statement has selected.
//!
//! A row that moves to another primary key or partition looks deleted under its old key, and too new
//! under the other. The statement would skip it although both versions match, so it restarts instead.
//! A row that is *replaced*, by a deletion and a new row with its key, looks updated. The statement
//! skips it, as in PostgreSQL.
//!
//! - MOVES-1. A write that moves a row deletes the *move tombstone* of its old key. Move tombstones never have a
//!   value, so only a refresh sees the deletion, and garbage collection removes it like any other.
//! - MOVES-2. A statement that locks rows at a later timestamp than it selected them checks their
//!   move tombstones in between. A true deletion therefore restarts nothing.
//! - MOVES-3. A referential action has no snapshot, so the spans of its locking scans are in no read
//!   set. If its timestamp advances, a row may have moved into the part already scanned, so all
//!   move tombstones of the table are checked.
//! - MOVES-5. A locking read yields no row for a key whose row was replaced after the snapshot, and
//!   releases that lock. A statement that may as well have begun after the replacement is exempt.
//! - MOVES-6. The key's versions show a deletion by an earlier transaction. A transaction that reuses
//!   a key which it has freed itself leaves no such version, and deletes the move tombstone of the key's
//!   move tombstone instead.
//! - MOVES-7. A statement does not block the key of a row that it has lost. It releases the key of a
//!   deleted row, if it has locked that. A restart releases the batch that causes it,
//!   whose rows the next attempt may not select.
//! - MOVES-8. A statement that may have been held up since its snapshot does not wait for the key
//!   of a row that is already deleted or replaced.
//! - MOVES-9. The wait for one key of a batch holds up the others. A batch therefore looks for such a
//!   deletion after its first round of waiting for each key, which spares the short waits for busy rows.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::TableDescriptor;
use sql_plan::{LockStrength, RowLock, WaitPolicy, node};
use sql_rows::{OrSql, Spans, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::db::{Isolation, KeyChange, LockBatch, TxnError, TxnHandle, changes, written};

use crate::context::Run;
use crate::store::{self, TOMBSTONES, reuse_tombstone, tombstone};

/// After this many attempts, a statement omits the check of MOVES-3, which steady moves of other
/// rows would always fail.
pub const MAX_WATCHED_ATTEMPTS: u32 = 3;

/// Records that the statement moves the row with the key `from` to another key of its table, or else to
/// another partition (MOVES-1, RELOCATED-1).
pub(crate) fn record_move(
    table: &TableDescriptor,
    (from, to): (&[u8], Option<&[u8]>),
    run: &mut Run<'_>,
) -> SqlResult<()> {
    if let Some(anchor) = row::anchor_of(table, from)?
        && to.map(|to| row::anchor_of(table, to)).transpose()?.flatten().as_ref() != Some(&anchor)
    {
        delete_tombstone(&anchor, run)?;
    }
    delete_tombstone(from, run)
}

fn delete_tombstone(key: &[u8], run: &mut Run<'_>) -> SqlResult<()> {
    match tombstone(key) {
        Some(tombstone) => run.shared.pending.delete_tombstone(&tombstone),
        None => Ok(()),
    }
}

/// Call when a row takes a primary key or an anchor (MOVES-6). `is_freed` says that the statement itself
/// frees it.
pub(crate) fn record_reuse(key: &Bytes, is_freed: bool, run: &mut Run<'_>) -> SqlResult<()> {
    let is_reused = written::take_own_deletion(run.txn, key) || is_freed;
    match is_reused.then(|| tombstone(key)).flatten() {
        Some(tombstone) => delete_tombstone(&tombstone, run),
        None => Ok(()),
    }
}

/// True if MOVES-5 applies. A statement that reads one row and nothing else, or that never waits or
/// pauses, may as well have begun later. That spares hot rows and queues a further request.
fn skips_replaced(lock: RowLock, run: &Run<'_>) -> bool {
    run.txn.reads().has_snapshot
        && !run.shared.is_single_read
        && (lock.policy != WaitPolicy::Skip || run.shared.is_streaming())
}

/// Call before a locking read. Returns its batch, if some of the locks may have to be released.
pub(super) fn begin_batch(lock: RowLock, run: &mut Run<'_>) -> Option<LockBatch> {
    // A referential action has no snapshot. A foreign key check needs whichever row has its key.
    let is_action = run.txn.isolation() == Isolation::ReadCommitted
        && !run.txn.reads().has_snapshot
        && lock.strength != LockStrength::KeyShare;
    (skips_replaced(lock, run) || is_action).then(|| LockBatch::begin(run.txn))
}

/// Call before a statement that is exempt from MOVES-5 locks the row of a secondary index's entry.
/// It has not looked up that row's key, so MOVES-7 applies if it finds no row.
pub(super) fn begin_entry_batch(lock: RowLock, run: &mut Run<'_>) -> Option<LockBatch> {
    let applies = run.txn.reads().has_snapshot
        && run.shared.is_single_read
        && lock.policy == WaitPolicy::Block;
    applies.then(|| LockBatch::begin(run.txn))
}

/// The keys that have lost their rows.
#[derive(Default)]
struct Lost {
    /// Another row may have taken the key.
    deleted: BTreeSet<Bytes>,
    /// The row may still match under another key, or have returned to this one.
    moved: BTreeSet<Bytes>,
}

/// Returns the keys that have lost their rows after `since`. The answer is complete only for
/// locked keys with values.
async fn find_lost(keys: Vec<Bytes>, since: Timestamp, txn: &mut TxnHandle) -> SqlResult<Lost> {
    let changes = changes::find_changes(txn, keys, since).await.or_sql()?;
    // A deletion in the key's versions needs no move tombstone, which an open transaction may be writing.
    let tombstones = changes.iter().flat_map(|(key, change)| {
        [tombstone(key), reuse_tombstone(key).filter(|_| *change != KeyChange::Deleted)]
    });
    let tombstones: Vec<Bytes> = tombstones.flatten().collect();
    let written = changes::find_written(txn, tombstones, since).await.or_sql()?;
    let is_written = |key: Option<Bytes>| key.is_some_and(|it| written.binary_search(&it).is_ok());
    let mut lost = Lost::default();
    for (key, change) in changes {
        if is_written(tombstone(&key)) {
            lost.moved.insert(key);
        } else if change == KeyChange::Deleted || is_written(reuse_tombstone(&key)) {
            lost.deleted.insert(key);
        }
    }
    Ok(lost)
}

/// True if a key with a value has lost the row that it had at `since`, other than by a move.
pub(super) async fn is_replaced(
    key: Bytes,
    since: Timestamp,
    txn: &mut TxnHandle,
) -> SqlResult<bool> {
    Ok(!find_lost(vec![key], since, txn).await?.deleted.is_empty())
}

/// Enforces MOVES-5 and MOVES-2 for the keys with values that a batch has locked, and with
/// `frees_absent` MOVES-7 for the others. The statement must have read them at its snapshot, which is
/// behind.
pub(super) async fn skip_replaced(
    keys: &[Bytes],
    values: &mut [Option<Bytes>],
    (batch, frees_absent): (LockBatch, bool),
    run: &mut Run<'_>,
) -> SqlResult<()> {
    let Some(since) = run.txn.reads().snapshot_ts else { return Ok(()) };
    let found = keys.iter().zip(&*values).filter(|it| it.1.is_some()).map(|it| it.0.clone());
    let found = found.filter(|key| !run.shared.followed.contains(key));
    let lost = find_lost(found.collect(), since, run.txn).await?;
    if !lost.moved.is_empty() {
        return Err(store::restart_error());
    }
    let mut freed = Vec::new();
    for (key, value) in keys.iter().zip(values) {
        if value.take_if(|_| lost.deleted.contains(key)).is_some()
            || frees_absent && value.is_none()
        {
            freed.push(key.clone());
        }
    }
    run.shared.has_skipped_replaced |= !freed.is_empty();
    batch.release(run.txn, freed).await;
    Ok(())
}

/// Enforces MOVES-7 for the keys that a referential action or a single read has locked and does not
/// use. These test a row that has replaced the selected one like any other.
pub(super) async fn free_unused(
    keys: Vec<Bytes>,
    batch: LockBatch,
    run: &mut Run<'_>,
) -> SqlResult<()> {
    let since = match run.txn.reads().has_snapshot {
        true => run.txn.reads().snapshot_ts.filter(|_| run.txn.reads().is_snapshot_behind),
        false => run.shared.watched_since,
    };
    let Some(since) = since.filter(|_| !keys.is_empty()) else { return Ok(()) };
    let Lost { deleted, moved } = find_lost(keys, since, run.txn).await?;
    batch.release(run.txn, deleted.into_iter().chain(moved).collect()).await;
    Ok(())
}

/// True if an error is a conflict that has left the transaction open.
fn allows_restart(error: &SqlError, txn: &TxnHandle) -> bool {
    error.state == SqlState::SERIALIZATION_FAILURE && txn.attempt().can_repeat
}

/// Enforces MOVES-7 if the `outcome` of a batch restarts the statement. Later attempts keep their
/// locks, so that they make progress.
pub(super) async fn free_for_restart<T: Sync>(
    outcome: &SqlResult<T>,
    keys: &[Bytes],
    batch: Option<LockBatch>,
    run: &mut Run<'_>,
) {
    if let (Err(error), Some(batch)) = (outcome, batch)
        && allows_restart(error, run.txn)
        && run.txn.attempt().failures < MAX_WATCHED_ATTEMPTS
    {
        batch.release(run.txn, keys.to_vec()).await;
    }
}

/// True if MOVES-8 applies. Other statements have only just read their rows, and the check would
/// lengthen each wait for a busy row.
pub(super) fn may_be_stale(lock: RowLock, run: &Run<'_>) -> bool {
    lock.policy != WaitPolicy::Skip
        && skips_replaced(lock, run)
        && (run.shared.is_paused
            || run.txn.reads().is_snapshot_behind
            || run.shared.pace.may_wait())
}

/// True if MOVES-9 applies to a batch.
pub(super) fn may_go_stale(keys: &[Bytes], lock: RowLock, run: &Run<'_>) -> bool {
    keys.len() > 1 && lock.policy == WaitPolicy::Block && skips_replaced(lock, run)
}

/// Returns unlocked keys whose rows were certainly deleted or replaced after the snapshot (MOVES-8).
pub(super) async fn find_deleted(keys: &[Bytes], run: &mut Run<'_>) -> SqlResult<BTreeSet<Bytes>> {
    // If the timestamp cannot advance, fewer deletions are found, and the statement waits.
    run.txn.try_catch_up().await.or_sql()?;
    let since = run.txn.reads().snapshot_ts.filter(|_| run.txn.reads().is_snapshot_behind);
    let Some(since) = since else { return Ok(BTreeSet::new()) };
    let deleted = match find_lost(keys.to_vec(), since, run.txn).await {
        Ok(lost) => lost.deleted,
        // The holder of a key may be writing its move tombstone, which fails the request like a refresh.
        Err(error) if allows_restart(&error, run.txn) => BTreeSet::new(),
        Err(error) => return Err(error),
    };
    run.shared.has_skipped_replaced |= !deleted.is_empty();
    Ok(deleted)
}

/// False if a scan names one primary key of a table without siblings, which no moved row matches.
pub(super) fn may_match(scan: &node::Scan) -> bool {
    let is_point = scan.table.primary().is_some_and(|primary| {
        primary.id == scan.index
            && matches!(&scan.spans[..], [span] if span.is_point(primary.key.len()))
    });
    !is_point || !scan.table.family.parents.is_empty()
}

/// Call before a scan that takes its own locks begins (MOVES-3).
pub(crate) fn watch(scan: &node::Scan, lock: RowLock, run: &mut Run<'_>) {
    // A foreign key check asks for exact keys, and the entries of a secondary index are plain reads.
    let is_exempt = run.txn.isolation() != Isolation::ReadCommitted
        || run.txn.reads().has_snapshot
        || lock.policy == WaitPolicy::Skip
        || lock.strength == LockStrength::KeyShare
        || scan.index != scan.table.primary_id();
    if !is_exempt && may_match(scan) {
        run.shared.watched_since.get_or_insert(run.txn.read_ts());
        if run.shared.watched.iter().all(|table| table.id != scan.table.id) {
            run.shared.watched.push(scan.table.clone());
        }
    }
}

/// True if MOVES-2 covers the rows of a locking scan even without a snapshot.
pub(super) fn is_watching(run: &Run<'_>) -> bool {
    run.shared.watched_since.is_some()
}

/// Enforces MOVES-3. Call before the statement returns rows or ends.
pub(crate) async fn check_watched(run: &mut Run<'_>) -> SqlResult<()> {
    let Some(since) = run.shared.watched_since else { return Ok(()) };
    let now = run.txn.read_ts();
    if now <= since
        || run.shared.is_streaming()
        || run.txn.attempt().failures >= MAX_WATCHED_ATTEMPTS
    {
        return Ok(());
    }
    // The move tombstones of MOVES-6 come first, and move no row.
    let of_table = |table: &Arc<TableDescriptor>| {
        Spans::around_slots(row::index_span(table.place(), TOMBSTONES), &table.slots())
    };
    let all = run.shared.watched.iter().flat_map(of_table);
    let spans = all.filter_map(|span| Some(tombstone(&span.end)?..span.end)).collect();
    changes::ensure_unchanged(run.txn, spans, since, now).await.or_sql()
}

/// Returns when the statement has selected the rows that it has just locked, if that was earlier.
fn selected_at(lock: RowLock, run: &Run<'_>) -> Option<Timestamp> {
    let ts = if run.txn.reads().has_snapshot {
        run.txn.reads().snapshot_ts
    } else {
        run.shared.watched_since
    };
    ts.filter(|ts| *ts < run.txn.read_ts() && lock.policy != WaitPolicy::Skip)
}

/// Enforces MOVES-2 for keys that have just been locked, and have these values.
pub(super) async fn check_keys(
    keys: &[Bytes],
    values: &[Option<Bytes>],
    lock: RowLock,
    run: &mut Run<'_>,
) -> Result<(), TxnError> {
    let Some(since) = selected_at(lock, run) else { return Ok(()) };
    let absent = keys.iter().zip(values).filter(|it| it.1.is_none()).map(|it| it.0);
    let unfollowed = |key: &Bytes| tombstone(key).filter(|_| !run.shared.followed.contains(key));
    let checked: Vec<Bytes> = if skips_replaced(lock, run) {
        // `skip_replaced` has checked the others.
        absent.filter_map(unfollowed).collect()
    } else {
        keys.iter().filter_map(unfollowed).collect()
    };
    let spans = checked.iter().map(|key| key.clone()..row::after(key)).collect();
    let now = run.txn.read_ts();
    changes::ensure_unchanged(run.txn, spans, since, now).await
}

/// Enforces MOVES-2 for a span of a primary index whose rows have just been locked.
pub(super) async fn check_span(
    span: Range<Bytes>,
    lock: RowLock,
    run: &mut Run<'_>,
) -> Result<(), TxnError> {
    let Some(since) = selected_at(lock, run) else {
        return Ok(());
    };
    let (Some(start), Some(end)) = (tombstone(&span.start), tombstone(&span.end)) else {
        return Ok(());
    };
    let now = run.txn.read_ts();
    changes::ensure_unchanged(run.txn, std::iter::once(start..end).collect(), since, now).await
}
