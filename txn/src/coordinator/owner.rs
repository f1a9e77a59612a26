//! The owner of a transaction: a session, or a job for one of its steps.
//!
//! - TXN-OWNER-1. Only the owner begins a statement, chooses its options, and ends the transaction.
//!   A statement gets the [`TxnHandle`] handle, which reads, locks and writes.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use kv::clock::Timestamp;

use super::budget::{BufferBudget, BufferGrant};
use super::certainty::EarlyMove;
use super::error::TxnError;
use super::locks::Released;
use super::phase::Phase;
use super::policy::{LockTimeout, OnDeadlock};
use super::{Isolation, TxnHandle, commit_wait};
use crate::observer::{self, TxnEvent};
use crate::task::Start;

/// A transaction, as its owner holds it. Dropping it rolls it back.
pub struct Txn(pub(crate) TxnHandle);

/// What a session requires of its running statement, and what it promises in return.
#[derive(Clone, Copy, Debug)]
pub struct StatementOptions {
    /// The client's connection ID, for lock diagnostics.
    pub connection: i32,
    /// The longest wait for one lock. `None` waits indefinitely.
    pub lock_timeout: Option<Duration>,
    /// What a deadlock fails.
    pub on_deadlock: OnDeadlock,
    /// New locks at READ COMMITTED must last until the commit, because the session cannot retry the
    /// transaction. At other levels, the commit checks that they had no second holder.
    pub protects_locks: bool,
    /// Protected locks are replicated before they are granted. Otherwise a node failure can lose
    /// one, which fails the transaction if another has changed or locked the row since.
    pub has_synchronous_locks: bool,
    /// [`TxnHandle::get_unlocked`] succeeds below SERIALIZABLE too, until the next statement. The session
    /// must run the transaction again if its commit fails, because the client expects no such error.
    pub is_optimistic: bool,
    /// The session can restart the statement until its first rows are sent. The statement must call
    /// [`TxnHandle::resolve_uncertainty`] before it sends them.
    pub is_restartable: bool,
    /// Read-only work may poll only the gateway's region (CERTAINTY-3). Its reads are as current as
    /// otherwise, but those of a stable snapshot can then ask for a retry.
    pub prefers_region: bool,
    /// Before which plans, including those of functions, [`TxnHandle::begin_plan`] moves.
    pub early_move: EarlyMove,
    /// A commit is acknowledged only when no later transaction can be ordered before it.
    pub has_commit_wait: bool,
}

impl Deref for Txn {
    type Target = TxnHandle;

    #[inline]
    fn deref(&self) -> &TxnHandle {
        &self.0
    }
}

impl DerefMut for Txn {
    #[inline]
    fn deref_mut(&mut self) -> &mut TxnHandle {
        &mut self.0
    }
}

impl Txn {
    /// Charges the writes that the gateway keeps to `budget` (FLUSH-3).
    pub(crate) fn charge_to(&mut self, budget: Arc<dyn BufferBudget>) {
        self.grant = BufferGrant::of(budget);
    }

    /// Returns the options in effect.
    #[inline]
    pub fn options(&self) -> StatementOptions {
        StatementOptions {
            connection: self.state.meta.connection,
            lock_timeout: self.policy.lock_timeout.0,
            on_deadlock: self.policy.on_deadlock,
            protects_locks: self.locks.are_protected,
            has_synchronous_locks: self.locks.are_synchronous,
            is_optimistic: self.locks.are_optional,
            is_restartable: self.certainty.is_restartable,
            prefers_region: self.certainty.prefers_region,
            early_move: self.certainty.early_move,
            has_commit_wait: self.commit.waits,
        }
    }

    /// Replaces the options, for the running statement and later ones. Ends a [`Txn::rest`].
    #[inline]
    pub fn configure(&mut self, options: StatementOptions) {
        self.wake();
        self.state.meta.connection = options.connection;
        self.policy.lock_timeout = LockTimeout(options.lock_timeout);
        self.policy.on_deadlock = options.on_deadlock;
        self.locks.are_protected = options.protects_locks;
        self.locks.are_synchronous = options.has_synchronous_locks;
        self.locks.are_optional = options.is_optimistic;
        self.certainty.is_restartable = options.is_restartable;
        self.certainty.prefers_region = options.prefers_region;
        self.certainty.early_move = options.early_move;
        self.commit.waits = options.has_commit_wait;
    }

    /// Ends a successful statement, which can then no longer restart.
    pub fn end_statement(&mut self) {
        self.certainty.is_restartable = false;
        self.forget_attempt();
    }

    /// Forgets what the transaction has noted about one attempt of a statement.
    pub(super) fn forget_attempt(&mut self) {
        self.certainty.scanned_rows = 0;
        self.certainty.reads_locally = None;
    }

    /// Makes this a read-only historical transaction at `ts`, which must not be in the future. All
    /// readers at `ts` see the same data. If `ts` is a few seconds old, any replica can serve it
    /// without waiting. Call before any read, lock or write.
    pub fn look_back(&mut self, ts: Timestamp) -> Result<(), TxnError> {
        self.ensure_open()?;
        let is_new = !self.has_read() && self.buffer.is_empty() && self.heartbeater.is_none();
        if !is_new || ts > self.sender.env.clock.now() {
            let text = "historical timestamp is in the future or set after first use";
            return Err(TxnError::Invalid(text.into()));
        }
        self.state.look_back(ts);
        self.isolation = Isolation::Snapshot;
        self.gc_guard = Some(self.sender.running.enter(ts, self.scope));
        Ok(())
    }

    /// Commits and returns the commit timestamp. The transaction ends in every case.
    /// [`TxnError::Ambiguous`] is the only error after which its writes may have committed.
    pub async fn commit(&mut self) -> Result<Timestamp, TxnError> {
        self.ensure_open()?;
        // A transaction that has only read needs no request, and so no large future.
        let ts = self.read_ts();
        let needs_request = !self.has_only_read() || self.has_writes() || self.commit.waits;
        if needs_request || self.commit.check_deadline(ts).is_err() {
            return self.run_commit().await;
        }
        observer::report(&self.sender.env, || TxnEvent::Committed(self.id().clone(), ts));
        self.end_as(Phase::Ended);
        Ok(ts)
    }

    #[kv::boxed]
    async fn run_commit(&mut self) -> Result<Timestamp, TxnError> {
        self.phase.enter(Phase::Preparing);
        match self.try_commit().await {
            Ok(ts) => {
                observer::report(&self.sender.env, || TxnEvent::Committed(self.id().clone(), ts));
                let awaited = self.commit_wait_target(ts).await;
                // Without writes, no commit protocol ran, so release the locks here.
                if !self.has_writes() {
                    let start = Start::for_release(self.locks.keys.len());
                    self.clean_up_from(start);
                    self.end_as(Phase::Ended);
                    self.released().await;
                }
                self.end_as(Phase::Ended);
                if let Some(ts) = awaited {
                    commit_wait::wait_until_passed(&self.sender.env, ts).await;
                }
                Ok(ts)
            }
            // The commit may have succeeded, so its intents must not be removed. Other transactions
            // resolve them by the record.
            Err(TxnError::Ambiguous) => {
                self.report_failure(&TxnError::Ambiguous);
                self.end_as(Phase::Ended);
                Err(TxnError::Ambiguous)
            }
            Err(error) => {
                self.abandon();
                self.end_as(Phase::Failed(error.clone()));
                Err(error)
            }
        }
    }

    /// Rolls back, unless an in-flight commit arrives first. Locks and intents are released in the
    /// background; see [`TxnHandle::released`].
    pub fn rollback(&mut self) {
        self.abandon();
        self.end_as(Phase::Ended);
    }

    /// Like [`TxnHandle::released`], however long that takes while the release makes progress. Cancel-safe.
    #[kv::boxed]
    pub async fn all_released(&mut self) {
        self.0.locks.all_released().await;
    }

    /// Returns the signal that [`TxnHandle::released`] would wait for, which outlives the transaction.
    pub fn release_signal(&self) -> Option<Released> {
        self.locks.releasing.clone()
    }
}
