//! Detects frequently written (*hot*) keys so that scans can skip their old versions.
//!
//! fjall keeps every write in the memtable until a flush, and a scan visits them all: a row updated
//! 40,000 times costs as much as 40,000 rows. A point lookup finds the latest write directly, so
//! scans are split around hot keys and look those up.
//!
//! Counts can be approximate: a false positive costs one lookup, and a false negative an ordinary
//! scan. Each slot of a small hash table tracks its most written key by majority vote. Counts reset
//! after a memtable's worth of bytes, but the previous period's hot keys are kept.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use crossbeam_utils::sync::ShardedLock;
use kv::engine::{CacheBudget, EngineOp};
use xxhash_rust::xxh3::xxh3_64;

use crate::pressure::MEMTABLE_BYTES;

/// Writes that make a key hot. Scanning this many costs about as much as a lookup.
const WRITES: u32 = 64;
const PLACES: usize = 4_096;
/// Maximum number and length of the hot keys of each of the two periods.
const KEYS_MAX: usize = CacheBudget::HINTS / 2 / KEY_BYTES_MAX;
const KEY_BYTES_MAX: usize = 1 << 10;

#[derive(Default)]
pub(crate) struct HotKeys(ShardedLock<Counts>);

#[derive(Default)]
struct Counts {
    /// Hashes of keys, and their votes.
    places: Vec<(u64, u32)>,
    hot: BTreeSet<Bytes>,
    /// Hot keys of the previous period.
    before: BTreeSet<Bytes>,
    bytes: usize,
}

/// A part of a scan.
#[derive(Debug, PartialEq)]
pub(crate) enum Part {
    Span(Range<Bytes>),
    Key(Bytes),
}

impl HotKeys {
    /// Counts the writes in `ops`.
    pub(crate) fn note(&self, ops: &[EngineOp]) {
        let mut counts = self.0.write().expect("lock poisoned");
        let Counts { places, hot, before, bytes } = &mut *counts;
        places.resize(PLACES, (0, 0));
        for op in ops {
            let key = op.key();
            let value = if let EngineOp::Put(_, value) = op { value.len() } else { 0 };
            *bytes += key.len() + value;
            let hash = xxh3_64(key);
            let (owner, votes) = &mut places[hash as usize % PLACES];
            match (*owner == hash, *votes) {
                (true, _) => *votes += 1,
                (false, 0) => (*owner, *votes) = (hash, 1),
                (false, _) => *votes -= 1,
            }
            if *owner == hash
                && *votes == WRITES
                && hot.len() < KEYS_MAX
                && key.len() <= KEY_BYTES_MAX
            {
                hot.insert(Bytes::copy_from_slice(key));
            }
        }
        if *bytes as u64 >= MEMTABLE_BYTES {
            *bytes = 0;
            *before = std::mem::take(hot);
            places.clear();
        }
    }

    /// The parts of a scan, ascending.
    pub(crate) fn parts(&self, range: Range<Bytes>) -> Vec<Part> {
        if range.start >= range.end {
            return Vec::new();
        }
        let counts = self.0.read().expect("lock poisoned");
        let [hot, before] = [&counts.hot, &counts.before].map(|keys| keys.range(range.clone()));
        let mut keys: Vec<Bytes> = hot.chain(before).cloned().collect();
        drop(counts);
        keys.sort_unstable();
        keys.dedup();
        let mut parts = Vec::with_capacity(2 * keys.len() + 1);
        let mut from = range.start;
        for key in keys {
            if from < key {
                parts.push(Part::Span(from..key.clone()));
            }
            from = kv::keys::successor(&key);
            parts.push(Part::Key(key));
        }
        if from < range.end {
            parts.push(Part::Span(from..range.end));
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writes(hot: &HotKeys, key: &'static str, times: usize) {
        for _ in 0..times {
            hot.note(&[EngineOp::Put(key.into(), "value".into())]);
        }
    }

    fn parts(hot: &HotKeys, start: &'static str, end: &'static str) -> String {
        let text = |key: &Bytes| key.escape_ascii().to_string();
        let part = |part| match part {
            Part::Span(span) => format!("{}-{}", text(&span.start), text(&span.end)),
            Part::Key(key) => text(&key),
        };
        hot.parts(start.into()..end.into()).into_iter().map(part).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn scans_skip_old_versions_of_hot_keys() {
        let hot = HotKeys::default();
        writes(&hot, "c", 10);
        assert_eq!(parts(&hot, "a", "z"), "a-z");
        writes(&hot, "c", 100);
        writes(&hot, "f", 100);
        assert_eq!(parts(&hot, "a", "z"), "a-c c c\\x00-f f f\\x00-z");
        assert_eq!(parts(&hot, "c", "f"), "c c\\x00-f");
        assert_eq!(parts(&hot, "f", "f\0"), "f");
        assert_eq!((parts(&hot, "g", "z"), parts(&hot, "z", "a")), ("g-z".into(), String::new()));
    }

    #[test]
    fn many_keys_that_are_written_once_are_not_hot() {
        let hot = HotKeys::default();
        for n in 0..1_000_000_u32 {
            hot.note(&[EngineOp::Delete(Bytes::copy_from_slice(&n.to_be_bytes()))]);
        }
        assert_eq!(hot.parts(Bytes::new()..vec![255; 5].into()).len(), 1);
    }
}
