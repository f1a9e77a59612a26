//! The gateway's transactional key-value API.

use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
pub use kv::api::Leaseholders;
use kv::api::{ResolvedZoneConfig, Routing};
use kv::clock::Timestamp;
use kv::env::Env;
pub use kv::node_status::NodeInfo;
use kv::report::Reports;
use kv::rpc::RangeStatus;
use kv::version::NodeVersion;

use crate::api::{BatchProtocol, Leaseholder, Span, TxnRecord};
pub use crate::api::{
    ContendedLock, KeyChange, LockCondition, LockInfo, LockStrength, TxnMeta, WaitPolicy,
};
use crate::cluster_settings::ClusterSettings;
use crate::coordinator::cleanup::Unresolved;
pub use crate::coordinator::config::{Config, TxnOptions};
use crate::coordinator::sender::Sender;
pub use crate::coordinator::spill::{SpillFile, SpillStorage};
pub use crate::coordinator::{Access, Attempt, Condition, Event, Expect, Flush, Gateway, KeyRole};
pub use crate::coordinator::{At, AwaitWritesUntil, LockTimeout, OnDeadlock, OwnWrites, Replicate};
pub use crate::coordinator::{
    BodyError, CommitDeadline, EarlyMove, Isolation, LockWaitObserver, PageRead, ReadLog, Released,
    RetryCause, RowLock, Savepoint, ScanStream, SessionLocks, SpanPage, StatementSnapshot,
    TxnError, TxnHandle, WriteView,
};
pub use crate::coordinator::{BufferBudget, KeyScope, OuterReads, SuspendedWait, change_tag};
pub use crate::coordinator::{Checkpoint, Replay, Settled, Warrant, WarrantSource, Warrants};
pub use crate::coordinator::{LocalRead, PlanReads, Prefetch, ReadStatus, SnapshotRule, SpanEnd};
pub use crate::coordinator::{LockBatch, TakenKey, TentativeLocks};
pub use crate::coordinator::{Scope, SharedAdmission, StatementOptions, Txn, Validate};
pub use crate::coordinator::{Unlocked, ValidatedReads, WaitLink, WriteStatus};
pub use crate::coordinator::{WithPolicy, Writers};
pub use crate::coordinator::{bulk, bytes_in, changes, has_read_ahead, lock_ahead};
use crate::coordinator::{list_locks, report_wait};
pub use crate::coordinator::{shared_snapshot, stock, written};
use crate::feed::{Feed, FeedOptions};
use crate::ingest::{self, IngestOptions, Ingester};

/// A range's status, for display.
#[derive(Clone, Debug)]
pub struct RangeInfo {
    /// The range ID.
    pub id: u64,
    /// First key.
    pub start: Bytes,
    /// End key, exclusive.
    pub end: Bytes,
    /// The size of its MVCC versions.
    pub bytes: u64,
    /// The node that serves it.
    pub lease_holder: u64,
    /// The nodes that have a replica.
    pub nodes: Vec<u64>,
    /// The nodes with voters that are not being added or removed.
    pub voters: Vec<u64>,
    /// True if the range starts at a manual split.
    pub is_manual: bool,
}

impl From<RangeStatus> for RangeInfo {
    fn from(RangeStatus { descriptor, bytes, lease_holder, .. }: RangeStatus) -> Self {
        let mut nodes: Vec<u64> = descriptor.replicas.iter().map(|r| r.node_id).collect();
        let mut voters: Vec<u64> = descriptor.voters().map(|r| r.node_id).collect();
        nodes.sort_unstable();
        voters.sort_unstable();
        let id = descriptor.range_id;
        let start = descriptor.start;
        let end = descriptor.end;
        let is_manual = descriptor.kept_until_ms == u64::MAX;
        RangeInfo { id, start, end, bytes, lease_holder, nodes, voters, is_manual }
    }
}

/// A gateway to the database. Cheap to clone.
#[derive(Clone)]
pub struct Db {
    sender: Sender,
    reports: Reports,
}

impl Db {
    /// A gateway on the node of `env` that reaches the ranges through `routing`.
    pub fn new(env: Env, routing: Arc<dyn Routing<BatchProtocol>>, config: Config) -> Self {
        Db { reports: Reports::new(env.clone()), sender: Sender::new(env, routing, config) }
    }

    pub(crate) fn sender(&self) -> &Sender {
        &self.sender
    }

    /// Returns the node's diagnostic reports.
    pub fn reports(&self) -> &Reports {
        &self.reports
    }

    /// The gateway's cluster version, for checking gates.
    pub fn version(&self) -> &NodeVersion {
        &self.sender.env.version
    }

    /// This node's copy of the cluster settings.
    pub fn settings(&self) -> &ClusterSettings {
        &self.sender.settings
    }

    /// Enables fast-path reads of uncontended keys from the local transaction server.
    #[must_use]
    pub fn beside(self, server: Weak<dyn Leaseholder>) -> Db {
        Db { sender: self.sender.beside(server), reports: self.reports }
    }

    /// Sets the test for whether this is the cluster's only node, which saves replicated locks
    /// (ISOLATION-6). A wrong answer can only cause a serialization failure.
    pub fn detect_single_node(&self, test: impl Fn() -> bool + Send + Sync + 'static) {
        self.sender.is_single_node.get_or_init(|| Box::new(test));
    }

    /// True if that test shows other nodes.
    pub fn has_peers(&self) -> bool {
        self.sender.is_single_node.get().is_some_and(|is_single| !is_single())
    }

    /// Returns the likely leaseholders of a span, without a request.
    pub fn leaseholders(&self, span: &Range<Bytes>) -> Leaseholders {
        self.sender.routing().leaseholders(span)
    }

    /// Lets feeds sort a backlog in temporary files. Without them, a feed reads a backlog again for
    /// every half of [`Config::feed_bytes`].
    pub fn set_spill_storage(&self, storage: Arc<dyn SpillStorage>) {
        self.sender.spill.get_or_init(|| storage);
    }

    /// Creates an empty set of session locks. `connection` is for diagnostics. Sends nothing.
    pub fn session_locks(&self, connection: i32) -> SessionLocks {
        SessionLocks::new(self.sender.clone(), connection)
    }

    /// Lists the held and awaited locks in a half-open span. The result may be slightly stale.
    #[kv::boxed]
    pub async fn locks(&self, (start, end): (Bytes, Bytes)) -> Result<Vec<LockInfo>, TxnError> {
        list_locks(&self.sender, Span { start, end }).await
    }

    /// Lists the locks that requests wait for in this node's ranges. See [`StatementOptions::connection`].
    pub fn contended_locks(&self) -> Vec<ContendedLock> {
        self.sender.here().map(|here| here.contended_locks()).unwrap_or_default()
    }

    /// Tells the deadlock detector, in the background, that `waiter` waits for `holder` outside the
    /// lock table. Only a transaction that waits for a lock can become the victim.
    pub fn report_wait(&self, waiter: &TxnMeta, holder: &TxnMeta) {
        report_wait(&self.sender, waiter, holder);
    }

    /// Begins a transaction, now. Sends nothing.
    pub fn begin(&self, options: TxnOptions) -> Txn {
        Txn(TxnHandle::begin(self.sender.clone(), options))
    }

    /// Like [`Db::begin`], and charges the writes that the gateway keeps to `budget`.
    pub fn begin_within(&self, options: TxnOptions, budget: Arc<dyn BufferBudget>) -> Txn {
        let mut txn = self.begin(options);
        txn.charge_to(budget);
        txn
    }

    /// Begins a read-only transaction at `ts`, which the local clock must have reached. It has
    /// nothing to commit, and so needs no owner.
    pub fn snapshot(&self, ts: Timestamp) -> TxnHandle {
        TxnHandle::begin(
            self.sender.clone(),
            TxnOptions { as_of: Some(ts), ..TxnOptions::default() },
        )
    }

    /// Returns the warrants with which other nodes commit for this node's clients.
    pub fn warrants(&self) -> Warrants<'_> {
        Warrants(&self.sender)
    }

    /// Returns an ended transaction, which can take the place of one that is lent. It costs no ID,
    /// clock reading or hold on garbage collection.
    pub fn placeholder(&self) -> Txn {
        Txn(TxnHandle::placeholder(self.sender.clone()))
    }

    /// Subscribes to commits in a non-empty half-open span after `from`, which is a read, commit or
    /// resolved timestamp. Sends nothing.
    pub fn subscribe(&self, span: Range<Bytes>, from: Timestamp, options: FeedOptions) -> Feed {
        self.subscribe_spans(vec![span], from, options)
    }

    /// Like [`Db::subscribe`], for ascending, disjoint spans.
    pub fn subscribe_spans(
        &self,
        spans: Vec<Range<Bytes>>,
        from: Timestamp,
        options: FeedOptions,
    ) -> Feed {
        Feed::new(self.sender.clone(), spans, from, options)
    }

    /// Returns the latest timestamp that is closed on all local replicas, usually a few seconds
    /// ago, or `None` without replicas. Reads there need no other node ([`Txn::look_back`]).
    pub fn closed_here(&self) -> Option<Timestamp> {
        self.sender.routing().closed_here()
    }

    /// Runs `body` in a transaction and commits it. On [`TxnError::Retry`] it restarts with backoff
    /// and a higher priority. Other errors roll back and are returned. The body may run many times,
    /// so it must have no effects outside the transaction.
    ///
    /// The body has the form `|txn| Box::pin(async move { .. })` and owns its captures, because the
    /// compiler cannot prove an async closure's captures `Send`.
    pub async fn run<T, E: BodyError>(
        &self,
        options: TxnOptions,
        body: impl for<'t> FnMut(&'t mut TxnHandle) -> BoxFuture<'t, Result<T, E>>,
    ) -> Result<T, E> {
        self.run_dated(options, body).await.map(|(output, _)| output)
    }

    /// As [`Db::run`], with the time of the commit, which this node's clock may not show yet.
    pub async fn run_dated<T, E: BodyError>(
        &self,
        options: TxnOptions,
        mut body: impl for<'t> FnMut(&'t mut TxnHandle) -> BoxFuture<'t, Result<T, E>>,
    ) -> Result<(T, Timestamp), E> {
        let mut options = options;
        let mut restarts = 0;
        loop {
            let mut txn = self.begin(options);
            let error = match body(&mut txn).await {
                Ok(output) => match txn.commit().await {
                    Ok(ts) => return Ok((output, ts)),
                    Err(error) => E::from(error),
                },
                Err(error) => error,
            };
            txn.rollback();
            drop(txn);
            let again = error.as_txn_error().is_some_and(TxnError::is_retry);
            if !again
                || restarts == self.sender.config.max_restarts
                || self.has_passed(options.deadline)
            {
                return Err(error);
            }
            restarts += 1;
            options.priority = options.priority.saturating_add(1);
            self.pause(restarts).await;
        }
    }

    /// Returns the oldest timestamp that this node's transactions keep from garbage collection.
    pub fn oldest_snapshot(&self) -> Option<Timestamp> {
        self.sender.running.oldest(Timestamp::MAX).into_iter().map(|(_, ts)| ts).min()
    }

    /// Begins a bulk load. Sends nothing.
    pub fn ingester(&self, options: IngestOptions) -> Ingester {
        Ingester::new(self.sender.clone(), options)
    }

    /// Deletes all keys of a span that is out of use, range by range, and returns the highest
    /// commit timestamp. Idempotent but not atomic. The data is removed by span after its GC age.
    #[kv::boxed]
    pub async fn clear_span(&self, span: Range<Bytes>) -> Result<Timestamp, TxnError> {
        ingest::clear_span(&self.sender, span).await
    }

    /// Splits a range at `key`, without waiting for or disturbing transactions.
    #[kv::boxed]
    pub async fn split(&self, key: Bytes) -> Result<(), TxnError> {
        self.sender.routing().split(key).await.map_err(TxnError::from_send)
    }

    /// The ranges that have keys in a span, in their order.
    #[kv::boxed]
    pub async fn ranges(&self, span: Range<Bytes>) -> Result<Vec<RangeInfo>, TxnError> {
        let mut ranges: Vec<RangeInfo> = Vec::new();
        let mut next = span.start;
        while next < span.end {
            let status = self.sender.routing().status(next).await.map_err(TxnError::from_send)?;
            next = status.descriptor.end.clone();
            ranges.push(status.into());
        }
        Ok(ranges)
    }

    /// The range that holds `key`, narrowed to that key's segment ([`kv::range::segments`]).
    #[kv::boxed]
    pub async fn segment(&self, key: Bytes) -> Result<RangeInfo, TxnError> {
        let status = self.sender.routing().status(key.clone()).await;
        Ok(status.map_err(TxnError::from_send)?.segment_at(&key).into())
    }

    /// The cluster's nodes.
    #[kv::boxed]
    pub async fn nodes(&self) -> Result<Vec<NodeInfo>, TxnError> {
        let answer = self.sender.routing().nodes().await.map_err(TxnError::from_send)?;
        Ok(answer.infos(self.sender.env.clock.now().wall_ms()))
    }

    /// Returns the zone configuration of a key, as this node last heard of it.
    pub fn zone_config_at(&self, key: &[u8]) -> Arc<ResolvedZoneConfig> {
        self.sender.routing().zone_config(key)
    }

    /// Returns the default zone configuration ([`crate::zone_config`]).
    pub fn default_zone_config(&self) -> Arc<ResolvedZoneConfig> {
        self.sender.routing().default_zone_config()
    }

    /// Cleans up a finalized transaction whose gateway is gone.
    pub(crate) async fn clean_up(&self, anchor: Bytes, id: Bytes, record: TxnRecord) {
        // If the node stops first, another node will find the record.
        let _ = Unresolved::spawn_for_record(anchor, id, record, &self.sender).await;
    }

    fn has_passed(&self, deadline: Option<Duration>) -> bool {
        deadline.is_some_and(|deadline| self.sender.env.clock.monotonic() >= deadline)
    }

    /// Sleeps for 1 to 2 ms, doubling per restart up to 500 ms. The jitter keeps conflicting
    /// transactions from colliding again.
    async fn pause(&self, restarts: u32) {
        let longest = (1_000u64 << restarts.min(20)).min(500_000);
        let micros = longest / 2 + self.sender.env.rng.below(longest / 2 + 1);
        self.sender.env.clock.sleep(Duration::from_micros(micros)).await;
    }
}
