//! Routes batches: finds ranges, divides work among them and retries when they move.
//!
//! - Work divided by a stale descriptor is never executed, and is divided again.
//! - Batches for several ranges are sent in key order with bounded concurrency.
//! - Every wait ends at the caller's monotonic deadline. Multi-batch work has a timeout per batch
//!   ([`FanOutDeadline`]), so it times out only when it stops making progress.

use std::future::poll_fn;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::stream::StreamExt;
use kv::api::{Leaseholders, Routing, SendError};
use kv::clock::Timestamp;
use kv::env::Env;
use kv::ids::NodeId;
use kv::mutant::Mutant;
use kv::range::descriptor::RangeDescriptor;
use kv::rpc::{RangeErrorReason, RangeStatus};
use kv::version::NodeVersion;

use crate::api::{
    BatchProtocol, BatchRequest, BatchResponse, Commit, ErrorKind, Leaseholder, Put, Request,
    RequestKind, Span,
};
use crate::cluster_settings::ClusterSettings;
use crate::coordinator::config::Config;
use crate::coordinator::error::TxnError;
use crate::coordinator::heartbeat_state::FirstHeartbeats;
use crate::coordinator::running::RunningTxns;
use crate::coordinator::spill::SpillStorage;

/// Maximum concurrent batches per fan-out. Other transactions queue behind them at a range.
const FAN_OUT: usize = 8;

/// A gateway's environment and range routing. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Sender {
    gateway: Arc<Gateway>,
    /// The local transaction server. Weak, so that a gateway does not keep the engine's files open.
    here: Option<Weak<dyn Leaseholder>>,
}

/// The state that all transactions of a gateway share through one reference count.
pub struct Gateway {
    pub(crate) env: Env,
    pub(crate) config: Arc<Config>,
    pub(crate) first_beats: Arc<FirstHeartbeats>,
    pub(crate) settings: ClusterSettings,
    pub(crate) running: Arc<RunningTxns>,
    /// See [`crate::db::Db::detect_single_node`].
    pub(crate) is_single_node: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    /// See [`crate::db::Db::set_spill_storage`].
    pub(crate) spill: OnceLock<Arc<dyn SpillStorage>>,
    /// The slots for receipts that no call is using.
    pub(super) free_slots: crate::sync::Mutex<Vec<Bytes>>,
    /// Counts the transactions that have numbered their changes (`written`).
    pub(super) next_tag: AtomicU64,
    routing: Arc<dyn Routing<BatchProtocol>>,
}

impl Gateway {
    /// The node's cluster version, for checking gates.
    #[inline]
    pub fn version(&self) -> &NodeVersion {
        &self.env.version
    }

    /// The bounds and intervals of the node's transactions.
    #[inline]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns whether the deliberate bug `mutant` is enabled.
    #[inline]
    pub fn mutation(&self, mutant: Mutant) -> bool {
        self.env.mutation(mutant)
    }

    /// True if this node appears to be the cluster's only one.
    pub fn is_only_node(&self) -> bool {
        self.is_single_node.get().is_some_and(|test| test())
    }

    /// Returns false if this node appears to hold all leases of a span.
    pub fn may_be_remote(&self, span: &Range<Bytes>) -> bool {
        let own = Leaseholders::One(self.env.node_id);
        !self.is_only_node() && self.routing.leaseholders(span) != own
    }

    /// Returns the range that holds `key`, as its leaseholder reports it.
    #[kv::boxed]
    pub async fn range_status(&self, key: Bytes) -> Result<RangeStatus, TxnError> {
        self.routing.status(key).await.map_err(TxnError::from_send)
    }
}

impl std::ops::Deref for Sender {
    type Target = Gateway;

    fn deref(&self) -> &Gateway {
        &self.gateway
    }
}

/// A lease holder's answer.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) response: BatchResponse,
    pub(crate) node: NodeId,
}

/// Work that is divided among ranges.
pub(crate) trait Piece: Clone + Send + 'static {
    /// Returns the first key.
    fn start(&self) -> &Bytes;
    /// Truncates the piece at `end`, which must be after its start, and returns the remainder.
    /// The default suits only a piece of one key, which has no remainder.
    fn cut(&mut self, _end: &Bytes) -> Option<Self> {
        None
    }
    /// Roughly its share of a batch, in bytes.
    fn size(&self) -> usize;
    /// Returns the part at or after `key`.
    fn rest_from(mut self, key: &Bytes) -> Option<Self> {
        if self.start() >= key { Some(self) } else { self.cut(key) }
    }
}

impl Piece for Bytes {
    fn start(&self) -> &Bytes {
        self
    }
    fn size(&self) -> usize {
        self.len()
    }
}

impl Piece for Put {
    fn start(&self) -> &Bytes {
        &self.key
    }
    fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

impl Piece for Span {
    fn start(&self) -> &Bytes {
        &self.start
    }
    fn cut(&mut self, end: &Bytes) -> Option<Self> {
        if self.end <= *end {
            return None;
        }
        let beyond = Span { start: end.clone(), end: self.end.clone() };
        self.end = end.clone();
        Some(beyond)
    }
    fn size(&self) -> usize {
        self.start.len() + self.end.len()
    }
}

/// How long a fan-out may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FanOutDeadline {
    /// Timeout for each batch, and the longest time without any response.
    pub(crate) each: Duration,
    /// Everything ends by this time of the monotonic clock.
    pub(crate) end: Duration,
}

impl FanOutDeadline {
    fn deadline(&self, env: &Env) -> Duration {
        env.clock.monotonic().saturating_add(self.each).min(self.end)
    }
}

/// Exponential backoff from 1 ms to 100 ms.
pub(crate) struct Backoff(Duration);

impl Backoff {
    pub(crate) fn new() -> Self {
        Backoff(Duration::from_millis(1))
    }

    /// Waits, or returns false at once when the deadline would pass meanwhile.
    pub(crate) async fn pause(&mut self, env: &Env, deadline: Duration) -> bool {
        let pause = self.0;
        self.0 = (pause * 2).min(Duration::from_millis(100));
        if env.clock.monotonic() + pause >= deadline {
            return false;
        }
        env.clock.sleep(pause).await;
        true
    }
}

impl Sender {
    pub(crate) fn new(env: Env, routing: Arc<dyn Routing<BatchProtocol>>, config: Config) -> Self {
        let gateway = Gateway {
            env,
            routing,
            config: Arc::new(config),
            first_beats: Arc::default(),
            running: Arc::default(),
            is_single_node: OnceLock::new(),
            spill: OnceLock::new(),
            free_slots: Default::default(),
            next_tag: AtomicU64::new(0),
            settings: ClusterSettings::default(),
        };
        Sender { gateway: Arc::new(gateway), here: None }
    }

    /// Lets transactions call the local server directly.
    pub(crate) fn beside(self, here: Weak<dyn Leaseholder>) -> Self {
        Sender { here: Some(here), ..self }
    }

    /// Returns the local server, if configured and still running.
    pub(crate) fn here(&self) -> Option<Arc<dyn Leaseholder>> {
        self.here.as_ref()?.upgrade()
    }

    /// Returns the range router.
    pub(crate) fn routing(&self) -> &dyn Routing<BatchProtocol> {
        &*self.routing
    }

    /// Returns the deadline `limit` from now.
    pub(crate) fn deadline_in(&self, limit: Duration) -> Duration {
        self.env.clock.monotonic().saturating_add(limit)
    }

    /// The range that holds `key`, as far as is known.
    pub(crate) async fn lookup(
        &self,
        key: &Bytes,
        deadline: Duration,
    ) -> Result<RangeDescriptor, SendError> {
        let descriptor = self.routing.lookup(key.clone(), deadline).await?;
        // Loops over ranges rely on this to make progress.
        if descriptor.contains_key(key) { Ok(descriptor) } else { Err(SendError::Unavailable) }
    }

    /// Looks up the range that contains the last keys of the non-empty span `[start, end)`.
    pub(crate) async fn lookup_before(
        &self,
        end: &Bytes,
        start: &Bytes,
        deadline: Duration,
    ) -> Result<RangeDescriptor, SendError> {
        let mut at = shortly_before(end).max(start.clone());
        loop {
            let descriptor = self.lookup(&at, deadline).await?;
            if descriptor.end >= *end {
                return Ok(descriptor);
            }
            // Another range begins before `end`. Each step advances by one range, so this
            // terminates.
            at = descriptor.end;
        }
    }

    /// Sends a batch to a range. A wrong number of responses counts as an unknown outcome.
    pub(crate) async fn send(
        &self,
        descriptor: RangeDescriptor,
        batch: Arc<BatchRequest>,
        repeatable: bool,
        deadline: Duration,
    ) -> Result<Answer, SendError> {
        self.route(descriptor, batch, repeatable, deadline).await
    }

    /// Returns the range of a key, if this node has its lease.
    pub(crate) fn leased_here(&self, key: &[u8]) -> Option<Arc<RangeDescriptor>> {
        self.here().filter(|here| here.has_lease(key))?.local_range(key)
    }

    /// Commits in one phase on the anchor's range. The answer of a leaseholder on this node has no
    /// responses, and its write timestamp is that of the commit.
    pub(crate) async fn commit(
        &self,
        range: &RangeDescriptor,
        commit: &Commit,
        deadline: Duration,
    ) -> Result<Answer, SendError> {
        if let Some(here) = self.here().filter(|here| here.has_lease(&commit.txn.anchor))
            && self.env.tasks.is_running()
        {
            let mut call = here.commit(range.id(), commit);
            // The caller's task may outlive its node, and the call must not.
            let call = poll_fn(|cx| match self.env.tasks.is_running() {
                true => call.poll_unpin(cx).map(Some),
                false => Poll::Ready(None),
            });
            let left = deadline.saturating_sub(self.env.clock.monotonic());
            match self.env.clock.timeout(left, call).await.flatten() {
                Some(Ok(committed)) => {
                    let ts = committed.as_ref().map_or(0, |ts| ts.raw());
                    let read_ts = ts;
                    let write_ts = ts;
                    let error = committed.err();
                    let response = BatchResponse { read_ts, write_ts, error, ..Default::default() };
                    return Ok(Answer { response, node: self.env.node_id });
                }
                // The commit has had no effect, and the router finds out where the range is now.
                Some(Err(refusal)) if refusal.reason() != RangeErrorReason::Unknown => {}
                Some(Err(_)) | None => return Err(SendError::Unknown),
            }
        }
        // Not repeatable: after a lease change, a second delivery could be refused although the
        // first committed (COMMIT-3).
        self.route(range.clone(), Arc::new(commit.to_batch()), false, deadline).await
    }

    async fn route(
        &self,
        descriptor: RangeDescriptor,
        batch: Arc<BatchRequest>,
        repeatable: bool,
        deadline: Duration,
    ) -> Result<Answer, SendError> {
        let requests = batch.requests.len();
        let sent = self.routing.send(descriptor, batch, repeatable, deadline);
        let (response, node) = sent.await?;
        if response.error.is_none() && response.responses.len() != requests {
            return Err(SendError::Unknown);
        }
        // A new ID must begin after the lease that has refused this one (ASYNC-LOCKS-5).
        if response.error.as_ref().is_some_and(|error| error.kind() == ErrorKind::Aborted)
            && response.now > self.env.clock.latest().raw()
        {
            // Ignore a clock that is too far ahead.
            let _ = self.env.clock.update(Timestamp::from_raw(response.now));
        }
        Ok(Answer { response, node })
    }

    /// Sends a batch to whichever range holds `key`.
    pub(crate) async fn send_to_key(
        &self,
        key: &Bytes,
        batch: Arc<BatchRequest>,
        repeatable: bool,
        deadline: Duration,
    ) -> Result<Answer, SendError> {
        self.send_to_range_of(key, |_| batch.clone(), repeatable, deadline).await
    }

    /// Like `send_to_key`, for a batch that depends on the range's bounds. The response belongs to
    /// the last batch built.
    pub(crate) async fn send_to_range_of(
        &self,
        key: &Bytes,
        mut batch_for: impl FnMut(&RangeDescriptor) -> Arc<BatchRequest>,
        repeatable: bool,
        deadline: Duration,
    ) -> Result<Answer, SendError> {
        let mut backoff = Backoff::new();
        loop {
            let descriptor = self.lookup(key, deadline).await?;
            let batch = batch_for(&descriptor);
            match self.send(descriptor, batch, repeatable, deadline).await {
                Err(SendError::Moved) if backoff.pause(&self.env, deadline).await => {}
                Err(SendError::Moved) => return Err(SendError::Unavailable),
                answer => return answer,
            }
        }
    }

    /// Groups ascending pieces by range and sends `batch_of` each group until all are answered. The
    /// requests must be idempotent. After an error, some may have executed.
    pub(crate) async fn fan_out<P: Piece>(
        &self,
        pieces: Vec<P>,
        bound: FanOutDeadline,
        batch_of: impl Fn(&[P]) -> BatchRequest,
    ) -> Result<Vec<(Vec<P>, Answer)>, SendError> {
        let mut backoff = Backoff::new();
        let mut pending = pieces;
        let mut answers = Vec::new();
        let mut answered = 0;
        let mut deadline = bound.deadline(&self.env);
        loop {
            if answers.len() > answered {
                answered = answers.len();
                deadline = bound.deadline(&self.env);
            }
            let mut sends = Vec::new();
            let failed = Arc::new(AtomicBool::new(false));
            for (descriptor, division) in self.divide(pending, deadline).await? {
                let sender = self.clone();
                let batch = Arc::new(batch_of(&division));
                let failed = failed.clone();
                sends.push(async move {
                    if failed.load(Ordering::Relaxed) {
                        return (division, Err(SendError::Unavailable));
                    }
                    let deadline = bound.deadline(&sender.env);
                    let answer = sender.send(descriptor, batch, true, deadline).await;
                    let is_failure = answer.as_ref().is_err_and(|e| *e != SendError::Moved);
                    failed.fetch_or(is_failure, Ordering::Relaxed);
                    (division, answer)
                });
            }
            // After a failure, send no more batches but await those already sent, so that none runs
            // on without the caller's knowledge.
            let done: Vec<_> = match sends.len() <= FAN_OUT {
                // A buffered stream wakes its own task, for which the runtime wakes another thread.
                true => futures::future::join_all(sends).await,
                false => futures::stream::iter(sends).buffered(FAN_OUT).collect().await,
            };
            pending = Vec::new();
            let mut failure = None;
            for (division, answer) in done {
                match answer {
                    Ok(answer) => answers.push((division, answer)),
                    Err(SendError::Moved) => pending.extend(division),
                    Err(error) => failure = failure.or(Some(error)),
                }
            }
            if let Some(error) = failure {
                return Err(error);
            }
            if pending.is_empty() {
                return Ok(answers);
            }
            if !backoff.pause(&self.env, deadline).await {
                return Err(SendError::Unavailable);
            }
        }
    }

    /// Groups ascending pieces by range, each group within the bounds of a batch.
    pub(crate) async fn divide<P: Piece>(
        &self,
        pieces: Vec<P>,
        deadline: Duration,
    ) -> Result<Vec<(RangeDescriptor, Vec<P>)>, SendError> {
        let mut divisions: Vec<(RangeDescriptor, Vec<P>)> = Vec::new();
        let mut bytes = 0;
        for piece in pieces {
            let mut rest = Some(piece);
            while let Some(mut piece) = rest.take() {
                let last = divisions.last().filter(|(d, _)| d.contains_key(piece.start()));
                let (descriptor, full) = match last {
                    Some((descriptor, division)) => {
                        let full = division.len() >= self.config.batch_requests
                            || bytes + piece.size() > self.config.batch_bytes;
                        (descriptor.clone(), full)
                    }
                    None => (self.lookup(piece.start(), deadline).await?, true),
                };
                rest = piece.cut(&descriptor.end);
                if full {
                    divisions.push((descriptor, Vec::new()));
                    bytes = 0;
                }
                bytes += piece.size();
                let (_, division) = divisions.last_mut().expect("one was there or was just pushed");
                division.push(piece);
            }
        }
        Ok(divisions)
    }
}

/// Returns a key just below `key`, though not always its immediate predecessor.
fn shortly_before(key: &Bytes) -> Bytes {
    let Some((last, head)) = key.split_last() else { return Bytes::new() };
    let mut before = head.to_vec();
    // If the last byte is zero, dropping it gives the immediate predecessor.
    if *last > 0 {
        before.push(last - 1);
        before.extend([0xff; 16]);
    }
    before.into()
}

/// A request for each of the writes.
pub(super) fn writes(puts: &[Put]) -> Vec<Request> {
    puts.iter().map(|put| request(RequestKind::Put(put.clone()))).collect()
}

/// Wraps `kind` in a request.
pub(crate) fn request(kind: RequestKind) -> Request {
    Request { kind: Some(kind) }
}
