//! The lease holder's side of transactions: evaluates batches of requests.
//!
//! Promise: what the batches of all transactions read and write is equivalent to their running one after the
//! other, in the order of their commit timestamps, as long as coordinators commit at a timestamp at which all
//! their reads have been made or refreshed.
//!
//! Flow of a batch: checked and its spans declared ([`plan`]) → latches → may this replica serve? (`begin`) →
//! evaluated over a snapshot ([`batch`]: each [`command`] on one [`evaluation`]) → in the way of another: latches off,
//! wait, from the top ([`wait`]) → what was read goes into the timestamp cache → proposed and applied
//! ([`propose`]) → what follows from it in memory → answer, and latches off when it is applied.
//!
//! - I1. Reads go into the timestamp cache after evaluation and before the latches are released.
//! - I2. A batch takes effect whole or not at all; an answer with an error says that it did not (but for locks
//!   of locking reads, which stay).
//! - I3. Every batch may be delivered again, or late, and changes nothing then that was not already decided.
//! - I4. The clock readings that are acted upon lie below the lease's expiration: what they leave behind in
//!   memory, a later lease's start covers; or whoever hands the lease over says what it is ([`summary`]).
//! - I5. Requests may be dropped at any await.
//! - I6. A transaction that is known to be over locks nothing any more.
//!
//! HAZARD: the answers name timestamps that coordinators act upon. A batch's answer must carry the clock's
//! reading from its beginning: one from the end would hide what was acknowledged meanwhile.
//!
//! A plain read of one key by a gateway of this node is mostly answered without any of that, too ([`glance`]).
//!
//! What reads the past needs little of all that ([`past`]), and no lease. A scan may get by with a part of its latches ([`near`]).

mod ahead;
mod backpressure;
mod batch;
mod command;
mod evaluation;
mod finished;
mod garbage;
mod glance;
mod intents;
mod markers;
mod near;
mod observed;
mod past;
mod plan;
mod propose;
mod quarantine;
mod read;
mod records;
mod recovery;
mod replicated;
mod resolve;
mod summary;
mod wait;
mod watch;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use kv::clock::Timestamp;
use kv::env::Env;
use kv::ids::RangeId;
use kv::keys::{self, Space};
use kv::mutant::Mutant;
use kv::range::command::MAX_COMMAND_BYTES;
use kv::range::descriptor::RangeDescriptor;
use kv::rpc::{Refusal, RefusalReason};
use kv::seam::{
    Access, ProposeError, RangeEvent, RangeObserver, RangeService, Ranges, Routing, Served,
};
use prost::Message;

use self::evaluation::{Evaluation, Stop, committed_answers};
use self::finished::FinishedTxns;
use self::intents::Intents;
use self::markers::{Creation, Markers};
use self::plan::Plan;
use self::quarantine::Quarantine;
use self::replicated::Unread;
use self::wait::{Failed, MAX_WAIT};
use crate::api::{
    AtHand, BatchError, BatchRequest, BatchResponse, Batches, ErrorKind, RequestKind, Response,
    TxnMeta,
};
use crate::concurrency::{
    DeadSpans, Ended, LatchGuard, LatchSpan, Latches, LockTable, Memory, Place, TimestampCache,
    Waits, Watchers,
};
use crate::mvcc::Finished;
use crate::sync::Mutex;

/// Larger batches, as they are encoded, are refused: what they ask for would not go into one command.
const MAX_REQUEST_BYTES: usize = MAX_COMMAND_BYTES;
/// Longest wait for latches. They are held over one consensus round; longer means that the range is stuck.
const MAX_LATCH_WAIT: Duration = Duration::from_secs(10);
/// A batch that has been evaluated so often pauses before each further time: whatever keeps it from getting ahead, it does not keep a
/// core busy until its time is over.
const HASTY_EVALUATIONS: u32 = 1_000;
const EVALUATION_PAUSE: Duration = Duration::from_millis(1);
/// The sequence of the first lease that a range ever had. What a split makes inherits its lease, and its sequence.
const FIRST_LEASE: u64 = 1;

/// The transaction server of a node.
pub struct Server(Arc<Inner>);

struct Inner {
    /// Itself, for what it starts.
    own: Weak<Inner>,
    env: Env,
    ranges: Arc<dyn Ranges>,
    routing: Arc<dyn Routing<Batches>>,
    latches: Latches,
    /// Over transaction records. Acquired after `latches`.
    record_latches: Latches,
    /// Over what is being collected of the history.
    collections: Latches,
    locks: LockTable,
    waits: Waits,
    ended: Ended,
    watchers: Watchers,
    reads: TimestampCache,
    dead: DeadSpans,
    intents: Intents,
    /// So many deleted keys in a row are entered there.
    dead_min: usize,
    markers: Markers,
    quarantine: Quarantine,
    finished: FinishedTxns,
    unread: Unread,
    /// Transactions whose intents are being resolved because readers have met them.
    sweeps: Mutex<BTreeSet<Bytes>>,
}

/// Resolves when it is certain what becomes of a proposal, or that nobody knows.
type Proposed = BoxFuture<'static, Result<(), ProposeError>>;

/// What a batch carries from one evaluation to the next.
struct Attempt {
    read_ts: Timestamp,
    write_ts: Timestamp,
    place: Option<Place>,
    /// Transactions in the way that are known to be finished.
    finished: BTreeMap<Bytes, Finished>,
    /// Transactions in the way that are not: for who does not want to wait.
    alive: BTreeSet<Bytes>,
    /// Places in queues from earlier deliveries.
    tickets: BTreeMap<Bytes, u64>,
    /// The key that is waited for, and since when.
    waiting: Option<(Bytes, Duration)>,
    /// No waiting for locks beyond it.
    deadline: Duration,
    /// The sender knows what `Waiting` is, and asks again.
    asks_again: bool,
    /// Keys that the batch has locked, and that were not its transaction's before.
    locked: BTreeSet<Bytes>,
}

impl Server {
    /// A server over this node's ranges. Register it as their observer before they serve.
    pub fn new(
        env: Env,
        ranges: Arc<dyn Ranges>,
        routing: Arc<dyn Routing<Batches>>,
        memory: Memory,
    ) -> Arc<Server> {
        let is_silent = env.mutation(Mutant::ReadsForgotten);
        Arc::new(Server(Arc::new_cyclic(|own| Inner {
            own: own.clone(),
            env,
            ranges,
            routing,
            latches: Latches::default(),
            record_latches: Latches::default(),
            collections: Latches::default(),
            locks: LockTable::default(),
            waits: Waits::default(),
            ended: Ended::default(),
            watchers: Watchers::default(),
            reads: TimestampCache::new(memory.read_spans).silent(is_silent),
            dead: DeadSpans::default(),
            intents: Intents::new(memory.reads_unlooked),
            dead_min: memory.dead_keys,
            markers: Markers::new(),
            quarantine: Quarantine::default(),
            finished: FinishedTxns::default(),
            unread: Unread::default(),
            sweeps: Mutex::default(),
        })))
    }

    /// For gateways of this node.
    pub fn at_hand(&self) -> Weak<dyn AtHand> {
        let inner: Arc<dyn AtHand> = self.0.clone();
        Arc::downgrade(&inner)
    }

    /// Keys in the lock table.
    #[cfg(test)]
    pub(crate) fn locked_keys(&self) -> usize {
        self.0.locks.len()
    }

    /// That transactions are over is forgotten some day: now.
    #[cfg(test)]
    pub(crate) fn forget_ended(&self) {
        self.0.ended.forget();
    }
}

impl RangeService<Batches> for Server {
    fn execute(
        &self,
        range: RangeId,
        request: Arc<BatchRequest>,
    ) -> BoxFuture<'static, Result<BatchResponse, Refusal>> {
        let inner = self.0.clone();
        async move {
            if request.encoded_len() > MAX_REQUEST_BYTES {
                return Err(refusal(RefusalReason::Invalid, "the batch is too large"));
            }
            backpressure::admit(&*inner.ranges, &inner.env.clock, range, &request).await;
            inner.run(range, &request).await
        }
        .boxed()
    }
}

impl RangeObserver for Server {
    fn hand_over(&self, range: &RangeDescriptor) -> BoxFuture<'static, Served> {
        let (inner, range) = (self.0.clone(), range.clone());
        async move {
            // Whoever has begun on these keys has latches, and keeps them until all is remembered that follows.
            let keys = (range.start.clone(), range.end.clone());
            let records = keys::engine_span(Space::RangeLocal, &range.start, &range.end);
            let whole = |(start, end)| vec![LatchSpan { start, end, write: true }];
            let latches = inner.latches.acquire(whole(keys)).await;
            let records = inner.record_latches.acquire(whole((records.start, records.end))).await;
            let (summary, is_whole) =
                summary::of_range(&range, &inner.reads, &inner.markers, &inner.locks);
            Served { summary, is_whole, held: Box::new((latches, records)) }
        }
        .boxed()
    }

    fn on_event(&self, event: &RangeEvent) {
        let inner = &self.0;
        match event {
            RangeEvent::LeaseAcquired { descriptor, lease, summary } => {
                let (start, end) = (&descriptor.start, &descriptor.end);
                let began = lease.start_ts();
                inner.markers.end_exemptions(start, end);
                let mut locks = Vec::new();
                if let Some(summary) = summary {
                    if !inner.env.mutation(Mutant::ReadSummaryLost) {
                        match summary::learn(summary, descriptor, &inner.reads, &inner.markers) {
                            Ok(handed_over) => locks = handed_over,
                            Err(error) => inner.ranges.damaged(&error),
                        }
                    }
                } else if !inner.env.mutation(Mutant::TimestampCacheLostOnLeaseChange) {
                    inner.reads.add(start, end, began, None);
                    // The markers are timestamp caches too: what is left of them would hide the loss. Before a range's
                    // first lease nobody has marked anything; a client may have begun its transaction then.
                    if lease.sequence > FIRST_LEASE {
                        inner.markers.lease_began(start, end, began);
                    }
                }
                inner.dead.forget(start, end);
                inner.locks.clear(start, end);
                if !inner.env.mutation(Mutant::LocksStayBehind) {
                    inner.locks.take_over(&locks);
                }
                inner.unread.began(descriptor);
                inner.intents.forget(descriptor.id());
                inner.quarantine.release_range(descriptor.id());
            }
            RangeEvent::LeaseLost { descriptor } | RangeEvent::Installed { descriptor } => {
                inner.dead.forget(&descriptor.start, &descriptor.end);
                inner.markers.end_exemptions(&descriptor.start, &descriptor.end);
                inner.unread.lost(descriptor);
                inner.intents.forget(descriptor.id());
                inner.locks.clear(&descriptor.start, &descriptor.end);
                inner.quarantine.release_range(descriptor.id());
                // They have to ask the next lease holder.
                inner.watchers.wake_within(&descriptor.start, &descriptor.end);
            }
            // Everything else is keyed by user key, and the lease goes on.
            RangeEvent::Split { left, right } => inner.unread.divided(left, right),
            RangeEvent::Merged { merged, right, served_until } => {
                let (start, end) = (&right.start, &right.end);
                // What this node has served of it, it remembers by key.
                if let Some(until) = *served_until {
                    inner.markers.end_exemptions(start, end);
                    if !inner.env.mutation(Mutant::MergedReadsForgotten) {
                        inner.reads.add(start, end, until, None);
                        inner.markers.lease_began(start, end, until);
                    }
                    inner.dead.forget(start, end);
                    inner.locks.clear(start, end);
                }
                inner.unread.merged(merged, right, served_until.is_some());
                inner.intents.forget(merged.id());
                inner.intents.forget(right.id());
                inner.quarantine.release_range(right.id());
                // They ask for a range that is no more.
                inner.watchers.wake_within(start, end);
            }
        }
    }
}

fn refusal(reason: RefusalReason, message: &str) -> Refusal {
    Refusal { reason: reason as i32, message: message.into(), ..Refusal::default() }
}

fn refused(error: ProposeError) -> Refusal {
    match error {
        ProposeError::Rejected(refusal) => refusal,
        ProposeError::Unknown => {
            refusal(RefusalReason::Unknown, "the proposal's outcome is unknown")
        }
    }
}

/// The answer to a resolution of spans.
fn span_answer(now: Timestamp, answer: Result<Bytes, BatchError>) -> BatchResponse {
    let (responses, error) = match answer {
        Ok(resume) => (vec![Response { resume, ..Response::default() }], None),
        Err(error) => (Vec::new(), Some(error)),
    };
    BatchResponse { now: now.raw(), responses, error, ..BatchResponse::default() }
}

impl Inner {
    /// For what runs a batch within a batch.
    fn run_boxed<'a>(
        self: &'a Arc<Self>,
        range: RangeId,
        request: &'a BatchRequest,
    ) -> BoxFuture<'a, Result<BatchResponse, Refusal>> {
        self.run(range, request).boxed()
    }

    async fn run(
        self: &Arc<Self>,
        range: RangeId,
        request: &BatchRequest,
    ) -> Result<BatchResponse, Refusal> {
        for one in &request.requests {
            if let Some(RequestKind::PushTxn(push)) = &one.kind {
                // A clock that is too far ahead is not followed.
                let _ = self.env.clock.update(Timestamp::from_raw(push.now));
            }
        }
        let now = self.env.clock.now();
        let txn = request.txn.clone().unwrap_or_default();
        let max_wait = request.max_wait_ms.map(|ms| Duration::from_millis(ms.into()));
        let tickets = request.tickets.iter().filter(|ticket| ticket.number != 0);
        let mut attempt = Attempt {
            read_ts: Timestamp::from_raw(txn.read_ts),
            write_ts: Timestamp::from_raw(txn.write_ts).max(Timestamp::from_raw(txn.read_ts)),
            place: None,
            finished: BTreeMap::new(),
            alive: BTreeSet::new(),
            tickets: tickets.map(|ticket| (ticket.key.clone(), ticket.number)).collect(),
            waiting: None,
            deadline: self.env.clock.monotonic() + max_wait.map_or(MAX_WAIT, |w| w.min(MAX_WAIT)),
            asks_again: max_wait.is_some(),
            locked: BTreeSet::new(),
        };
        if let Some(changes) = Inner::watched(request) {
            return Box::pin(self.watch(range, request, changes)).await;
        }
        if let Some(resolve) = Inner::resolved_spans(request) {
            let answer = Box::pin(self.resolve_spans(range, resolve)).await?;
            return Ok(span_answer(now, answer));
        }
        let result = match command::plan(request) {
            Err(message) => Err(BatchError {
                kind: ErrorKind::Invalid as i32,
                message,
                ..BatchError::default()
            }),
            Ok(plan) => match self.look_back(range, request, &plan)? {
                Some(responses) => Ok(responses),
                None => self.attempts(range, request, &txn, &plan, &mut attempt).await?,
            },
        };
        let (responses, locked, error) = match result {
            Ok(responses) => (responses, Vec::new(), None),
            Err(mut error) => {
                if error.kind() == ErrorKind::Deadlock && !attempt.asks_again {
                    error.kind = ErrorKind::Aborted as i32;
                }
                (Vec::new(), attempt.locked.into_iter().collect(), Some(error))
            }
        };
        Ok(BatchResponse {
            now: now.raw(),
            read_ts: attempt.read_ts.raw(),
            write_ts: attempt.write_ts.raw(),
            responses,
            error,
            locked,
        })
    }

    async fn attempts(
        self: &Arc<Self>,
        range: RangeId,
        request: &BatchRequest,
        txn: &TxnMeta,
        plan: &Plan,
        attempt: &mut Attempt,
    ) -> Result<Result<Vec<Response>, BatchError>, Refusal> {
        let mut evaluations = 0;
        let mut tries_near = true;
        loop {
            match evaluations < HASTY_EVALUATIONS {
                true => evaluations += 1,
                false => self.env.clock.sleep(EVALUATION_PAUSE).await,
            }
            let near = if tries_near { self.near_part(request) } else { None };
            let (part, its_plan) = near.as_ref().map_or((request, plan), |near| (&near.0, &near.1));
            let guards = self.latch(its_plan).await?;
            self.env.preemption().await;
            let evaluated = self.evaluate(range, part, its_plan, attempt, guards).await?;
            if near.is_some() && !near::suffices(&evaluated) {
                tries_near = false;
                continue;
            }
            let stop = match evaluated {
                Ok((responses, proposal)) => {
                    if let Some(proposal) = proposal {
                        proposal.await.map_err(refused)?;
                    }
                    return Ok(Ok(responses));
                }
                Err(stop) => stop,
            };
            let stop = match stop {
                Stop::Conflict(conflict) => {
                    match Box::pin(self.wait(range, (txn, &plan.end), conflict, attempt)).await {
                        Ok(()) => continue,
                        Err(Failed::Stop(stop)) => stop,
                        Err(Failed::Refused(refusal)) => return Err(refusal),
                    }
                }
                stop => stop,
            };
            match stop {
                Stop::Forward(ts) => {
                    attempt.read_ts = attempt.read_ts.max(ts);
                    attempt.write_ts = attempt.write_ts.max(ts);
                }
                Stop::Error(error) => {
                    let given_up = matches!(
                        error.kind(),
                        ErrorKind::LockTimeout
                            | ErrorKind::Aborted
                            | ErrorKind::DeadlineExceeded
                            | ErrorKind::Deadlock
                    );
                    if plan.one_phase && given_up {
                        return Box::pin(self.give_up(range, request, txn, plan, attempt, error))
                            .await;
                    }
                    return Ok(Err(error));
                }
                Stop::Engine(error) => {
                    self.ranges.damaged(&error);
                    return Err(refusal(RefusalReason::Unavailable, &error.to_string()));
                }
                Stop::UnreadLocks => Box::pin(self.read_locks(range)).await?,
                Stop::Conflict(_) => unreachable!("waited for above"),
            }
        }
    }

    /// One evaluation under latches. Outer error: this replica may not serve. With a proposal, the latches are
    /// in it.
    #[allow(clippy::type_complexity)]
    async fn evaluate(
        self: &Arc<Self>,
        range: RangeId,
        request: &BatchRequest,
        plan: &Plan,
        attempt: &mut Attempt,
        mut guards: Vec<LatchGuard>,
    ) -> Result<Result<(Vec<Response>, Option<Proposed>), Stop>, Refusal> {
        let now = self.env.clock.now();
        // A transaction from a node whose clock is ahead may have begun later than it is here.
        let now_served = plan.acts.map(|at_least| now.max(at_least));
        let serve_ts = match now_served {
            Some(acts) if plan.reads => acts.max(attempt.read_ts),
            Some(acts) => acts,
            None => attempt.read_ts,
        };
        let access = Access {
            span: (&plan.start, &plan.end),
            ts: serve_ts,
            oldest_read: plan.reads.then(|| plan.refreshes_from.unwrap_or(attempt.read_ts)),
            min_write_ts: plan.writes.then_some(if plan.puts { attempt.write_ts } else { now }),
        };
        let eval = match self.env.tasks.preemption() {
            None => self.ranges.begin(range, &access)?,
            Some(preemption) => self.ranges.begin_preempted(range, &access, preemption).await?,
        };
        self.env.preemption().await;
        if self.unread.has(&eval.descriptor) {
            return Ok(Err(Stop::UnreadLocks));
        }
        let times = (now, attempt.read_ts, attempt.write_ts);
        let place = attempt.place.as_ref();
        let others = (&attempt.alive, &attempt.finished);
        let mut evaluation = Evaluation::new(self, &eval, request, plan, place, others, times);
        let result = evaluation.run().await;
        attempt.locked.append(&mut evaluation.locked);
        let responses = match result {
            Ok(responses) => responses,
            Err(stop) => {
                self.report_evaluation(&eval, request, (now, evaluation.read_ts), Err(&stop));
                return Ok(Err(stop));
            }
        };
        let Evaluation { read_ts, write_ts, reads, batch, batch_ts, effects, .. } = evaluation;
        let owner = request.txn.as_ref().map(|txn| &txn.id);
        if batch.is_empty() && self.env.mutation(Mutant::LatchesOffBeforeReads) {
            guards.clear();
            self.env.tasks.give_way().await;
        }
        self.env.preemption().await;
        for (start, end) in &reads {
            self.reads.add(start, end, read_ts, owner);
        }
        self.report_evaluation(&eval, request, (now, read_ts), Ok(&responses));
        self.env.preemption().await;
        attempt.read_ts = read_ts;
        attempt.write_ts = write_ts;
        if batch.is_empty() {
            self.apply(effects);
            drop(guards);
            return Ok(Ok((responses, None)));
        }
        self.env.clock.note_write(write_ts.max(batch_ts));
        let proposal = self.propose(range, eval, batch, batch_ts, effects, guards);
        Ok(Ok((responses, Some(proposal))))
    }

    async fn latch(&self, plan: &Plan) -> Result<Vec<LatchGuard>, Refusal> {
        let mut guards = Vec::new();
        for (latches, spans) in
            [(&self.latches, &plan.spans), (&self.record_latches, &plan.records)]
        {
            if !spans.is_empty() {
                guards.push(self.latch_in_time(latches, spans).await?);
            }
        }
        Ok(guards)
    }

    async fn latch_in_time(
        &self,
        latches: &Latches,
        spans: &[LatchSpan],
    ) -> Result<LatchGuard, Refusal> {
        let (guard, wait) = latches.enter(spans);
        if let Some(wait) = wait
            && self.env.clock.timeout(MAX_LATCH_WAIT, wait).await.is_none()
        {
            return Err(refusal(RefusalReason::Unavailable, "the range is stuck"));
        }
        Ok(guard)
    }

    /// Answers a one-phase commit with a failure. No other delivery of it may succeed after that, and if one
    /// already has, that is the answer.
    async fn give_up(
        &self,
        range: RangeId,
        request: &BatchRequest,
        txn: &TxnMeta,
        plan: &Plan,
        attempt: &mut Attempt,
        error: BatchError,
    ) -> Result<Result<Vec<Response>, BatchError>, Refusal> {
        let _guard = self.latch_in_time(&self.record_latches, &plan.records).await?;
        // A mark that is left where nobody serves any more would hold nobody off.
        let (now, min_ts) = (self.env.clock.now(), Timestamp::from_raw(txn.min_ts));
        let end = keys::successor(&txn.anchor);
        let access = Access {
            span: (&txn.anchor, &end),
            ts: now.max(min_ts),
            oldest_read: None,
            min_write_ts: None,
        };
        let _eval = self.ranges.begin(range, &access)?;
        match self.markers.creation(&txn.anchor, &txn.id, txn.min_ts) {
            Creation::Committed(ts) => {
                (attempt.read_ts, attempt.write_ts) = (ts, ts);
                return Ok(Ok(committed_answers(request, ts)));
            }
            Creation::Refused => {}
            Creation::Allowed => {
                self.markers.refuse(&txn.anchor, &txn.id, access.ts);
            }
        }
        Ok(Err(error))
    }
}
