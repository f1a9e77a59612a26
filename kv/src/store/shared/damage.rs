//! The spans that a store has lost, and counters of its damage: see `store::damage`.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use crossbeam_utils::sync::ShardedLock;
use tokio::sync::Notify;

use crate::keys::{self, Space};
use crate::range::descriptor::RangeDescriptor;

/// Findings that are kept for `meridian node check`.
const FINDINGS_MAX: usize = 50;

/// A set of keys, as ascending spans that do not touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SpanSet(Vec<Range<Bytes>>);

impl SpanSet {
    pub(crate) fn spans(&self) -> &[Range<Bytes>] {
        &self.0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn insert(&mut self, Range { mut start, mut end }: Range<Bytes>) {
        if start >= end {
            return;
        }
        let first = self.0.partition_point(|span| span.end < start);
        let behind = self.0.partition_point(|span| span.start <= end);
        if first < behind {
            start = start.min(self.0[first].start.clone());
            end = end.max(self.0[behind - 1].end.clone());
        }
        self.0.splice(first..behind, [start..end]);
    }

    pub(crate) fn remove(&mut self, gone: &Range<Bytes>) {
        let at = self.positions(&gone.start, &gone.end);
        if !at.is_empty() {
            let left = self.0[at.start].start.clone()..gone.start.clone();
            let right = gone.end.clone()..self.0[at.end - 1].end.clone();
            self.0.splice(at, [left, right].into_iter().filter(|rest| rest.start < rest.end));
        }
    }

    /// The spans that have keys from `start` up to `end`.
    pub(crate) fn overlapping(&self, start: &[u8], end: &[u8]) -> &[Range<Bytes>] {
        &self.0[self.positions(start, end)]
    }

    fn positions(&self, start: &[u8], end: &[u8]) -> Range<usize> {
        let first = self.0.partition_point(|span| span.end <= start);
        let behind = self.0.partition_point(|span| span.start < end);
        first..if start < end { behind.max(first) } else { first }
    }
}

impl FromIterator<Range<Bytes>> for SpanSet {
    fn from_iter<I: IntoIterator<Item = Range<Bytes>>>(spans: I) -> Self {
        let mut set = SpanSet::default();
        spans.into_iter().for_each(|span| set.insert(span));
        set
    }
}

/// The spans whose stored entries cannot be trusted.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct LostSpans {
    /// As engine keys.
    pub(crate) entries: SpanSet,
    /// The user keys that have a lost entry in any space.
    pub(crate) keys: SpanSet,
}

impl LostSpans {
    /// `entries` has whole user keys of the keyed spaces, and any keys of the others.
    pub(crate) fn new(entries: SpanSet) -> Self {
        let user = |key: &Bytes| {
            Space::keyed_from((*key.first()?).into())?;
            keys::decode_engine_key(key).map(|(key, _)| key)
        };
        let spans = entries.spans().iter();
        let keys = spans.filter_map(|span| Some(user(&span.start)?..user(&span.end)?)).collect();
        LostSpans { entries, keys }
    }

    /// Returns true if a replica with these bounds is damaged.
    pub(crate) fn affects(&self, range: &RangeDescriptor) -> bool {
        !self.keys.overlapping(&range.start, &range.end).is_empty()
    }
}

/// The number of losses at some point.
pub(crate) struct LossCount {
    seen: u64,
    now: Arc<AtomicU64>,
}

impl LossCount {
    pub(crate) fn has_grown(&self) -> bool {
        self.now.load(Ordering::SeqCst) != self.seen
    }
}

/// A store's damage.
#[derive(Default)]
pub(crate) struct Damage {
    /// Every snapshot reads it.
    lost: ShardedLock<Arc<LostSpans>>,
    /// Counts additions to the lost spans, so that a reader can tell that it raced with one.
    losses: Arc<AtomicU64>,
    /// Held from a change of the lost spans until the engine reflects it.
    changing: Mutex<()>,
    /// A read has failed, so the engine has suspect files.
    pub(crate) suspected: Notify,
    /// The lost spans have grown.
    pub(crate) grown: Notify,
    /// The range whose snapshot part was staged last, until the core has read it.
    pub(crate) receiving: AtomicU64,
    /// Damaged files and differing replicas found since the store was opened.
    pub(crate) found: AtomicU64,
    /// Files repaired without loss, and replicas refilled.
    pub(crate) repaired: AtomicU64,
    findings: Mutex<Vec<String>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("lock poisoned")
}

impl Damage {
    pub(crate) fn lost(&self) -> Arc<LostSpans> {
        self.lost.read().expect("lock poisoned").clone()
    }

    /// Returns the lost spans, and the means to tell when they no longer suffice.
    pub(crate) fn watch(&self) -> (Arc<LostSpans>, LossCount) {
        // The count is read first, and raised last.
        let losses = LossCount { seen: self.losses(), now: self.losses.clone() };
        (self.lost(), losses)
    }

    pub(crate) fn losses(&self) -> u64 {
        self.losses.load(Ordering::SeqCst)
    }

    pub(crate) fn changing(&self) -> MutexGuard<'_, ()> {
        lock(&self.changing)
    }

    /// Replaces the lost spans by fewer.
    pub(crate) fn shrink_to(&self, entries: SpanSet) {
        *self.lost.write().expect("lock poisoned") = Arc::new(LostSpans::new(entries));
    }

    /// Replaces the lost spans by more.
    pub(crate) fn grow_to(&self, entries: SpanSet) {
        *self.lost.write().expect("lock poisoned") = Arc::new(LostSpans::new(entries));
        self.losses.fetch_add(1, Ordering::SeqCst);
        self.grown.notify_one();
    }

    /// Counts and logs a finding.
    pub(crate) fn note(&self, what: String) {
        tracing::error!(what, "found damage in the store");
        self.found.fetch_add(1, Ordering::Relaxed);
        let mut findings = lock(&self.findings);
        if findings.len() < FINDINGS_MAX {
            findings.push(what);
        }
    }

    /// Returns the first findings since the last call.
    pub(crate) fn take_findings(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.findings))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::Rng;
    use crate::sim::rng::Seeded;

    #[test]
    fn a_span_set_equals_a_set_of_keys() {
        let (rng, key) = (Seeded::new(1), |at: usize| Bytes::from(vec![at as u8]));
        let (mut set, mut model) = (SpanSet::default(), [false; 12]);
        for _ in 0..2_000 {
            let [start, end] = [(); 2].map(|()| rng.below(12) as usize);
            let overlaps = model.iter().take(end).skip(start).any(|has| *has);
            assert_eq!(!set.overlapping(&key(start), &key(end)).is_empty(), overlaps);
            let inserts = rng.below(2) == 0;
            match inserts {
                true => set.insert(key(start)..key(end)),
                false => set.remove(&(key(start)..key(end))),
            }
            model.iter_mut().take(end).skip(start).for_each(|has| *has = inserts);
            let has = |at| set.spans().iter().any(|span| span.contains(&key(at)));
            assert_eq!(std::array::from_fn(has), model);
            assert!(set.spans().windows(2).all(|pair| pair[0].end < pair[1].start));
        }
    }
}
