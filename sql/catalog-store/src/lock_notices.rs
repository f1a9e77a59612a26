//! A schema change calls the nodes whose leases it waits for, so that they need not poll for locks.
//! A forced drop of a database likewise calls all nodes, which then look for their eviction
//! (`presence`).
//!
//! - LOCK-NOTICES-1. A waiting change repeats its notice every [`POLL_INTERVAL`]. A lost notice, or
//!   one that overtakes its lease, therefore delays the change no longer than a poll would.
//! - LOCK-NOTICES-2. A notice only makes a node read the schema locks. Safety rests on the rows
//!   alone (SCHEMA-LEASE-3), and a node that the change cannot reach reads them every [`FALLBACK`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use sql_records::survey::{Survey, Work};
use tokio::sync::Notify;
use txn::report::Reports;
use txn::{Env, Mutant, NodeId};

/// How often a node reads the schema locks while a change waits for it, or if it gets no notices.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(150);
/// How often a node that gets notices reads the schema locks anyway (LOCK-NOTICES-2).
const FALLBACK: Duration = Duration::from_secs(5);
/// The longest wait for a notice, after which leases in use are renewed.
const QUIET: Duration = Duration::from_secs(1);
/// Bounds the notices in flight to a dead node.
const TIMEOUT: Duration = Duration::from_secs(1);
const REPORT: &str = "sql.lock-notice";

#[derive(Default)]
struct Received {
    /// Keeps a notice that arrives while the locks are being read.
    signal: Notify,
    count: AtomicU64,
}

/// Sends and receives a node's notices.
pub(crate) struct LockNotices {
    reports: Reports,
    env: Env,
    received: Arc<Received>,
}

impl LockNotices {
    pub(crate) fn new(reports: Reports, env: Env) -> Self {
        let received = Arc::<Received>::default();
        let own = received.clone();
        reports.register(REPORT, move |_| {
            own.count.fetch_add(1, Ordering::Relaxed);
            own.signal.notify_one();
            Box::pin(async { Ok(Bytes::new()) })
        });
        LockNotices { reports, env, received }
    }

    fn are_used(&self) -> bool {
        self.reports.is_attached()
    }

    /// Returns the number of notices so far, or `None` if the node must poll.
    pub(crate) fn count(&self) -> Option<u64> {
        self.are_used().then(|| self.received.count.load(Ordering::Relaxed))
    }

    /// Returns the node to name in a lease row, or zero for none.
    pub(crate) fn address(&self) -> u64 {
        if self.are_used() { self.env.node_id.0 } else { 0 }
    }

    /// Waits for at most [`QUIET`]. Returns whether to read the schema locks, which were last read
    /// at the monotonic time `read_at`.
    pub(crate) async fn wait(&self, read_at: Duration, survey: &Survey) -> bool {
        let clock = &self.env.clock;
        if !self.are_used() {
            clock.pace(POLL_INTERVAL).await;
            return true;
        }
        clock.timeout(QUIET, self.received.signal.notified()).await.is_some()
            || clock.monotonic() >= read_at + self.reports.patrol_period(FALLBACK)
                && survey.may_have(Work::SchemaLocks)
    }

    /// Calls the nodes at these addresses in the background, unless the change's next notice is not
    /// `due` yet (LOCK-NOTICES-1).
    pub(crate) fn send(&self, addresses: &[u64], due: &mut Duration) {
        let now = self.env.clock.monotonic();
        // Zero stands for holders that are unknown, or too many to list.
        let calls_all = addresses.contains(&0) && self.are_used();
        let named = addresses.iter().filter(|id| **id != 0).map(|id| NodeId(*id));
        let nodes: Vec<NodeId> = if calls_all { self.reports.nodes() } else { named.collect() };
        if nodes.is_empty() || now < *due || self.env.mutation(Mutant::LockNotAnnounced) {
            return;
        }
        *due = now + POLL_INTERVAL;
        let reports = self.reports.clone();
        let task = async move {
            let mut calls = Vec::new();
            for node in nodes {
                calls.push(reports.ask(node, REPORT, Bytes::new(), TIMEOUT));
            }
            // The next notice makes up for a failure.
            join_all(calls).await;
        };
        self.env.tasks.spawn("schema lock notice", Box::pin(task));
    }
}
