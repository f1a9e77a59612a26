//! Detects rows that move to another primary key or partition under a READ COMMITTED statement.
//!
//! Such a row looks deleted under its old key, and too new under the other. The statement would
//! skip it although both versions match, so it restarts instead.
//!
//! - MOVES-1. A write that moves a row deletes the *marker* of its old key. Markers never have a
//!   value, so only a refresh sees the deletion, and garbage collection removes it like any other.
//! - MOVES-2. A statement that locks rows at a later timestamp than it selected them checks their
//!   markers in between. A true deletion therefore restarts nothing.
//! - MOVES-3. The spans of a locking scan are in no read set. If the timestamp at which it selects
//!   rows advances, a row may have moved into the part already scanned, so all markers of the table
//!   are checked.
//! - MOVES-4. Before `Gate::MovedRows`, no markers are written, and a deletion counts as a move.
//! - MOVES-5. A row that takes a key which its transaction has deleted looks like an update, while
//!   the transaction's other new rows stay hidden. It deletes the marker of that key's marker. Only a
//!   statement that can restart checks those, because any other would fail. Its first restart
//!   releases its locks, because it has not selected the key's new row.
//! - MOVES-6. A row that takes a key which an earlier transaction has deleted has no marker. The
//!   statement finds the deletion among the key's versions instead, and restarts as under MOVES-5.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::IndexId;
use sql_plan::{LockStrength, RowLock, WaitPolicy, node};
use sql_rows::{OrSql, row};
use sql_values::error::SqlResult;
use txn::Timestamp;
use txn::db::{Isolation, Txn, TxnError};
use txn::rows::Rows;
use txn::version::Gate;

use crate::context::Run;

/// The part of a table's span that holds its markers. No index has this ID.
const MARKERS: IndexId = IndexId(0);

/// After this many attempts, a statement omits the check of MOVES-3, which steady moves of other
/// rows would always fail. Its snapshot has stopped advancing by then, but a referential action has
/// none.
pub const MAX_WATCHED_ATTEMPTS: u32 = 3;

/// Returns the marker of a row's key. Markers have the order of their keys.
fn marker(key: &[u8]) -> Option<Bytes> {
    let table = row::table_of_key(key)?;
    let rest = key.get(row::table_prefix(table).len()..)?;
    Some([&row::index_prefix(table, MARKERS), rest].concat().into())
}

fn has_markers(txn: &Txn) -> bool {
    txn.version().is_active(Gate::MovedRows)
}

/// Records that the statement moves the row with this key (MOVES-1).
pub(crate) fn record(key: &[u8], run: &mut Run<'_>) -> SqlResult<()> {
    match marker(key).filter(|_| has_markers(run.txn)) {
        Some(marker) => run.shared.pending.delete_marker(&marker),
        None => Ok(()),
    }
}

/// Call when a row takes a free primary key (MOVES-5). `is_freed` says that the statement has freed it.
pub(crate) fn record_reuse(key: &Bytes, is_freed: bool, run: &mut Run<'_>) -> SqlResult<()> {
    let is_reused = run.txn.take_own_deletion(key) || is_freed;
    match is_reused.then(|| marker(key)).flatten() {
        Some(marker) => record(&marker, run),
        None => Ok(()),
    }
}

/// True if a restart would stay hidden from the client. A function's statement repeats all the work
/// of its callers, so it gives up after a few attempts.
pub(crate) fn can_restart(run: &Run<'_>) -> bool {
    run.ctx.may_restart && !run.shared.is_streaming()
        || run.ctx.may_restart_caller
            && !run.shared.is_paused
            && run.txn.failed_attempts() < MAX_WATCHED_ATTEMPTS
}

fn checks_reuse(run: &Run<'_>) -> bool {
    has_markers(run.txn) && can_restart(run)
}

/// Enforces only MOVES-5 and MOVES-6, for changed rows that a statement has looked up by their keys.
/// One that reads nothing else may as well have begun after its wait.
pub(crate) async fn check_reuse(keys: &[Bytes], lock: RowLock, run: &mut Run<'_>) -> SqlResult<()> {
    let is_needed = checks_reuse(run) && !run.shared.is_single_read && !keys.is_empty();
    let Some(since) = selected_at(lock, run).filter(|_| is_needed) else { return Ok(()) };
    let markers = keys.iter().filter_map(|key| marker(&marker(key)?));
    let spans = markers.map(|key| key.clone()..row::after(&key)).collect();
    forbid_reuse(spans, since, run).await.or_sql()?;
    forbid_reinsertion(keys.to_vec(), since, run).await.or_sql()
}

/// Enforces MOVES-6 for the keys of locked rows.
async fn forbid_reinsertion(
    keys: Vec<Bytes>,
    since: Timestamp,
    run: &mut Run<'_>,
) -> Result<(), TxnError> {
    if keys.is_empty() || !checks_reuse(run) || run.shared.is_single_read {
        return Ok(());
    }
    let checked = run.txn.ensure_undeleted(keys, since).await;
    if checked.is_err() && may_release(run) {
        run.txn.release_at_restart();
    }
    checked
}

/// Fails if spans of the markers of MOVES-5 have changed since a timestamp.
async fn forbid_reuse(
    spans: Vec<Range<Bytes>>,
    since: Timestamp,
    run: &mut Run<'_>,
) -> Result<(), TxnError> {
    let now = run.txn.read_ts();
    let checked = run.txn.ensure_unchanged(spans, since, now).await;
    if checked.is_err() && may_release(run) {
        run.txn.release_at_restart();
    }
    checked
}

/// True for the first attempt of a client's statement whose locks would outlast it.
fn may_release(run: &Run<'_>) -> bool {
    run.ctx.may_restart
        && run.txn.failed_attempts() == 0
        && !run.ctx.may_repeat
        && !run.shared.is_paused
}

/// Fails if spans of markers have changed since a timestamp.
async fn check_markers(
    mut spans: Vec<Range<Bytes>>,
    since: Timestamp,
    run: &mut Run<'_>,
) -> Result<(), TxnError> {
    let mut further: Vec<Range<Bytes>> = Vec::new();
    if checks_reuse(run) {
        let of_reuse = |span: &Range<Bytes>| Some(marker(&span.start)?..marker(&span.end)?);
        further.extend(spans.iter().filter_map(of_reuse));
        spans.extend_from_slice(&further);
    }
    let now = run.txn.read_ts();
    let checked = run.txn.ensure_unchanged(spans, since, now).await;
    // The failure does not say which kind of marker has changed.
    if checked.as_ref().is_err_and(TxnError::is_retry) && !further.is_empty() && may_release(run) {
        forbid_reuse(further, since, run).await?;
    }
    checked
}

/// False if a scan names one primary key of a table without siblings, which no moved row matches.
pub(crate) fn may_match(scan: &node::Scan) -> bool {
    let is_point = scan.table.primary().is_some_and(|primary| {
        primary.id == scan.index
            && matches!(&scan.spans[..], [span] if span.is_point(primary.key.len()))
    });
    !is_point || !scan.table.family.parents.is_empty()
}

/// Returns the timestamp at which the statement selects rows now.
fn selects_at(txn: &Txn) -> Timestamp {
    txn.snapshot_ts().filter(|_| txn.has_snapshot()).unwrap_or(txn.read_ts())
}

/// Call before a scan that takes its own locks begins (MOVES-3).
pub(crate) fn watch(scan: &node::Scan, lock: RowLock, run: &mut Run<'_>) {
    // A foreign key check asks for exact keys, and the entries of a secondary index are plain reads.
    let is_exempt = run.txn.isolation() != Isolation::ReadCommitted
        || run.shared.is_single_read
        || lock.policy == WaitPolicy::Skip
        || lock.strength == LockStrength::KeyShare && !run.txn.has_snapshot()
        || scan.index != scan.table.primary_id();
    if !is_exempt && may_match(scan) {
        run.shared.watched_since.get_or_insert(selects_at(run.txn));
        if !run.shared.watched.contains(&scan.table.place()) {
            run.shared.watched.push(scan.table.place());
        }
    }
}

/// True if MOVES-2 covers the rows of a locking scan even without a snapshot.
pub(crate) fn is_watching(run: &Run<'_>) -> bool {
    run.shared.watched_since.is_some() && has_markers(run.txn)
}

/// Enforces MOVES-3. Call before the statement returns rows or ends.
pub(crate) async fn check_watched(run: &mut Run<'_>) -> SqlResult<()> {
    let Some(since) = run.shared.watched_since else { return Ok(()) };
    let now = selects_at(run.txn);
    if now <= since
        || run.shared.is_streaming()
        || !has_markers(run.txn)
        || run.txn.failed_attempts() >= MAX_WATCHED_ATTEMPTS
    {
        return Ok(());
    }
    // The markers of MOVES-5 come first, and move no row.
    let all = run.shared.watched.iter().map(|table| row::index_span(*table, MARKERS));
    let spans = all.filter_map(|span| Some(marker(&span.end)?..span.end)).collect();
    run.txn.ensure_unchanged(spans, since, now).await.or_sql()
}

/// Returns when the statement has selected the rows that it has just locked, if that was earlier.
fn selected_at(lock: RowLock, run: &Run<'_>) -> Option<Timestamp> {
    let ts = if run.txn.has_snapshot() { run.txn.snapshot_ts() } else { run.shared.watched_since };
    ts.filter(|ts| *ts < run.txn.read_ts() && lock.policy != WaitPolicy::Skip)
}

/// Enforces MOVES-2 for keys that have just been locked, and have these values.
pub(crate) async fn check_keys(
    keys: &[Bytes],
    values: &[Option<Bytes>],
    lock: RowLock,
    run: &mut Run<'_>,
) -> Result<(), TxnError> {
    let Some(since) = selected_at(lock, run) else { return Ok(()) };
    let checked: Vec<Bytes> = if has_markers(run.txn) {
        keys.iter().filter_map(|key| marker(key)).collect()
    } else if run.shared.is_streaming() {
        return Ok(());
    } else {
        keys.iter().zip(values).filter(|it| it.1.is_none()).map(|it| it.0.clone()).collect()
    };
    let spans = checked.iter().map(|key| key.clone()..row::after(key)).collect();
    check_markers(spans, since, run).await?;
    let found = keys.iter().zip(values).filter(|it| it.1.is_some()).map(|it| it.0.clone());
    forbid_reinsertion(found.collect(), since, run).await
}

/// Enforces MOVES-2 for a span of a primary index whose `rows` have just been locked.
pub(crate) async fn check_span(
    span: Range<Bytes>,
    rows: &Rows,
    lock: RowLock,
    run: &mut Run<'_>,
) -> Result<(), TxnError> {
    let Some(since) = selected_at(lock, run).filter(|_| has_markers(run.txn)) else {
        return Ok(());
    };
    let (Some(start), Some(end)) = (marker(&span.start), marker(&span.end)) else { return Ok(()) };
    check_markers(std::iter::once(start..end).collect(), since, run).await?;
    let keys = rows.iter().map(|(key, _)| Bytes::copy_from_slice(key)).collect();
    forbid_reinsertion(keys, since, run).await
}
