//! Deferred cleanup: on a busy range, the commands that follow a parallel commit share the Raft
//! entries of other transactions.
//!
//! ```text
//!  Recover, Resolve or CollectTxn ─▶ waits, without latches ─┬─ another write ─▶ joins its entry
//!                                                            └─ demand or timeout ─▶ runs alone
//! ```
//!
//! The write that takes deferred requests along is their *carrier*. The gateway's protocol does not
//! change: it only gets these responses later. It marks the requests that may wait, and defers the
//! commit of the record only if the leaseholders of all its writes have agreed.
//!
//! - DEFERRED-1. A carried request is evaluated under its own latches and the carrier's lease, and
//!   all its changes are in the carrier's command.
//! - DEFERRED-2. It is answered only after that command has committed. After any other outcome it
//!   runs alone, which is safe because it is idempotent (SERVER-3).
//! - DEFERRED-3. No request waits out the delay. A push *demands* the commit of the record, and a
//!   wait for a key also demands that key's resolution. Demanded requests run at once. A
//!   leaseholder that has agreed pushes at once for its first waiter, which takes the demand to the
//!   record. A resolution releases its unreplicated locks when it is deferred. Their waiters then
//!   take a [`super::handoff`], or resolve the intent themselves. Demands go to the leaseholder, so
//!   no other node defers.
//! - DEFERRED-4. A deferred request runs within the delay that [`rates`] allows, even if its
//!   gateway has gone.
//! - DEFERRED-5. Only the record's deletion waits for the answer to a resolution. Such answers, and
//!   those to deletions, leave together once in a period, so that they share socket writes.

mod rates;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use kv::api::{Access, Eval, WriteBatch};
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::mutant::Mutant;
use kv::rpc::RangeError;
use prost::Message;
use tokio::sync::{Semaphore, oneshot};

use self::rates::WriteRates;
use super::evaluation::{Effects, Evaluation, Terms};
use super::plan::Times;
use super::{ServerState, command};
use crate::api::{BatchRequest, BatchResponse, Request, RequestKind, Response};
use crate::concurrency::Guards;
use crate::mvcc::{Finished, Intent, Owners};
use crate::observer::{self, TxnEvent};
use crate::sync::{Mutex, MutexGuard};

/// Maximum deferred requests on a node. Each occupies a call of its gateway.
const MAX_DEFERRED: usize = 256;
/// Maximum requests that one carrier evaluates, since its client waits for them.
const MAX_CARRIED: usize = 32;
/// Maximum answers that wait for their period. The deletions that follow must fit in the queue.
const MAX_HELD_ANSWERS: usize = MAX_DEFERRED / 4;
/// A larger request is worth an entry of its own.
const MAX_REQUEST_BYTES: usize = 16 << 10;
/// Maximum size of a command with carried requests.
const MAX_CARRIER_BYTES: usize = 1 << 20;
/// Transactions whose agreement or demand is remembered.
const MAX_TXNS: usize = 10_000;

/// The deferred requests of a node.
pub(super) struct DeferredCleanup {
    rates: WriteRates,
    /// The length of [`State::requests`], so that most writes skip the lock.
    count: AtomicUsize,
    state: Mutex<State>,
    answer_period: Duration,
    held_answers: Semaphore,
}

#[derive(Default)]
struct State {
    requests: Vec<Deferred>,
    next_number: u64,
    /// True if this node has agreed to a deferral, and false once the cleanup is demanded
    /// (DEFERRED-3).
    agreed: BTreeMap<Bytes, bool>,
    /// Insertion order of `agreed`, for eviction.
    order: VecDeque<Bytes>,
}

/// A request that waits for a carrier. Dropping it makes the request run alone.
struct Deferred {
    number: u64,
    range: RangeId,
    request: Arc<BatchRequest>,
    answer: oneshot::Sender<Vec<Response>>,
}

/// Runs a deferred request in the background if its caller is dropped (DEFERRED-4).
struct CancelGuard<'s> {
    server: &'s Arc<ServerState>,
    number: u64,
}

/// An evaluated batch before its proposal.
pub(super) struct Carrier {
    pub(super) batch: WriteBatch,
    /// The highest timestamp in `batch`.
    pub(super) batch_ts: Timestamp,
    pub(super) effects: Effects,
    pub(super) guards: Guards,
}

/// The responses of carried requests.
#[derive(Default)]
pub(super) struct Carried(Vec<(oneshot::Sender<Vec<Response>>, Vec<Response>)>);

impl Carried {
    /// Answers the requests, once the proposal has committed (DEFERRED-2).
    pub(super) fn answer(self) {
        for (answer, responses) in self.0 {
            // The gateway may have gone.
            let _ = answer.send(responses);
        }
    }
}

impl Deferred {
    /// Returns whether this request must run before the transaction's record is committed, or
    /// before `key` is free.
    fn blocks(&self, id: &Bytes, key: Option<&Bytes>) -> bool {
        match sole_kind(&self.request) {
            Some(RequestKind::Recover(it)) => it.txn_id == *id,
            Some(RequestKind::Resolve(it)) => {
                it.txn_id == *id && key.is_some_and(|key| it.keys.contains(key))
            }
            _ => false,
        }
    }
}

impl State {
    /// Returns whether the transaction's cleanup may be deferred, which is `first` for a new one.
    fn agreement(&mut self, id: &[u8], first: bool) -> &mut bool {
        // Copy the ID so that it does not keep the request's buffer alive.
        let id = Bytes::copy_from_slice(id);
        if !self.agreed.contains_key(&id) {
            if self.order.len() == MAX_TXNS
                && let Some(oldest) = self.order.pop_front()
            {
                self.agreed.remove(&oldest);
            }
            self.order.push_back(id.clone());
        }
        self.agreed.entry(id).or_insert(first)
    }
}

impl DeferredCleanup {
    pub(super) fn new(base_delay: Duration, answer_period: Duration) -> Self {
        let rates = WriteRates::new(base_delay);
        DeferredCleanup {
            rates,
            count: AtomicUsize::new(0),
            state: Mutex::default(),
            answer_period,
            held_answers: Semaphore::new(MAX_HELD_ANSWERS),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }

    /// Records that a transaction wrote rows to the range at the monotonic time `now`.
    pub(super) fn note_write(&self, range: RangeId, now: Duration) {
        self.rates.note_write(range, now);
    }

    /// Records that a request had to wait for the cleanup of a finished transaction.
    pub(super) fn note_wait(&self, range: RangeId) {
        self.rates.note_wait(range);
    }

    /// Returns whether a carrier is likely.
    pub(super) fn is_busy(&self, range: RangeId, now: Duration) -> bool {
        self.delay(range, now).is_some()
    }

    /// Returns how long a request may wait, if a carrier is likely.
    fn delay(&self, range: RangeId, now: Duration) -> Option<Duration> {
        let steady = self.rates.steady_delay(range, now).filter(|_| self.has_room());
        steady.max(self.rates.hot_delay(range, now))
    }

    /// Leaves half of the queue to hot ranges, where each place saves more entries.
    fn has_room(&self) -> bool {
        self.count.load(Ordering::Relaxed) < MAX_DEFERRED / 2
    }

    /// Returns whether no request is deferred.
    pub(super) fn is_empty(&self) -> bool {
        self.count.load(Ordering::SeqCst) == 0
    }

    /// Removes the oldest requests that `is_wanted` selects, up to `most`.
    fn take(&self, most: usize, is_wanted: &dyn Fn(&Deferred) -> bool) -> Vec<Deferred> {
        if self.is_empty() {
            return Vec::new();
        }
        let mut state = self.state();
        let taken = state.requests.extract_if(.., |it| is_wanted(it)).take(most).collect();
        self.count.store(state.requests.len(), Ordering::SeqCst);
        taken
    }

    /// Queues a request, unless the queue is full, or it commits a `record` that is demanded.
    fn add(
        &self,
        range: RangeId,
        request: Arc<BatchRequest>,
        record: Option<&Bytes>,
    ) -> Option<(u64, oneshot::Receiver<Vec<Response>>)> {
        let mut state = self.state();
        let is_agreed = record.is_none_or(|id| state.agreed.get(id) == Some(&true));
        if !is_agreed || state.requests.len() >= MAX_DEFERRED {
            return None;
        }
        state.next_number += 1;
        let (number, (answer, answered)) = (state.next_number, oneshot::channel());
        state.requests.push(Deferred { number, range, request, answer });
        self.count.store(state.requests.len(), Ordering::SeqCst);
        Some((number, answered))
    }

    /// Ends the deferral of a transaction's record, and of the resolution of `key` (DEFERRED-3).
    /// Returns whether this node had agreed to the former, and the requests that waited.
    fn demand(&self, id: &Bytes, key: Option<&Bytes>) -> (bool, Vec<Deferred>) {
        let had_agreed = std::mem::take(self.state().agreement(id, false));
        (had_agreed, self.take(usize::MAX, &|it| it.blocks(id, key)))
    }

    /// Ends the waits on a range that this node no longer serves.
    pub(super) fn release_range(&self, range: RangeId) {
        self.take(usize::MAX, &|it| it.range == range);
    }
}

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        for deferred in self.server.deferred.take(1, &|it| it.number == self.number) {
            let server = self.server.clone();
            let run = async move { server.run_deferred(deferred).await };
            self.server.env.tasks.spawn("deferred-cleanup", run.boxed());
        }
    }
}

/// Returns whether a batch may be deferred, or may end a deferral.
pub(super) fn concerns(request: &BatchRequest) -> bool {
    request.may_defer || matches!(sole_kind(request), Some(RequestKind::PushTxn(_)))
}

fn sole_kind(request: &BatchRequest) -> Option<&RequestKind> {
    match &request.requests[..] {
        [Request { kind }] => kind.as_ref(),
        _ => None,
    }
}

impl ServerState {
    /// Runs a batch for which [`concerns`] is true.
    pub(super) async fn run_or_defer(
        self: &Arc<Self>,
        range: RangeId,
        request: &Arc<BatchRequest>,
    ) -> Result<BatchResponse, RangeError> {
        if let Some(RequestKind::PushTxn(push)) = sole_kind(request) {
            // Commit the record first, or the pusher would find it staged and keep waiting.
            for deferred in self.deferred.demand(&push.pushee.id, None).1 {
                self.run_deferred(deferred).await;
            }
        } else if let Some((number, answered, delay)) = self.defer(range, request) {
            let now = self.env.clock.now().raw();
            let guard = CancelGuard { server: self, number };
            let answer = self.env.clock.timeout(delay, answered).await;
            self.deferred.take(1, &|it| it.number == number);
            drop(guard);
            if let Some(Ok(responses)) = answer {
                observer::report(&self.env, || {
                    TxnEvent::DeferredAnswered(range, request.clone(), responses.clone())
                });
                // The resolutions wait for the answer to the record's commit (DEFERRED-5).
                if !self.deferred.answer_period.is_zero()
                    && !matches!(sole_kind(request), Some(RequestKind::Recover(_)))
                    && let Ok(_place) = self.deferred.held_answers.try_acquire()
                {
                    self.env.clock.pace(self.deferred.answer_period).await;
                }
                return Ok(BatchResponse { now, responses, ..BatchResponse::default() });
            }
        }
        let response = self.run_boxed(range, request).await?;
        let may_defer = response.error.is_none() && self.agree(range, request);
        Ok(BatchResponse { may_defer, ..response })
    }

    /// Runs a request that has left the queue. After a failure its caller repeats it.
    async fn run_deferred(self: &Arc<Self>, deferred: Deferred) {
        if let Ok(response) = self.run_boxed(deferred.range, &deferred.request).await
            && response.error.is_none()
        {
            let _ = deferred.answer.send(response.responses);
        }
    }

    /// Returns whether a feed waits for the key's next version.
    fn is_watched(&self, key: &Bytes) -> bool {
        !self.watchers.of(std::iter::once(key)).is_empty()
    }

    /// Returns whether a request or a feed waits for the key.
    fn is_awaited(&self, key: &Bytes) -> bool {
        self.locks.has_waiters(key) || self.is_watched(key)
    }

    /// Returns whether the cleanup of a batch's new intents may be deferred.
    fn agree(&self, range: RangeId, request: &BatchRequest) -> bool {
        let Some(txn) = request.txn.as_ref().filter(|_| request.may_defer) else { return false };
        let is_awaited = |one: &Request| match &one.kind {
            Some(RequestKind::Put(put)) => self.is_awaited(&put.key),
            _ => false,
        };
        // A waiter joins its queue before it demands. Agreeing before looking at the queues
        // therefore misses none (DEFERRED-3).
        self.deferred.is_busy(range, self.env.clock.monotonic())
            && *self.deferred.state().agreement(&txn.id, true)
            && !request.requests.iter().any(is_awaited)
    }

    /// Queues a cleanup request if a carrier is likely and no request waits for it. Also returns
    /// the longest wait.
    fn defer(
        &self,
        range: RangeId,
        request: &Arc<BatchRequest>,
    ) -> Option<(u64, oneshot::Receiver<Vec<Response>>, Duration)> {
        let kind = sole_kind(request)?;
        let (record, keys) = match kind {
            RequestKind::Recover(it) if it.committed => (Some(&it.txn_id), &it.resolve[..]),
            RequestKind::Resolve(it) if it.commit_ts != 0 => (None, &it.keys[..]),
            RequestKind::CollectTxn(_) => (None, &[][..]),
            _ => return None,
        };
        let now = self.env.clock.monotonic();
        let delay = match (self.deferred.delay(range, now), kind) {
            (Some(delay), _) => delay,
            (None, RequestKind::CollectTxn(_)) if self.deferred.has_room() => {
                self.deferred.rates.collection_delay(range, now)?
            }
            (None, _) => return None,
        };
        if request.encoded_len() > MAX_REQUEST_BYTES {
            return None;
        }
        let plan = command::plan(request).ok()?;
        if let RequestKind::Resolve(resolve) = kind {
            // The record is committed, so plain readers can interpret the intents meanwhile.
            self.finished.learn(&resolve.txn_id, &Finished::of_resolution(resolve));
        }
        let (number, answered) = self.deferred.add(range, request.clone(), record)?;
        if let RequestKind::Resolve(resolve) = kind {
            // This follows `add`, so a waiter that wakes and must wait again can demand the request.
            keys.iter().for_each(|key| self.locks.release(key, &resolve.txn_id));
        }
        let is_needed = |key: &Bytes| match kind {
            RequestKind::Resolve(it) if !self.locks.is_replicated(key, &it.txn_id) => {
                self.is_watched(key)
            }
            _ => self.is_awaited(key),
        };
        // A waiter joins its queue before it demands, and a lost lease releases only the requests
        // that are already deferred. So look at the queues and the lease last (DEFERRED-3).
        if keys.iter().any(is_needed) || !self.ranges.may_serve(&plan.start) {
            self.deferred.take(1, &|it| it.number == number);
        }
        Some((number, answered, delay))
    }

    /// Demands the cleanup of a transaction that blocks `key` (DEFERRED-3). Returns whether it may
    /// be deferred on another node, so that the request must push at once.
    pub(super) fn demand_cleanup(&self, id: &Bytes, key: &Bytes) -> bool {
        let (had_agreed, deferred) = self.deferred.demand(id, Some(key));
        if had_agreed && let Some(range) = self.ranges.local_range(key) {
            self.deferred.note_wait(range.id());
        }
        had_agreed && deferred.is_empty()
    }

    /// Demands in the background the cleanup of all unfinished writers that a read has met, except
    /// the first, for which it waits. Otherwise it would pay a round of consensus for each in turn.
    pub(super) fn demand_ahead(self: &Arc<Self>, found: &[(Bytes, Intent)], known: &Owners) {
        let mut seen = BTreeSet::new();
        let writers = found.iter().filter(|&(_, intent)| seen.insert(&intent.txn.id));
        for (key, intent) in writers.skip(1).take(MAX_DEFERRED) {
            let id = &intent.txn.id;
            if known.finished.contains_key(id) || !self.demand_cleanup(id, key) {
                continue;
            }
            let server = self.clone();
            let txn = intent.txn.clone();
            let last_active = intent.local_ts();
            let push = async move {
                let pushed = server.push(None, &txn, last_active).await;
                if let Some(finished) = pushed.and_then(|(record, _)| Finished::of_record(&record))
                {
                    server.finished.learn(&txn.id, &finished);
                }
            };
            self.env.tasks.spawn("demand-cleanup", push.boxed());
        }
    }

    /// Adds the range's deferred requests to a batch that was evaluated under `eval`.
    pub(super) async fn carry(
        self: &Arc<Self>,
        eval: &Eval,
        carrier: &mut Carrier,
        carried: &mut Carried,
    ) {
        if carrier.batch.bulk.is_some() || carrier.batch.bytes() >= MAX_CARRIER_BYTES {
            return;
        }
        let range = eval.descriptor.id();
        let waiting = self.deferred.take(MAX_CARRIED, &|it| it.range == range);
        for deferred in waiting {
            if let Some(responses) = self.add_to(eval, carrier, &deferred.request).await {
                observer::report(&self.env, || TxnEvent::Carried);
                carried.0.push((deferred.answer, responses));
            }
        }
        if !carried.0.is_empty() && self.env.mutation(Mutant::CarriedAnsweredEarly) {
            std::mem::take(carried).answer();
        }
    }

    /// Evaluates a request and adds it to the carrier (DEFERRED-1). Returns `None` if it must run
    /// alone.
    async fn add_to(
        self: &Arc<Self>,
        outer: &Eval,
        carrier: &mut Carrier,
        request: &BatchRequest,
    ) -> Option<Vec<Response>> {
        let plan = command::plan(request).ok()?;
        let mut guards = Guards::new();
        for (latches, spans) in
            [(&self.latches, &plan.spans[..]), (&self.record_latches, &plan.records[..])]
        {
            if !spans.is_empty() {
                // The carrier holds latches, so waiting for more could deadlock.
                let (guard, None) = latches.enter(spans) else { return None };
                guards.push(guard);
            }
        }
        let now = self.env.clock.now();
        let access = Access {
            span: (&plan.start, &plan.end),
            ts: now.max(plan.acts.unwrap_or(now)),
            oldest_read: None,
            min_write_ts: Some(now),
            is_passive: false,
        };
        // The carrier's snapshot is older than these latches, so take another.
        let eval = self.admit(self.ranges.begin(outer.descriptor.id(), &access).ok()?)?;
        if eval.lease.sequence != outer.lease.sequence
            || eval.descriptor.generation != outer.descriptor.generation
        {
            return None;
        }
        let terms = Terms::of_batch(self, request, now);
        let zero = Timestamp::ZERO;
        let times = Times { now, read_ts: zero, write_ts: zero };
        let mut evaluation = Evaluation::new(self, &eval, terms, plan.puts, None, times);
        let responses = evaluation.run(&request.requests).await.ok()?;
        let Evaluation { batch, batch_ts, mut effects, .. } = evaluation;
        // Either would make the store refuse the carrier.
        if carrier.batch.bytes() + batch.bytes() > MAX_CARRIER_BYTES
            || batch_ts >= outer.lease.expiration_ts()
        {
            return None;
        }
        self.report_evaluation(&eval, request, (now, zero), Ok(&responses));
        if !self.env.mutation(Mutant::CarriedChangesDropped) {
            carrier.batch.append(batch);
        }
        carrier.batch_ts = carrier.batch_ts.max(batch_ts);
        carrier.effects.append(&mut effects);
        carrier.guards.append(&mut guards);
        Some(responses)
    }
}
