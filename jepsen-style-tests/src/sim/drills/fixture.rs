//! The cluster on which drills run: two adjacent ranges, and the means to use and to heal them.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use kv::env::{Rng, TaskScope};
use kv::ids::NodeId;
use kv::range::bootstrap::DATA_PREFIX;
use kv::range::descriptor::RangeDescriptor;
use node::node::Node;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use txn::coordinator::TxnError;
use txn::db::TxnOptions;

use crate::observer::Observer;
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::settings::{ALL, NODES};

/// Key prefixes in the two ranges. The right range starts at its prefix.
pub(super) const LEFT: &str = "l";
pub(super) const RIGHT: &str = "r";
/// Where a drill may split the right range.
pub(super) const EXTRA: &str = "x";
/// A healed cluster must be whole and serve within this time.
const MAX_RECOVERY: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);

/// A nearly idle cluster with two ranges, under an observer.
pub struct Fixture {
    /// The nodes.
    pub cluster: Rc<Cluster>,
    /// Checks the protocol rules and reports the steps.
    pub observer: Observer,
    pub(super) rng: SeedRng,
}

pub(super) fn key(side: &str, name: &str) -> Bytes {
    [&[DATA_PREFIX], side.as_bytes(), name.as_bytes()].concat().into()
}

/// Reads and overwrites `keys` in one transaction.
pub(super) async fn update(node: Node, keys: Vec<Bytes>) -> Result<(), TxnError> {
    let mut txn = node.db().begin(TxnOptions::default());
    for key in keys {
        txn.get(key.clone()).await?;
        let id = txn.meta().id.clone();
        txn.put(key, id)?;
    }
    txn.commit().await.map(drop)
}

impl Fixture {
    /// Wraps a running cluster.
    pub fn new(cluster: Rc<Cluster>, observer: Observer) -> Self {
        Fixture { rng: SeedRng::stream(cluster.seed, "drills", 0), cluster, observer }
    }

    /// Starts `work` as a task of a node. The receiver fails if the node is down or crashes.
    pub(super) fn start<F>(
        &self,
        at: NodeId,
        work: impl FnOnce(Node) -> F,
    ) -> oneshot::Receiver<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        if let Some((node, scope)) = self.cluster.node(at) {
            let work = work(node);
            scope.spawn("drill", Box::pin(async move { drop(sender.send(work.await)) }));
        }
        receiver
    }

    /// The range with this key prefix, and its lease holder.
    pub(super) fn range(&self, side: &str) -> (RangeDescriptor, NodeId) {
        self.observer.locate(&key(side, "")).expect("a range that has served has a lease")
    }

    /// The two founding nodes other than `node`, in random order.
    pub(super) fn others(&self, node: NodeId) -> [NodeId; 2] {
        let mut others: Vec<NodeId> = NODES.into_iter().filter(|other| *other != node).collect();
        self.rng.shuffle(&mut others);
        [others[0], others[1]]
    }

    /// Sleeps for a random time between the bounds.
    pub async fn pause(&self, min_ms: u64, max_ms: u64) {
        sleep(Duration::from_millis(self.rng.between(min_ms, max_ms))).await;
    }

    /// Waits until idle ranges rely on store liveness and quiesce.
    pub(super) async fn idle(&self) {
        self.pause(2_500, 3_500).await;
    }

    /// Reads the right range through a node for a few seconds: longer than a lease lasts.
    pub(super) fn keep_reading(&self, at: NodeId) {
        self.start(at, |node: Node| async move {
            let clock = &node.env().clock;
            for _ in 0..15 {
                let mut txn = node.db().begin(TxnOptions::default());
                clock.timeout(POLL / 4, txn.get(key(RIGHT, "read"))).await;
                clock.sleep(POLL).await;
            }
        });
    }

    pub(super) fn cut(&self, one: NodeId, other: NodeId) {
        self.cluster.network.cut(one, other);
        self.cluster.network.cut(other, one);
    }

    pub(super) fn isolate(&self, node: NodeId) {
        ALL.into_iter().filter(|other| *other != node).for_each(|other| self.cut(node, other));
    }

    /// Heals every fault and restores the two ranges on the founding nodes.
    pub async fn recover(&self) -> Result<(), String> {
        self.cluster.network.heal_all();
        self.observer.delay_engine_syncs(Duration::ZERO);
        for id in ALL {
            self.cluster.disk(id).set_stalled(None);
            self.cluster.restart(id);
            if let Some((_, scope)) = self.cluster.node(id) {
                scope.resume();
            }
        }
        self.observer.set_calm(true);
        let deadline = Instant::now() + MAX_RECOVERY;
        while let Err(problem) = self.restore().await {
            if Instant::now() > deadline {
                return Err(format!("{MAX_RECOVERY:?} after healing, {problem}"));
            }
            sleep(POLL).await;
        }
        self.observer.set_calm(false);
        Ok(())
    }

    async fn restore(&self) -> Result<(), String> {
        // Before any request: a request would wake a range that has left a member behind.
        self.observer.unfinished().map_or(Ok(()), Err)?;
        if !self.cluster.move_one_back() {
            return Err("replicas have not returned to the founding nodes".into());
        }
        let is_split = |at| {
            self.observer.locate(&key(at, "")).is_some_and(|(range, _)| range.start == key(at, ""))
        };
        let (has_right, has_extra) = (is_split(RIGHT), is_split(EXTRA));
        let restore = move |node: Node| async move {
            let failed = |error: &dyn std::error::Error| format!("a request fails: {error}");
            if !has_right {
                node.router().split(key(RIGHT, "")).await.map_err(|error| failed(&error))?;
            } else if has_extra {
                node.router().merge(key(RIGHT, "")).await.map_err(|error| failed(&error))?;
            }
            let keys = vec![key(LEFT, "a"), key(RIGHT, "a")];
            update(node, keys).await.map_err(|error| failed(&error))
        };
        let restored = self.start(NODES[self.rng.below(3) as usize], restore);
        match tokio::time::timeout(MAX_RECOVERY, restored).await {
            Ok(result) => result.unwrap_or_else(|_| Err("a node is down".into())),
            Err(_) => Err("a request hangs".into()),
        }
    }
}
