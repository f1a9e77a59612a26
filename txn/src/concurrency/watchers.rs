//! Notifies requests that wait for writes in a span. Best effort: watchers recheck when woken and
//! after a timeout.
//!
//! A watcher registers before it reads. Writes hold latches, so either the watcher sees the write
//! or the writer sees the watch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::sync::Notify;

use crate::sync::{Mutex, MutexGuard};

/// Maximum number of watches. Further watchers are not woken.
const MAX: usize = 10_000;

/// A handle that wakes a watcher.
pub type Wake = Arc<Notify>;

/// The watched spans of a node.
#[derive(Debug, Default)]
pub struct Watchers {
    /// Lets writers skip the mutex when there are no watches.
    count: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    next: u64,
    watched: BTreeMap<u64, Watched>,
}

#[derive(Debug)]
struct Watched {
    spans: Vec<(Bytes, Bytes)>,
    wake: Wake,
}

impl Watched {
    /// Returns the start of the first span that ends after `key`.
    fn next_start(&self, key: &Bytes) -> Option<&Bytes> {
        self.spans.get(self.spans.partition_point(|(_, end)| end <= key)).map(|(start, _)| start)
    }
}

/// A watch; over when it is dropped.
#[derive(Debug)]
pub struct Watch<'w> {
    watchers: &'w Watchers,
    number: u64,
    wake: Wake,
}

impl Watchers {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }

    /// Watches half-open spans from now on. They must be ascending and disjoint.
    pub fn watch(&self, spans: Vec<(Bytes, Bytes)>) -> Watch<'_> {
        let mut state = self.state();
        state.next += 1;
        let number = state.next;
        let wake = Wake::default();
        if state.watched.len() < MAX {
            state.watched.insert(number, Watched { spans, wake: wake.clone() });
        }
        self.count.store(state.watched.len(), Ordering::Relaxed);
        Watch { watchers: self, number, wake }
    }

    /// Returns the watchers whose spans contain any of the keys.
    pub fn of<'k>(&self, keys: impl Iterator<Item = &'k Bytes> + Clone) -> Vec<Wake> {
        if self.count.load(Ordering::Relaxed) == 0 {
            return Vec::new();
        }
        let state = self.state();
        let has_key = |watched: &&Watched| {
            keys.clone().any(|key| watched.next_start(key).is_some_and(|start| start <= key))
        };
        state.watched.values().filter(has_key).map(|watched| watched.wake.clone()).collect()
    }

    /// Returns the watchers that overlap a half-open span.
    pub fn within(&self, start: &Bytes, end: &Bytes) -> Vec<Wake> {
        let state = self.state();
        let overlaps = |watched: &&Watched| watched.next_start(start).is_some_and(|at| at < end);
        state.watched.values().filter(overlaps).map(|watched| watched.wake.clone()).collect()
    }

    /// Wakes the watchers that overlap a half-open span.
    pub fn wake_within(&self, start: &Bytes, end: &Bytes) {
        self.within(start, end).iter().for_each(|wake| wake.notify_one());
    }
}

impl Watch<'_> {
    /// Completes when a write may have occurred since the watch began or was last woken.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        let mut state = self.watchers.state();
        state.watched.remove(&self.number);
        self.watchers.count.store(state.watched.len(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn write_wakes_only_its_watchers_once() {
        let watchers = Watchers::default();
        let key = |key: &'static str| Bytes::from_static(key.as_bytes());
        let (a, c) = (key("a"), key("c"));
        assert!(watchers.of([&a].into_iter()).is_empty());
        let watch = watchers.watch(vec![(a.clone(), c.clone())]);
        let other = watchers.watch(vec![(c, key("d")), (key("y"), key("z"))]);
        for wake in watchers.of([&key("b"), &key("x")].into_iter()) {
            wake.notify_one();
        }
        assert!(watch.woken().now_or_never().is_some() && watch.woken().now_or_never().is_none());
        assert!(other.woken().now_or_never().is_none());
        watchers.wake_within(&key("b"), &key("cc"));
        assert!(watch.woken().now_or_never().is_some() && other.woken().now_or_never().is_some());
        drop((watch, other));
        assert!(watchers.of([&a].into_iter()).is_empty());
    }
}
