//! The gateway's side of bulk ingestion: writes sorted pairs as committed versions, without a
//! transaction or intents.
//!
//! A load is not atomic, and each run is visible once it is written. Load into a span that nobody
//! uses, publish the span in a transaction at or above [`Ingested::max_ts`], and undo a failed load
//! with [`crate::db::Db::clear_span`]. `server::command::ingest` states the rules for each run.

mod clear;
mod delivery;

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::engine::{Run, RunBuilder};
use kv::placement::zone_config::SizeLimits;
use kv::regions::trips::Background;
use tokio::sync::oneshot;

pub(crate) use self::clear::clear_span;
pub use crate::api::RunSource;
use crate::api::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use crate::coordinator::TxnError;
use crate::coordinator::sender::Sender;
pub use crate::rows::Checksum;
use crate::task::spawn_owned;

/// The weight of a full run. Each run costs the engine several syncs, and delays other writes.
const RUN_BYTES: usize = 8 << 20;
/// Runs in flight: one being applied, one being replicated and one being evaluated.
const RUNS_IN_FLIGHT: usize = 3;
/// The longest wait for a split and scatter. A replica move may queue behind other snapshots.
const SCATTER_WAIT: Duration = Duration::from_millis(500);
/// The wait for all ranges that are prepared together, beyond [`SCATTER_WAIT`] for each.
const PREPARATION_WAIT: Duration = Duration::from_secs(10);
/// The most range boundaries at which [`Ingester::align`] ends runs. Each may take a lookup.
const BOUNDS_MAX: usize = 64;

/// How a load treats a key that already has a value. A deleted key counts as absent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Existing {
    /// The key is a duplicate, even if the values are equal.
    #[default]
    Reject,
    /// An equal value counts as written, so a job can repeat its work after a crash.
    AcceptEqual,
}

/// Options of a load.
#[derive(Clone, Copy, Debug, Default)]
pub struct IngestOptions {
    /// How to treat existing keys.
    pub existing: Existing,
}

/// The totals of the pairs that leaseholders have acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ingested {
    /// The number of pairs.
    pub count: u64,
    /// The length of their keys and values.
    pub bytes: u64,
    /// Their checksum, as the leaseholders computed it.
    pub checksum: Checksum,
    /// A read at or above this timestamp sees them all. The gateway's clock has passed it.
    pub max_ts: Timestamp,
}

impl Ingested {
    fn merge(&mut self, other: Ingested) {
        self.count += other.count;
        self.bytes += other.bytes;
        self.checksum.merge(other.checksum);
        self.max_ts = self.max_ts.max(other.max_ts);
    }
}

/// Why a load failed. Any of its runs may have been written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IngestError {
    /// A key was pushed twice, or already had a value.
    #[error("duplicate key {}", key.escape_ascii())]
    Duplicate {
        /// The key.
        key: Bytes,
    },
    /// A run could not be written.
    #[error(transparent)]
    Txn(#[from] TxnError),
}

/// A load in progress. Dropping it stops the sending of runs.
pub struct Ingester {
    sender: Sender,
    options: IngestOptions,
    source_ts: Option<Timestamp>,
    source: Option<RunSource>,
    current: RunBuilder,
    /// The weight at which `current` is full.
    limit: usize,
    /// The range boundaries that no key has passed yet, the highest first.
    bounds: Vec<Bytes>,
    /// The ascending ends of the spans that no run crosses, and the one that `current` lies before.
    ends: Vec<Bytes>,
    end: usize,
    full: VecDeque<Run>,
    in_flight: VecDeque<oneshot::Receiver<Result<Ingested, IngestError>>>,
    /// The highest end key of the runs sent so far.
    frontier: Bytes,
    /// The bytes that have extended the frontier since the last split.
    since_split: u64,
    /// The first failure of a run replaces the totals, so no later call can report success.
    totals: Result<Ingested, IngestError>,
}

impl Ingester {
    pub(crate) fn new(sender: Sender, options: IngestOptions) -> Self {
        Ingester {
            sender,
            options,
            source_ts: None,
            source: None,
            current: RunBuilder::default(),
            limit: RUN_BYTES,
            bounds: Vec::new(),
            ends: Vec::new(),
            end: 0,
            full: VecDeque::new(),
            in_flight: VecDeque::new(),
            frontier: Bytes::new(),
            since_split: 0,
            totals: Ok(Ingested::default()),
        }
    }

    /// Makes later runs fail if one of their keys was deleted at or after `ts`, or if garbage
    /// collection has passed `ts`. A job uses this so that a replaced runner cannot restore keys.
    pub fn set_source_ts(&mut self, ts: Timestamp) {
        self.source_ts = Some(ts);
    }

    /// Marks later runs as one part of a divided load. The caller makes the promises of
    /// [`RunSource`], so a key that two parts share is not reported as a duplicate.
    pub fn set_source(&mut self, source: RunSource) {
        self.source = Some(source);
    }

    /// Starts a new range at the first run. The parts of a divided load would otherwise all begin
    /// in one range.
    pub fn start_own_range(&mut self) {
        self.since_split = u64::MAX / 2;
    }

    /// Starts a range at each of the ascending keys and spreads them over the nodes, for a load
    /// whose runs will overlap. A failure only makes the load slower.
    #[kv::boxed]
    pub async fn prepare_ranges(&self, keys: Vec<Bytes>) {
        let clock = &self.sender.env.clock;
        let deadline = clock.monotonic() + PREPARATION_WAIT;
        for key in keys {
            // A split during the previous move would leave both sides with its learner.
            let wait = deadline.saturating_sub(clock.monotonic()).max(SCATTER_WAIT);
            split_and_scatter(&self.sender, key, wait).await;
        }
    }

    /// Keeps each run within one of these ascending spans. A run would otherwise latch and check
    /// the keys between them, which others are using.
    pub fn keep_within(&mut self, spans: &[Range<Bytes>]) {
        self.ends = spans.iter().map(|span| span.end.clone()).collect();
    }

    /// Ends later runs at the boundaries of the ranges in `span`. A run that crosses one is encoded
    /// twice, and may leave a piece that is too small for the engine to ingest.
    #[kv::boxed]
    pub async fn align(&mut self, span: Range<Bytes>) {
        let deadline = self.sender.env.clock.monotonic() + self.sender.config.op_timeout;
        let mut bounds = Vec::new();
        let mut key = span.start;
        while bounds.len() < BOUNDS_MAX {
            // The delivery of a run reports a range that cannot be found.
            let Ok(range) = self.sender.lookup(&key, deadline).await else { break };
            if range.end >= span.end {
                break;
            }
            key = range.end.clone();
            bounds.push(key.clone());
        }
        bounds.reverse();
        self.bounds = bounds;
    }

    /// Buffers a pair. Keys should ascend: a lower key starts a new run, and overlapping runs are
    /// slower. Call [`Ingester::send`] whenever [`Ingester::is_full`] returns true.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), IngestError> {
        check_pair(key, value)?;
        match key.cmp(self.current.last_key()) {
            Ordering::Equal => {
                return Err(IngestError::Duplicate { key: Bytes::copy_from_slice(key) });
            }
            Ordering::Less => self.cut(0),
            Ordering::Greater if self.current.weight() + key.len() + value.len() > self.limit => {
                self.cut(self.limit);
            }
            Ordering::Greater => {}
        }
        while self.bounds.pop_if(|bound| &bound[..] <= key).is_some() {
            self.cut(0);
        }
        if self.ends.get(self.end).is_some_and(|end| &end[..] <= key) {
            self.cut(0);
        }
        // A run goes to one range at once, so keep it well below the range's size limit.
        if self.current.last_key().is_empty() {
            self.end = self.ends.partition_point(|end| &end[..] <= key);
            self.limit = RUN_BYTES.min((self.size_limits(key).segment / 4) as usize);
        }
        self.current.push(key, value);
        Ok(())
    }

    /// Returns true if a run is ready to be sent.
    pub fn is_full(&self) -> bool {
        !self.full.is_empty()
    }

    /// Hands the full runs to background tasks, and waits while too many are in flight.
    /// Cancel-safe.
    #[kv::boxed]
    pub async fn send(&mut self) -> Result<(), IngestError> {
        while let Some(run) = self.full.front().cloned() {
            self.wait(RUNS_IN_FLIGHT - 1).await?;
            self.split_ahead(&run).await;
            let env = &self.sender.env;
            let existing = self.options.existing;
            let sender = self.sender.clone();
            let source = self.source.clone();
            let work =
                delivery::deliver(sender, run, env.clock.now(), self.source_ts, existing, source);
            let work = Background::Writes.meter().measure(Box::pin(work));
            self.in_flight.push_back(spawn_owned(env, "ingest", work));
            // Remove the run only once its task exists, so that a cancelled call loses none.
            self.full.pop_front();
            // Otherwise the new task may wait on this thread while the caller fills the next run.
            env.tasks.give_way().await;
        }
        Ok(())
    }

    /// Waits until all pushed pairs are durable, and returns the totals so far.
    #[kv::boxed]
    pub async fn flush(&mut self) -> Result<Ingested, IngestError> {
        self.cut(0);
        self.send().await?;
        let totals = self.wait(0).await?;
        // A leaseholder's clock may be ahead. The caller's next transaction must read above the
        // runs.
        self.sender.env.clock.reach(totals.max_ts).await;
        Ok(totals)
    }

    /// Flushes and ends the load.
    pub async fn finish(mut self) -> Result<Ingested, IngestError> {
        self.flush().await
    }

    /// Discards the buffered pairs and waits for the runs in flight.
    pub async fn abort(self) {
        futures::future::join_all(self.in_flight).await;
    }

    fn cut(&mut self, next_capacity: usize) {
        let run = std::mem::replace(&mut self.current, RunBuilder::with_capacity(next_capacity));
        self.full.extend(run.finish());
    }

    fn size_limits(&self, key: &[u8]) -> SizeLimits {
        self.sender.routing().zone_config(key).size_limits(key)
    }

    /// Waits until at most `runs` are in flight.
    async fn wait(&mut self, runs: usize) -> Result<Ingested, IngestError> {
        let _trips = Background::Writes.wait();
        while self.in_flight.len() > runs
            && let Ok(totals) = &mut self.totals
        {
            match (&mut self.in_flight[0]).await {
                Ok(Ok(ingested)) => totals.merge(ingested),
                Ok(Err(error)) => self.totals = Err(error),
                // The task ended without a result, as when the node stops.
                Err(_) => self.totals = Err(TxnError::Unavailable.into()),
            }
            self.in_flight.pop_front();
        }
        self.totals.clone()
    }

    /// Starts a new range at `run` once the load has filled three quarters of the previous one.
    /// Ranges that receive overlapping runs split by size instead.
    async fn split_ahead(&mut self, run: &Run) {
        if run.start >= self.frontier {
            let bytes = run.bytes + run.count * crate::mvcc::VERSION_HEADER_BYTES as u64;
            let target = self.size_limits(&run.start).range / 4 * 3;
            // Split before the data arrives: an empty range moves to another node cheaply.
            if self.since_split > 0 && self.since_split + bytes > target {
                split_and_scatter(&self.sender, run.start.clone(), SCATTER_WAIT).await;
                self.since_split = 0;
            }
            self.since_split += bytes;
        }
        self.frontier = self.frontier.clone().max(run.end.clone());
    }
}

/// Starts a split and scatter in the background, and waits at most `wait` for it.
async fn split_and_scatter(sender: &Sender, key: Bytes, wait: Duration) {
    let (split, (done, finished)) =
        (sender.routing().split_and_scatter(key), oneshot::channel::<()>());
    let task = async move {
        if let Err(error) = split.await {
            tracing::debug!(%error, "cannot split and scatter ahead of a load");
        }
        drop(done);
    };
    sender.env.tasks.spawn("scatter", Box::pin(task));
    sender.env.clock.timeout(wait, finished).await;
}

fn check_pair(key: &[u8], value: &[u8]) -> Result<(), TxnError> {
    match (key.len(), value.len()) {
        (0, _) => Err(TxnError::Invalid("a key must not be empty".into())),
        (bytes, _) if bytes > MAX_KEY_BYTES => Err(TxnError::KeyTooLarge { bytes }),
        (_, bytes) if bytes > MAX_VALUE_BYTES => Err(TxnError::RowTooLarge { bytes }),
        _ => Ok(()),
    }
}
