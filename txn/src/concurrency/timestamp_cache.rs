//! The timestamp cache records when each key was last read.
//!
//! A write above its key's [`TimestampCache::max`] invalidates no read.
//!
//! - TIMESTAMP-CACHE-1. A key's `max` never decreases.
//! - TIMESTAMP-CACHE-2. An entry has an owner only if no other transaction read the key at that
//!   timestamp. The owner may then write *at* it.
//! - TIMESTAMP-CACHE-3. Low-water marks cover evicted entries, one per shard.
//!
//! Point reads, the majority, are kept in their keys' [records](super::records). A span read is kept
//! in the interval map of its first key's shard, so intervals of different shards may overlap. A key lookup visits
//! the maps that have a read as late as the write. A span lookup also visits all points, but only
//! span writes need it.

use std::cell::LazyCell;
use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys;

use super::key::Key;
use super::lock_table::LockTable;
use super::records::{Read, median};
use super::shards::{ShardSet, Shards, is_key};

/// A read timestamp, with the reader's ID if there was only one reader.
pub type Mark = (Timestamp, Option<Bytes>);

/// A span that was read.
#[derive(Clone, Debug, PartialEq)]
pub struct Marked {
    /// Its first key.
    pub start: Bytes,
    /// Its end, exclusive.
    pub end: Bytes,
    /// The timestamp and reader.
    pub mark: Mark,
}

/// Overhead per span in a read summary, excluding its keys.
const MARKED_BYTES: usize = 48;

/// The latest reads of keys and of spans.
#[derive(Debug)]
pub struct TimestampCache {
    capacity: usize,
    /// Breaks TIMESTAMP-CACHE-3: a deliberate bug.
    is_silent: bool,
    /// The hint is [`Spans::latest`]. More shards than the default would cost writers more lookups.
    spans: Shards<Spans>,
    points: LockTable,
}

#[derive(Debug, Default)]
struct Spans {
    low_water: Timestamp,
    /// Disjoint intervals by their start.
    spans: BTreeMap<Key, Interval>,
    /// Upper bound of their timestamps, and of the low-water mark.
    latest: Timestamp,
}

#[derive(Clone, Debug)]
struct Interval {
    end: Key,
    read: Read,
}

fn mark(read: &Read) -> Mark {
    (read.ts, read.owner().map(Bytes::copy_from_slice))
}

impl TimestampCache {
    /// An empty cache that remembers at most about `capacity` keys, and as many spans.
    pub fn new(capacity: usize) -> Self {
        TimestampCache::beside(LockTable::default(), capacity, false)
    }

    /// Like [`TimestampCache::new`], in the records of an empty lock table. If it `is_silent`, it
    /// raises no low-water mark, for mutation testing.
    pub(crate) fn beside(points: LockTable, capacity: usize, is_silent: bool) -> Self {
        let shards = points.records();
        for mut state in shards.each(ShardSet::ALL) {
            state.keys.capacity = capacity / shards.count();
            state.keys.is_silent = is_silent;
        }
        TimestampCache { capacity, is_silent, spans: Shards::default(), points }
    }

    /// Records a read of the half-open span at `ts`, by `owner` if given.
    pub fn add(&self, start: &[u8], end: &[u8], ts: Timestamp, owner: Option<&Bytes>) {
        let owner = owner.map(|owner| &owner[..]);
        if is_key(start, end) {
            return self.add_key(start, ts, owner);
        }
        let shard = self.spans.number_of(start);
        let mut spans = self.spans.numbered(shard);
        // The low-water mark already covers such a read.
        if ts <= spans.low_water || start >= end {
            return;
        }
        if ts > spans.latest {
            spans.latest = ts;
            self.spans.set_hint(shard, ts.raw());
        }
        spans.add(Key::new(start), Key::new(end), Read::new(ts, owner));
        if spans.spans.len() > self.capacity / self.spans.count() {
            let older = median(spans.spans.values().map(|interval| interval.read.ts));
            spans.spans.retain(|_, interval| interval.read.ts > older);
            // TIMESTAMP-CACHE-3.
            if !self.is_silent {
                spans.low_water = spans.low_water.max(older);
            }
        }
    }

    /// Records a read of a key at `ts`, by `owner` if given.
    pub fn add_key(&self, key: &[u8], ts: Timestamp, owner: Option<&[u8]>) {
        self.points.records().of(key).keys.add_read(key, Read::new(ts, owner));
    }

    /// The latest read of a key.
    pub fn max(&self, key: &[u8]) -> Mark {
        self.max_since(key, Timestamp::ZERO)
    }

    /// Like [`TimestampCache::max`], but cheaper because it may miss reads before `since`.
    pub fn max_since(&self, key: &[u8], since: Timestamp) -> Mark {
        let point = self.points.records().of(key).keys.last_read(key);
        mark(&self.with_spans(point, key, since))
    }

    /// Returns the lowest timestamp from `since` on at which a transaction's write of a key
    /// invalidates no read. `point` is the read in the key's record.
    pub(crate) fn first_write(
        &self,
        key: &[u8],
        point: Read,
        txn_id: &[u8],
        since: Timestamp,
    ) -> Timestamp {
        let read = self.with_spans(point, key, since);
        // All other reads are below the transaction's own (TIMESTAMP-CACHE-2).
        since.max(if read.owner() == Some(txn_id) { read.ts } else { read.ts.next() })
    }

    /// Adds the reads of spans to a key's latest point read. Those before `since` may be missed.
    fn with_spans(&self, mut max: Read, bytes: &[u8], since: Timestamp) -> Read {
        let key = LazyCell::new(|| Key::new(bytes));
        for spans in self.spans.hinted(since.max(max.ts).raw()) {
            max.merge(&Read::new(spans.low_water, None));
            if let Some((_, interval)) = spans.spans.range(..=&*key).next_back()
                && *key < interval.end
            {
                max.merge(&interval.read);
            }
        }
        max
    }

    /// Summarises a span: returns the latest reads that fit in `bytes`, and an upper bound for the
    /// timestamps of all others.
    pub fn of_span(&self, start: &Bytes, end: &Bytes, bytes: usize) -> (Timestamp, Vec<Marked>) {
        let first = Key::new(start);
        let last = Key::new(end);
        let mut low_water = Timestamp::ZERO;
        let mut found = Vec::new();
        for spans in self.spans.each(ShardSet::ALL) {
            low_water = low_water.max(spans.low_water);
            found.extend(spans.within(&first, &last).map(|(from, interval)| {
                let from = from.to_bytes();
                let to = interval.end.to_bytes();
                (from.max(start.clone()), to.min(end.clone()), interval.read)
            }));
        }
        for state in self.points.records().each(ShardSet::ALL) {
            low_water = low_water.max(state.keys.low_water);
            let points = state.keys.reads_within(start, end);
            found.extend(
                points.map(|(key, read)| (Bytes::copy_from_slice(key), keys::successor(key), read)),
            );
        }
        found.retain(|(_, _, read)| read.ts > low_water);
        // Break ties by key, because points are unordered.
        found.sort_unstable_by(|a, b| {
            (Reverse(a.2.ts), &a.0, &a.1).cmp(&(Reverse(b.2.ts), &b.0, &b.1))
        });
        let mut left = bytes;
        let mut summarized = Vec::new();
        for (start, end, read) in found {
            let size = start.len() + end.len() + MARKED_BYTES;
            if size > left {
                // The reads are sorted latest first, so this timestamp covers all that are left
                // out.
                return (read.ts, summarized);
            }
            left -= size;
            summarized.push(Marked { start, end, mark: mark(&read) });
        }
        (low_water, summarized)
    }

    /// Returns the latest read in a span. Reads before `since` may be missed.
    pub fn max_of_span(&self, start: &Bytes, end: &Bytes, since: Timestamp) -> Mark {
        self.bound_of_span(start, end, since, usize::MAX)
    }

    /// Returns an upper bound of [`TimestampCache::max_of_span`], visiting at most `budget` points
    /// and as many spans.
    pub fn bound_of_span(
        &self,
        start: &Bytes,
        end: &Bytes,
        since: Timestamp,
        budget: usize,
    ) -> Mark {
        let first = Key::new(start);
        let last = Key::new(end);
        let mut max = Read::default();
        let mut visited = 0;
        for spans in self.spans.hinted(since.raw()) {
            max.merge(&Read::new(spans.low_water, None));
            for (_, interval) in spans.within(&first, &last) {
                if visited == budget {
                    max.merge(&Read::new(spans.latest, None));
                    break;
                }
                visited += 1;
                max.merge(&interval.read);
            }
        }
        let shards = self.points.records();
        for state in shards.each(ShardSet::ALL) {
            let points = &state.keys;
            max.merge(&Read::new(points.low_water, None));
            if points.latest < since {
                continue;
            }
            if points.record_count() > budget / shards.count() {
                // Too many points to visit. Overestimating is safe, because it only pushes the
                // write higher.
                max.merge(&Read::new(points.latest, None));
            } else {
                points.reads_within(start, end).for_each(|(_, read)| max.merge(&read));
            }
        }
        mark(&max)
    }
}

impl Spans {
    /// Returns the intervals that overlap a half-open span.
    fn within(&self, start: &Key, end: &Key) -> impl Iterator<Item = (&Key, &Interval)> {
        let before = self.spans.range(..start).next_back();
        let before = before.filter(|(_, interval)| interval.end > *start);
        before.into_iter().chain(self.spans.range(start..end))
    }

    /// Finds and trims the overlapping intervals in one descent, from the last to the first.
    fn add(&mut self, start: Key, end: Key, read: Read) {
        let mut added = Vec::new();
        let mut removed = Vec::new();
        // The end of the part that no interval has taken yet.
        let mut until = end.clone();
        for (from, old) in self.spans.range_mut(..&end).rev() {
            if old.end <= start {
                break;
            }
            if *from == start && old.end == end {
                return old.read.merge(&read);
            }
            let mut merged = old.read;
            merged.merge(&read);
            let is_covered = merged == read;
            if !is_covered {
                if old.end < until {
                    added.push((old.end.clone(), Interval { end: until, read }));
                }
                until = from.max(&start).clone();
                if merged == old.read {
                    continue;
                }
                // Two readers have one timestamp, so their common part loses its owner
                // (TIMESTAMP-CACHE-2).
                let common = Interval { end: (&old.end).min(&end).clone(), read: merged };
                added.push((until.clone(), common));
            }
            if old.end > end {
                added.push((end.clone(), old.clone()));
            }
            match from.cmp(&start) {
                Ordering::Less => old.end = start.clone(),
                // A new interval begins here and replaces it.
                Ordering::Equal => {}
                Ordering::Greater => removed.push(from.clone()),
            }
        }
        removed.iter().for_each(|from| drop(self.spans.remove(from)));
        self.spans.extend(added);
        if start < until {
            self.spans.insert(start, Interval { end: until, read });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestRng;
    use kv::env::Rng;

    fn key(n: u64) -> Bytes {
        Bytes::from(vec![b'a' + n as u8])
    }

    #[test]
    fn agrees_with_a_naive_model() {
        for seed in 0..200 {
            let rng = TestRng::new(seed);
            let cache = TimestampCache::new(1_000);
            let mut model = [Read::default(); 20];
            for _ in 0..60 {
                let (a, b) = (rng.below(20), rng.below(20));
                let (low, high) = (a.min(b), a.max(b) + 1);
                let ts = Timestamp::from_raw(1 + rng.below(12));
                let owner = (rng.below(3) > 0).then(|| Bytes::from(vec![rng.below(3) as u8]));
                cache.add(&key(low), &key(high), ts, owner.as_ref());
                // Mix in point reads.
                if rng.below(3) == 0 {
                    cache.add_key(&key(low), ts, owner.as_deref());
                    model[low as usize].merge(&Read::new(ts, owner.as_deref()));
                }
                for slot in &mut model[low as usize..high as usize] {
                    slot.merge(&Read::new(ts, owner.as_deref()));
                }
                for (n, slot) in model.iter().enumerate() {
                    assert_eq!(cache.max(&key(n as u64)), mark(slot), "seed {seed}");
                }
                let mut whole = Read::default();
                model[low as usize..high as usize].iter().for_each(|read| whole.merge(read));
                let found = |since| cache.max_of_span(&key(low), &key(high), since);
                assert_eq!(found(Timestamp::ZERO), mark(&whole), "seed {seed}");
                assert_eq!(found(whole.ts), mark(&whole), "seed {seed}");
                let bound = cache.bound_of_span(
                    &key(low),
                    &key(high),
                    whole.ts,
                    cache.points.records().count(),
                );
                let covers = bound.0 >= whole.ts && bound.1.is_none();
                assert!(covers || bound == mark(&whole), "seed {seed}");
            }
        }
    }

    #[test]
    fn span_summary_covers_all_reads() {
        for seed in 0..100 {
            let rng = TestRng::new(seed);
            let (cache, other) = (TimestampCache::new(30), TimestampCache::new(1_000));
            for _ in 0..60 {
                let (a, b) = (rng.below(20), rng.below(20));
                let ts = Timestamp::from_raw(1 + rng.below(40));
                let owner = (rng.below(3) > 0).then(|| Bytes::from(vec![rng.below(3) as u8]));
                cache.add(&key(a.min(b)), &key(a.max(b) + 1), ts, owner.as_ref());
                cache.add_key(&key(rng.below(20)), Timestamp::from_raw(1 + rng.below(40)), None);
            }
            let (start, end) = (key(5), key(15));
            let bytes = rng.below(20) as usize * (MARKED_BYTES + 2);
            let (low, spans) = cache.of_span(&start, &end, bytes);
            assert!(spans.len() <= bytes / (MARKED_BYTES + 2), "seed {seed}");
            other.add(&start, &end, low, None);
            for Marked { start, end, mark: (ts, owner) } in spans {
                other.add(&start, &end, ts, owner.as_ref());
            }
            for n in 0..20 {
                let (was, summarized) = (cache.max(&key(n)), other.max(&key(n)));
                match (5..15).contains(&n) {
                    // An individually listed read keeps its owner.
                    true => assert!(
                        summarized.0 > was.0 || summarized == was || summarized == (low, None)
                    ),
                    false => assert_eq!(summarized, (Timestamp::ZERO, None)),
                }
                assert!(!(5..15).contains(&n) || summarized.0 >= was.0, "seed {seed}");
            }
        }
    }

    #[test]
    fn low_water_mark_covers_evicted_reads() {
        let rng = TestRng::new(7);
        let cache = TimestampCache::new(50);
        let mut model: BTreeMap<Bytes, Timestamp> = BTreeMap::new();
        for _ in 0..2_000 {
            let key = Bytes::from(rng.below(400).to_be_bytes().to_vec());
            let ts = Timestamp::from_raw(1 + rng.below(1_000));
            cache.add_key(&key, ts, None);
            let newest = model.entry(key).or_default();
            *newest = (*newest).max(ts);
            let shards = cache.points.records().each(ShardSet::ALL);
            assert!(shards.map(|of| of.keys.record_count()).sum::<usize>() <= 50);
        }
        for (key, ts) in model {
            assert!(cache.max(&key).0 >= ts);
        }
    }

    #[test]
    fn low_water_marks_cover_evicted_spans_of_any_shard() {
        let (rng, cache) = (TestRng::new(7), TimestampCache::new(16));
        let mut model = [Timestamp::ZERO; 60];
        for round in 0..2_000 {
            let (low, ts) = (rng.below(57), Timestamp::from_raw(1 + round + rng.below(50)));
            let high = low + 1 + rng.below(3);
            cache.add(&key(low), &key(high), ts, None);
            model[low as usize..high as usize].iter_mut().for_each(|it| *it = ts.max(*it));
            let kept = cache.spans.each(ShardSet::ALL).map(|of| of.spans.len()).sum::<usize>();
            assert!(kept <= 2 * 16, "{kept}");
            let asked = rng.below(60);
            let ts = model[asked as usize];
            assert!(cache.max_since(&key(asked), ts).0 >= ts);
            assert!(cache.max_of_span(&key(asked), &key(asked + 1), ts).0 >= ts);
        }
    }

    #[test]
    fn a_locked_shard_of_spans_stops_neither_other_scans_nor_later_writes() {
        let (cache, ts) = (TimestampCache::new(100), Timestamp::from_raw);
        cache.add(&key(0), &key(25), ts(5), None);
        let shard = cache.spans.number_of(&key(0));
        let other = (1..25).find(|n| cache.spans.number_of(&key(*n)) != shard).unwrap();
        let _locked = cache.spans.numbered(shard);
        cache.add(&key(other), &key(25), ts(7), None);
        assert_eq!(cache.first_write(&key(24), Read::default(), b"id", ts(6)), ts(8));
    }

    #[test]
    fn a_write_lies_above_all_reads_but_its_own() {
        let (cache, ts) = (TimestampCache::new(100), Timestamp::from_raw);
        let [own, other, a, k, z] = ["own", "other", "a", "k", "z"].map(Bytes::from);
        let point = || cache.points.records().of(&k).keys.last_read(&k);
        let first = |since| cache.first_write(&k, point(), &own, ts(since)).raw();
        cache.add_key(&k, ts(5), Some(&own));
        assert_eq!([first(1), first(5), first(9)], [5, 5, 9]);
        cache.add(&a, &z, ts(5), Some(&other));
        assert_eq!([first(1), first(5), first(6)], [6, 6, 6]);
        cache.add(&a, &z, ts(7), Some(&own));
        assert_eq!([first(1), first(8)], [7, 8]);
        cache.add(&a, &z, ts(8), None);
        assert_eq!([first(1), first(8), first(10)], [9, 9, 10]);
    }
}
