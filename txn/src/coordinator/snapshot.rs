//! The snapshot of one READ COMMITTED statement.
//!
//! The transaction's own read timestamp serves locking reads, constraint checks and the catalog,
//! and advances whenever one of them meets a newer version. A statement reads its tables at a
//! timestamp of its own, with its own uncertainty interval and read set. A lock wait, a function's
//! statements or the statements that run while a cursor is paused therefore do not change its rows.
//!
//! - TXN-SNAPSHOT-1. The commit depends on no read of a statement snapshot. A read that is
//!   validated or waits for writers uses the transaction's timestamp, and so does every lock and
//!   write.
//! - TXN-SNAPSHOT-2. A snapshot advances only by a refresh of its own reads. These include the
//!   transaction's reads that are not validated, such as unleased descriptors, by which it decodes
//!   rows.
//! - TXN-SNAPSHOT-3. While [`crate::db::ReadStatus::is_snapshot_behind`], a locking read may return a version that
//!   the snapshot does not see. The caller must test that row again, or call
//!   [`TxnHandle::advance_snapshot`].
//! - TXN-SNAPSHOT-4. A snapshot is swapped into `TxnState` only for one read. `TxnHandle::settle`, which
//!   every operation calls first and last, swaps it out, even after a read was dropped.

use bytes::Bytes;
use kv::clock::Timestamp;

use super::error::TxnError;
use super::policy::{At, Part, Writers};
use super::spans::SpanSet;
use super::state::ReadState;
use super::{Isolation, Operation, TxnHandle, bound};

/// What one READ COMMITTED statement sees of other transactions.
pub struct StatementSnapshot(Box<ReadState>);

/// A transaction's use of statement snapshots.
#[derive(Default)]
pub(super) struct Snapshots {
    /// The snapshot of the innermost running statement.
    current: Option<StatementSnapshot>,
    /// The snapshot and the transaction's own read state have changed places (TXN-SNAPSHOT-4).
    pub(super) is_selected: bool,
    /// The reads that are neither validated nor those of a running plan, since the statement began.
    pub(super) unprotected: SpanSet,
    /// The highest timestamp that a snapshot has had.
    pub(super) newest: Timestamp,
}

impl Snapshots {
    /// Call when a statement begins or restarts.
    pub(super) fn forget_reads(&mut self) {
        self.unprotected = SpanSet::default();
    }
}

impl Part for At {
    #[inline]
    fn exchange(&mut self, txn: &mut TxnHandle) {
        txn.deselect_snapshot();
        std::mem::swap(self, &mut txn.policy.at);
    }

    #[inline]
    fn enter(&mut self, txn: &mut TxnHandle) {
        if txn.policy.at == At::Latest {
            *self = At::Latest;
        }
        self.exchange(txn);
    }
}

/// A statement's place for its snapshot. During the scope, it holds the snapshot of the caller.
impl Part for &mut Option<StatementSnapshot> {
    #[inline]
    fn exchange(&mut self, txn: &mut TxnHandle) {
        txn.deselect_snapshot();
        std::mem::swap(*self, &mut txn.snapshots.current);
    }
}

impl TxnHandle {
    /// True if the next plain read uses a statement snapshot.
    #[inline]
    pub(super) fn has_snapshot(&self) -> bool {
        self.policy.at == At::Snapshot
            && self.snapshots.current.is_some()
            && self.allows_snapshots()
    }

    /// Returns the timestamp of the entered snapshot, even while reads do not use it.
    #[inline]
    pub(super) fn snapshot_ts(&self) -> Option<Timestamp> {
        let snapshot = self.snapshots.current.as_ref().filter(|_| self.allows_snapshots())?;
        Some(snapshot.0.read_ts())
    }

    /// Returns the highest timestamp at which the transaction or one of its statements has read.
    #[inline]
    pub(super) fn newest_read_ts(&self) -> Timestamp {
        self.read_ts().max(self.snapshots.newest)
    }

    /// Advances the snapshot to the transaction's read timestamp. If its reads have changed, fails
    /// with a retry error after which the statement can restart.
    #[kv::boxed]
    pub async fn advance_snapshot(&mut self) -> Result<(), TxnError> {
        self.ensure_open()?;
        let to = self.read_ts();
        let deadline = self.op_deadline();
        self.select_snapshot();
        let moved = self.refresh_reads(to, deadline).await;
        self.settle(moved)
    }

    /// Ensures that no read of the snapshot can ask for a retry. This too fails if its earlier
    /// reads have changed.
    #[kv::boxed]
    pub(super) async fn resolve_snapshot(&mut self) -> Result<(), TxnError> {
        self.ensure_open()?;
        self.select_snapshot();
        let mut moved = Ok(());
        if self.snapshots.is_selected && self.state.is_uncertain() {
            moved = self.end_uncertainty().await;
        }
        self.settle(moved)
    }

    #[inline]
    pub(super) fn allows_snapshots(&self) -> bool {
        self.isolation == Isolation::ReadCommitted
            && !self.policy.validates()
            && self.policy.writers != Writers::Wait
            && self.policy.at != At::Latest
    }

    /// Prepares for a plain read.
    pub(super) fn select_snapshot(&mut self) {
        if !self.snapshots.is_selected
            && self.has_snapshot()
            && let Some(snapshot) = &mut self.snapshots.current
        {
            self.state.swap(&mut snapshot.0);
            self.snapshots.is_selected = true;
        }
    }

    /// Restores the transaction's own read state (TXN-SNAPSHOT-4).
    pub(super) fn deselect_snapshot(&mut self) {
        if std::mem::take(&mut self.snapshots.is_selected)
            && let Some(snapshot) = &mut self.snapshots.current
        {
            self.state.swap(&mut snapshot.0);
            self.state.learn_from(&snapshot.0);
            self.snapshots.newest = self.snapshots.newest.max(snapshot.0.read_ts());
        }
    }
}

impl StatementSnapshot {
    /// Returns a snapshot at the transaction's read timestamp. Returns `None` if the transaction
    /// has one snapshot for all its statements, or validates their reads (TXN-SNAPSHOT-1).
    pub fn take(txn: &mut TxnHandle) -> Option<StatementSnapshot> {
        txn.deselect_snapshot();
        txn.allows_snapshots()
            .then(|| StatementSnapshot(Box::new(txn.state.fork(txn.snapshots.unprotected.clone()))))
    }

    /// Like [`crate::db::StatementSnapshot::take`], but includes all commits acknowledged so far. It refreshes no
    /// validated read, so its cost does not grow with the locks of the enclosing statements.
    #[kv::boxed]
    pub async fn take_latest(txn: &mut TxnHandle) -> Result<Option<StatementSnapshot>, TxnError> {
        txn.ensure_open()?;
        let mut snapshot = StatementSnapshot::take(txn);
        if snapshot.is_some() {
            let txn = &mut *txn.with((At::Snapshot, &mut snapshot));
            let now = txn.sender.env.clock.now();
            let deadline = txn.op_deadline();
            txn.select_snapshot();
            match txn.refresh_reads(now, deadline).await {
                Ok(()) => txn.state.renew_uncertainty(&txn.sender.env, now),
                // A descriptor has changed, so the snapshot stays where it is valid
                // (TXN-SNAPSHOT-2).
                Err(_) if txn.operation == Operation::FailedStatement => {
                    txn.operation = Operation::Ordinary;
                }
                Err(error) => return txn.settle(Err(error)),
            }
        }
        Ok(snapshot)
    }

    /// Ensures that no read of a snapshot can ask for a retry. Fails like [`TxnHandle::advance_snapshot`].
    pub async fn resolve(txn: &mut TxnHandle, snapshot: &mut Option<Self>) -> Result<(), TxnError> {
        txn.with((At::Snapshot, snapshot)).resolve_snapshot().await
    }

    /// Adds a span to the entered snapshot's read set. The caller must have read it at or above the
    /// snapshot's timestamp, and use only the rows that the snapshot has.
    pub fn track_read(txn: &mut TxnHandle, (start, end): (Bytes, Bytes)) {
        txn.select_snapshot();
        txn.track_read((bound(start), bound(end)));
        txn.deselect_snapshot();
    }
}
