//! Checks a change feed against the committed writes.
//!
//! Clients write unique values to a few keys, mostly in one range. A subscriber follows them
//! through any node, and after a crash resumes elsewhere from the last resolved timestamp.
//!
//! - SIM-FEED-1. Every commit up to the last resolved timestamp is emitted with its timestamp and
//!   values. No failed write is emitted.
//! - SIM-FEED-2. Changes arrive in timestamp order, and never at or below a resolved timestamp.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::env::{Rng, TaskScope};
use kv::range::bootstrap::DATA_PREFIX;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use txn::coordinator::TxnError;
use txn::db::{Db, TxnOptions};
use txn::feed::{FeedBatch, FeedOptions};

use crate::activity::spawn_client;
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::settings::NODES;

const WRITERS: u64 = 2;
/// Keys of the feed.
const KEYS: u64 = 6;
/// A key outside the feed that makes a commit span two ranges.
const ELSEWHERE: &[u8] = b"3-feed";
/// Longest pause between two writes of a client.
const THINK: Duration = Duration::from_millis(400);
/// Timeout for an operation or a feed batch.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum batches per subscription.
const BATCHES: usize = 30;
const MAX_LINES: usize = 5;

/// A write's timestamp and key.
type WritePosition = (Timestamp, Bytes);

#[derive(Default)]
struct History {
    committed: BTreeMap<WritePosition, Bytes>,
    /// Values of indeterminate writes.
    unknown: Vec<Bytes>,
    given: BTreeMap<WritePosition, Bytes>,
    resolved: Timestamp,
    wrong: Vec<String>,
}

/// The change feed workload.
#[derive(Clone)]
pub(super) struct Follower {
    cluster: Rc<Cluster>,
    history: Rc<RefCell<History>>,
}

fn key(number: u64) -> Bytes {
    Bytes::from([&[DATA_PREFIX], &b"e-feed-"[..], &[b'0' + number as u8]].concat())
}

impl Follower {
    /// Creates the workload.
    pub(super) fn new(cluster: &Rc<Cluster>) -> Self {
        Follower { cluster: cluster.clone(), history: Rc::default() }
    }

    /// Starts the clients.
    pub(super) fn start(&self, seed: u64, end: Instant) -> Vec<JoinHandle<()>> {
        let rng = |number| SeedRng::stream(seed, "feed", number);
        let mut tasks = vec![spawn_client("feed", self.clone().follow(rng(0), end))];
        for number in 1..=WRITERS {
            tasks.push(spawn_client("feed", self.clone().write(number, rng(number), end)));
        }
        tasks
    }

    async fn write(self, client: u64, rng: SeedRng, end: Instant) {
        for number in 1.. {
            if Instant::now() >= end {
                return;
            }
            tokio::time::sleep(rng.duration_between(Duration::ZERO, THINK)).await;
            let value = Bytes::from(format!("{client}-{number}"));
            let mut keys = vec![key(rng.below(KEYS)), key(rng.below(KEYS))];
            keys.sort();
            keys.dedup();
            let is_wide = rng.below(3) == 0;
            let Some((node, scope)) = self.any_node(&rng) else { continue };
            let (sender, mut answer) = mpsc::channel(1);
            let work = {
                let (db, keys, value) = (node.db().clone(), keys.clone(), value.clone());
                drop(node);
                async move {
                    // The caller may have timed out.
                    let _ = sender.send(commit(&db, keys, value, is_wide).await).await;
                }
            };
            scope.spawn("feed-writer", Box::pin(work));
            let outcome = tokio::time::timeout(TIMEOUT, answer.recv()).await.ok().flatten();
            let mut history = self.history.borrow_mut();
            match outcome {
                Some(Ok(ts)) => {
                    let places = keys.into_iter().map(|key| ((ts, key), value.clone()));
                    history.committed.extend(places);
                }
                Some(Err(TxnError::Ambiguous)) | None => history.unknown.push(value),
                Some(Err(_)) => {}
            }
        }
    }

    async fn follow(self, rng: SeedRng, end: Instant) {
        let begin = self.any_node(&rng).map(|(node, _)| node.env().clock.now());
        self.history.borrow_mut().resolved = begin.unwrap_or_default();
        while Instant::now() < end {
            let Some((node, scope)) = self.any_node(&rng) else {
                tokio::time::sleep(THINK).await;
                continue;
            };
            let behind = Duration::from_secs([0, 0, 4][rng.below(3) as usize]);
            let from = self.history.borrow().resolved;
            let mut feed = node.db().subscribe(key(0)..key(KEYS), from, FeedOptions { behind });
            drop(node);
            let (sender, mut batches) = mpsc::channel(1);
            let work = async move {
                for _ in 0..BATCHES {
                    // On error the subscriber tries another node.
                    let Ok(batch) = feed.next().await else { return };
                    if sender.send(batch).await.is_err() {
                        return;
                    }
                }
            };
            scope.spawn("feed", Box::pin(work));
            while Instant::now() < end
                && let Ok(Some(batch)) = tokio::time::timeout(TIMEOUT, batches.recv()).await
            {
                self.take(batch);
            }
        }
    }

    fn take(&self, FeedBatch { changes, resolved }: FeedBatch) {
        let mut history = self.history.borrow_mut();
        let mut last = history.resolved;
        for change in changes {
            let ts = Timestamp::from_raw(change.ts);
            if ts < last || ts <= history.resolved || ts > resolved {
                let text = format!("a change at {ts} came behind {last}, resolved {resolved}");
                history.report_violation(text);
            }
            last = ts;
            history.given.insert((ts, change.key), change.value.unwrap_or_default());
        }
        history.resolved = resolved;
    }

    fn any_node(&self, rng: &SeedRng) -> Option<(node::node::Node, crate::world::SimScope)> {
        self.cluster.node(NODES[rng.below(NODES.len() as u64) as usize])
    }

    /// Returns the violations.
    pub(super) fn judge(&self) -> Vec<String> {
        let mut history = self.history.borrow_mut();
        let History { committed, unknown, given, resolved, .. } = &*history;
        let missed = committed.iter().filter(|(place, value)| {
            place.0 <= *resolved && given.get(place).is_none_or(|given| given != *value)
        });
        let missed = missed.map(|((ts, _), value)| format!("the feed missed {value:?} at {ts}"));
        let invented = given.iter().filter(|(place, value)| {
            committed.get(place) != Some(value) && !unknown.contains(value)
        });
        let invented = invented
            .map(|((ts, _), value)| format!("the feed delivered an unexpected {value:?} at {ts}"));
        let found: Vec<String> = missed.chain(invented).take(MAX_LINES).collect();
        found.into_iter().for_each(|text| history.report_violation(text));
        std::mem::take(&mut history.wrong)
    }
}

impl History {
    fn report_violation(&mut self, what: String) {
        if self.wrong.len() < MAX_LINES {
            self.wrong.push(what);
        }
    }
}

async fn commit(
    db: &Db,
    keys: Vec<Bytes>,
    value: Bytes,
    is_wide: bool,
) -> Result<Timestamp, TxnError> {
    let mut txn = db.begin(TxnOptions::default());
    if is_wide {
        txn.put(Bytes::from([&[DATA_PREFIX], ELSEWHERE].concat()), value.clone())?;
    }
    for key in keys {
        txn.put(key, value.clone())?;
    }
    txn.commit().await
}
