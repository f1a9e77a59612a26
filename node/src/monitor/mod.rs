//! Measures a node, for Prometheus and the console.
//!
//! Each layer counts its own work. This module reads those counters on request, and samples some of
//! them into a [`history`]. It writes only events, and a lost quorum delays it only briefly.

#![expect(clippy::disallowed_methods, reason = "it measures the real process by the real clock")]

pub(crate) mod cached;
mod exposition;
pub(crate) mod history;
mod metrics;
mod peer_history;
pub(crate) mod reports;
pub(crate) mod table_usage;
mod usage;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use kv::engine::{DiskSpace, Engine, EngineStats};
use kv::placement::Locality;
use kv::service::{HealthMonitor, HealthReport};
use kv::store::stats::{self, RangeHealth, RangeStats};
use sql::session::SqlEngine;
use sql::session::overview::JobHistory;
use tokio::sync::{Semaphore, oneshot};

use self::cached::{Cached, Reading};
use self::history::{History, SAMPLE_SECONDS, Sample};
use self::peer_history::PeerHistory;
use crate::node::Node;
use crate::pki::{Expiry, NodeTls};
use crate::real_node::RealNode;

/// A dead node's charts end up to this long before it died.
const COPY_PERIOD: Duration = Duration::from_secs(4);
const COPY_TIMEOUT: Duration = Duration::from_secs(1);

/// A node that has just started has not heard from its peers yet, and knows no leaders.
const STARTUP_SECONDS: u64 = 5;

type Storage = (EngineStats, Option<DiskSpace>);

/// A node's measurements.
pub struct Monitor {
    pub(crate) node: Node,
    pub(crate) store_engine: Arc<dyn Engine>,
    pub(crate) engine: Arc<SqlEngine>,
    pub(crate) tls: Option<Arc<NodeTls>>,
    health: HealthMonitor,
    /// Unix seconds.
    started: u64,
    history: Mutex<History>,
    peers: Mutex<PeerHistory>,
    storage: Cached<Storage>,
    jobs: Cached<JobHistory>,
    /// Scrapes need no login, so only one runs at a time.
    scrapes: Arc<Semaphore>,
}

#[derive(Default)]
struct RangeCounts {
    all: u64,
    unavailable: u64,
    under_replicated: u64,
    led: u64,
    /// All ranges of the cluster, on the one node that knows them.
    in_cluster: Option<u64>,
}

impl Monitor {
    /// Starts sampling and answering other nodes. Both end with the node.
    pub(crate) fn start(
        real: &RealNode,
        engine: Arc<SqlEngine>,
        tls: Option<Arc<NodeTls>>,
    ) -> Arc<Self> {
        let node = real.node();
        let monitor = Arc::new(Monitor {
            node: node.clone(),
            store_engine: real.engine.clone(),
            engine,
            tls,
            health: HealthMonitor::start(node.env(), node.store()),
            started: node.env().clock.now_us() / 1_000_000,
            history: Mutex::default(),
            peers: Mutex::default(),
            storage: Cached::default(),
            jobs: Cached::default(),
            scrapes: Arc::new(Semaphore::new(1)),
        });
        reports::register(&monitor);
        node.env().tasks.spawn("monitor", Box::pin(monitor.clone().sample()));
        node.env().tasks.spawn("monitor.peers", Box::pin(monitor.clone().copy_peers()));
        monitor
    }

    /// Samples at multiples of the period, so that the points of all nodes line up.
    async fn sample(self: Arc<Self>) {
        let clock = &self.node.env().clock;
        let store = self.node.store();
        let period = SAMPLE_SECONDS * 1_000_000;
        let mut has_quorum = true;
        loop {
            let now = clock.now_us();
            let due = (now + period / 4).next_multiple_of(period);
            clock.sleep(Duration::from_micros(due - now)).await;
            let sample = Sample::take(due / 1_000_000, store, &self.engine);
            self.history().record(sample, store);
            has_quorum = self.record_quorum(has_quorum);
        }
    }

    /// Keeps the [`peer_history`] current.
    async fn copy_peers(self: Arc<Self>) {
        let env = self.node.env();
        let client = self.node.db().reports();
        loop {
            env.clock.pace(COPY_PERIOD).await;
            let now = self.unix_now();
            let nodes: Vec<_> = {
                let known = self.node.store().nodes();
                let locality = |id| known.get(id).map(|node| Locality::known(&node.locality));
                client
                    .nodes()
                    .into_iter()
                    .map(|id| (id, locality(id).unwrap_or_default()))
                    .collect()
            };
            // All at once, so that dead nodes do not delay the copies of the others.
            let watched = peer_history::watched(&nodes, env.node_id);
            let mut calls = Vec::new();
            for node in &watched {
                let seconds = self.peers().missing(*node, now).to_string();
                calls.push(client.ask(*node, reports::SERIES, seconds.into(), COPY_TIMEOUT));
            }
            let answers = futures::future::join_all(calls).await;
            for (node, answer) in watched.into_iter().zip(answers) {
                let points = answer.ok().and_then(|json| serde_json::from_slice(&json).ok());
                if let Some(serde_json::Value::Array(points)) = points {
                    self.peers().add(node, &points);
                }
            }
            self.peers().expire(now);
        }
    }

    /// Records an outage in the event log. The node registry cannot, because it needs a majority.
    /// Returns whether all local ranges have a quorum.
    fn record_quorum(&self, had_quorum: bool) -> bool {
        let lost = self.report().lost_quorum;
        let events = &self.engine.events;
        match (had_quorum, &lost) {
            (true, Some(lost)) => events.record("quorum_lost", "", lost),
            (false, None) => {
                events.record("quorum_restored", "", "all ranges on this node have a quorum again")
            }
            _ => {}
        }
        lost.is_none()
    }

    /// Runs an HTTP request's work beside statements, where it cannot delay heartbeats. It keeps
    /// its permit even if the client disconnects. Returns `None` if the node stops.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        permits: &Arc<Semaphore>,
        work: BoxFuture<'static, T>,
    ) -> Option<T> {
        let permit = permits.clone().acquire_owned().await.ok()?;
        let (sender, result) = oneshot::channel();
        let task = async move {
            let _permit = permit;
            let _ = sender.send(work.await);
        };
        self.node.env().tasks.spawn("http.request", Box::pin(task));
        result.await.ok()
    }

    /// Returns the metrics in Prometheus's text format, or `None` if the node stops.
    pub(crate) async fn scrape(self: Arc<Self>) -> Option<Result<String, String>> {
        let monitor = self.clone();
        self.run(&self.scrapes, Box::pin(async move { metrics::scrape(&monitor).await })).await
    }

    /// Returns the latest result of the health checks.
    pub(crate) fn report(&self) -> HealthReport {
        self.health.report()
    }

    /// Returns the records of the cluster's jobs.
    pub(crate) async fn jobs(&self, max_age: Duration) -> Reading<JobHistory> {
        let db = self.node.db().clone();
        let read =
            Box::pin(async move { JobHistory::load(&db).await.map_err(|error| error.message) });
        self.jobs.get(self.node.env(), max_age, read).await
    }

    async fn storage(&self) -> Option<Arc<Storage>> {
        let store = self.node.store().clone();
        let read = Box::pin(async move {
            let result = tokio::task::spawn_blocking(move || stats::storage(&store)).await;
            result.map_err(|error| error.to_string())
        });
        self.storage.get(self.node.env(), Duration::from_secs(1), read).await.value
    }

    fn not_ready(&self) -> Option<String> {
        self.node.unavailable_reason().or(self.report().not_ready)
    }

    fn certificates(&self) -> Vec<Expiry> {
        self.tls.as_ref().map(|tls| tls.expiries()).unwrap_or_default()
    }

    /// Describes the local replicas. A starting node counts only the ranges that it leads, because
    /// it would count the others a second time, and as unavailable.
    fn ranges(&self) -> Vec<RangeStats> {
        let mut all = stats::ranges(self.node.store());
        if self.unix_now() < self.started + STARTUP_SECONDS {
            for range in &mut all {
                range.is_counted_here &= range.leader == Some(self.node.env().node_id);
            }
        }
        all
    }

    fn range_counts(&self) -> RangeCounts {
        let ranges = self.ranges();
        let in_cluster = stats::cluster_ranges(self.node.store(), &ranges);
        let mut counts = RangeCounts { in_cluster, ..RangeCounts::default() };
        for range in ranges.iter().filter(|range| range.is_counted_here) {
            counts.all += 1;
            counts.unavailable += u64::from(range.health == RangeHealth::Unavailable);
            counts.under_replicated += u64::from(range.health == RangeHealth::UnderReplicated);
            counts.led += u64::from(range.leader == Some(self.node.env().node_id));
        }
        counts
    }

    /// Returns the time in Unix seconds.
    pub(crate) fn unix_now(&self) -> u64 {
        self.node.env().clock.now_us() / 1_000_000
    }

    fn peers(&self) -> MutexGuard<'_, PeerHistory> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Converts a `timestamptz`, in microseconds since 2000, to Unix seconds.
pub(crate) fn unix_seconds(micros: i64) -> f64 {
    micros as f64 / 1e6 + 946_684_800.0
}
