//! Compares scans through the span cache with a model, and their cost with that of `fjall_hot`.

use super::*;
use crate::engine::fjall_hot::{HotKeys, Part};
use crate::env::Rng;
use crate::sim::rng::Seeded;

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
        let repeats = if rng.below(500) == 0 { ROW_BYTES_MAX } else { 1 };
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
        let scanned = cache.visit(batch as u64, span.clone(), &mut collect, |part, visit| {
            if rng.below(8) == 0 {
                write(&cache, &mut states, &rng);
            }
            for (key, value) in contents.range(part) {
                missed += 1;
                if visit(key, value)?.is_break() {
                    break;
                }
            }
            Ok(())
        });
        scanned.unwrap();
        let expected = contents.range(span).take(limit);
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
            let scanned = cache.visit(snapshot, key(0)..key(KEYS), &mut proceed, |span, visit| {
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
