//! What reads have in common: `get` and `scan` among the commands, and `refresh`.
//!
//! - I1. What was read is left in the timestamp cache, at the timestamp it was finally read at, and nothing
//!   beyond the resume key of a limited scan.
//! - I2. A locking read takes its locks first, and keeps them when it answers that the transaction has to move:
//!   the next attempt finds them and loses nothing to others.
//! - I3. The gets of a batch are all tried, and all their locks taken, before the answer says where the transaction
//!   has to move: many keys cost one move, not one each.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::mutant::Mutant;
use kv::range::lease::Lease;

use super::Inner;
use super::evaluation::{Conflict, Evaluation, Mode, Stop, error};
use crate::api::{BatchRequest, ErrorKind, ObservedTs, Response, TxnMeta, WaitPolicy};
use crate::concurrency::owned;
use crate::mvcc::{Intent, Outcome, Reader, Uncertainty};

impl Inner {
    /// What was written on this node after the transaction took its first reading of this node's clock, `observed`, was not
    /// yet acknowledged when the transaction began. A reading from before the lease says nothing about what the
    /// earlier holder wrote, all of which lies below the start of the lease.
    pub(super) fn uncertainty(
        &self,
        txn: &TxnMeta,
        observed: Option<Timestamp>,
        lease: &Lease,
    ) -> Uncertainty {
        if self.env.mutation(Mutant::IgnoreUncertainty) {
            return Uncertainty::NONE;
        }
        let global_limit = Timestamp::from_raw(txn.global_limit);
        let began = match self.env.mutation(Mutant::ObservedBeforeLease) {
            true => Timestamp::ZERO,
            false => lease.start_ts(),
        };
        let local_limit =
            observed.map_or(global_limit, |observed| global_limit.min(observed.max(began)));
        Uncertainty { global_limit, local_limit }
    }
}

impl Evaluation<'_> {
    pub(super) fn reader<'b>(&'b self, txn: &'b TxnMeta, locking: bool) -> Reader<'b> {
        Reader {
            snapshot: &self.eval.snapshot,
            has_intents: self.has_intents,
            overlay: &self.intents,
            txn_id: &txn.id,
            sequence: txn.sequence,
            ignored: &txn.ignored,
            finished: self.finished,
            read_ts: self.read_ts,
            uncertainty: self.uncertainty(txn),
            dead: &[],
            dead_min: self.server.dead_min,
            locking,
        }
    }

    fn uncertainty(&self, txn: &TxnMeta) -> Uncertainty {
        // Only a reading of this very node's clock counts.
        let own = self.server.env.node_id.0;
        let is_any = self.server.env.mutation(Mutant::ClockOfAnotherNode);
        let is_own = |observed: &&ObservedTs| observed.node_id == own || is_any;
        let observed = self.request.observed.iter().find(is_own);
        let observed = observed.map(|observed| Timestamp::from_raw(observed.ts));
        self.server.uncertainty(txn, observed, &self.eval.lease)
    }

    /// May the key be locked now? False: it is left out.
    pub(super) fn may_lock(&self, key: &Bytes, txn: &TxnMeta, mode: Mode) -> Result<bool, Stop> {
        self.not_ended(txn)?;
        if self.server.ended.has_number(&txn.id, mode.number) {
            let message = "the transaction has gone back behind the lock";
            return Err(error(ErrorKind::Aborted, Timestamp::ZERO, message));
        }
        if mode.replicated {
            self.room_to_replicate(key)?;
        }
        if self.server.locks.admits(key, &txn.id, mode.strength, self.place)
            || self.server.env.mutation(Mutant::LockHeldTwice)
        {
            return Ok(true);
        }
        let in_the_way = || self.server.locks.in_the_way(key, &txn.id, mode.strength);
        if mode.policy == WaitPolicy::Skip
            && in_the_way().iter().all(|holder| self.alive.contains(&holder.txn.id))
        {
            return Ok(false);
        }
        Err(Stop::Conflict(Conflict::Locked(key.clone(), mode)))
    }

    pub(super) fn lock(&mut self, key: &Bytes, txn: &TxnMeta, mode: Mode) {
        let owner = self.owner.get_or_insert_with(|| owned(txn));
        if self.server.locks.acquire(key, owner, (mode.number, mode.strength), self.now) {
            self.locked.insert(key.clone());
        }
        if mode.replicated {
            self.replicate(key, &txn.id);
        }
    }

    /// Nobody would release what was locked now.
    pub(super) fn not_ended(&self, txn: &TxnMeta) -> Result<(), Stop> {
        match self.server.ended.has(&txn.id) {
            true => Err(error(ErrorKind::Aborted, Timestamp::ZERO, "the transaction is over")),
            false => Ok(()),
        }
    }

    /// Intents are in the way, unless they are left out: then their keys are in no row.
    pub(super) fn no_conflicts(
        &self,
        outcome: &mut Outcome,
        mode: Option<Mode>,
    ) -> Result<(), Stop> {
        if mode.is_none() && self.server.env.mutation(Mutant::IntentsPassedOver) {
            outcome.conflicts.clear();
        }
        let Some((_, first)) = outcome.conflicts.first() else { return Ok(()) };
        // A plain reader is not going to wait for who has finished: behind a large transaction it would fill the lock table for nothing.
        if mode.is_some() || self.server.finished.recall(&first.txn.id).is_none() {
            self.discovered(&outcome.conflicts);
        }
        let is_alive = |(_, intent): &(Bytes, Intent)| self.alive.contains(&intent.txn.id);
        if mode.is_some_and(|mode| mode.policy == WaitPolicy::Skip)
            && outcome.conflicts.iter().all(is_alive)
        {
            let left_out: BTreeSet<_> = outcome.conflicts.iter().map(|(key, _)| &key[..]).collect();
            outcome.rows.retain(|key| !left_out.contains(key));
            outcome.newer.retain(|key| !left_out.contains(&key[..]));
            return Ok(());
        }
        let found = outcome.conflicts.clone();
        Err(Stop::Conflict(Conflict::Intents { found, mode }))
    }

    pub(super) fn no_move(&self, outcome: &Outcome) -> Result<(), Stop> {
        match outcome.uncertain {
            None => Ok(()),
            Some(ts) => Err(self.must_refresh(ts, "a newer version may have to be seen")),
        }
    }

    pub(super) fn response(&self, outcome: Outcome) -> Response {
        answer(self.request, outcome)
    }
}

/// What a read has found, as whoever asks understands it.
pub(super) fn answer(request: &BatchRequest, outcome: Outcome) -> Response {
    let found = outcome.rows.finish();
    let (listed, rows) = match request.packs_rows {
        true => (Vec::new(), found.packed()),
        false => (found.to_vec(), Bytes::new()),
    };
    Response {
        listed,
        rows,
        resume: outcome.resume.unwrap_or_default(),
        own_sequence: outcome.own_sequence,
        ..Response::default()
    }
}
