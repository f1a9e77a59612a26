//! The entry cache: keeps the tail of a group's log in memory for replication and application.
//!
//! - ENTRY-CACHE-1. The cache matches the log, including pending writes. An append evicts replaced
//!   entries.
//! - ENTRY-CACHE-2. Cached entries are contiguous and end at the last index. Applied entries are
//!   evicted, except for a few that followers may need.
//! - ENTRY-CACHE-3. Every uncached entry is in the log. An entry stays cached until the log can
//!   read it ([`EntryCache::unwritten_from`]).
//!
//! All groups of a store share a byte limit. Above it, a group keeps only pending writes, which the
//! log writer bounds separately.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use raft::eraftpb::Entry;

use super::bytes_of;

/// Cache capacity per store.
const RECENT_BYTES_MAX: usize = 32 << 20;

/// Per-group limit on applied entries kept for lagging followers.
const LACKED_BYTES_MAX: usize = 16 << 10;

/// Total cached bytes of a store.
#[derive(Default)]
pub struct EntryCacheBytes(AtomicUsize);

/// A group's recent entries, and the term of those further back.
pub(super) struct EntryCache {
    entries: VecDeque<Entry>,
    bytes: usize,
    all: Arc<EntryCacheBytes>,
    /// Every entry from this index to the last one is of this term.
    tail: Option<(u64, u64)>,
    /// The first index that the log may not read yet.
    unwritten: u64,
}

impl EntryCache {
    pub(super) fn new(all: Arc<EntryCacheBytes>) -> Self {
        EntryCache { entries: VecDeque::new(), bytes: 0, all, tail: None, unwritten: u64::MAX }
    }

    /// Marks entries before `index` as readable from the log. [`u64::MAX`] means all.
    pub(super) fn unwritten_from(&mut self, index: u64) {
        self.unwritten = index;
        if self.all.0.load(Ordering::Relaxed) > RECENT_BYTES_MAX {
            self.shed();
        }
    }

    /// Appends entries, replacing any at or after the first one's index.
    pub(super) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first().map(|entry| entry.index) else { return };
        while self.entries.back().is_some_and(|last| last.index >= first) {
            let replaced = self.entries.pop_back();
            self.count(replaced.as_ref(), false);
        }
        if self.entries.back().is_some_and(|last| last.index + 1 != first) {
            self.clear();
        }
        self.unwritten = self.unwritten.min(first);
        for entry in entries {
            match self.tail {
                Some((start, term)) if term == entry.term && start < entry.index => {}
                _ => self.tail = Some((entry.index, entry.term)),
            }
            self.count(Some(entry), true);
            self.entries.push_back(entry.clone());
        }
        if self.all.0.load(Ordering::Relaxed) > RECENT_BYTES_MAX {
            self.shed();
        }
    }

    /// Evicts entries through `index`, but keeps some after `had` for lagging followers.
    pub(super) fn applied(&mut self, index: u64, had: u64) {
        let is_done = |recent: &Self, entry: &Entry| {
            let has_room = recent.bytes <= LACKED_BYTES_MAX
                && recent.all.0.load(Ordering::Relaxed) <= RECENT_BYTES_MAX / 2;
            entry.index <= index && (entry.index <= had || !has_room)
        };
        while self.entries.front().is_some_and(|first| is_done(self, first)) {
            let applied = self.entries.pop_front();
            self.count(applied.as_ref(), false);
        }
        if self.entries.is_empty() {
            self.entries.shrink_to(16);
        }
    }

    /// Clamps `high` to the first index that the log cannot read yet.
    pub(super) fn readable_before(&self, high: u64) -> u64 {
        self.unwritten.min(high)
    }

    /// Returns `low..high` if cached, limited to `max_bytes` but at least one entry.
    pub(super) fn read(&self, low: u64, high: u64, max_bytes: u64) -> Option<Vec<Entry>> {
        let first = self.entries.front()?.index;
        let last = self.entries.back()?.index;
        if low < first || low >= high || high > last + 1 {
            return None;
        }
        let from = usize::try_from(low - first).ok()?;
        let count = usize::try_from(high - low).ok()?;
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let before = bytes;
            bytes += bytes_of(entry) as u64;
            before == 0 || bytes <= max_bytes
        };
        Some(self.entries.range(from..from + count).take_while(fits).cloned().collect())
    }

    /// The term of an entry of the log, if it is known here.
    pub(super) fn term(&self, index: u64) -> Option<u64> {
        if let Some((_, term)) = self.tail.filter(|(start, _)| *start <= index) {
            return Some(term);
        }
        let first = self.entries.front()?.index;
        let at = usize::try_from(index.checked_sub(first)?).ok()?;
        self.entries.get(at).map(|entry| entry.term)
    }

    /// Evicts all entries that the log can read.
    fn shed(&mut self) {
        while self.entries.front().is_some_and(|first| first.index < self.unwritten) {
            let shed = self.entries.pop_front();
            self.count(shed.as_ref(), false);
        }
    }

    fn clear(&mut self) {
        self.entries.clear();
        self.all.0.fetch_sub(self.bytes, Ordering::Relaxed);
        self.bytes = 0;
    }

    fn count(&mut self, entry: Option<&Entry>, comes: bool) {
        let bytes = entry.map_or(0, bytes_of);
        if comes {
            self.bytes += bytes;
            self.all.0.fetch_add(bytes, Ordering::Relaxed);
        } else {
            self.bytes -= bytes;
            self.all.0.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for EntryCache {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, term: u64, bytes: usize) -> Entry {
        Entry { index, term, data: vec![7; bytes].into(), ..Entry::default() }
    }

    fn indexes(read: Option<Vec<Entry>>) -> Option<Vec<(u64, u64)>> {
        read.map(|entries| entries.iter().map(|entry| (entry.index, entry.term)).collect())
    }

    #[test]
    fn replaced_and_applied_entries_are_evicted() {
        let all = Arc::<EntryCacheBytes>::default();
        let mut recent = EntryCache::new(all.clone());
        assert_eq!((recent.read(1, 2, 99), recent.term(1)), (None, None));
        recent.append(&[entry(11, 5, 10), entry(12, 5, 10), entry(13, 6, 10)]);
        assert_eq!(indexes(recent.read(12, 14, 999)), Some(vec![(12, 5), (13, 6)]));
        assert_eq!((recent.term(10), recent.term(12), recent.term(13)), (None, Some(5), Some(6)));
        // Another leader's entries in the place of two.
        recent.append(&[entry(12, 7, 10)]);
        assert_eq!(recent.read(12, 14, 999), None, "the log has no 13 any more");
        assert_eq!(indexes(recent.read(11, 13, 999)), Some(vec![(11, 5), (12, 7)]));
        assert_eq!((recent.term(11), recent.term(12)), (Some(5), Some(7)));
        recent.append(&[entry(13, 7, 10)]);
        assert_eq!(recent.term(12), Some(7));
        recent.applied(12, 12);
        assert_eq!(recent.read(12, 14, 999), None);
        assert_eq!(indexes(recent.read(13, 14, 999)), Some(vec![(13, 7)]));
        assert_eq!(recent.term(12), Some(7), "terms stay known");
        recent.applied(13, 12);
        assert_eq!(indexes(recent.read(13, 14, 999)), Some(vec![(13, 7)]), "somebody lacks it");
        // A gap evicts all earlier entries.
        recent.append(&[entry(15, 7, 10)]);
        assert_eq!((recent.read(13, 14, 999), recent.read(13, 16, 999)), (None, None));
        assert_eq!(indexes(recent.read(15, 16, 999)), Some(vec![(15, 7)]));
        drop(recent);
        assert_eq!(all.0.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn reads_return_at_least_one_entry_and_the_cache_is_bounded() {
        let all = Arc::<EntryCacheBytes>::default();
        let mut recent = EntryCache::new(all.clone());
        recent.append(&Vec::from_iter((1..=9).map(|index| entry(index, 5, 1_000))));
        assert_eq!(recent.read(1, 10, 0).unwrap().len(), 1);
        assert_eq!(recent.read(1, 10, 3_000).unwrap().len(), 2, "each has a little more");
        let mut other = EntryCache::new(all.clone());
        other.append(&[entry(1, 5, RECENT_BYTES_MAX)]);
        assert_eq!(other.read(1, 2, 1).unwrap().len(), 1, "the log cannot read it yet");
        other.unwritten_from(u64::MAX);
        assert_eq!((other.read(1, 2, 1), other.term(1)), (None, Some(5)));
        assert_eq!(recent.read(1, 10, u64::MAX).unwrap().len(), 9, "who has had room keeps it");
    }
}
