//! Sorted lists of disjoint key spans.

use std::ops::Range;

use bytes::Bytes;
use prost::Message;

/// A half-open span.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Span {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) start: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) end: Bytes,
}

impl Span {
    pub(crate) fn range(&self) -> Range<Bytes> {
        self.start.clone()..self.end.clone()
    }
}

/// Sorts spans, and joins those that touch.
pub(crate) fn merged(mut ranges: Vec<Range<Bytes>>) -> Vec<Span> {
    ranges.sort_by(|a, b| a.start.cmp(&b.start));
    let mut spans: Vec<Span> = Vec::new();
    for Range { start, end } in ranges {
        match spans.last_mut() {
            Some(last) if start <= last.end => last.end = end.max(last.end.clone()),
            _ => spans.push(Span { start, end }),
        }
    }
    spans
}

/// Returns the parts from a checkpoint's key on.
pub(crate) fn resumed(spans: &[Span], from: Option<&Bytes>) -> Vec<Span> {
    let from = from.cloned().unwrap_or_default();
    let rest = spans.iter().filter(|span| span.end > from).cloned();
    rest.map(|span| Span { start: span.start.max(from.clone()), end: span.end }).collect()
}

/// Returns whether a span has a key from `first` to `last`, inclusive.
pub(crate) fn overlap(spans: &[Span], first: &[u8], last: &[u8]) -> bool {
    let at = spans.partition_point(|span| span.end[..] <= *first);
    spans.get(at).is_some_and(|span| span.start[..] <= *last)
}

pub(crate) fn cover(spans: &[Span], range: &Range<Bytes>) -> bool {
    let at = spans.partition_point(|span| span.end <= range.start);
    spans.get(at).is_some_and(|span| span.start <= range.start && range.end <= span.end)
}

/// Returns the parts of the spans that lie in `range`.
pub(crate) fn within(spans: &[Span], range: &Range<Bytes>) -> Vec<Span> {
    let inside =
        resumed(spans, Some(&range.start)).into_iter().filter(|span| span.start < range.end);
    inside.map(|span| Span { start: span.start, end: span.end.min(range.end.clone()) }).collect()
}
