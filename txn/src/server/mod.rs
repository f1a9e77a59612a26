//! The leaseholder's side of transactions: evaluates batches of requests.
//!
//! Transactions are serializable in commit timestamp order, provided that coordinators commit at a
//! timestamp at which all their reads were made or refreshed.
//!
//! A batch passes through these steps:
//!
//! 1. Validate it and declare its spans ([`plan`]).
//! 2. Acquire latches and check that this replica may serve it ([`evaluate`], [`view`]).
//! 3. Evaluate it on a snapshot ([`batch`] runs each [`command`] on one [`evaluation`]). On a
//!    conflict, release the latches, [`wait`] and retry.
//! 4. Add its reads to the timestamp cache.
//! 5. Replicate its writes ([`propose`]), apply the in-memory effects and respond. Release the
//!    latches once the writes are applied.
//!
//! Invariants:
//!
//! - SERVER-1. Reads enter the timestamp cache after evaluation and before the latches are
//!   released.
//! - SERVER-2. A batch is atomic. An error response means that it had no effect, except that
//!   locking reads keep their locks.
//! - SERVER-3. Any batch may be delivered late or repeatedly without changing a decided outcome.
//! - SERVER-4. Clock readings that the server acts on are below the lease's expiration. The
//!   resulting in-memory state is covered by the next lease's start, or sent with a lease transfer
//!   ([`summary`]).
//! - SERVER-5. Requests may be dropped at any await.
//! - SERVER-6. A transaction known to be finished acquires no more locks.
//!
//! HAZARD: coordinators act on the timestamps in responses. A response must carry the clock reading
//! from the start of the batch. One from the end would hide writes acknowledged meanwhile.
//!
//! The calls of [`Leaseholder`] take these steps without a batch: reads and locks that need not wait
//! ([`direct`]), and one-phase commits ([`commit`]). Another node's requests become the same calls
//! ([`decode`]). Follower reads
//! skip most of them and need no lease ([`follower_read`]). A scan may latch only part of its span
//! ([`bounded_scan`]). A [`processed_scan`] latches its span piece by piece, and computes without
//! latches. The cleanup after a commit may join another batch's command ([`deferred`],
//! [`handoff`]), and a commit on a single node may cover several ranges ([`joint`]). The next
//! writer of a row may pass the latches of its last commit ([`provisional`]). A feed reads only the
//! keys that were written ([`recent_writes`]), on all its ranges at once ([`node_feed`]). A replica
//! in another region serves current reads under a [`read_lease`], which writes revoke first.

mod backpressure;
mod batch;
mod bounded_scan;
mod checked_commit;
mod chunk_reader;
mod column_cache;
mod command;
mod commit;
mod deadlock;
mod decode;
mod deferred;
mod dependency;
mod direct;
mod drain;
mod evaluate;
mod evaluation;
mod finished;
mod follower_read;
mod garbage;
mod handoff;
mod intents;
mod joint;
mod key_version;
mod live_sizes;
mod lost_locks;
mod newest;
mod node_feed;
mod observed;
mod pass;
mod plan;
mod prefetch;
mod processed_scan;
mod propose;
mod provisional;
mod quarantine;
mod read;
mod read_lease;
mod receipts;
mod recent_writes;
mod records;
mod recovery;
mod remnants;
mod replicated;
mod resolve;
mod roll_back;
mod scan_load;
mod spilled;
mod stock;
mod summary;
mod view;
mod wait;
mod watch;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use kv::api::{
    LeaseTransferState, ProposeError, RangeEvent, RangeObserver, RangeService, Ranges, Routing,
};
use kv::clock::Timestamp;
use kv::env::Env;
use kv::ids::RangeId;
use kv::keys::{self, Space};
use kv::mutant::Mutant;
use kv::range::command::MAX_COMMAND_BYTES;
use kv::range::descriptor::RangeDescriptor;
use kv::rpc::{RangeError, RangeErrorReason};
use prost::Message;
use tokio::sync::oneshot;

use self::column_cache::ColumnCache;
use self::deferred::DeferredCleanup;
use self::evaluation::Stop;
use self::finished::FinishedTxns;
use self::intents::Intents;
use self::newest::NewestVersions;
use self::plan::{Plan, Times};
use self::quarantine::Quarantine;
use self::read_lease::{Grants, HeldLeases};
use self::receipts::Receipts;
use self::recent_writes::RecentWrites;
use self::remnants::Remnants;
use self::replicated::UnloadedRanges;
use self::wait::MAX_WAIT;
use crate::api::{
    BatchError, BatchProtocol, BatchRequest, BatchResponse, Commit, ErrorKind, Leaseholder,
    RequestKind, Response, Ticket, TxnMeta,
};
use crate::concurrency::{
    CacheConfig, DeadSpans, EndedTxns, GrantHistory, Guards, LatchGuard, LatchSpan, Latches,
    LockTable, Passes, QueueGuard, TimestampCache, Vacancies, Waits, Watchers,
};
use crate::db::{Config, Db};
use crate::mvcc::Owners;
use crate::processor::ScanProcessor;
use crate::protection;
use crate::sync::Mutex;

/// Maximum encoded batch size. A larger batch would not fit in one command.
const MAX_REQUEST_BYTES: usize = MAX_COMMAND_BYTES;
/// Latch wait timeout. Latches are held for one consensus round, so a longer wait means that the
/// range is stuck.
const MAX_LATCH_WAIT: Duration = Duration::from_secs(10);
/// After this many evaluations a batch pauses before each retry, so that it cannot spin until its
/// deadline.
const EVALUATIONS_WITHOUT_PAUSE: u32 = 1_000;
const EVALUATION_PAUSE: Duration = Duration::from_millis(1);
/// The sequence of a range's first lease. A range created by a split inherits its lease and
/// sequence.
const FIRST_LEASE: u64 = 1;

/// The transaction server of a node.
pub struct Server(Arc<ServerState>);

struct ServerState {
    /// A self-reference for spawned tasks.
    own: Weak<ServerState>,
    env: Env,
    ranges: Arc<dyn Ranges>,
    routing: Arc<dyn Routing<BatchProtocol>>,
    latches: Latches,
    /// Latches on transaction records. Acquired after `latches`.
    record_latches: Latches,
    /// Latches on history spans under garbage collection.
    collections: Latches,
    locks: LockTable,
    /// See [`ServerState::is_storing_locks`].
    stores_locks_until: Mutex<Duration>,
    waits: Waits,
    ended: EndedTxns,
    watchers: Watchers,
    reads: TimestampCache,
    grants: Grants,
    held: HeldLeases,
    dead: DeadSpans,
    vacancies: Vacancies,
    sizes: live_sizes::LiveSizes,
    columns: ColumnCache,
    processor: OnceLock<Arc<dyn ScanProcessor>>,
    /// See [`CacheConfig::scan_tasks`].
    scan_tasks: usize,
    intents: Intents,
    /// Minimum run of deleted keys recorded in `dead`.
    dead_min: usize,
    /// See [`CacheConfig::run_keys`].
    run_keys: usize,
    newest: NewestVersions,
    /// The same bound for the starts of the transactions that have records (RECORDS-6).
    recorded: NewestVersions,
    last_run: backpressure::LastRun,
    recent: RecentWrites,
    remnants: Remnants,
    stocks: stock::Stocks,
    quarantine: Quarantine,
    receipts: Receipts,
    finished: FinishedTxns,
    deferred: DeferredCleanup,
    unloaded: UnloadedRanges,
    /// Since the last new lease, a direct read has been for a range that this node did not serve.
    has_missed_lease: AtomicBool,
    /// Transactions whose intents are being resolved because readers have met them.
    sweeps: Mutex<BTreeSet<Bytes>>,
}

/// State that a batch keeps between evaluations.
struct Attempt {
    /// The node's clock when it took the batch.
    arrived: Timestamp,
    /// The monotonic time then.
    began: Duration,
    evaluations: u32,
    /// The commits whose latches it need not wait for.
    passes: Passes,
    read_ts: Timestamp,
    write_ts: Timestamp,
    place: Option<QueueGuard>,
    /// Conflicting transactions known to be finished or pushed.
    owners: Owners,
    /// See [`BatchRequest::may_pass`].
    may_pass: bool,
    /// See [`BatchRequest::awaits_until`].
    awaits_until: Timestamp,
    /// See [`BatchRequest::yields`].
    yields: bool,
    /// The batch may lock a key that still has a committed intent ([`handoff`]).
    takes_handoff: bool,
    /// Conflicting transactions found to be live, for requests that do not wait.
    alive: BTreeSet<Bytes>,
    /// Places in queues from earlier deliveries.
    tickets: BTreeMap<Bytes, u64>,
    /// The key that is waited for, and since when.
    waiting: Option<(Bytes, Duration)>,
    /// Deadline for lock waits.
    deadline: Duration,
    /// The sender supports `Waiting` and will resend.
    asks_again: bool,
    /// Keys newly locked by this batch.
    locked: BTreeSet<Bytes>,
    /// The range on which a commit stopped, and the end of its keys there.
    stopped_at: Option<(RangeId, Bytes)>,
}

impl Attempt {
    fn new(
        server: &ServerState,
        arrived: Timestamp,
        txn: &TxnMeta,
        max_wait_ms: Option<u32>,
        tickets: &[Ticket],
    ) -> Attempt {
        let began = server.env.clock.monotonic();
        let read_ts = Timestamp::from_raw(txn.read_ts);
        let max_wait = max_wait_ms.map(|ms| Duration::from_millis(ms.into()));
        let tickets = tickets.iter().filter(|ticket| ticket.number != 0);
        Attempt {
            arrived,
            began,
            evaluations: 0,
            passes: Passes::Nothing,
            read_ts,
            write_ts: Timestamp::from_raw(txn.write_ts).max(read_ts),
            place: None,
            owners: Owners::default(),
            may_pass: false,
            awaits_until: Timestamp::ZERO,
            yields: false,
            takes_handoff: false,
            alive: BTreeSet::new(),
            tickets: tickets.map(|ticket| (ticket.key.clone(), ticket.number)).collect(),
            waiting: None,
            deadline: began + max_wait.map_or(MAX_WAIT, |wait| wait.min(MAX_WAIT)),
            asks_again: max_wait.is_some(),
            locked: BTreeSet::new(),
            stopped_at: None,
        }
    }

    fn times(&self, now: Timestamp) -> Times {
        Times { now, read_ts: self.read_ts, write_ts: self.write_ts }
    }
}

impl Server {
    /// A server over this node's ranges. Register it as their observer before they serve.
    pub fn new(
        env: Env,
        ranges: Arc<dyn Ranges>,
        routing: Arc<dyn Routing<BatchProtocol>>,
        memory: CacheConfig,
    ) -> Arc<Server> {
        let is_silent = env.mutation(Mutant::ReadsForgotten);
        let columns = ColumnCache::new(memory.column_bytes, env.tasks.observer().is_some());
        let recent = RecentWrites::new(env.clone(), memory.recent_write_bytes);
        let locks = LockTable::sharded(memory.lock_keys, memory.shards);
        Arc::new(Server(Arc::new_cyclic(|own| ServerState {
            own: own.clone(),
            env,
            latches: Latches::new(memory.shards),
            record_latches: Latches::new(memory.shards),
            ranges,
            routing,
            collections: Latches::default(),
            locks: locks.clone(),
            stores_locks_until: Mutex::default(),
            waits: Waits::default(),
            ended: EndedTxns::default(),
            watchers: Watchers::default(),
            reads: TimestampCache::beside(locks, memory.read_spans, is_silent),
            grants: Grants::default(),
            held: HeldLeases::default(),
            dead: DeadSpans::default(),
            vacancies: Vacancies::default(),
            sizes: live_sizes::LiveSizes::default(),
            columns,
            processor: OnceLock::new(),
            scan_tasks: memory.scan_tasks,
            intents: Intents::new(memory.reads_unlooked),
            dead_min: memory.dead_keys,
            run_keys: memory.run_keys,
            newest: NewestVersions::default(),
            recorded: NewestVersions::default(),
            last_run: backpressure::LastRun::default(),
            recent,
            remnants: Remnants::new(),
            stocks: stock::Stocks::default(),
            quarantine: Quarantine::default(),
            receipts: Receipts::default(),
            finished: FinishedTxns::default(),
            deferred: DeferredCleanup::new(memory.cleanup_delay, memory.cleanup_answer_period),
            unloaded: UnloadedRanges::default(),
            has_missed_lease: AtomicBool::new(false),
            sweeps: Mutex::default(),
        })))
    }

    /// Registers the scan processor, unless there is one. Without it, processed scans are declined.
    pub fn set_scan_processor(&self, processor: Arc<dyn ScanProcessor>) {
        self.0.processor.get_or_init(|| processor);
    }

    /// Returns a function that limits the column cache to a number of bytes, within its capacity.
    /// It does not keep the server alive.
    pub fn column_cache_limiter(&self) -> impl Fn(usize) + Send + Sync + use<> {
        let server = self.0.own.clone();
        move |bytes| {
            if let Some(server) = server.upgrade() {
                server.columns.set_limit(bytes);
            }
        }
    }

    /// Returns the direct-call interface for local gateways.
    pub fn local_server(&self) -> Weak<dyn Leaseholder> {
        let inner: Arc<dyn Leaseholder> = self.0.clone();
        Arc::downgrade(&inner)
    }

    /// Keys in the lock table.
    pub fn locked_keys(&self) -> usize {
        self.0.locks.len()
    }

    /// Returns the approximate size of the list of recent writes.
    pub fn recent_write_bytes(&self) -> usize {
        self.0.recent.bytes()
    }

    /// Clears the cache of finished transactions, as eviction eventually would.
    pub fn forget_ended(&self) {
        self.0.ended.forget();
    }
}

impl RangeService<BatchProtocol> for Server {
    fn execute(
        &self,
        range: RangeId,
        request: Arc<BatchRequest>,
    ) -> BoxFuture<'static, Result<BatchResponse, RangeError>> {
        let inner = self.0.clone();
        if !request.measured.is_empty() {
            return async move { live_sizes::serve(&inner, range, &request.measured).await }
                .boxed();
        }
        if request.call.is_some() {
            let reply = Some(Box::new(crate::api::CallReply::DECLINED));
            return async move { Ok(BatchResponse { reply, ..BatchResponse::default() }) }.boxed();
        }
        async move {
            if let Some(response) = decode::serve_at_once(&inner, range, &request) {
                scan_load::note(&*inner.ranges, range, &response);
                return Ok(response);
            }
            if request.encoded_len() > MAX_REQUEST_BYTES {
                return Err(refusal(RangeErrorReason::Invalid, "the batch is too large"));
            }
            if let Some(commit) = Commit::from_batch(&request) {
                return Box::pin(decode::commit(&inner, range, &request, commit)).await;
            }
            if let Some(call) = &request.read_leases {
                return Ok(read_lease::serve(&inner, call));
            }
            backpressure::admit(&*inner.ranges, &inner.env.clock, range, &request).await;
            let response = match deferred::concerns(&request) {
                true => Box::pin(inner.run_or_defer(range, &request)).await?,
                false => inner.run(range, &request).await?,
            };
            scan_load::note(&*inner.ranges, range, &response);
            inner.last_run.await_engine(&inner.latches, &inner.env.clock, &request).await;
            Ok(response)
        }
        .boxed()
    }
}

impl RangeObserver for Server {
    fn prepare_transfer(&self, range: &RangeDescriptor) -> BoxFuture<'static, LeaseTransferState> {
        let inner = self.0.clone();
        let range = range.clone();
        async move {
            // Wait for requests in progress, which hold latches until their in-memory effects are
            // recorded.
            let keys = (range.start.clone(), range.end.clone());
            let records = keys::engine_span(Space::RangeLocal, &range.start, &range.end);
            let whole = |(start, end)| vec![LatchSpan { start, end, write: true }];
            let latches = inner.latches.acquire(whole(keys.clone())).await;
            // The summary must include the holders' reads (READ-LEASE-6).
            if let Some(grants) =
                read_lease::conflicts(&inner, (&range.start, &range.end), &whole(keys))
                && !inner.env.mutation(Mutant::TransferKeepsReadLeases)
            {
                read_lease::revoke(&inner, grants).await;
            }
            let records = inner.record_latches.acquire(whole((records.start, records.end))).await;
            let (summary, is_whole) = summary::of_range(
                &range,
                &inner.reads,
                &inner.remnants,
                &inner.stocks,
                &inner.locks,
            );
            LeaseTransferState { summary, is_whole, held: Box::new((latches, records)) }
        }
        .boxed()
    }

    fn persist_for_transfer(&self, range: &RangeDescriptor) -> BoxFuture<'static, ()> {
        let inner = self.0.clone();
        let range = range.clone();
        async move {
            if let Err(error) = inner.store_excess_locks(&range).await {
                tracing::warn!(?error, "could not store the row locks before a lease transfer");
            }
        }
        .boxed()
    }

    fn may_merge(&self, neighbours: [&RangeDescriptor; 2]) -> BoxFuture<'static, bool> {
        let db = Db::new(self.0.env.clone(), self.0.routing.clone(), Config::default());
        protection::allow_merge(db, self.0.env.clock.now(), neighbours.map(Clone::clone)).boxed()
    }

    fn on_event(&self, event: &RangeEvent) {
        let inner = &self.0;
        if !inner.env.mutation(Mutant::ChunkSurvivesLease) {
            inner.columns.end_epoch(event);
        }
        inner.newest.follow(event);
        inner.recorded.follow(event);
        inner.recent.end_epoch(event);
        inner.sizes.end_epoch(event);
        match event {
            RangeEvent::LeaseAcquired {
                descriptor,
                lease,
                summary,
                previous_start,
                previous_holder,
            } => {
                let start = &descriptor.start;
                let end = &descriptor.end;
                let began = lease.start_ts();
                if !inner.env.mutation(Mutant::StockSurvivesLease) {
                    inner.stocks.clear(start, end);
                }
                inner.remnants.end_exemptions(start, end);
                let mut locks = Vec::new();
                let mut history = None;
                if let Some(summary) = summary {
                    if !inner.env.mutation(Mutant::ReadSummaryLost) {
                        match summary::learn(
                            summary,
                            descriptor,
                            &inner.reads,
                            &inner.remnants,
                            &inner.stocks,
                        ) {
                            Ok(handed_over) => (locks, history) = handed_over,
                            Err(error) => inner.ranges.damaged(&error),
                        }
                    }
                } else if !inner.env.mutation(Mutant::TimestampCacheLostOnLeaseChange) {
                    // There is no summary of the previous leaseholder's reads. They are all below
                    // this lease's start, so treat every key as read then
                    // (TIMESTAMP-CACHE-3).
                    inner.reads.add(start, end, began, None);
                    // Remnants are a timestamp cache too, so the mutant skips them, or they would
                    // mask it. No remnants precede a range's first lease, but a transaction may.
                    if lease.sequence > FIRST_LEASE {
                        inner.remnants.lease_began(start, end, began);
                    }
                }
                // Another leaseholder may have changed the range since this node last served it, so
                // discard what is cached about it.
                inner.dead.forget(start, end);
                inner.locks.clear(start, end);
                if !inner.env.mutation(Mutant::LocksStayBehind) {
                    inner.locks.take_over(&locks);
                }
                // A lease that expired before the previous one served no read within this offset.
                let first_grant = previous_start.saturating_sub(inner.env.clock.max_offset());
                let history = history.filter(|_| !inner.env.mutation(Mutant::GrantsStayBehind));
                let history = history.unwrap_or_else(|| {
                    GrantHistory::after_failover(*previous_holder, first_grant..began)
                });
                inner.locks.begin_tenure(start, end, history);
                inner.unloaded.began(descriptor);
                inner.intents.forget(descriptor.id());
                // Commands of earlier leases can no longer apply (QUARANTINE-1).
                inner.quarantine.release_range(descriptor.id());
                inner.has_missed_lease.store(false, Ordering::Relaxed);
            }
            RangeEvent::LeaseLost { descriptor } | RangeEvent::Installed { descriptor } => {
                inner.dead.forget(&descriptor.start, &descriptor.end);
                inner.remnants.end_exemptions(&descriptor.start, &descriptor.end);
                inner.unloaded.lost(descriptor);
                inner.intents.forget(descriptor.id());
                inner.locks.clear(&descriptor.start, &descriptor.end);
                inner.quarantine.release_range(descriptor.id());
                inner.deferred.release_range(descriptor.id());
                // Watchers must move to the next leaseholder.
                inner.watchers.wake_within(&descriptor.start, &descriptor.end);
            }
            // All other state is keyed by user key, and the lease continues.
            RangeEvent::Split { left, right } => inner.unloaded.divided(left, right),
            RangeEvent::Merged { merged, right, served_until } => {
                let start = &right.start;
                let end = &right.end;
                // If this node served the right range, its state is already here, keyed by user
                // key.
                if let Some(until) = *served_until {
                    inner.stocks.clear(start, end);
                    inner.remnants.end_exemptions(start, end);
                    if !inner.env.mutation(Mutant::MergedReadsForgotten) {
                        inner.reads.add(start, end, until, None);
                        inner.remnants.lease_began(start, end, until);
                    }
                    inner.dead.forget(start, end);
                    inner.locks.clear(start, end);
                    let first_grant = until.saturating_sub(inner.env.clock.max_offset());
                    let history = GrantHistory::after_failover(0, first_grant..until);
                    inner.locks.begin_tenure(start, end, history);
                }
                inner.unloaded.merged(merged, right, served_until.is_some());
                inner.intents.forget(merged.id());
                inner.intents.forget(right.id());
                inner.quarantine.release_range(right.id());
                inner.deferred.release_range(right.id());
                // The watched range no longer exists.
                inner.watchers.wake_within(start, end);
            }
        }
    }
}

fn refusal(reason: RangeErrorReason, message: &str) -> RangeError {
    RangeError { reason: reason as i32, message: message.into(), ..RangeError::default() }
}

fn invalid(message: String) -> BatchError {
    BatchError { kind: ErrorKind::Invalid as i32, message, ..BatchError::default() }
}

fn refused(error: ProposeError) -> RangeError {
    match error {
        ProposeError::Rejected(refusal) => refusal,
        ProposeError::Unknown => {
            refusal(RangeErrorReason::Unknown, "the proposal's outcome is unknown")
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

impl ServerState {
    /// Boxes `run` for recursive calls.
    fn run_boxed<'a>(
        self: &'a Arc<Self>,
        range: RangeId,
        request: &'a BatchRequest,
    ) -> BoxFuture<'a, Result<BatchResponse, RangeError>> {
        self.run(range, request).boxed()
    }

    async fn run(
        self: &Arc<Self>,
        range: RangeId,
        request: &BatchRequest,
    ) -> Result<BatchResponse, RangeError> {
        for one in &request.requests {
            if let Some(RequestKind::PushTxn(push)) = &one.kind {
                // Ignore a clock that is too far ahead.
                let _ = self.env.clock.update(Timestamp::from_raw(push.now));
            }
        }
        let now = self.env.clock.now();
        let txn = request.txn.clone().unwrap_or_default();
        let mut attempt = Attempt {
            may_pass: request.may_pass,
            awaits_until: Timestamp::from_raw(request.awaits_until),
            yields: request.yields,
            takes_handoff: self.takes_handoff(range, request),
            ..Attempt::new(self, now, &txn, request.max_wait_ms, &request.tickets)
        };
        if let Some(changes) = watch::waiting_request(request) {
            return Box::pin(watch::long_poll(self, range, request, changes)).await;
        }
        if let Some(resolve) = ServerState::resolved_spans(request) {
            let answer = Box::pin(self.resolve_spans(range, resolve)).await?;
            return Ok(span_answer(now, answer));
        }
        let result = match command::plan(request) {
            Err(message) => Err(invalid(message)),
            Ok(_) if request.is_node_wide => {
                Box::pin(node_feed::serve(self, range, request)).await?
            }
            Ok(_) if let Some(scan) = processed_scan::sole_request(request) => {
                Ok(Box::pin(processed_scan::serve(self, range, (request, &txn), scan)).await?)
            }
            Ok(plan) => match self.read_as_follower(range, request, &plan)? {
                Some(responses) => Ok(responses),
                None => self.attempts(range, request, &txn, &plan, &mut attempt).await?,
            },
        };
        let (responses, locked, error) = match result {
            Ok(responses) => (responses, Vec::new(), None),
            // Locks outlive the error (SERVER-2), so the gateway must learn which keys to release.
            Err(error) => (Vec::new(), attempt.locked.into_iter().collect(), Some(error)),
        };
        Ok(BatchResponse {
            now: now.raw(),
            read_ts: attempt.read_ts.raw(),
            write_ts: attempt.write_ts.raw(),
            responses,
            error,
            locked,
            ..BatchResponse::default()
        })
    }

    async fn attempts(
        self: &Arc<Self>,
        range: RangeId,
        request: &BatchRequest,
        txn: &TxnMeta,
        plan: &Plan,
        attempt: &mut Attempt,
    ) -> Result<Result<Vec<Response>, BatchError>, RangeError> {
        let mut tries_near = true;
        attempt.passes = self.passes(request, plan);
        loop {
            let near = if tries_near { self.near_part(request) } else { None };
            let (part, its_plan) = near.as_ref().map_or((request, plan), |near| (&near.0, &near.1));
            let guards = self.latch(its_plan, attempt).await?;
            let evaluated = self.evaluate(range, part, its_plan, attempt, guards).await;
            // The latched part of the span did not fill the scan, so evaluate again with all of it
            // latched.
            if near.is_some() && !bounded_scan::suffices(&evaluated) {
                tries_near = false;
                continue;
            }
            let stop = match evaluated {
                Ok(responses) => return Ok(Ok(responses)),
                Err(stop) => stop,
            };
            if let Some(error) = Box::pin(self.overcome(range, txn, plan, stop, attempt)).await? {
                return Ok(Err(error));
            }
        }
    }

    /// Prepares the next evaluation after one has stopped, or returns the error that ends them.
    async fn overcome(
        self: &Arc<Self>,
        range: RangeId,
        txn: &TxnMeta,
        plan: &Plan,
        stop: Stop,
        attempt: &mut Attempt,
    ) -> Result<Option<BatchError>, RangeError> {
        let (at, end) = attempt.stopped_at.take().unwrap_or_else(|| (range, plan.end.clone()));
        let stop = match stop {
            Stop::Conflict(conflict) => match self.wait(at, (txn, &end), conflict, attempt).await {
                Ok(()) => return Ok(None),
                Err(stop) => stop,
            },
            stop => stop,
        };
        match stop {
            // The transaction has no earlier reads to refresh, so it can move without a round trip
            // to the gateway.
            Stop::Forward(ts) => {
                attempt.read_ts = attempt.read_ts.max(ts);
                attempt.write_ts = attempt.write_ts.max(ts);
            }
            Stop::Error(mut error) => {
                // A sender that does not understand `Waiting` gets a plain abort instead.
                if error.kind() == ErrorKind::Deadlock && !attempt.asks_again {
                    error.kind = ErrorKind::Aborted as i32;
                }
                return Ok(Some(error));
            }
            Stop::Engine(error) => {
                self.ranges.damaged(&error);
                return Err(RangeError::from(&error));
            }
            Stop::Refused(refusal) => return Err(*refusal),
            Stop::Unsettled => (attempt.passes, attempt.takes_handoff) = (Passes::Nothing, false),
            Stop::Unchecked => {}
            Stop::UnreadLocks => self.read_locks(at).await?,
            Stop::Conflict(_) => unreachable!("waited for above"),
        }
        Ok(None)
    }

    /// Takes the latches for the next evaluation.
    async fn latch(&self, plan: &Plan, attempt: &mut Attempt) -> Result<Guards, RangeError> {
        loop {
            match attempt.evaluations < EVALUATIONS_WITHOUT_PAUSE {
                true => attempt.evaluations += 1,
                false => self.env.clock.sleep(EVALUATION_PAUSE).await,
            }
            let mut guards = Guards::new();
            // Always latch keys before records, so that two batches cannot deadlock.
            if !plan.spans.is_empty() {
                let entered = self.latches.enter_passing(&plan.spans, attempt.passes);
                guards.push(self.await_latches(entered).await?);
            }
            if !plan.records.is_empty() {
                guards.push(self.latch_in_time(&self.record_latches, &plan.records).await?);
            }
            // Every write passes here, and its latches exclude new grants (READ-LEASE-2).
            if plan.puts
                && let Some(grants) =
                    read_lease::conflicts(self, (&plan.start, &plan.end), &plan.spans)
                && !self.env.mutation(Mutant::WriteSkipsRevocation)
            {
                // Readers need not wait for the revocation.
                drop(guards);
                Box::pin(read_lease::revoke(self, grants)).await;
                continue;
            }
            self.env.preemption().await;
            return Ok(guards);
        }
    }

    async fn latch_in_time(
        &self,
        latches: &Latches,
        spans: &[LatchSpan],
    ) -> Result<LatchGuard, RangeError> {
        self.await_latches(latches.enter(spans)).await
    }

    async fn await_latches(
        &self,
        (guard, wait): (LatchGuard, Option<oneshot::Receiver<()>>),
    ) -> Result<LatchGuard, RangeError> {
        let Some(wait) = wait else { return Ok(guard) };
        // A wait for an evaluation ends without the store, and must not close its window (GATHERING-4).
        if guard.awaits_proposal {
            self.ranges.note_blocked();
        }
        if self.env.clock.timeout(MAX_LATCH_WAIT, wait).await.is_none() {
            return Err(refusal(RangeErrorReason::Unavailable, "latch wait timed out"));
        }
        Ok(guard)
    }
}
