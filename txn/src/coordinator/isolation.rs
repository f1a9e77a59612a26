//! Isolation levels: which snapshot a transaction reads, and which reads its commit validates.
//!
//! | Level | Snapshot | Validated at commit |
//! |---|---|---|
//! | SERIALIZABLE | one per transaction | all reads |
//! | REPEATABLE READ (snapshot isolation) | one per transaction | locked rows |
//! | READ COMMITTED | one per statement; locked rows are current | locked rows |
//!
//! Servers are unaware of isolation levels. At every level the SQL layer bases writes on locking
//! reads, which return the newest version. If that version is above the read timestamp, the read
//! set is refreshed first (`refresh`). No update is lost as long as locked rows are unchanged at
//! commit.
//!
//! - ISOLATION-1. The reads that the commit depends on are called *validated*. They are refreshed
//!   to the commit timestamp, like all reads at SERIALIZABLE.
//! - ISOLATION-2. A replicated lock gives the same guarantee without a refresh, since it blocks
//!   writers until released. So does an asynchronous one, which is checked on its own
//!   (`async_locks`). Transactions that must not fail at commit use them (`protects_locks`).
//!   So does READ COMMITTED beyond [`MAX_VALIDATED`] keys, because merged refresh spans would cover
//!   keys that others change.
//! - ISOLATION-3. At READ COMMITTED, only the current statement's plain reads tie it to a
//!   timestamp, and those of its tables have their own (`snapshot`). If a timestamp must advance
//!   past a change to them, the statement restarts in the same transaction and keeps its locks, so
//!   each attempt makes progress. Rows inserted into a span whose rows were locked are ignored,
//!   because the statement began before them.
//! - ISOLATION-4. A statement must see the commits acknowledged before its first attempt. Retries
//!   do not extend its uncertainty interval.
//! - ISOLATION-5. A key locked FOR KEY SHARE is *kept*. A READ COMMITTED transaction that removes
//!   the key writes an intent and checks for references once, above that intent. Committing at a
//!   lower timestamp than the remover is therefore not enough: if the lock was lost, a refresh
//!   fails on any other transaction's write to the key. A reference written too late for the check
//!   lands above it and forces that refresh. A `fence` can replace the intent.
//! - ISOLATION-6. A write that may remove a key waits for FOR KEY SHARE, even if its own lock was
//!   lost or is weaker. The holder would otherwise commit a reference without any check. A deletion
//!   always waits, and an update does if it names its FOR UPDATE lock.
//!
//! If a write depends on data that no row lock protects (a table descriptor, or a span being
//! empty), the reader must read it with [`super::Validate::AtCommit`].

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::buffer::Savepoint;
use super::error::TxnError;
use super::policy::{At, Replicate};
use super::row_lock::{Replication, RowLock};
use super::{Operation, Txn, TxnHandle};
use crate::api::{BatchError, ErrorKind, LockStrength, WaitPolicy};

/// Number of validated keys beyond which READ COMMITTED replicates its locks.
const MAX_VALIDATED: usize = 1_000;

/// A transaction's isolation level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// As if the transactions ran one after the other.
    #[default]
    Serializable,
    /// Snapshot isolation (REPEATABLE READ in SQL): one snapshot and no lost updates, but write
    /// skew is possible.
    Snapshot,
    /// Each statement sees the data committed before it began, and updates the latest row versions.
    ReadCommitted,
}

impl TxnHandle {
    /// Returns the isolation level.
    #[inline]
    pub fn isolation(&self) -> Isolation {
        self.isolation
    }

    /// Makes the commit validate a key at every isolation level, as if the statement had read it.
    pub(super) fn rely_on(&mut self, key: &Bytes) {
        self.deselect_snapshot();
        self.state.reads.add(key.clone(), None);
        if self.isolation != Isolation::Serializable {
            self.validated_reads.add(key.clone(), None);
        }
    }

    /// Ends a [`Txn::rest`], by moving to the present. Every operation does so first.
    pub(super) fn wake(&mut self) {
        if self.gc_guard.is_none() && self.phase.is_open() {
            let now = self.sender.env.clock.now();
            self.gc_guard = Some(self.sender.running.enter(now, self.scope));
            self.state.begin_statement_at(&self.sender.env, now);
        }
    }

    /// Returns the number of failed attempts of the transaction and its current statement.
    #[inline]
    pub(super) fn failed_attempts(&self) -> u32 {
        self.state.meta.priority.saturating_add(self.repeats)
    }

    pub(super) fn protects_locks(&self) -> bool {
        self.locks.are_protected
    }

    /// Returns how the next locks are replicated.
    pub(super) fn replication(&self) -> Replication {
        let must_last = self.isolation == Isolation::ReadCommitted
            && (self.protects_locks() || self.validated_reads.len() >= MAX_VALIDATED);
        if self.policy.replicate == Replicate::Always {
            Replication::Sync
        } else if !must_last {
            Replication::Never
        } else if self.locks.are_synchronous {
            Replication::Sync
        } else {
            Replication::Async
        }
    }

    /// Records that a read has found a row, which it may have locked (ISOLATION-6).
    pub(super) fn note_locked_row(&mut self, key: &[u8], lock: Option<(RowLock, Replication)>) {
        if let Some((lock, Replication::Never)) = lock {
            self.lock_at_write(key, lock);
        }
    }

    /// If `lock` is FOR UPDATE, makes the row's write wait with that strength (ISOLATION-6).
    pub(super) fn lock_at_write(&mut self, key: &[u8], lock: RowLock) {
        // No other transaction can reference a new row. Its leaseholder has granted a weaker lock, and
        // would take this one for a lost lock, which no rollback releases.
        if lock.strength == LockStrength::Update && !self.locks.is_new(key) {
            self.locks.exclusive.insert(Bytes::copy_from_slice(key));
        }
    }

    /// Records the span that a read covered and the keys that it found.
    pub(super) fn note_read(
        &mut self,
        (start, end): (Bytes, Bytes),
        lock: Option<(RowLock, Replication)>,
        found: impl Iterator<Item = Bytes>,
    ) {
        self.note_covered((start, Some(end)), lock, found);
    }

    /// Records the read of one key, which a lock covers even if it has no row.
    pub(super) fn note_key_read(&mut self, key: &Bytes, lock: Option<(RowLock, Replication)>) {
        self.note_covered((key.clone(), None), lock, std::iter::once_with(|| key.clone()));
    }

    fn note_covered(
        &mut self,
        (start, end): (Bytes, Option<Bytes>),
        lock: Option<(RowLock, Replication)>,
        found: impl Iterator<Item = Bytes>,
    ) {
        if let Some(lock) = lock.filter(|_| self.operation == Operation::Tentative) {
            return self.note_tentative(start, lock);
        }
        // An asynchronous lock replaces the refresh of its row (ISOLATION-2).
        if let Some((lock, Replication::Async)) = lock {
            return self.note_grants(lock.strength, found);
        }
        self.locks.asynchronous.has_others |= lock.is_some();
        let config = &self.sender.config;
        let level = self.isolation;
        // Skipped rows do not count as read.
        let skips = lock.is_some_and(|(lock, _)| lock.policy == WaitPolicy::Skip);
        let is_replicated = lock.is_some_and(|(_, replication)| replication == Replication::Sync);
        // READ COMMITTED ignores rows inserted into a span that it has locked (ISOLATION-3).
        let by_rows = skips || (level == Isolation::ReadCommitted && lock.is_some());
        // An unreplicated lock can be lost, so the commit must validate its row (ISOLATION-1,
        // ISOLATION-2). SERIALIZABLE validates all reads anyway.
        let is_validated = level != Isolation::Serializable && lock.is_some() && !is_replicated;
        // The loss of such a lock needs the stricter refresh (ISOLATION-5).
        let keeps =
            lock.is_some_and(|(lock, _)| lock.strength == LockStrength::KeyShare) && !is_replicated;
        if by_rows || is_validated || keeps {
            for key in found {
                if keeps {
                    self.locks.kept.insert(key.clone());
                }
                // At READ COMMITTED, a replicated lock replaces the refresh of its row
                // (ISOLATION-2).
                if by_rows && !(is_replicated && level == Isolation::ReadCommitted) {
                    self.state.reads.add(key.clone(), None);
                }
                if is_validated && !self.env_loses_updates() {
                    self.validated_reads.add(key, None);
                }
            }
        }
        // A locking read protects only its rows, not the rest of the span.
        if self.policy.validates() && lock.is_none() && level != Isolation::Serializable {
            self.validated_reads.add(start.clone(), end.clone());
        }
        if lock.is_none() && self.allows_snapshots() && self.policy.at != At::Snapshot {
            self.snapshots.unprotected.add(start.clone(), end.clone());
            self.snapshots.unprotected.condense_reads(config);
        }
        if !by_rows {
            self.state.reads.add(start, end);
        }
        self.state.reads.condense_reads(config);
        self.validated_reads.condense_reads(config);
    }

    fn env_loses_updates(&self) -> bool {
        self.sender.env.mutation(Mutant::CommitOverLostLocks)
    }

    /// Reduces the read set to the reads that the commit depends on.
    pub(super) fn keep_validated_reads(&mut self) {
        // A span deletion depends on the scan that counted its rows.
        if self.isolation != Isolation::Serializable && self.erased.is_empty() {
            self.state.reads = std::mem::take(&mut self.validated_reads);
        }
    }

    /// Converts a batch error. A READ COMMITTED transaction survives if only the current statement
    /// needs a new timestamp.
    pub(super) fn refusal(&mut self, error: &BatchError) -> TxnError {
        let is_of_statement = matches!(error.kind(), ErrorKind::RetryAt | ErrorKind::RefreshFailed);
        // During the commit, there is no statement left to repeat.
        if is_of_statement && self.isolation == Isolation::ReadCommitted && self.phase.is_open() {
            self.operation = Operation::FailedStatement;
        }
        TxnError::from_server(error)
    }
}

impl Txn {
    /// Begins a statement. At READ COMMITTED, this takes a new snapshot.
    pub async fn begin_statement(&mut self) -> Result<(), TxnError> {
        self.locks.are_optional = false;
        // Another statement must not skip the rows that were locked before it (READ-AHEAD-2).
        self.locks.reads_ahead = None;
        if self.isolation != Isolation::ReadCommitted {
            return Ok(());
        }
        self.ensure_open()?;
        if self.may_have_lost_locks() {
            self.take_locks_again().await?;
        }
        self.repeats = 0;
        let now = self.restart_reads().await?;
        self.0.state.begin_statement_at(&self.0.sender.env, now);
        self.begin_statement_reads();
        // A second node may have joined.
        self.start_replicator();
        Ok(())
    }

    /// Lets garbage collection pass the transaction until its next use, if that can read at the present.
    /// The caller must have no paused statement.
    pub fn rest(&mut self) {
        // Locks and writes are checked against the versions since they were made.
        let is_free = self.phase.is_open() && self.has_only_read() && !self.has_writes();
        let has_no_reads = match self.isolation {
            Isolation::ReadCommitted => {
                self.validated_reads.is_empty() && self.set_aside.is_empty()
            }
            Isolation::Serializable | Isolation::Snapshot => !self.has_read(),
        };
        if is_free && has_no_reads && self.state.may_advance() && !self.has_exported {
            self.forget_statement_reads();
            self.gc_guard = None;
        }
    }

    /// Restarts a READ COMMITTED statement: undoes writes since the savepoint but keeps the locks.
    #[kv::boxed]
    pub async fn repeat_statement(&mut self, savepoint: Savepoint) -> Result<(), TxnError> {
        self.ensure_open()?;
        if self.may_have_lost_locks() {
            self.take_locks_again().await?;
        }
        if let Some(undone) = self.buffer.rollback_to(savepoint)? {
            self.state.ignore(undone);
        }
        // The locks stay, so the next attempt cannot lose the same rows again (ISOLATION-3).
        self.locks.numbers.keep_since(savepoint);
        self.repeats += 1;
        self.unpin();
        self.forget_attempt();
        // Nothing depends on the failed attempt's reads any more.
        self.validated_reads = self.validated_before.clone();
        self.set_aside.forget_statement();
        // Keep the uncertainty interval and observed timestamps (ISOLATION-4).
        self.restart_reads().await.map(drop)
    }

    /// At READ COMMITTED, keeps only the reads that the commit depends on. Call before a paused
    /// statement continues, which the reads of finished ones must not fail (ISOLATION-3).
    pub fn forget_statement_reads(&mut self) {
        if self.isolation == Isolation::ReadCommitted {
            self.snapshots.forget_reads();
            self.state.reads = self.validated_reads.clone();
        }
    }

    /// Keeps only the reads that the commit depends on, and moves to the present, which it returns.
    async fn restart_reads(&mut self) -> Result<Timestamp, TxnError> {
        self.forget_statement_reads();
        let replayed_at = self.state.replayed_at.map(|ts| ts.max(self.read_ts()));
        let now = replayed_at.unwrap_or_else(|| self.sender.env.clock.now());
        if self.has_read() || self.locks.asynchronous.has_unwritten() {
            self.refresh_validated_reads(now).await?;
        } else if now > self.read_ts() {
            self.state.forward(now);
        }
        Ok(now)
    }

    #[kv::boxed]
    async fn refresh_validated_reads(&mut self, to: Timestamp) -> Result<(), TxnError> {
        let deadline = self.op_deadline();
        let moved = self.refresh_reads(to, deadline).await;
        // Repeating the statement cannot repair these reads, so a failure ends the transaction.
        self.operation = Operation::Ordinary;
        self.settle(moved)
    }

    /// Takes again the pending locks that may have been lost (ASYNC-LOCKS-6).
    #[kv::boxed]
    async fn take_locks_again(&mut self) -> Result<(), TxnError> {
        let recovered = self.recover_locks().await;
        self.settle(recovered)?;
        self.start_replicator();
        Ok(())
    }
}
