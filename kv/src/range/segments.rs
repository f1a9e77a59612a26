//! Advisory boundaries inside a large range, by which long work divides and resumes.
//!
//! The leaseholder's size scan finds them, and every replica stores them.
//!
//! - SEGMENTS-1. Segments never affect results. However old the stored boundaries are, the segments
//!   cover each key of the range's current bounds once.

use std::ops::Range;

use bytes::Bytes;

use crate::range::descriptor::RangeDescriptor;

/// The most segments of a range.
const SEGMENTS_MAX: u64 = 1_024;
/// A longer boundary is cut short.
const KEY_BYTES_MAX: usize = 256;
/// The change that a log entry counts for, since keys can shift while the size stays.
const DRIFT_PER_ENTRY: u64 = 16;

/// A segment, which begins where the previous one ends.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Segment {
    /// The exclusive end.
    #[prost(bytes = "bytes", tag = "1")]
    pub end: Bytes,
    /// The size at the scan.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
}

/// The result of a scan. Storing it requires `Gate::LargeRanges`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Segments {
    /// In key order.
    #[prost(message, repeated, tag = "1")]
    pub all: Vec<Segment>,
    /// The applied index at the scan.
    #[prost(uint64, tag = "2")]
    pub index: u64,
}

impl Segments {
    /// Joins ascending parts, each a first key and a size, into equal segments of up to about `size`.
    pub(crate) fn of(parts: &[(Bytes, u64)], end: &Bytes, size: u64, index: u64) -> Segments {
        let total: u64 = parts.iter().map(|(_, bytes)| bytes).sum();
        let full = total.div_ceil(total.div_ceil(size).clamp(1, SEGMENTS_MAX)).max(1);
        let (mut all, mut bytes) = (Vec::new(), 0);
        for (first, part) in parts {
            if bytes >= full {
                let end = first.slice(..first.len().min(KEY_BYTES_MAX));
                all.push(Segment { end, bytes: std::mem::take(&mut bytes) });
            }
            bytes += part;
        }
        all.push(Segment { end: end.clone(), bytes });
        Segments { all, index }
    }

    /// Returns true if a range that now has `bytes` at `index` is worth another scan. A bulk load
    /// makes it grow fast, and is then scanned only at each doubling.
    pub(crate) fn is_stale(&self, bytes: u64, index: u64, size: u64, grows_fast: bool) -> bool {
        let scanned: u64 = self.all.iter().map(|segment| segment.bytes).sum();
        let drift = bytes.abs_diff(scanned).max(index.saturating_sub(self.index) * DRIFT_PER_ENTRY);
        drift >= (size / 2).max(if grows_fast { scanned } else { scanned / 8 })
    }

    /// Returns the spans and estimated sizes in a range that now has these bounds and `bytes`
    /// (SEGMENTS-1).
    pub fn within(&self, range: &RangeDescriptor, mut bytes: u64) -> Vec<(Range<Bytes>, u64)> {
        let (mut spans, mut start) = (Vec::new(), range.start.clone());
        for segment in &self.all {
            if start < segment.end && segment.end < range.end {
                let (end, own) = (segment.end.clone(), segment.bytes.min(bytes));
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
