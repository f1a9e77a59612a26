//! Logic shared by the `get`, `scan` and `refresh` commands.
//!
//! - SERVER-READ-1. Reads enter the timestamp cache at their final timestamp, and only up to a
//!   limited scan's resume key.
//! - SERVER-READ-2. A locking read locks first and keeps its locks when it demands a refresh, so
//!   the retry cannot lose them to another transaction.
//! - SERVER-READ-3. A batch evaluates and locks all its gets before demanding a refresh, so many
//!   keys cost one refresh.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::keys::successor;
use kv::mutant::Mutant;

use super::ServerState;
use super::evaluation::{Conflict, Evaluation, Mode, Stop, error};
use super::remnants::Creation;
use super::view::View;
use crate::api::{ErrorKind, LockStrength, Response, Span, TXN_EXPIRY, TxnMeta, WaitPolicy};
use crate::concurrency::{DeadSpan, Holder, Predecessor, owned, without};
use crate::mvcc::{Intent, Order, Outcome, Reader, Uncertainty};

/// A batch's locks beyond this number may not use the lock table's reserve.
pub(super) const FEW_LOCKS: usize = 16;

impl ServerState {
    /// Scans a latched span, skipping the known dead spans and recording new ones. Also returns the
    /// part that was read: a limited scan must push no writer beyond it (SERVER-READ-1).
    pub(super) fn scan_latched(
        &self,
        reader: Reader<'_>,
        (start, end): (&Bytes, &Bytes),
        order: Order,
        (rows, bytes): (usize, Option<usize>),
        passed: &[Predecessor],
    ) -> Result<(Outcome, Span), EngineError> {
        let dead = self.dead.within((start, end), reader.read_ts);
        let mut reader = Reader { dead: &dead, ..reader };
        if self.env.mutation(Mutant::ScanWithoutUncertainty) {
            reader.uncertainty = Uncertainty::NONE;
        }
        let mut outcome = reader.scan_within(start, end, order, rows, bytes)?;
        for DeadSpan { start, end, ts } in std::mem::take(&mut outcome.dead) {
            // The snapshot may lack the rows of the commits whose latches the scan has passed.
            let writes = passed.iter().flat_map(|it| &it.commit().writes);
            let mut written: Vec<_> =
                writes.map(|it| (it.key.clone(), successor(&it.key))).collect();
            written.sort_unstable();
            for (start, end) in without(vec![(start, end)], &written) {
                self.dead.add(DeadSpan { start, end, ts }, self.env.clock.now());
            }
        }
        let (start, end) = match (&outcome.resume, order) {
            (Some(resume), Order::Ascending) => (start.clone(), resume.clone()),
            (Some(resume), Order::Descending) => (resume.clone(), end.clone()),
            (None, _) => (start.clone(), end.clone()),
        };
        Ok((outcome, Span { start, end }))
    }
}

impl Evaluation<'_> {
    pub(super) fn reader<'b>(&'b self, txn: &'b TxnMeta, lock: Option<LockStrength>) -> Reader<'b> {
        let view = View::Leased(self.eval, Some(self.terms.observed));
        let plain = self.server.reader(view, txn);
        Reader { overlay: &self.intents, owners: self.owners, read_ts: self.read_ts, lock, ..plain }
    }

    /// Rejects a lock request that has arrived after the lock's release.
    pub(super) fn not_released(&self, txn: &TxnMeta, mode: Mode) -> Result<(), Stop> {
        self.not_ended(txn)?;
        // A delayed request would take a lock that its savepoint rollback has already tried to
        // release.
        if self.server.ended.has_number(&txn.id, mode.number) {
            let message = "the lock request was undone by a savepoint rollback";
            return Err(error(ErrorKind::Aborted, Timestamp::ZERO, message));
        }
        Ok(())
    }

    /// Returns true if the key may be locked now, or false if it must be skipped.
    pub(super) fn may_lock(&self, key: &Bytes, txn: &TxnMeta, mode: Mode) -> Result<bool, Stop> {
        self.not_released(txn, mode)?;
        let spilled = self.spilled_conflicts(key, &txn.id, mode.strength)?;
        if spilled.is_empty() && self.table_admits(key, &txn.id, mode.strength)?
            || self.server.env.mutation(Mutant::LockHeldTwice)
        {
            return Ok(true);
        }
        let conflicting_holders =
            || self.server.locks.conflicting_holders(key, &txn.id, mode.strength);
        // Skip the key only once its holders are known to be live. A dead transaction's lock would
        // otherwise hide the row from SKIP LOCKED indefinitely.
        if mode.policy == WaitPolicy::Skip
            && spilled.iter().all(|held| self.alive.contains(&held.txn.id))
            && conflicting_holders().iter().all(|holder| self.is_alive(holder))
        {
            return Ok(false);
        }
        spilled.iter().for_each(|held| self.server.locks.restore(key, held, false));
        Err(Stop::Conflict(Conflict::Locked(key.clone(), mode)))
    }

    /// True if a push has found the holder open, or this range shows that one would: it has no record
    /// (RECORDS-6), no remnant, and has not expired. A push would wait for its commit.
    fn is_alive(&self, Holder { txn, last_active, .. }: &Holder) -> bool {
        self.alive.contains(&txn.id)
            || self.eval.descriptor.contains_key(&txn.anchor)
                && txn.began.min(txn.min_ts) > self.server.recorded.bound(self.eval).raw()
                && self.now <= last_active.saturating_add(TXN_EXPIRY)
                && self.server.remnants.creation(&txn.anchor, &txn.id, txn.min_ts)
                    == Creation::Allowed
    }

    /// Locks a key that has no version above `since`. Fails if the lock could neither stay in the
    /// table nor be spilled. The gateway then asks for a replicated one.
    pub(super) fn lock(
        &mut self,
        key: &Bytes,
        txn: &TxnMeta,
        mode: Mode,
        since: Timestamp,
    ) -> Result<(), Stop> {
        let is_bulk = self.locked.len() >= FEW_LOCKS;
        let is_draining = || is_bulk && txn.stores_locks && self.server.is_storing_locks();
        if mode.replicated || self.server.locks.has_room(key, is_bulk) && !is_draining() {
            return self.grant(key, txn, mode, (since, Some(mode.is_query)));
        }
        Err(error(ErrorKind::TooLarge, Timestamp::ZERO, "there are too many locks"))
    }

    /// Like [`Self::lock`], even if the table is full. Only a locking read knows whether it is a query.
    pub(super) fn grant(
        &mut self,
        key: &Bytes,
        txn: &TxnMeta,
        mode: Mode,
        (since, is_query): (Timestamp, Option<bool>),
    ) -> Result<(), Stop> {
        self.unspill(key, &txn.id)?;
        let owner = self.owner.get_or_insert_with(|| owned(txn));
        let lock = (mode.number, mode.strength);
        if self.server.locks.acquire_since(key, owner, lock, self.now, Some(since), is_query) {
            self.locked.insert(key.clone());
        }
        if mode.replicated {
            self.replicate(key, &txn.id);
            self.spill_if_crowded(key, &txn.id);
        }
        Ok(())
    }

    /// Rejects a finished transaction, whose new locks would never be released.
    pub(super) fn not_ended(&self, txn: &TxnMeta) -> Result<(), Stop> {
        match self.server.ended.has(&txn.id) {
            true => {
                Err(error(ErrorKind::Aborted, Timestamp::ZERO, "the transaction has already ended"))
            }
            false => Ok(()),
        }
    }

    /// Stops on conflicting intents, or removes their rows under SKIP LOCKED.
    pub(super) fn no_conflicts(
        &self,
        outcome: &mut Outcome,
        mode: Option<Mode>,
    ) -> Result<(), Stop> {
        if mode.is_none() && self.server.env.mutation(Mutant::IntentsPassedOver) {
            outcome.conflicts.clear();
        }
        // A lock that an intent admits must still learn whether its owner has committed. It passes
        // such intents first, as a plain read does (MVCC-READ-8).
        let admits = |(_, intent): &(Bytes, Intent)| {
            mode.is_some_and(|mode| !mode.strength.conflicts(intent.strength()))
        };
        if outcome.conflicts.iter().any(admits) {
            outcome.conflicts.retain(admits);
            return self.no_conflicts(outcome, None);
        }
        let Some((_, first)) = outcome.conflicts.first() else { return Ok(()) };
        // A non-locking reader does not wait for a finished transaction, whose many intents would
        // only fill the lock table.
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
        let mut found = outcome.conflicts.clone();
        // The request asks only for the first intent's owner, so that must be one it does not know.
        if mode.is_some_and(|mode| mode.policy == WaitPolicy::Skip) {
            found.retain(|conflict| !is_alive(conflict));
            self.discovered(found.get(..1).unwrap_or_default());
        }
        Err(Stop::Conflict(Conflict::Intents { found, mode }))
    }

    pub(super) fn check_uncertainty(&self, outcome: &Outcome) -> Result<(), Stop> {
        match outcome.uncertain {
            None => Ok(()),
            Some(ts) => Err(self.must_refresh(ts, "found a newer or uncertain version")),
        }
    }

    pub(super) fn response(&self, outcome: Outcome) -> Response {
        answer(self.terms.packs_rows, outcome)
    }
}

/// Builds a read response in the row encoding that the sender supports.
pub(super) fn answer(packs_rows: bool, outcome: Outcome) -> Response {
    let found = outcome.rows.finish();
    let (listed, rows) = match packs_rows {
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
