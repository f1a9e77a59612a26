//! A cache of dead spans: runs of deleted keys that have not been garbage-collected yet.
//!
//! A scan for the head of a queue table passes over all deleted rows until GC removes them, and
//! then over the engine's tombstones until compaction. A scan that meets a long run of deleted keys
//! records it here, so that later scans skip it.
//!
//! - DEAD-SPANS-1. A dead span contains no intents, and all its keys are deleted as of its
//!   timestamp.
//! - DEAD-SPANS-2. A scan records a span under its latch, and a writer removes its key before
//!   releasing its latch. The cache is thus accurate for the snapshot of any request that has
//!   latched the span.
//! - DEAD-SPANS-3. A lease starts without dead spans, because writes under other leases are not
//!   tracked.
//!
//! A read at an older timestamp still sees rows deleted since. Adjacent spans are therefore merged
//! only when their deletions are older than the time between them. A reader one second behind
//! passes over two or three seconds of deletions, and a queue has one span per doubling of age.
//!
//! The number of spans and their key size are bounded. A full cache is cleared.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys;

use crate::sync::{ShardedLock, ShardedLockReadGuard, ShardedLockWriteGuard};

/// A span with ordinary keys takes about 128 bytes.
const SPANS_MAX: usize = kv::engine::CacheBudget::HINTS / 128;
const KEY_BYTES_MAX: usize = 1 << 10;

/// After this many ascending writes, a span counts as the tail of a queue. The empty gaps between its
/// new rows are then dropped: they would fill the cache, and each scan of the queue would list them.
const TAIL_CUTS: u8 = 16;

/// A span that contains only deleted keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadSpan {
    /// First key.
    pub start: Bytes,
    /// End key, exclusive.
    pub end: Bytes,
    /// The last deletion in it, or later.
    pub ts: Timestamp,
}

/// A lease holder's memory of dead spans.
#[derive(Debug, Default)]
pub struct DeadSpans(ShardedLock<Spans>);

/// By start, disjoint.
type Spans = BTreeMap<Bytes, Dead>;

/// The end and timestamps of a dead span.
#[derive(Clone, Debug)]
struct Dead {
    end: Bytes,
    /// As [`DeadSpan::ts`].
    ts: Timestamp,
    /// The oldest `ts` among the spans merged into this one.
    since: Timestamp,
    /// How many ascending writes have cut a start off it.
    cuts: u8,
}

impl DeadSpans {
    fn spans(&self) -> ShardedLockReadGuard<'_, Spans> {
        self.0.read().expect("lock poisoned")
    }

    fn spans_mut(&self) -> ShardedLockWriteGuard<'_, Spans> {
        self.0.write().expect("lock poisoned")
    }

    /// Returns the parts of a half-open span that are dead at `ts`, ascending and non-adjacent.
    pub fn within(&self, (start, end): (&[u8], &[u8]), ts: Timestamp) -> Vec<(Bytes, Bytes)> {
        let spans = self.spans();
        let mut found: Vec<(Bytes, Bytes)> = Vec::new();
        for (from, dead) in overlapping(&spans, start, end).filter(|(_, dead)| dead.ts <= ts) {
            let to = match &dead.end[..] > end {
                true => Bytes::copy_from_slice(end),
                false => dead.end.clone(),
            };
            match found.last_mut().filter(|(_, before)| before == from) {
                Some(last) => last.1 = to,
                None if &from[..] < start => found.push((Bytes::copy_from_slice(start), to)),
                None => found.push((from.clone(), to)),
            }
        }
        found
    }

    /// Records a dead span that a scan found at `now`.
    pub fn add(&self, DeadSpan { start, end, ts }: DeadSpan, now: Timestamp) {
        if start >= end || start.len().max(end.len()) > KEY_BYTES_MAX {
            return;
        }
        let mut spans = self.spans_mut();
        cut(&mut spans, &start, &end);
        let mut next = start.clone();
        spans.insert(start, Dead { end, ts, since: ts, cuts: 0 });
        // Revisit the adjacent preceding spans, which may now be old enough to merge.
        while let Some((start, merged, behind)) = last_merge(&spans, &next, now) {
            spans.remove(&behind);
            spans.insert(start.clone(), merged);
            next = start;
        }
    }

    /// Removes written keys from the dead spans.
    pub fn revive<'k>(&self, keys: impl Iterator<Item = &'k Bytes> + Clone) {
        let spans = self.spans();
        let meets = |(low, high): (&Bytes, &Bytes)| {
            let before = spans.range::<Bytes, _>(..=high).next_back();
            before.is_some_and(|(_, dead)| dead.end > *low)
        };
        if spans.is_empty() || !keys::bounds(keys.clone()).is_some_and(meets) {
            return;
        }
        let is_dead = |key: &&Bytes| meets((key, key));
        // The caller's latches keep the other keys out of new spans (DEAD-SPANS-2).
        let dead: Vec<&Bytes> = keys.filter(is_dead).collect();
        drop(spans);
        if !dead.is_empty() {
            let mut spans = self.spans_mut();
            dead.into_iter().for_each(|key| cut(&mut spans, key, &keys::successor(key)));
        }
    }

    /// Removes a half-open span from the cache.
    pub fn forget(&self, start: &[u8], end: &[u8]) {
        cut(&mut self.spans_mut(), start, end);
    }
}

/// Finds the last two spans that may merge, among those that adjoin up to the one at `last`. Returns
/// the merged span with its start, and the start of the second.
fn last_merge(spans: &Spans, last: &Bytes, now: Timestamp) -> Option<(Bytes, Dead, Bytes)> {
    let ms = |from: Timestamp, to: Timestamp| to.wall_ms().saturating_sub(from.wall_ms());
    let down = spans.range::<Bytes, _>(..=last).rev();
    let pairs = down.clone().skip(1).zip(down);
    let mut adjoining = pairs.take_while(|((_, before), (next, _))| before.end == **next);
    adjoining.find_map(|((start, before), (next, behind))| {
        let ts = before.ts.max(behind.ts);
        let since = before.since.min(behind.since);
        let merged = || Dead { end: behind.end.clone(), ts, since, cuts: 0 };
        (ms(since, ts) <= ms(ts, now)).then(|| (start.clone(), merged(), next.clone()))
    })
}

/// The spans with keys in the half-open one, ascending.
fn overlapping<'s>(
    spans: &'s Spans,
    start: &[u8],
    end: &'s [u8],
) -> impl Iterator<Item = (&'s Bytes, &'s Dead)> {
    let before = spans.range::<[u8], _>((Bound::Unbounded, Bound::Excluded(start))).next_back();
    let before = before.filter(|(_, dead)| &dead.end[..] > start);
    let from = (Bound::Included(start), Bound::Unbounded);
    before
        .into_iter()
        .chain(spans.range::<[u8], _>(from))
        .take_while(move |(from, _)| &from[..] < end)
}

/// Subtracts a half-open span from `spans`.
fn cut(spans: &mut Spans, start: &[u8], end: &[u8]) {
    // Writes add spans too, by dividing them.
    if spans.len() >= SPANS_MAX {
        spans.clear();
    }
    let found: Vec<_> =
        overlapping(spans, start, end).map(|(from, dead)| (from.clone(), dead.clone())).collect();
    for (from, dead) in found {
        spans.remove(&from);
        if &from[..] < start && dead.cuts < TAIL_CUTS {
            spans
                .insert(from, Dead { end: Bytes::copy_from_slice(start), cuts: 0, ..dead.clone() });
        }
        if &dead.end[..] > end {
            spans.insert(
                Bytes::copy_from_slice(end),
                Dead { cuts: dead.cuts.saturating_add(1), ..dead },
            );
        }
    }
}

/// Subtracts `dead` from `spans`. Both are ascending half-open spans.
pub fn without(spans: Vec<(Bytes, Bytes)>, dead: &[(Bytes, Bytes)]) -> Vec<(Bytes, Bytes)> {
    if dead.is_empty() {
        return spans;
    }
    let mut left = Vec::with_capacity(spans.len() + dead.len());
    for (mut from, to) in spans {
        let first = dead.partition_point(|(_, end)| *end <= from);
        for (start, end) in dead[first..].iter().take_while(|(start, _)| *start < to) {
            if from < *start {
                left.push((from, start.clone()));
            }
            from = end.clone();
        }
        if from < to {
            left.push((from, to));
        }
    }
    left
}

#[cfg(test)]
mod tests {
    use kv::env::Rng;

    use super::*;
    use crate::testing::TestRng;

    #[test]
    fn writes_into_a_dead_span_keep_the_cache_bounded() {
        let (dead, ts) = (DeadSpans::default(), Timestamp::ZERO);
        dead.add(DeadSpan { start: "a".into(), end: "z".into(), ts }, ts);
        let keys: Vec<Bytes> = (0..2 * SPANS_MAX).map(|n| format!("k{n:05}").into()).collect();
        dead.revive(keys.iter().rev());
        assert!(dead.spans().len() <= SPANS_MAX);
    }

    const KEYS: u64 = 12;

    fn key(n: u64) -> Bytes {
        Bytes::from(vec![b'a' + n as u8])
    }

    fn at(ms: u64) -> Timestamp {
        Timestamp::from_raw(ms << 22)
    }

    /// Compares the cache with a per-key model.
    #[test]
    fn cache_never_claims_more_than_the_latest_update() {
        for seed in 0..300 {
            let (rng, dead) = (TestRng::new(seed), DeadSpans::default());
            let mut model: Vec<Option<Timestamp>> = vec![None; KEYS as usize];
            for now in 100..160 {
                let (a, b) = (rng.below(KEYS), rng.below(KEYS));
                let (start, end) = (a.min(b), a.max(b) + 1);
                match rng.below(4) {
                    0 => {
                        dead.revive([key(a), key(b)].iter());
                        (model[a as usize], model[b as usize]) = (None, None);
                    }
                    1 if rng.below(4) == 0 => {
                        dead.forget(&key(start), &key(end));
                        model[start as usize..end as usize].fill(None);
                    }
                    _ => {
                        let ts = at(now - rng.below(40));
                        let span = DeadSpan { start: key(start), end: key(end), ts };
                        dead.add(span, at(now));
                        model[start as usize..end as usize].fill(Some(ts));
                    }
                }
                let by = at(now - rng.below(40));
                let found = dead.within((&key(start), &key(end)), by);
                assert!(found.windows(2).all(|pair| pair[0].1 < pair[1].0), "{found:?}");
                for n in start..end {
                    let is_found = found.iter().any(|(from, to)| *from <= key(n) && key(n) < *to);
                    let modelled = model[n as usize];
                    // A span may be missed only if it was merged with a newer one.
                    assert!(
                        !is_found || modelled.is_some_and(|ts| ts <= by),
                        "seed {seed} {n} {by}"
                    );
                    assert!(is_found || modelled.is_none() || by < at(now), "seed {seed}, key {n}");
                }
                let whole = vec![(key(start), key(end))];
                let left = without(whole, &found);
                for n in start..end {
                    let holds = |spans: &[(Bytes, Bytes)]| {
                        spans.iter().filter(|(from, to)| *from <= key(n) && key(n) < *to).count()
                    };
                    assert_eq!(holds(&left) + holds(&found), 1, "{left:?} {found:?}");
                }
            }
        }
    }

    #[test]
    fn a_backlog_does_not_displace_the_head_of_a_queue() {
        let dead = DeadSpans::default();
        let name = |n: usize| Bytes::from(format!("{n:08}"));
        dead.add(DeadSpan { start: name(0), end: "z".into(), ts: at(1) }, at(1));
        (1_000..=1_000 + SPANS_MAX).for_each(|n| dead.revive([name(n)].iter()));
        let found = dead.within((&name(0), b"z"), at(1));
        assert!(found.len() < 20 && found[0] == (name(0), name(1_000)), "{}", found.len());
    }

    #[test]
    fn a_queue_has_a_span_for_each_doubling_of_the_time() {
        let dead = DeadSpans::default();
        let name = |n: u64| Bytes::from(format!("{n:08}"));
        for n in 1..20_000 {
            dead.add(DeadSpan { start: name(n), end: name(n + 1), ts: at(n) }, at(n));
            assert!(dead.spans().len() < 40);
        }
        // A reader 100 deletions behind passes over at most a few hundred.
        let found = dead.within((&name(0), &name(30_000)), at(19_900));
        assert_eq!(found.len(), 1);
        assert!(found[0].0 == name(1) && found[0].1 >= name(19_700), "{found:?}");
    }
}
