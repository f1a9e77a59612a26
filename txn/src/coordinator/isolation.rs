//! Isolation levels: which time a transaction reads at, and what of it the commit depends on.
//!
//! | level | its reads see | the commit depends on |
//! |---|---|---|
//! | SERIALIZABLE | one time, with everything before it | all that was read |
//! | REPEATABLE READ (snapshot isolation) | the same | what was locked |
//! | READ COMMITTED | one time for each statement, and nothing older of what is locked | what was locked |
//!
//! Servers know nothing of this. A write is made of what a locking read has found, at every level (the layer above sees to
//! it), and a locking read finds the newest there is: if that is newer than the transaction's time, all that counts as read
//! moves there first (`refresh`). So nobody's update is lost as long as what was locked is still the same when the
//! transaction commits.
//!
//! - V1. What the commit depends on is *firm*, and holds at the commit's time: it is refreshed as all reads are at SERIALIZABLE.
//! - V2. A replicated lock proves the same without a refresh: nobody changes the key before it is released. A transaction that
//!   must not fail at its commit ([`Txn::replicate_locks`]) takes such. Beyond [`MAX_FIRM`] keys any READ COMMITTED does: what
//!   is refreshed must not grow over keys that others change.
//! - V3. At READ COMMITTED only plain reads of the present statement bind it to a time. What has changed under them makes the
//!   statement begin anew, in the same transaction and with all the locks that it has taken: so each attempt gets further.
//!   Rows that come into a span whose rows were locked do not count: the statement began before them.
//! - V4. What a statement must see is what was acknowledged before its first attempt began: later ones are uncertain of no more.
//! - V5. A key that is locked FOR KEY SHARE is *kept*. Who takes it away at READ COMMITTED lays an intent there, looks above that for what
//!   refers to it, and never looks again. So it is not enough to commit before that one in time: where the lock was lost, a refresh fails for
//!   anything that others have written to the key. Who has written too late to be seen lies above that look, and has to refresh.
//!
//! What no row lock protects and a write is made of nevertheless (a table's descriptor; that there is nothing in a span), whoever
//! reads it declares to be firm ([`Txn::rely`]).

use bytes::Bytes;
use kv::keys::successor;
use kv::mutant::Mutant;

use super::buffer::Savepoint;
use super::error::TxnError;
use super::row_lock::RowLock;
use super::{Phase, Txn};
use crate::api::{BatchError, ErrorKind, LockStrength, WaitPolicy};

/// Keys that are firm without a replicated lock, of a transaction at READ COMMITTED.
const MAX_FIRM: usize = 1_000;

/// What a transaction's reads are worth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// As if the transactions ran one after the other.
    #[default]
    Serializable,
    /// All reads see one time, and no update is lost; of two transactions that each read what the other writes both may
    /// commit. SQL calls it REPEATABLE READ.
    Snapshot,
    /// Each statement sees what was committed when it began, and changes rows as they are then.
    ReadCommitted,
}

impl Txn {
    /// At which level it runs.
    pub fn isolation(&self) -> Isolation {
        self.isolation
    }

    /// Runs at another level from here on. Only before it has read or locked anything.
    /// What reads the past stays as it is.
    pub fn set_isolation(&mut self, isolation: Isolation) {
        if !self.state.is_past {
            self.isolation = isolation;
        }
    }

    /// Locks are replicated from here on, and so certain to be there at the commit. For a transaction that has to commit
    /// whatever happens to lease holders: each locking read that finds something new costs a round of consensus.
    pub fn replicate_locks(&mut self, replicate: bool) {
        self.replicates = replicate;
    }

    /// What is read from here on holds at the commit, at every level; or need not. Returns how it was before.
    pub fn rely(&mut self, rely: bool) -> bool {
        std::mem::replace(&mut self.relies, rely)
    }

    /// As [`Txn::rely`], of one key, as if the present statement had read it.
    pub fn rely_on(&mut self, key: &Bytes) {
        self.state.reads.insert(key.clone(), successor(key));
        if self.isolation != Isolation::Serializable {
            self.firm.insert(key.clone(), successor(key));
        }
    }

    /// A statement begins. At READ COMMITTED it sees the present.
    pub async fn begin_statement(&mut self) -> Result<(), TxnError> {
        if self.isolation != Isolation::ReadCommitted {
            return Ok(());
        }
        self.ensure_open()?;
        (self.relies, self.repeats) = (false, 0);
        // Of what earlier ones have read only that counts.
        self.state.reads = self.firm.clone();
        let (now, deadline) = (self.sender.env.clock.now(), self.op_deadline());
        let moved = self.refresh_reads(now, deadline).await;
        self.survives = false;
        self.settle(moved)?;
        self.state.begin_statement(&self.sender.env);
        self.firm_before = self.firm.clone();
        Ok(())
    }

    /// True iff a statement that has failed with an error that asks for a new attempt can begin anew in the same transaction.
    pub fn can_repeat_statement(&self) -> bool {
        self.isolation == Isolation::ReadCommitted && matches!(self.phase, Phase::Open)
    }

    /// How many attempts of the transaction, or of its present statement, have failed before this one.
    pub fn failed_attempts(&self) -> u32 {
        self.state.meta.priority.saturating_add(self.repeats)
    }

    /// Begins a statement of READ COMMITTED anew: what it has written since the savepoint is undone, what it has locked stays
    /// locked.
    pub async fn repeat_statement(&mut self, savepoint: Savepoint) -> Result<(), TxnError> {
        self.ensure_open()?;
        if let Some(undone) = self.buffer.rollback_to(savepoint)? {
            self.state.ignore(undone);
        }
        self.lock_numbers.keep_since(savepoint);
        self.repeats += 1;
        (self.pinned, self.relies) = (None, false);
        self.firm = self.firm_before.clone();
        self.state.reads = self.firm.clone();
        // V4: what it knows of other clocks stays.
        let (now, deadline) = (self.sender.env.clock.now(), self.op_deadline());
        let moved = self.refresh_reads(now, deadline).await;
        self.survives = false;
        self.settle(moved)
    }

    /// Should the next locks be replicated?
    pub(super) fn replicates(&self) -> bool {
        let is_much = self.isolation == Isolation::ReadCommitted && self.firm.len() >= MAX_FIRM;
        self.replicates || is_much
    }

    /// Takes note of what a read has covered, and what it has found there.
    pub(super) fn note_read(
        &mut self,
        (start, end): (Bytes, Bytes),
        lock: Option<(RowLock, bool)>,
        found: impl Iterator<Item = Bytes>,
    ) {
        let config = &self.sender.config;
        let level = self.isolation;
        // What was left out was not read.
        let skips = lock.is_some_and(|(lock, _)| lock.policy == WaitPolicy::Skip);
        let is_replicated = lock.is_some_and(|(_, is_replicated)| is_replicated);
        let by_rows = skips || (level == Isolation::ReadCommitted && lock.is_some());
        let is_firm = level != Isolation::Serializable && lock.is_some() && !is_replicated;
        let keeps =
            lock.is_some_and(|(lock, _)| lock.strength == LockStrength::KeyShare) && !is_replicated;
        if by_rows || is_firm || keeps {
            for key in found {
                if keeps {
                    self.kept.insert(key.clone());
                }
                let next = successor(&key);
                if by_rows && !(is_replicated && level == Isolation::ReadCommitted) {
                    self.state.reads.insert(key.clone(), next.clone());
                }
                if is_firm && !self.env_loses_updates() {
                    self.firm.insert(key, next);
                }
            }
        }
        // A lock holds what it is for, and lets others change the rest.
        if self.relies && lock.is_none() && level != Isolation::Serializable {
            self.firm.insert(start.clone(), end.clone());
        }
        if !by_rows {
            self.state.reads.insert(start, end);
        }
        self.state.reads.condense_reads(config);
        self.firm.condense_reads(config);
    }

    fn env_loses_updates(&self) -> bool {
        self.sender.env.mutation(Mutant::CommitOverLostLocks)
    }

    /// Before the commit: from here on only what it depends on counts as read.
    pub(super) fn keep_firm_reads(&mut self) {
        // Who deletes a span has counted what is in it.
        if self.isolation != Isolation::Serializable && self.erased.is_empty() {
            self.state.reads = std::mem::take(&mut self.firm);
        }
    }

    /// What a server's refusal means. At READ COMMITTED the transaction survives it if only the present statement has to see
    /// another time.
    pub(super) fn refusal(&mut self, error: &BatchError) -> TxnError {
        let is_of_statement = matches!(error.kind(), ErrorKind::RetryAt | ErrorKind::RefreshFailed);
        self.survives =
            is_of_statement && self.isolation == Isolation::ReadCommitted && !self.committing;
        TxnError::from_server(error)
    }
}
