//! Tracks a gateway's running transactions, to protect their snapshots from garbage collection.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kv::clock::Timestamp;

use crate::sync::{Mutex, MutexGuard};

/// The keys that a transaction uses, such as those of one database. It protects only these from
/// garbage collection, so a late read of any other may fail (TXN-GARBAGE-1).
#[derive(Clone, Copy, Debug)]
pub struct KeyScope {
    /// Scopes with equal IDs have the same keys.
    pub id: u32,
    /// Returns the ascending, disjoint spans of an ID.
    pub spans: fn(u32) -> Vec<Range<Bytes>>,
}

impl KeyScope {
    /// Returns whether one of its spans includes `span`.
    pub(super) fn includes(&self, span: &Range<Bytes>) -> bool {
        (self.spans)(self.id).iter().any(|own| own.start <= span.start && span.end <= own.end)
    }
}

type Counts = BTreeMap<(Timestamp, Option<u32>), (usize, Option<KeyScope>)>;

/// Every transaction enters and leaves, so one lock would serialize a node's point reads.
const SHARDS: usize = 16;

/// Aligned so that shards do not share a cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Shard(Mutex<Counts>);

impl Shard {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().expect("lock poisoned")
    }
}

/// The number of running transactions per start timestamp and scope.
#[derive(Debug, Default)]
pub(crate) struct RunningTxns([Shard; SHARDS]);

/// Keeps a transaction registered until dropped.
#[derive(Debug)]
pub(crate) struct RunningGuard {
    among: Arc<RunningTxns>,
    key: (Timestamp, Option<u32>),
}

impl RunningTxns {
    /// Locks a timestamp's shard. Concurrent transactions differ in the clock's counter.
    fn counts(&self, since: Timestamp) -> MutexGuard<'_, Counts> {
        self.0[since.raw() as usize % SHARDS].counts()
    }

    /// Registers a transaction that reads at or above `since`. Without a scope, it may read any key.
    pub(crate) fn enter(
        self: &Arc<Self>,
        since: Timestamp,
        scope: Option<KeyScope>,
    ) -> RunningGuard {
        let key = (since, scope.map(|scope| scope.id));
        self.counts(since).entry(key).or_insert((0, scope)).0 += 1;
        RunningGuard { among: self.clone(), key }
    }

    /// Returns the oldest timestamp of each scope that has one below `before`, by scope ID.
    pub(crate) fn oldest(&self, before: Timestamp) -> Vec<(Option<KeyScope>, Timestamp)> {
        let mut oldest = BTreeMap::new();
        for shard in &self.0 {
            for ((since, id), (_, scope)) in shard.counts().range(..(before, None)) {
                let (_, first) = oldest.entry(*id).or_insert((*scope, *since));
                *first = (*first).min(*since);
            }
        }
        oldest.into_values().collect()
    }
}

impl Drop for RunningGuard {
    fn drop(&mut self) {
        let mut counts = self.among.counts(self.key.0);
        if let Some((count, _)) = counts.get_mut(&self.key) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.key);
            }
        }
    }
}
