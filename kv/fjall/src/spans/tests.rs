//! Compares scans through the span cache with a model, and their cost with that of `hot`.

use kv::env::Rng;
use kv::keys::Space;
use kv_sim::rng::Seeded;

use super::*;
use crate::hot::{HotKeys, Part};
use crate::rows::ROW_BYTES_MAX;

const KEYS: u64 = 400;

type Contents = Arc<BTreeMap<Bytes, Bytes>>;

fn key(number: u64) -> Bytes {
    vec![Space::Data as u8, (number >> 8) as u8, number as u8].into()
}

/// Applies a random batch. A few batches are large, and a few bypass the cache.
fn write(cache: &SpanCache, states: &mut Vec<Contents>, rng: &Seeded) {
    let (mut next, batch) = (BTreeMap::clone(&states[states.len() - 1]), states.len());
    let mut ops = Vec::new();
    for _ in 0..if batch % 50 == 1 { 2 * RECENT_WRITES } else { 2 } {
        let key = key(rng.below(KEYS));
        let repeats = if rng.below(500) == 0 { ROW_BYTES_MAX } else { 1 + rng.index(2) };
        let value = Bytes::from(batch.to_string().repeat(repeats));
        let (op, _) = match rng.below(4) {
            0 => (EngineOp::Delete(key.clone()), next.remove(&key)),
            _ => (EngineOp::Put(key.clone(), value.clone()), next.insert(key, value)),
        };
        ops.push(op);
    }
    if rng.below(40) > 0 {
        cache.write(batch as u64, &ops);
    }
    states.push(Arc::new(next));
}

/// Checks random scans against a model. Returns the percentage of rows read from the engine.
fn check_scans(capacity: usize) -> usize {
    let (rng, cache) = (Seeded::new(1), SpanCache::new(capacity as u64));
    let mut states = vec![Contents::default()];
    let (mut visited, mut missed) = (0, 0);
    for _ in 0..5_000 {
        if rng.below(8) == 0 {
            write(&cache, &mut states, &rng);
        }
        let batch = states.len().saturating_sub([1, 1, 1, 1, 2, 5][rng.below(6) as usize]);
        let (contents, first) = (states[batch].clone(), rng.below(KEYS));
        let span = key(first)..key(first + rng.below(250));
        let (limit, mut found) = (1 + rng.below(200) as usize, Vec::new());
        let mut collect = |key: &[u8], value: &[u8]| {
            found.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            let is_full = found.len() == limit;
            Ok(if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        };
        let reverse = rng.below(3) == 0;
        let entries = |span: Range<Bytes>| {
            let mut entries: Vec<_> = contents.range(span).collect();
            if reverse {
                entries.reverse();
            }
            entries.into_iter()
        };
        let scanned =
            cache.visit(batch as u64, span.clone(), reverse, &mut collect, |part, visit| {
                if rng.below(8) == 0 {
                    write(&cache, &mut states, &rng);
                }
                for (key, value) in entries(part) {
                    missed += 1;
                    if visit(key, value)?.is_break() {
                        break;
                    }
                }
                Ok(())
            });
        scanned.unwrap();
        cache.read_ahead(batch as u64, &span.end, |visit| {
            if rng.below(8) == 0 {
                write(&cache, &mut states, &rng);
            }
            let next = contents.range(span.end.clone()..).take(rng.index(2 * AHEAD_ROWS));
            visit_all(next.map(|(key, value)| (&key[..], &value[..])), visit).map(drop).unwrap();
        });
        let expected = entries(span).take(limit);
        assert!(found.iter().map(|(key, value)| (key, value)).eq(expected), "at {batch}");
        visited += found.len();
        let state = cache.state(0);
        let bytes: usize = state.chunks.iter().map(|(start, chunk)| chunk.weight(start)).sum();
        assert!(bytes == state.bytes && bytes <= capacity);
    }
    100 * missed / visited
}

#[test]
fn span_cache_does_not_change_snapshot_scans() {
    let [none, small, large] = [0, 8 << 10, 1 << 20].map(check_scans);
    assert!(none == 100 && small < none && large < 50, "{none} {small} {large}");
}

/// Scans `count` of the keys in `span`, which all exist, and returns how many came from the engine.
fn misses(cache: &SpanCache, span: Range<u64>, reverse: bool, count: usize) -> usize {
    let (mut left, mut missed) = (count, 0);
    let mut take = |_: &[u8], _: &[u8]| {
        left -= 1;
        Ok(if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    };
    let scanned =
        cache.visit(0, key(span.start)..key(span.end), reverse, &mut take, |part, visit| {
            let mut keys: Vec<_> = span.clone().map(key).filter(|key| part.contains(key)).collect();
            if reverse {
                keys.reverse();
            }
            let entries = keys.iter().map(|key| (&key[..], &[7; 100][..])).inspect(|_| missed += 1);
            visit_all(entries, visit).map(drop)
        });
    scanned.unwrap();
    missed
}

#[test]
fn a_scan_of_two_rows_brings_in_the_next_ones() {
    let (cache, keys) = (SpanCache::new(1 << 20), (2..KEYS).map(key).collect::<Vec<_>>());
    assert_eq!(misses(&cache, 0..2, false, 9), 2);
    cache.read_ahead(0, &key(2), |visit| {
        assert!(visit_all(keys.iter().map(|key| (&key[..], &[7][..])), visit).unwrap().is_break());
    });
    assert_eq!(cache.state(0).chunks.len(), 1);
    assert_eq!(misses(&cache, 2..200, false, 999), 198 - AHEAD_ROWS);
}

#[test]
fn one_short_scan_in_either_direction_serves_later_ones_from_other_keys() {
    let cache = SpanCache::new(1 << 20);
    assert_eq!(misses(&cache, 0..1_000, false, 300), 300);
    assert_eq!(misses(&cache, 0..600, true, 200), 200);
    assert_eq!(misses(&cache, 10..590, true, 999), 100);
    assert_eq!(misses(&cache, 20..580, false, 999), 0);
    // Short rows cost little more than their bytes.
    assert!(cache.state(0).bytes < 600 * 120, "{}", cache.state(0).bytes);
    // A long scan must be repeated.
    let long = [(); 3].map(|()| misses(&cache, 1_000..2_000, false, 1_000));
    assert_eq!(long, [1_000, 1_000, 1_000 - FILLED_ROWS]);
}

#[test]
fn a_full_cache_follows_the_working_set() {
    let (rng, cache) = (Seeded::new(1), SpanCache::new(64 << 10));
    let missed = |keys: Range<u64>, scans: usize| -> usize {
        let firsts = (0..scans).map(|_| keys.start + rng.below(keys.end - keys.start));
        firsts.map(|first| misses(&cache, first..first + 20, false, 20)).sum()
    };
    missed(0..2_000, 200);
    assert!(cache.state(0).bytes > 48 << 10);
    missed(5_000..5_200, 300);
    assert!(missed(5_000..5_200, 100) < 100);
}

#[test]
fn rewriting_a_chunk_does_not_grow_it() {
    let cache = SpanCache::new(1 << 20);
    misses(&cache, 0..100, false, 999);
    for batch in 1..=2_000 {
        let value = vec![7; 99 + batch as usize % 3];
        cache.write(batch, &[EngineOp::Put(key(batch * 7 % 100), value.into())]);
    }
    assert!((100 * 100..100 * 140).contains(&cache.state(0).bytes), "{}", cache.state(0).bytes);
}

/// Rows that are scanned repeatedly.
#[derive(Clone, Copy)]
struct Workload<'w> {
    /// How often each row was written since the last flush.
    writes: &'w [usize],
    value_bytes: usize,
    scans: usize,
    /// The first row is written between each snapshot and its scan.
    has_writer: bool,
}

impl Workload<'_> {
    /// Counts the memtable entries that the last scan visits. As in fjall, a scan visits every
    /// write of a key, and a lookup visits one.
    fn visited(self, skips_hot_keys: bool, cache_bytes: u64) -> usize {
        let (hot, cache) = (HotKeys::default(), SpanCache::new(cache_bytes));
        let value = Bytes::from(vec![7; self.value_bytes]);
        let rows: BTreeMap<Bytes, usize> =
            (0..).map(key).zip(self.writes.iter().copied()).collect();
        let mut batch = 0;
        for (key, writes) in &rows {
            let ops = [EngineOp::Put(key.clone(), value.clone())];
            for _ in 0..*writes {
                batch += 1;
                cache.write(batch, &ops);
                if skips_hot_keys {
                    hot.note(&ops);
                }
            }
        }
        let mut visited = 0;
        for _ in 0..self.scans {
            let snapshot = batch;
            if self.has_writer {
                batch += 1;
                cache.write(batch, &[EngineOp::Put(key(0), value.clone())]);
            }
            visited = 0;
            let mut proceed = |_: &[u8], _: &[u8]| Ok(ControlFlow::Continue(()));
            let scanned =
                cache.visit(snapshot, key(0)..key(KEYS), false, &mut proceed, |span, visit| {
                    for part in hot.parts(span.clone()) {
                        visited += match part {
                            Part::Key(_) => 1,
                            Part::Span(span) => {
                                rows.range(span).map(|(_, writes)| writes).sum::<usize>()
                            }
                        };
                    }
                    rows.range(span).try_for_each(|(key, _)| visit(key, &value).map(drop))
                });
            scanned.unwrap();
        }
        visited
    }

    /// The cost with only the span cache, with only hot keys, and with both.
    fn costs(self) -> [usize; 3] {
        [self.visited(false, 1 << 20), self.visited(true, 0), self.visited(true, 1 << 20)]
    }
}

/// These are the figures in `docs/internals/storage.md`.
#[test]
fn span_cache_and_hot_keys_serve_different_scans() {
    let hot =
        Workload { writes: &[10_000, 1, 1, 1], value_bytes: 100, scans: 3, has_writer: false };
    assert_eq!(Workload { writes: &[13; 100], ..hot }.costs(), [0, 1_300, 0]);
    assert_eq!(hot.costs(), [0, 4, 0]);
    assert_eq!(Workload { scans: 1, ..hot }.costs(), [10_003, 4, 4]);
    assert_eq!(Workload { has_writer: true, ..hot }.costs(), [10_003, 4, 4]);
    assert_eq!(Workload { value_bytes: 2 << 10, ..hot }.costs(), [10_003, 4, 4]);
}

/// Why point reads have a cache of their own.
#[test]
fn scattered_point_reads_would_miss_more_often_than_in_the_row_cache() {
    const BYTES: u64 = 64 << 10;
    let (spans, rows, rng) =
        (SpanCache::new(BYTES), crate::rows::RowCache::new(BYTES), Seeded::new(1));
    let (value, mut span_misses, mut row_misses) = (Bytes::from(vec![7; 100]), 0, 0);
    for _ in 0..5_000 {
        let key = Bytes::from(vec![Space::Data as u8, rng.below(250) as u8, 1]);
        let ignore = &mut |_: &[u8], _: &[u8]| Ok(ControlFlow::Continue(()));
        let read = spans.visit(0, key.clone()..successor(&key), false, ignore, |_, visit| {
            span_misses += 1;
            visit(&key, &value).map(drop)
        });
        read.unwrap();
        let read = rows.get(0, &key, || {
            row_misses += 1;
            Ok::<_, ()>(Some(value.clone()))
        });
        read.unwrap();
    }
    eprintln!("misses: {span_misses} by spans, {row_misses} by rows");
    assert!(span_misses > 3 * row_misses);
}
