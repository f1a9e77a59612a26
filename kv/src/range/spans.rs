//! A range's span entries (range tombstones), stored in [`Space::Erased`].
//!
//! An entry is keyed by its start, and its value begins with its end. The space's owner defines the
//! suffix and payload. Entries are few and every read consults them, so a range keeps them in
//! memory as of its applied index.
//!
//! - RANGE-SPANS-1. Entries that cover a key are stored in that key's range. Any part beyond the
//!   range's end is ignored.
//! - RANGE-SPANS-2. A split copies entries that cross the split key to the right range's start. A
//!   merge clips the left range's entries to its old end and combines both sets.
//! - RANGE-SPANS-3. Each entry tracks one subspan that covers all later writes. After a restart,
//!   that is the entire span. This is not replicated state.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::engine::{EngineError, EngineSnapshot};
use crate::keys::{self, Space};
use crate::range::batch::BatchOp;
use crate::range::bulk::Bulk;
use crate::range::span_entry::SpanEntry;

/// The entries of a range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpanEntries {
    /// Ascending by start and suffix.
    entries: Vec<SpanEntry>,
    /// Running maximum of the entries' end keys.
    reach: Vec<Bytes>,
}

impl SpanEntries {
    /// Loads the entries that start in a half-open span.
    pub fn load(
        engine: &dyn EngineSnapshot,
        (start, end): (&Bytes, &Bytes),
    ) -> Result<SpanEntries, EngineError> {
        let mut entries = Vec::new();
        for found in engine.scan(keys::engine_span(Space::Erased, start, end)) {
            let (engine_key, stored) = found?;
            let entry = keys::decode_engine_key(&engine_key)
                .and_then(|(start, suffix)| SpanEntry::of(start, suffix, stored))
                .ok_or_else(|| damaged(&engine_key))?;
            let changed = Some((entry.start.clone(), entry.end.clone()));
            entries.extend(SpanEntry { changed, ..entry }.clipped(start, end));
        }
        Ok(Self::of(entries))
    }

    fn of(entries: impl IntoIterator<Item = SpanEntry>) -> SpanEntries {
        let placed = entries.into_iter().map(|e| ((e.start.clone(), e.suffix.clone()), e));
        let entries = placed.collect::<BTreeMap<_, _>>().into_values().collect();
        let mut spans = SpanEntries { entries, reach: Vec::new() };
        spans.measure();
        spans
    }

    fn measure(&mut self) {
        self.reach.clear();
        for entry in &self.entries {
            let before = self.reach.last().unwrap_or(&entry.end);
            self.reach.push(before.max(&entry.end).clone());
        }
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// True iff there are none.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the entries overlapping a half-open span, in time roughly proportional to their
    /// number.
    pub fn overlapping<'s>(
        &'s self,
        start: &'s [u8],
        end: &[u8],
    ) -> impl Iterator<Item = &'s SpanEntry> + use<'s> {
        let behind = self.entries.partition_point(|entry| entry.start < end);
        let before = self.entries[..behind].iter().zip(&self.reach).rev();
        // Stop once no earlier entry reaches `start`.
        let before = before.take_while(move |(_, reach)| &reach[..] > start);
        before.map(|(entry, _)| entry).filter(move |entry| &entry.end[..] > start)
    }

    /// Adds an entry, in the place of one with the same start and suffix.
    fn put(&mut self, entry: SpanEntry) {
        match self.entries.binary_search_by(|other| other.place().cmp(&entry.place())) {
            Ok(at) => self.entries[at] = entry,
            Err(at) => self.entries.insert(at, entry),
        }
        self.measure();
    }

    /// Removes an entry, if it is there.
    fn remove(&mut self, start: &Bytes, suffix: &Bytes) {
        self.entries.retain(|entry| entry.place() != (start, suffix));
        self.measure();
    }

    /// Clips all entries to one side of a split (RANGE-SPANS-2).
    pub fn within(&self, start: &Bytes, end: &Bytes) -> SpanEntries {
        Self::of(self.entries.iter().filter_map(|entry| entry.clipped(start, end)))
    }

    /// Returns the entries that end at `end`.
    pub fn up_to<'s>(&'s self, end: &'s Bytes) -> impl Iterator<Item = &'s SpanEntry> {
        self.entries.iter().filter(move |entry| entry.end == *end)
    }

    /// Combines these entries with those of the right neighbour.
    pub fn with(&self, behind: &SpanEntries) -> SpanEntries {
        Self::of(self.entries.iter().chain(&behind.entries).cloned())
    }

    /// Returns the entries that start at `key`.
    pub fn under<'s>(&'s self, key: &'s Bytes) -> impl Iterator<Item = &'s SpanEntry> {
        self.entries.iter().filter(move |entry| entry.start == *key)
    }

    /// Updates the entries for an applied operation. Returns `None` if it cannot be decoded.
    pub fn note(self: &mut Arc<Self>, op: &BatchOp) -> Option<()> {
        match Space::keyed_from(op.space)? {
            Space::Erased => {
                // Copy, to avoid pinning the message buffer.
                let own = |part: &Bytes| Bytes::copy_from_slice(part);
                let start = own(&op.key);
                let suffix = own(&op.suffix);
                let spans = Arc::make_mut(self);
                match &op.value {
                    Some(stored) => spans.put(SpanEntry::of(start, suffix, own(stored))?),
                    None => spans.remove(&start, &suffix),
                }
            }
            // Deletes only remove garbage and do not count as changes.
            Space::Data | Space::History
                if op.value.is_some() && !self.is_empty() && self.is_news(&op.key) =>
            {
                Arc::make_mut(self).note_change(&op.key, &keys::successor(&op.key));
            }
            _ => {}
        }
        Some(())
    }

    /// Updates the entries for an applied bulk change.
    pub fn note_bulk(self: &mut Arc<Self>, bulk: &Bulk) {
        let (start, end) = bulk.span();
        if bulk.may_write_versions() && self.overlapping(start, end).next().is_some() {
            Arc::make_mut(self).note_change(start, end);
        }
    }

    /// Returns true if a covering entry has not yet marked `key` as changed.
    fn is_news(&self, key: &[u8]) -> bool {
        self.overlapping(key, &keys::successor(key)).any(|entry| !entry.has_changed(key))
    }

    /// Marks a half-open span as changed in all entries that overlap it.
    fn note_change(&mut self, start: &[u8], end: &[u8]) {
        let start = Bytes::copy_from_slice(start);
        let end = Bytes::copy_from_slice(end);
        for entry in self.entries.iter_mut().filter(|e| e.start < end && start < e.end) {
            let start = start.clone().max(entry.start.clone());
            let end = end.clone().min(entry.end.clone());
            entry.changed = Some(match entry.changed.take() {
                None => (start, end),
                Some((from, to)) => (from.min(start), to.max(end)),
            });
        }
    }
}

fn damaged(engine_key: &Bytes) -> EngineError {
    EngineError::Corrupt(format!("undecodable entry of a span under {engine_key:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(start: &'static str, end: &'static str, suffix: u8) -> SpanEntry {
        let suffix = Bytes::from(vec![suffix]);
        let value = Bytes::from_static(b"v");
        SpanEntry { start: start.into(), end: end.into(), suffix, value, changed: None }
    }

    fn show<'e>(entries: impl IntoIterator<Item = &'e SpanEntry>) -> String {
        let show = |e: &SpanEntry| {
            let text = |b: &Bytes| String::from_utf8_lossy(b).into_owned();
            format!("{}-{}@{}", text(&e.start), text(&e.end), e.suffix[0])
        };
        let mut shown: Vec<_> = entries.into_iter().map(show).collect();
        shown.sort();
        shown.join(" ")
    }

    #[test]
    fn entries_round_trip_and_damage_is_rejected() {
        let stored = entry("a", "b", 1).stored();
        let of = |stored: Bytes| SpanEntry::of("a".into(), Bytes::from_static(&[1]), stored);
        assert_eq!(of(stored.clone()), Some(entry("a", "b", 1)));
        for cut in 0..6 {
            assert_eq!(of(stored.slice(..cut)), None);
        }
        assert_eq!(of(entry("a", "a", 1).stored()), None, "a span without a key");
    }

    #[test]
    fn overlap_search_matches_linear_scan() {
        let keys = ["a", "b", "c", "d", "e", "f", "g"];
        let mut random = 7_u64;
        let mut below = |n: usize| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (random >> 33) as usize % n
        };
        for _ in 0..500 {
            let mut spans = SpanEntries::default();
            let mut all: Vec<SpanEntry> = Vec::new();
            for _ in 0..below(8) {
                let start = below(6);
                let new = entry(keys[start], keys[start + 1 + below(6 - start)], below(3) as u8);
                all.retain(|old| old.place() != new.place());
                all.push(new.clone());
                spans.put(new);
                if below(4) == 0 {
                    let gone = all.swap_remove(below(all.len()));
                    spans.remove(&gone.start, &gone.suffix);
                }
            }
            let start = below(6);
            let end = keys[start + 1 + below(6 - start)];
            let start = keys[start];
            let expected = all.iter().filter(|e| &e.start[..] < end.as_bytes());
            let expected = show(expected.filter(|e| &e.end[..] > start.as_bytes()));
            assert_eq!(show(spans.overlapping(start.as_bytes(), end.as_bytes())), expected);
        }
    }

    #[test]
    fn split_keeps_the_entries_of_both_sides() {
        let mut spans = SpanEntries::default();
        for entry in
            [entry("a", "c", 1), entry("b", "z", 2), entry("c", "m", 3), entry("m", "n", 4)]
        {
            spans.put(entry);
        }
        let within =
            |start: &'static str, end: &'static str| spans.within(&start.into(), &end.into());
        assert_eq!(show(&within("a", "m").entries), "a-c@1 b-m@2 c-m@3");
        assert_eq!(show(&within("m", "zz").entries), "m-n@4 m-z@2");
        assert_eq!((within("a", "zz"), within("zz", "zzz").len()), (spans.clone(), 0));
    }

    #[test]
    fn one_span_covers_all_later_changes() {
        let mut spans = SpanEntries::default();
        spans.put(entry("b", "x", 1));
        let parts = |spans: &SpanEntries| {
            let text = |b: &Bytes| String::from_utf8_lossy(b).into_owned();
            let of = |e: &SpanEntry| e.unchanged().map(|(from, to)| text(from) + "-" + &text(to));
            spans.entries.iter().flat_map(of).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(parts(&spans), "b-x x-x");
        for (key, is_news) in [("a", false), ("x", false), ("f", true), ("d", true), ("e", false)] {
            assert_eq!(spans.is_news(key.as_bytes()), is_news, "{key}");
            if is_news {
                spans.note_change(key.as_bytes(), &keys::successor(key.as_bytes()));
            }
        }
        assert_eq!(parts(&spans), "b-d f\0-x");
        let within = |start: &'static str, end: &'static str| {
            parts(&spans.within(&start.into(), &end.into()))
        };
        assert_eq!([within("a", "e"), within("e", "y")], ["b-d e-e", "e-e f\0-x"]);
        assert_eq!([within("a", "m"), within("m", "y")], ["b-d f\0-m", "m-x x-x"]);
    }

    #[test]
    fn loaded_entries_count_as_changed() {
        use crate::engine::{Engine, EngineBatch};
        let engine = crate::sim::engine::SimEngine::open(crate::sim::disk::SimDisk::new()).unwrap();
        let mut batch = EngineBatch::default();
        let written = entry("b", "x", 1);
        batch.put(keys::engine_key(Space::Erased, b"b", &written.suffix), written.stored());
        engine.apply(batch).unwrap();
        let loaded = SpanEntries::load(&*engine.snapshot(), (&"a".into(), &"m".into())).unwrap();
        assert_eq!(show(&loaded.entries), "b-m@1");
        assert!(!loaded.is_news(b"c"));
    }
}
