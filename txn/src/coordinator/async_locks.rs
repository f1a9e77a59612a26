//! Asynchronous locks: the row locks of a READ COMMITTED transaction that its client cannot retry.
//!
//! ```text
//!  granted from memory ─▶ pending ─┬─ the row's write checks it ─────────────▶ intent or version
//!                                  ├─ a background round takes it again ─────▶ replicated
//!                                  └─ the commit takes it again, at its timestamp
//! ```
//!
//! A leaseholder never evicts such a lock, and passes it on in a lease transfer, split or merge.
//! Only its failure loses the lock. To *take a lock again* is to check that its row has not changed
//! since the grant, and that no other transaction has held it (`command::refresh`).
//!
//! - ASYNC-LOCKS-1. A write of a row carries the row's pending lock, and fails if the row has
//!   changed or had another holder since the grant. It needs no other check.
//! - ASYNC-LOCKS-2. A transaction commits only at a timestamp at which it has taken its other
//!   pending locks again. They include FOR KEY SHARE on a written row, for the time before its
//!   stronger lock.
//! - ASYNC-LOCKS-3. A lock stops being pending only when its replication is acknowledged, its row's
//!   write is an intent, or the transaction releases it.
//! - ASYNC-LOCKS-4. The record is confirmed before any lock is replicated. Otherwise the failure of
//!   the anchor's leaseholder would abort the transaction, and its locks with it.
//! - ASYNC-LOCKS-5. A transaction that is aborted before then continues under a new ID, if it has
//!   no intents and only asynchronous locks. All of them are still pending (ASYNC-LOCKS-4), so
//!   ASYNC-LOCKS-1 and ASYNC-LOCKS-2 cover them.
//! - ASYNC-LOCKS-6. A statement takes earlier locks again only after such an abort, or after a
//!   background round was refused.
//! - ASYNC-LOCKS-7. The anchor's leaseholder grants no lock to a transaction that it counts as
//!   aborted, such as one that began on a slow clock just after a failover. The read continues
//!   under a new ID (ASYNC-LOCKS-5).
//! - ASYNC-LOCKS-8. A leaseholder gives the locks of an aborted transaction to rivals, and its failure
//!   erases that history. A new ID therefore keeps a lost lock only if the node that lost it also lost
//!   the anchor, before the transaction could expire.
//!
//! A cluster's only node loses its transactions together with its locks, so it starts no rounds.
//!
//! Above READ COMMITTED, protected locks are pending too, so that ASYNC-LOCKS-1 and ASYNC-LOCKS-2
//! detect a second holder. They are never replicated. ASYNC-LOCKS-2 skips the anchor's lock if the
//! commit must still create the record, which the failure that loses this lock prevents.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys::successor;
use kv::mutant::Mutant;
use kv::regions::trips::Background;
use tokio::sync::oneshot;

use super::error::{RetryCause, TxnError};
use super::heartbeat::{Heartbeater, aborted_error, beat_once};
use super::heartbeat_state::HeartbeatState;
use super::row_lock::{Replication, RowLock};
use super::sender::{FanOutDeadline, Piece, Sender, request};
use super::{Isolation, TxnHandle};
use crate::api::{
    BatchRequest, FailedLease, HeldLock, LOCK_LOST, LockMode, LockStrength, PendingLock, Put,
    Refresh, RequestKind, ShowLocks, Span, TXN_EXPIRY, TxnMeta, WaitPolicy,
};
use crate::sync::{Mutex, MutexGuard};

/// The pause before each background round. Most transactions end sooner, and replicate no lock.
pub(super) const ROUND_DELAY: Duration = Duration::from_millis(100);
/// That pause if consensus crosses regions, where a commit that meets a round waits much longer.
const WIDE_AREA_ROUND_DELAY: Duration = Duration::from_secs(1);
/// The most locks that are taken again at a time, which bounds the memory of the responses.
const ROUND_LOCKS: usize = 16_000;

/// A lock that only a leaseholder's memory is known to have.
#[derive(Clone, PartialEq)]
pub(super) struct Grant {
    pub(super) key: Bytes,
    pub(super) number: u32,
    pub(super) strength: LockStrength,
    /// The timestamp of the locking read.
    pub(super) since: Timestamp,
    /// The read timestamp at which the lock became a `fence`, or zero.
    pub(super) fenced_at: u64,
}

impl Grant {
    /// Returns the request that takes the lock again.
    pub(super) fn check(&self, replicated: bool) -> Refresh {
        let lock =
            RowLock { strength: self.strength, policy: WaitPolicy::Error, ..RowLock::UPDATE };
        Refresh {
            span: Span { start: self.key.clone(), end: successor(&self.key) },
            from_ts: self.since.raw(),
            is_kept: false,
            fenced_at: self.fenced_at,
            sets_fence: false,
            inspects_versions: false,
            reports_change: false,
            lock: Some(LockMode { replicated, ..lock.mode(self.number, Replication::Async) }),
        }
    }

    fn slot(&self) -> (Bytes, LockStrength) {
        (self.key.clone(), self.strength)
    }
}

impl Piece for Grant {
    fn start(&self) -> &Bytes {
        &self.key
    }
    fn size(&self) -> usize {
        2 * self.key.len()
    }
}

/// The state that a transaction shares with its background task.
#[derive(Default)]
struct Pending {
    /// Each strength has its own entry, because a rollback may release only the stronger lock.
    grants: BTreeMap<(Bytes, LockStrength), Grant>,
    /// The number of the running task. Any other task must leave this state alone.
    task: Option<u64>,
    tasks_started: u64,
    /// Closes when the round in flight ends.
    round: Option<oneshot::Receiver<()>>,
    /// The next statement must take the locks again (ASYNC-LOCKS-6).
    is_doubted: bool,
    /// The node was found to be alone, which is not checked again before this read timestamp.
    is_single_node_until: Timestamp,
}

impl Pending {
    /// Returns a key's grants of at least this strength, strongest first.
    fn at_least(&self, key: &Bytes, strength: LockStrength) -> impl Iterator<Item = &Grant> {
        // A range with an end would search the map twice.
        let slots = self.grants.range((key.clone(), LockStrength::Update)..);
        slots
            .map_while(move |((of, held), grant)| (of == key && *held <= strength).then_some(grant))
    }
}

fn state_of(pending: &Mutex<Pending>) -> MutexGuard<'_, Pending> {
    pending.lock().expect("lock poisoned")
}

/// A transaction's asynchronous locks.
#[derive(Default)]
pub(super) struct AsyncLocks {
    /// Created with the first lock.
    pending: Option<Arc<Mutex<Pending>>>,
    /// During the commit: the pending locks that no write checks (ASYNC-LOCKS-2).
    unwritten: Vec<Grant>,
    /// The timestamp at which the commit last took them again.
    verified_at: Timestamp,
    /// The transaction also depends on locks of another kind, which a new ID would lose
    /// (ASYNC-LOCKS-5).
    pub(super) has_others: bool,
    /// A request has found the transaction aborted, and it has no new ID yet.
    is_aborted: bool,
    /// The transaction has a new ID, and has not taken its locks again under it.
    is_renewed: bool,
    /// A lock is or was a `fence`.
    pub(super) has_fence: bool,
    /// The anchor's clock before the gateway first settled a commit (FENCE-4).
    pub(super) settled_after: Option<u64>,
}

impl AsyncLocks {
    fn state(&self) -> Option<MutexGuard<'_, Pending>> {
        self.pending.as_deref().map(state_of)
    }

    fn grants(&self) -> Vec<Grant> {
        self.state().map(|state| state.grants.values().cloned().collect()).unwrap_or_default()
    }

    /// Adds their rows' pending locks to writes (ASYNC-LOCKS-1).
    pub(super) fn attach(&self, puts: &mut [Put]) {
        let Some(state) = self.state() else { return };
        for put in puts {
            let held = |grant: &Grant| HeldLock {
                since: grant.since.raw(),
                strength: grant.strength as i32,
                fenced_at: grant.fenced_at,
            };
            // FOR KEY SHARE admits changes, so the write cannot check it.
            let locks = state.at_least(&put.key, LockStrength::Share).map(held);
            put.lock = locks.reduce(|a, b| HeldLock { since: a.since.min(b.since), ..a });
        }
    }

    /// Lists the pending locks, for the transaction's gateway.
    pub(super) fn export(&self) -> Vec<PendingLock> {
        let pending = |it: &Grant| PendingLock {
            key: it.key.clone(),
            number: it.number,
            strength: it.strength as i32,
            since: it.since.raw(),
            fenced_at: it.fenced_at,
        };
        self.state().map(|state| state.grants.values().map(pending).collect()).unwrap_or_default()
    }

    /// Adds the pending locks of a predecessor, unless earlier ones cover them.
    pub(super) fn import(&mut self, grants: Vec<PendingLock>) {
        // A key's weaker lock is the earlier one, and must not count as covered by its stronger one.
        for PendingLock { key, number, strength, since, fenced_at } in grants.into_iter().rev() {
            let strength = LockStrength::try_from(strength).unwrap_or(LockStrength::Update);
            self.add(Grant { key, number, strength, since: Timestamp::from_raw(since), fenced_at });
        }
    }

    /// Adds a pending lock, unless an earlier one covers it. A lock keeps its first fence.
    pub(super) fn add(&mut self, grant: Grant) {
        self.has_fence |= grant.fenced_at != 0;
        let mut state = state_of(self.pending.get_or_insert_default());
        if state.at_least(&grant.key, grant.strength).next().is_none() {
            state.grants.insert(grant.slot(), grant);
        } else if let Some(earlier) = state.grants.get_mut(&grant.slot())
            && earlier.fenced_at == 0
        {
            earlier.fenced_at = grant.fenced_at;
        }
    }

    /// Returns whether a key has a pending lock that is a fence.
    pub(super) fn is_fenced(&self, key: &Bytes) -> bool {
        let Some(state) = self.state() else { return false };
        state.grants.get(&(key.clone(), LockStrength::Update)).is_some_and(|it| it.fenced_at != 0)
    }

    /// Forgets the lock that the write of an intent has checked.
    pub(super) fn forget(&self, key: &Bytes) {
        if let Some(mut state) = self.state() {
            for strength in [LockStrength::Update, LockStrength::NoKeyUpdate, LockStrength::Share] {
                state.grants.remove(&(key.clone(), strength));
            }
        }
    }

    /// Forgets a key's locks that have this number.
    pub(super) fn forget_number(&self, key: &Bytes, number: u32) {
        let Some(mut state) = self.state() else { return };
        let all = state.at_least(key, LockStrength::KeyShare);
        let slots: Vec<_> = all.filter(|it| it.number == number).map(Grant::slot).collect();
        for slot in slots {
            state.grants.remove(&slot);
        }
    }

    /// Forgets the locks from number `first` on.
    pub(super) fn roll_back(&self, first: u32) {
        if let Some(mut state) = self.state() {
            state.grants.retain(|_, grant| grant.number < first);
        }
    }

    /// Ends the background task, and discards the result of a round in flight.
    pub(super) fn stop(&self) {
        if let Some(mut state) = self.state() {
            state.task = None;
            state.round = None;
        }
    }

    /// Returns the last round. If there is none, ends the task before it can begin one.
    fn take_round_or_stop(&self) -> Option<oneshot::Receiver<()>> {
        let mut state = self.state()?;
        let round = state.round.take();
        state.task = state.task.filter(|_| round.is_some());
        round
    }

    /// Returns the requests that enforce ASYNC-LOCKS-2.
    pub(super) fn checks(&self) -> impl ExactSizeIterator<Item = Refresh> {
        self.unwritten.iter().map(|grant| grant.check(false))
    }

    /// True if the commit may not choose another timestamp without the gateway (ASYNC-LOCKS-2).
    pub(super) fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }
}

/// Takes ascending locks again at the read timestamp of `meta`. Never waits for another holder,
/// which would show that the lock has not excluded it. Returns the failed leases that had granted some,
/// each with the time of a grant.
async fn take_again(
    sender: &Sender,
    meta: &TxnMeta,
    grants: Vec<Grant>,
    replicated: bool,
    bound: FanOutDeadline,
) -> Result<Vec<(FailedLease, Timestamp)>, TxnError> {
    let refresh = |grant: &Grant| request(RequestKind::Refresh(grant.check(replicated)));
    let batch = |grants: &[Grant]| BatchRequest {
        txn: Some(meta.clone()),
        requests: grants.iter().map(refresh).collect(),
        ..BatchRequest::default()
    };
    let mut lost = Vec::new();
    for some in grants.chunks(ROUND_LOCKS) {
        let answers = sender.fan_out(some.to_vec(), bound, batch).await;
        for (grants, answer) in answers.map_err(TxnError::from_send)? {
            if let Some(error) = answer.response.error {
                return Err(TxnError::from_server(&error.for_lost_lock()));
            }
            let each = grants.iter().zip(answer.response.responses);
            lost.extend(each.filter_map(|(grant, it)| Some((*it.failed_lease?, grant.since))));
        }
    }
    Ok(lost)
}

/// The background task that replicates a transaction's pending locks.
struct Replicator {
    sender: Sender,
    /// Its read timestamp stays behind, so that the rounds push no writer.
    meta: TxnMeta,
    heartbeats: Arc<HeartbeatState>,
    pending: Weak<Mutex<Pending>>,
    number: u64,
}

impl Replicator {
    /// Applies `change`, unless the task has been stopped.
    fn with_state<T>(&self, change: impl FnOnce(&mut Pending) -> T) -> Option<T> {
        let pending = self.pending.upgrade()?;
        let mut state = state_of(&pending);
        (state.task == Some(self.number)).then(|| change(&mut state))
    }

    /// Returns true if the task is still needed, and the anchor has a voter in another region.
    async fn crosses_regions(&self) -> bool {
        if self.with_state(|_| ()).is_none() {
            return false;
        }
        // Direct calls bypass the router, whose descriptor may therefore name former replicas.
        if let Some(range) = self.sender.leased_here(&self.meta.anchor) {
            return self.sender.env.regions.has_remote_voter(&range);
        }
        let anchor = self.sender.lookup(&self.meta.anchor, self.sender.deadline_in(ROUND_DELAY));
        anchor.await.is_ok_and(|range| self.sender.env.regions.has_remote_voter(&range))
    }

    async fn run(self) {
        loop {
            self.sender.env.clock.sleep(ROUND_DELAY).await;
            if self.sender.env.regions.are_several() && Box::pin(self.crosses_regions()).await {
                self.sender.env.clock.sleep(WIDE_AREA_ROUND_DELAY - ROUND_DELAY).await;
            }
            let (_in_flight, round) = oneshot::channel();
            let begin = |state: &mut Pending| {
                let grants: Vec<Grant> = state.grants.values().cloned().collect();
                match grants.is_empty() {
                    true => state.task = None,
                    false if self.sender.env.mutation(Mutant::LockReplicationUnawaited) => {
                        state.grants.clear();
                    }
                    false => state.round = Some(round),
                }
                grants
            };
            let Some(grants) = self.with_state(begin).filter(|grants| !grants.is_empty()) else {
                return;
            };
            let round = replicate(&self.sender, &self.meta, &self.heartbeats, grants.clone());
            let result = Box::pin(round).await;
            self.with_state(|state| match result {
                Ok(()) => {
                    // A lock that was released and granted again meanwhile stays pending.
                    for grant in &grants {
                        if state.grants.get(&grant.slot()) == Some(grant) {
                            state.grants.remove(&grant.slot());
                        }
                    }
                }
                Err(TxnError::Unavailable | TxnError::RangeUnavailable(_)) => {}
                // The refused lock may be one that a savepoint rollback has released since, so only
                // the transaction itself can decide.
                Err(_) => (state.task, state.is_doubted) = (None, true),
            });
        }
    }
}

/// Writes the record and then ascending locks (ASYNC-LOCKS-4).
pub(super) async fn replicate(
    sender: &Sender,
    meta: &TxnMeta,
    heartbeats: &HeartbeatState,
    grants: Vec<Grant>,
) -> Result<(), TxnError> {
    let each = sender.config.op_timeout;
    let has_record = || heartbeats.has_record.load(Ordering::SeqCst);
    if !has_record() {
        let beat = beat_once(sender, meta, heartbeats, sender.deadline_in(each));
        beat.await.map_err(TxnError::from_send)?;
        if !has_record() {
            return Err(aborted_error());
        }
    }
    take_again(sender, meta, grants, true, FanOutDeadline { each, end: Duration::MAX })
        .await
        .map(drop)
}

fn is_abort(error: &TxnError) -> bool {
    matches!(error, TxnError::Retry { cause, .. } if **cause == RetryCause::Aborted)
}

impl TxnHandle {
    /// Records the locks that a read has just taken at the read timestamp.
    pub(super) fn note_grants(
        &mut self,
        strength: LockStrength,
        keys: impl Iterator<Item = Bytes>,
    ) {
        let since = self.state.read_ts();
        let pending = self.locks.asynchronous.pending.get_or_insert_default().clone();
        let mut state = state_of(&pending);
        for key in keys {
            // The check of an earlier lock covers this one, and also the time between the two.
            if state.at_least(&key, strength).next().is_none() {
                let number = self.locks.number(&key, strength);
                let grant = Grant { number, key, strength, since, fenced_at: 0 };
                state.grants.insert(grant.slot(), grant);
            }
        }
        drop(state);
        self.start_replicator();
    }

    /// Records that a read has locked a key, if it has, and whether it has found a row there.
    pub(super) fn note_row_lock(
        &mut self,
        key: &[u8],
        lock: Option<(RowLock, Replication)>,
        has_row: bool,
    ) {
        let Some((RowLock { strength, .. }, replication)) = lock else { return };
        // Nobody can reference a row that this transaction goes on to insert, so its removal needs
        // no request for a stronger lock.
        let is_new = !has_row && strength == LockStrength::NoKeyUpdate;
        self.locks.note_granted(key, if is_new { LockStrength::Update } else { strength });
        self.locks.note_new(key, is_new);
        self.locks.turns += u64::from(has_row && strength != LockStrength::KeyShare);
        self.note_locked_row(key, lock.filter(|_| has_row));
        lock.into_iter()
            .filter(|_| has_row)
            .for_each(|(lock, _)| self.note_announcement(key, lock));
        // The refresh checks FOR KEY SHARE (ISOLATION-5), and a single node loses no lock.
        if has_row
            && replication == Replication::Never
            && self.protects_locks()
            && strength != LockStrength::KeyShare
            && !self.mutation(Mutant::CommitOverLostLocks)
            && (self.locks.asynchronous.pending.is_some() || !self.sender.is_only_node())
        {
            self.note_grants(strength, std::iter::once(Bytes::copy_from_slice(key)));
        }
    }

    /// Starts the background task, if it is needed and not running.
    pub(super) fn start_replicator(&self) {
        let (Some(pending), Some(heartbeater)) =
            (&self.locks.asynchronous.pending, &self.heartbeater)
        else {
            return;
        };
        if self.isolation != Isolation::ReadCommitted {
            return;
        }
        let mut state = state_of(pending);
        let is_needed = state.task.is_none() && !state.is_doubted && !state.grants.is_empty();
        if !is_needed || self.read_ts() < state.is_single_node_until {
            return;
        }
        if self.sender.is_only_node() {
            state.is_single_node_until = self.read_ts().saturating_add(ROUND_DELAY);
            return;
        }
        state.tasks_started += 1;
        state.task = Some(state.tasks_started);
        let replicator = Replicator {
            sender: self.sender.clone(),
            meta: self.state.meta.clone(),
            heartbeats: heartbeater.state(),
            pending: Arc::downgrade(pending),
            number: state.tasks_started,
        };
        drop(state);
        let task = Background::Locks.task(Box::pin(replicator.run()));
        self.sender.env.tasks.spawn("replicate-locks", task);
    }

    /// Takes locks again at `ts`, without replicating them.
    async fn verify_locks(&self, grants: Vec<Grant>, ts: Timestamp) -> Result<(), TxnError> {
        let read_ts = ts.raw();
        let write_ts = self.state.write_ts().max(ts).raw();
        let meta = TxnMeta { read_ts, write_ts, ..self.state.meta.clone() };
        let taken = take_again(&self.sender, &meta, grants, false, self.fan_out_deadline());
        let lost = self.unless_aborted(taken).await??;
        if lost.is_empty()
            || !self.locks.asynchronous.is_renewed
            || self.mutation(Mutant::SecondFailureIgnored)
        {
            return Ok(());
        }
        Box::pin(self.ensure_lost_with_anchor(&lost)).await
    }

    /// Enforces ASYNC-LOCKS-8 and FENCE-4.
    async fn ensure_lost_with_anchor(
        &self,
        lost: &[(FailedLease, Timestamp)],
    ) -> Result<(), TxnError> {
        let anchor = &self.state.meta.anchor;
        let span = Span { start: anchor.clone(), end: successor(anchor) };
        let requests = vec![request(RequestKind::ShowLocks(ShowLocks { span }))];
        let batch = Arc::new(BatchRequest { requests, ..BatchRequest::default() });
        let sent = self.sender.send_to_key(anchor, batch, true, self.op_deadline()).await;
        let response = sent.map_err(TxnError::from_send)?.response.responses.pop();
        let locks = &self.locks.asynchronous;
        let is_one_failure = response.and_then(|it| it.failed_lease).is_some_and(|of_anchor| {
            lost.iter().all(|(lease, since)| {
                let is_same_node = lease.holder != 0 && lease.holder == of_anchor.holder;
                (*lease == *of_anchor || is_same_node && !locks.has_fence)
                    && locks.settled_after.is_none_or(|ts| of_anchor.end <= ts)
                    && of_anchor.start <= since.raw()
                    && lease.end < since.saturating_add(TXN_EXPIRY).raw()
            })
        });
        if is_one_failure { Ok(()) } else { Err(TxnError::retry(LOCK_LOST)) }
    }

    /// Takes all pending locks again, unless that has been done since the last change of ID.
    pub(super) async fn complete_renewal(&mut self) -> Result<(), TxnError> {
        if self.locks.asynchronous.is_renewed {
            Box::pin(self.verify_locks(self.locks.asynchronous.grants(), self.read_ts())).await?;
            self.locks.asynchronous.is_renewed = false;
        }
        Ok(())
    }

    /// True if [`TxnHandle::recover_locks`] must precede the next statement (ASYNC-LOCKS-6).
    pub(super) fn may_have_lost_locks(&self) -> bool {
        self.is_aborted() || self.locks.asynchronous.state().is_some_and(|state| state.is_doubted)
    }

    /// Takes all pending locks again, under a new ID if the transaction was aborted.
    pub(super) async fn recover_locks(&mut self) -> Result<(), TxnError> {
        if let Some(mut state) = self.locks.asynchronous.state() {
            // The doubt remains if this future fails or is dropped.
            state.task = None;
            state.is_doubted = true;
        }
        let mut result = match self.is_aborted() {
            true => Err(aborted_error()),
            false => self.verify_locks(self.locks.asynchronous.grants(), self.read_ts()).await,
        };
        if !self.flushed && result.as_ref().is_err_and(|error| self.renew_after(error)) {
            result = self.complete_renewal().await;
        }
        self.locks.asynchronous.is_renewed &= result.is_err();
        if let Some(mut state) = self.locks.asynchronous.state() {
            state.is_doubted = result.is_err();
        }
        result
    }

    fn is_aborted(&self) -> bool {
        self.locks.asynchronous.is_aborted
            || self.heartbeater.as_ref().is_some_and(Heartbeater::is_aborted)
    }

    /// True if all locks that the transaction depends on are pending (ASYNC-LOCKS-5).
    fn has_only_pending_locks(&self) -> bool {
        let has_no_record = |beats: &Heartbeater| beats.lasts().get() == Timestamp::ZERO;
        self.replication() == Replication::Async
            && !self.locks.asynchronous.has_others
            && self.heartbeater.as_ref().is_some_and(has_no_record)
    }

    /// True if an abort would fail only the current statement (ASYNC-LOCKS-5).
    pub(super) fn outlives_aborts(&self) -> bool {
        !self.flushed && self.phase.is_open() && self.has_only_pending_locks()
    }

    /// Returns whether `error` is such an abort, and if so leaves the new ID to the next statement.
    pub(super) fn outlives(&mut self, error: &TxnError) -> bool {
        let outlives = is_abort(error) && self.outlives_aborts();
        self.locks.asynchronous.is_aborted |= outlives;
        outlives
    }

    /// Continues under a new ID if `error` is an abort and ASYNC-LOCKS-5 allows it. The buffer must
    /// still have all writes.
    pub(super) fn renew_after(&mut self, error: &TxnError) -> bool {
        // Stop first, so that no lock stops being pending after the check.
        self.locks.asynchronous.stop();
        if !is_abort(error) || !self.has_only_pending_locks() {
            return false;
        }
        self.abandon();
        self.state.renew(&self.sender.env);
        self.locks.asynchronous.is_renewed = true;
        self.flushed = false;
        self.commit.staged = None;
        self.locks.asynchronous.is_aborted = false;
        self.hold(&self.state.meta.anchor.clone());
        true
    }

    /// Ends the replication before a commit, and finds the locks that ASYNC-LOCKS-2 applies to.
    pub(super) async fn finish_lock_replication(&mut self) {
        // A lock that was replicated after the commit had released it would stay behind.
        while let Some(round) = self.locks.asynchronous.take_round_or_stop() {
            let _wait = Background::Locks.wait();
            // The channel only ever closes.
            let _ = round.await;
        }
        let locks = &mut self.locks.asynchronous;
        let Some(state) = locks.pending.as_deref().map(state_of) else { return };
        let is_unwritten = |grant: &&Grant| {
            grant.strength == LockStrength::KeyShare || self.buffer.get(&grant.key).is_none()
        };
        locks.unwritten = state.grants.values().filter(is_unwritten).cloned().collect();
        let has_no_record =
            |it: &Heartbeater| it.lasts().get() == Timestamp::ZERO && it.is_first_beat_queued();
        // At READ COMMITTED, a transaction outlives the refusal of its record (ASYNC-LOCKS-5).
        if self.isolation != Isolation::ReadCommitted
            && !(locks.unwritten.is_empty() || self.flushed || self.buffer.is_empty())
            && self.heartbeater.as_ref().is_some_and(has_no_record)
        {
            locks.unwritten.retain(|grant| grant.key != self.state.meta.anchor);
        }
        locks.verified_at = Timestamp::ZERO;
    }

    /// Prepares for a commit at `ts` (ASYNC-LOCKS-2). Does nothing before the commit.
    pub(super) async fn verify_unwritten_locks(&mut self, ts: Timestamp) -> Result<(), TxnError> {
        let locks = &self.locks.asynchronous;
        if locks.has_unwritten()
            && locks.verified_at < ts
            && !self.mutation(Mutant::LostLockUnverified)
        {
            Box::pin(self.verify_locks(locks.unwritten.clone(), ts)).await?;
            self.locks.asynchronous.verified_at = ts;
        }
        Ok(())
    }
}
