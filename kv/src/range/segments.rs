//! Advisory boundaries inside a large range, by which long work divides and resumes.
//!
//! The leaseholder's size scan finds them, and every replica stores them.
//!
//! - SEGMENTS-1. Segments never affect results. However old the stored boundaries are, the segments
//!   cover each key of the range's current bounds once.
//! - SEGMENTS-2. No version in a segment is above its write bound, which rises in the engine batch
//!   that writes the version. A segment that reaches beyond its range has no bound.
//!
//! Storing the segments with every batch would be costly. A bound therefore rises further than needed,
//! and sizes are sampled: the batch that takes the range's size across a step is charged that step.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use crate::clock::Timestamp;
use crate::keys::Space;
use crate::range::batch::BatchOp;
use crate::range::bulk::Bulk;
use crate::range::descriptor::RangeDescriptor;

/// The most segments of a range.
const SEGMENTS_MAX: u64 = 1_024;
/// A longer boundary is cut short.
const KEY_BYTES_MAX: usize = 256;
/// The change that a log entry counts for, since keys can shift while the size stays.
const DRIFT_PER_ENTRY: u64 = 16;
/// How far a write raises a bound beyond its own timestamp.
const BOUND_LEAD: Duration = Duration::from_secs(5);
/// The steps in a segment of average size.
const SIZE_STEPS: u64 = 256;

/// A segment, which begins where the previous one ends.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Segment {
    /// The exclusive end.
    #[prost(bytes = "bytes", tag = "1")]
    pub end: Bytes,
    /// The size at the scan, with the sampled growth since.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// See SEGMENTS-2.
    #[prost(fixed64, optional, tag = "3")]
    pub write_bound: Option<u64>,
}

/// The result of a scan.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Segments {
    /// In key order.
    #[prost(message, repeated, tag = "1")]
    pub all: Vec<Segment>,
    /// The applied index at the scan.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// The range's size at the scan.
    #[prost(uint64, tag = "3")]
    pub scanned_bytes: u64,
}

impl Segments {
    /// Joins ascending parts, each a first key and a size, into equal segments of up to about `size`.
    pub(crate) fn of(parts: &[(Bytes, u64)], end: &Bytes, size: u64, index: u64) -> Segments {
        let total: u64 = parts.iter().map(|(_, bytes)| bytes).sum();
        let full = total.div_ceil(total.div_ceil(size).clamp(1, SEGMENTS_MAX)).max(1);
        let mut all = Vec::new();
        let mut bytes = 0;
        for (first, part) in parts {
            if bytes >= full {
                let end = first.slice(..first.len().min(KEY_BYTES_MAX));
                all.push(Segment { end, bytes: std::mem::take(&mut bytes), write_bound: None });
            }
            bytes += part;
        }
        all.push(Segment { end: end.clone(), bytes, write_bound: None });
        Segments { all, index, scanned_bytes: total }
    }

    /// Returns the position of a key's segment, or the number of segments if it lies beyond all.
    fn position(&self, key: &[u8]) -> usize {
        self.all.partition_point(|segment| segment.end[..] <= *key)
    }

    /// Returns the positions of the keys in a half-open span.
    fn positions(&self, (start, end): (&Bytes, &Bytes)) -> Range<usize> {
        self.position(start)..self.all.partition_point(|segment| segment.end < *end) + 1
    }

    fn bound_at(&self, position: usize) -> Option<u64> {
        self.all.get(position)?.write_bound
    }

    /// Takes the write bounds from the `old` segments, and from that of the whole range.
    pub(super) fn inherit_bounds(&mut self, old: &Segments, of_range: Option<u64>) {
        let mut start = Bytes::new();
        for segment in &mut self.all {
            let bounds = old.positions((&start, &segment.end)).map(|at| old.bound_at(at));
            let highest = bounds.map(|bound| bound.unwrap_or(u64::MAX)).max();
            segment.write_bound = of_range.map(|bound| bound.min(highest.unwrap_or(u64::MAX)));
            start = segment.end.clone();
        }
    }

    /// Forgets the bounds of the keys from `end` on, which another range will write. Returns true
    /// if the segments must be stored again.
    pub(super) fn cut_bounds(&mut self, end: &[u8]) -> bool {
        let first = self.position(end);
        self.all[first..].iter_mut().for_each(|segment| segment.write_bound = None);
        first < self.all.len()
    }

    /// Covers the versions that a batch writes at or below `ts`. Returns true if a bound has risen.
    pub(super) fn note_versions(&mut self, ops: &[BatchOp], bulk: Option<&Bulk>, ts: u64) -> bool {
        let raised = Timestamp::from_raw(ts).saturating_add(BOUND_LEAD).raw().max(ts);
        let mut has_risen = false;
        let mut raise = |segment: Option<&mut Segment>| {
            if let Some(bound) = segment.and_then(|it| it.write_bound.as_mut())
                && *bound < ts
            {
                *bound = raised;
                has_risen = true;
            }
        };
        for op in ops.iter().filter(|op| op.space == Space::Data as u32 && op.value.is_some()) {
            let at = self.position(&op.key);
            raise(self.all.get_mut(at));
        }
        if let Some(bulk) = bulk.filter(|bulk| bulk.may_write_versions()) {
            self.positions(bulk.span()).for_each(|at| raise(self.all.get_mut(at)));
        }
        has_risen
    }

    /// Divides the steps between the range's sizes before and after a batch among the segments that
    /// it changes. Returns true if there are any.
    pub(super) fn note_growth(
        &mut self,
        ops: &[BatchOp],
        bulk: Option<&Bulk>,
        (before, after): (u64, u64),
    ) -> bool {
        let step = (self.scanned_bytes / SIZE_STEPS / self.all.len().max(1) as u64).max(1);
        let growth = i128::from(after - after % step) - i128::from(before - before % step);
        if growth == 0 {
            return false;
        }
        let mut weights = vec![0_usize; self.all.len() + 1];
        for op in ops {
            weights[self.position(&op.key)] +=
                op.key.len() + op.value.as_ref().map_or(0, Bytes::len);
        }
        if let Some(bulk) = bulk {
            let positions = self.positions(bulk.span());
            let share = bulk.encoded_len().div_ceil(positions.len().max(1));
            positions.for_each(|at| weights[at] += share);
        }
        let total = weights.iter().sum::<usize>().max(1) as i128;
        for (segment, weight) in self.all.iter_mut().zip(weights) {
            let share = (growth * weight as i128 / total) as i64;
            segment.bytes = segment.bytes.saturating_add_signed(share);
        }
        true
    }

    /// Returns the ascending parts of a half-open span that may have versions above `ts`.
    pub(crate) fn written_after(
        &self,
        (start, end): (&Bytes, &Bytes),
        ts: Timestamp,
    ) -> Vec<(Bytes, Bytes)> {
        let mut parts = Vec::new();
        let mut from = start;
        for at in self.positions((start, end)) {
            let to = self.all.get(at).map_or(end, |segment| end.min(&segment.end));
            if self.bound_at(at).is_none_or(|bound| bound > ts.raw()) {
                parts.push((from.clone(), to.clone()));
            }
            from = to;
        }
        parts
    }

    /// Returns true if a range that now has `bytes` at `index` is worth another scan. A bulk load
    /// makes it grow fast, and is then scanned only at each doubling.
    pub(crate) fn is_stale(&self, bytes: u64, index: u64, size: u64, grows_fast: bool) -> bool {
        let scanned = self.scanned_bytes;
        let drift = bytes.abs_diff(scanned).max(index.saturating_sub(self.index) * DRIFT_PER_ENTRY);
        drift >= (size / 2).max(if grows_fast { scanned } else { scanned / 8 })
    }

    /// Returns the spans and estimated sizes in a range that now has these bounds and `bytes`
    /// (SEGMENTS-1).
    pub fn within(&self, range: &RangeDescriptor, mut bytes: u64) -> Vec<(Range<Bytes>, u64)> {
        let mut spans = Vec::new();
        let mut start = range.start.clone();
        for segment in &self.all {
            if start < segment.end && segment.end < range.end {
                let end = segment.end.clone();
                let own = segment.bytes.min(bytes);
                spans.push((std::mem::replace(&mut start, end.clone())..end, own));
                bytes -= own;
            }
        }
        spans.push((start..range.end.clone(), bytes));
        spans
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segments(firsts: &[&'static str]) -> Segments {
        let parts: Vec<_> = firsts.iter().map(|key| (Bytes::from(*key), 256_000)).collect();
        Segments::of(&parts, &"m".into(), 256_000, 0)
    }

    fn put(key: &'static str) -> [BatchOp; 1] {
        let (space, value) = (Space::Data as u32, Some(Bytes::new()));
        [BatchOp { space, key: key.into(), value, ..BatchOp::default() }]
    }

    #[test]
    fn write_bounds_outlast_a_recount_but_not_a_split() {
        let written = |segments: &Segments| {
            let parts = segments.written_after((&"b".into(), &"z".into()), Timestamp::from_raw(10));
            Vec::from_iter(parts.into_iter().map(|(start, end)| Bytes::from([start, end].concat())))
        };
        let mut old = segments(&["a", "d", "f"]);
        assert_eq!(written(&old), ["bd", "df", "fm", "mz"]);
        old.inherit_bounds(&Segments::default(), Some(10));
        assert!(old.note_versions(&put("d"), None, 11) && !old.note_versions(&put("e"), None, 12));
        assert_eq!(written(&old), ["df", "mz"]);
        let mut new = segments(&["a", "c", "e", "f", "h"]);
        new.inherit_bounds(&old, Some(12));
        assert_eq!(written(&new), ["ce", "ef", "mz"]);
        assert!(new.cut_bounds(b"k"));
        assert_eq!(written(&new), ["ce", "ef", "hm", "mz"]);
    }

    #[test]
    fn small_writes_add_up_in_their_own_segments() {
        let (mut segments, mut size, mut stored) = (segments(&["a", "d", "f"]), 768_000, 0);
        for (key, bytes) in [("a", 7), ("g", 70)].repeat(1_000) {
            stored += u32::from(segments.note_growth(&put(key), None, (size, size + bytes)));
            size += bytes;
        }
        let sizes = Vec::from_iter(segments.all.iter().map(|segment| segment.bytes));
        assert_eq!((sizes, stored), (vec![263_000, 256_000, 326_000], 77));
    }

    #[test]
    fn old_segments_cover_a_range_that_has_split_or_merged() {
        let parts = ["b", "c", "d", "e", "f", "g"].map(|key| (Bytes::from(key), 10));
        let segments = Segments::of(&parts, &"m".into(), 25, 0);
        let shown = |end: &'static str, bytes| {
            let range =
                RangeDescriptor { start: "a".into(), end: end.into(), ..Default::default() };
            let show = |(span, bytes): (Range<Bytes>, u64)| {
                format!("{}{}{bytes}", span.start.escape_ascii(), span.end.escape_ascii())
            };
            segments.within(&range, bytes).into_iter().map(show).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(shown("m", 60), "ad20 df20 fm20");
        assert_eq!(shown("f", 30), "ad20 df10");
        assert_eq!(shown("z", 100), "ad20 df20 fm20 mz40");
        assert!(segments.is_stale(80, 0, 25, false) && !segments.is_stale(80, 0, 25, true));
    }
}
