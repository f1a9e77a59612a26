//! Lets a gateway continue a transaction whose host it has lost (`warrant`).
//!
//! The host reports a [`Checkpoint`] after each exchange. The gateway's *successor* takes the name and the
//! pending locks from the last one. The session then runs the statements again, which rebuilds the reads
//! and the writes.
//!
//! - SUCCESSION-1. A successor takes the pending locks again before its first statement, whose own grant
//!   would hide an earlier rival. It keeps the ID, and so the replicated locks, unless ASYNC-LOCKS-5
//!   allows a new one.
//! - SUCCESSION-2. A replayed statement reads at the newest timestamp of its exchange. All locks of the
//!   earlier statements were held by then.
//! - SUCCESSION-3. The host may still be running under the same ID. Its locks and writes have lower
//!   numbers than the successor's, and its writes are ignored. It cannot commit (WARRANT-1). Its rollback
//!   removes nothing until no coordinator can commit under that ID any more (CLEANUP-5).

use kv::clock::Timestamp;

use super::error::TxnError;
use super::heartbeat::Heartbeater;
use super::warrant::Warrant;
use super::{Isolation, Txn, TxnHandle};
use crate::api::{LockStrength, PendingLock, SequenceRange};

/// A transaction with more pending locks has no successor, because each checkpoint lists them all.
const MAX_GRANTS: usize = 256;
/// A successor's locks and writes have higher numbers than this.
const LAST_NUMBER: u32 = 1 << 30;

/// What a successor needs of a transaction, apart from its statements.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Checkpoint {
    /// Absent if the transaction holds nothing under its ID.
    #[prost(message, optional, tag = "1")]
    pub name: Option<Warrant>,
    /// The newest timestamp at which it has read.
    #[prost(fixed64, tag = "2")]
    pub read_ts: u64,
    #[prost(fixed64, tag = "3")]
    global_limit: u64,
    #[prost(bool, tag = "4")]
    is_read_committed: bool,
    #[prost(message, repeated, tag = "5")]
    grants: Vec<PendingLock>,
    /// It has a record, intents or locks that `grants` lacks, and so cannot continue under a new ID.
    #[prost(bool, tag = "6")]
    needs_own_id: bool,
    /// It has too many locks or writes for a successor.
    #[prost(bool, tag = "7")]
    pub is_too_large: bool,
    /// Another transaction may read at its snapshot.
    #[prost(bool, tag = "8")]
    pub is_shared: bool,
}

/// A step of a replay.
#[derive(Clone, Copy)]
pub enum Replay<'a> {
    /// Makes a new transaction the successor of the one with this last checkpoint.
    Begin(&'a Checkpoint),
    /// Precedes the statements of an exchange whose checkpoint had this `read_ts`.
    Exchange(u64),
    /// Returns to the present.
    End(&'a Checkpoint),
}

impl TxnHandle {
    async fn succeed(&mut self, checkpoint: &Checkpoint) -> Result<(), TxnError> {
        debug_assert!(!self.has_read() && self.has_only_read(), "a successor is new");
        // A later exchange sets the timestamp at READ COMMITTED, which must not decrease (STATE-1).
        let ts = Timestamp::from_raw(checkpoint.read_ts);
        self.gc_guard = Some(self.sender.running.enter(ts, self.scope));
        self.state.replayed_at = Some(Timestamp::ZERO);
        if checkpoint.is_read_committed {
            self.isolation = Isolation::ReadCommitted;
        }
        if let Some(name) = &checkpoint.name {
            self.inherit(name, checkpoint).await?;
        }
        let meta = &mut self.state.meta;
        meta.read_ts = if checkpoint.is_read_committed { 0 } else { checkpoint.read_ts };
        meta.global_limit = meta.read_ts;
        Ok(())
    }

    /// Takes the name and the locks of a transaction (SUCCESSION-1).
    async fn inherit(&mut self, name: &Warrant, checkpoint: &Checkpoint) -> Result<(), TxnError> {
        name.give_to(&mut self.state.meta);
        self.locks.numbers.continue_at(LAST_NUMBER + 1);
        self.locks.are_protected = true;
        self.locks.asynchronous.has_others = checkpoint.needs_own_id;
        for grant in &checkpoint.grants {
            self.locks.add(grant.key.clone(), LockStrength::KeyShare);
        }
        self.locks.asynchronous.import(checkpoint.grants.clone());
        // The locks that a savepoint rollback releases must not include these.
        self.locks.numbers.fresh();
        let heartbeater = Heartbeater::start(&self.sender, self.state.meta.clone());
        let beat = heartbeater.beat_now(&self.sender, &self.state.meta, self.op_deadline()).await;
        let keeps_id = !heartbeater.is_aborted();
        self.heartbeater = Some(heartbeater);
        if keeps_id {
            beat?;
            // Only a record can tell readers to ignore the host's intents.
            self.flushed = true;
            self.buffer.skip_to(LAST_NUMBER);
            self.state.ignore(SequenceRange { first: 1, last: LAST_NUMBER });
        }
        self.recover_locks().await?;
        self.start_replicator();
        Ok(())
    }
}

impl Checkpoint {
    /// Describes the transaction for a successor.
    pub fn of(txn: &Txn) -> Checkpoint {
        let (txn, meta) = (&txn.0, &txn.0.state.meta);
        let mut grants = txn.locks.asynchronous.export();
        let has_record =
            txn.heartbeater.as_ref().is_some_and(|it| it.lasts().get() > Timestamp::ZERO);
        let is_too_large = grants.len() > MAX_GRANTS
            || txn.buffer.sequence().max(txn.locks.numbers.current()) > LAST_NUMBER / 2;
        grants.truncate(if is_too_large { 0 } else { MAX_GRANTS });
        Checkpoint {
            name: (!meta.anchor.is_empty()).then(|| Warrant::of(meta)),
            read_ts: txn.newest_read_ts().raw(),
            global_limit: meta.global_limit,
            is_read_committed: txn.isolation == Isolation::ReadCommitted,
            grants,
            needs_own_id: has_record || txn.flushed || txn.locks.asynchronous.has_others,
            is_too_large,
            is_shared: txn.has_exported || !txn.state.may_advance(),
        }
    }
}

impl Replay<'_> {
    /// Takes a step of a replay. After an error, the caller must roll back.
    pub async fn apply(self, txn: &mut Txn) -> Result<(), TxnError> {
        let txn = &mut txn.0;
        match self {
            Replay::Begin(checkpoint) => return txn.succeed(checkpoint).await,
            // The session has restarted the transaction, which therefore has neither locks nor snapshots.
            _ if txn.state.replayed_at.is_none() => {
                return Err(TxnError::retry("the transaction could not be replayed"));
            }
            Replay::Exchange(ts) => {
                let ts = Timestamp::from_raw(ts);
                txn.state.replayed_at = Some(ts);
                // Above READ COMMITTED, all reads are valid at the last timestamp, which it has already.
                if txn.state.meta.read_ts == 0 {
                    txn.gc_guard = Some(txn.sender.running.enter(ts, txn.scope));
                    txn.state.forward(ts);
                    txn.state.limit_uncertainty(ts);
                }
            }
            Replay::End(checkpoint) => {
                txn.state.replayed_at = None;
                if txn.state.may_advance() {
                    txn.state.limit_uncertainty(Timestamp::from_raw(checkpoint.global_limit));
                }
            }
        }
        Ok(())
    }
}
