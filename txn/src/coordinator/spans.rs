//! A transaction's read set: a bounded set of disjoint spans.
//!
//! - The set covers every inserted span. Beyond its limits it merges neighbours, which can cause
//!   extra refresh failures but never hides a conflict.
//! - Neighbours with the longest common prefix merge first. Covering the gap between two rows of a
//!   table is mostly harmless. A gap between tables may hold keys that change constantly (such as a
//!   schema change's own heartbeats), so that no attempt would ever commit.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use kv::keys::successor;

use crate::api::Span;
use crate::coordinator::config::Config;
use crate::rows::Rows;

/// Keys that differ within this prefix length are of different kinds, and their gap is *wide*.
const KIND_BYTES: usize = 2;
/// Number of wide gaps that a read set preserves regardless of its limits.
const WIDE_GAPS: usize = 64;

/// Disjoint half-open spans.
#[derive(Clone, Debug, Default)]
pub(crate) struct SpanSet {
    /// The end of each span by its start. A single key needs none.
    spans: BTreeMap<Bytes, Option<Bytes>>,
    key_bytes: usize,
    /// Keys that are not yet in `spans`. Most read sets are never refreshed, and need no order.
    unsorted: Vec<Rows>,
    unsorted_bytes: usize,
}

fn end_of(start: &[u8], end: Option<&Bytes>) -> Bytes {
    end.cloned().unwrap_or_else(|| successor(start))
}

impl SpanSet {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.spans.is_empty() && self.unsorted.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.spans.len()
    }

    /// True if both sets have the same spans, apart from unsorted keys.
    pub(crate) fn has_spans_of(&self, other: &SpanSet) -> bool {
        self.spans == other.spans
    }

    /// Ascending. [`Self::sort_keys`] must have followed any [`Self::insert_keys`].
    pub(crate) fn iter(&self) -> impl Iterator<Item = Span> + '_ {
        assert!(self.unsorted.is_empty(), "the set has unsorted keys");
        let all = self.spans.iter();
        all.map(|(start, end)| Span { start: start.clone(), end: end_of(start, end.as_ref()) })
    }

    /// Returns the end of the last span that starts before `bound`.
    pub(crate) fn end_before(&self, bound: Bound<&Bytes>) -> Option<Bytes> {
        let (start, end) = self.spans.range::<Bytes, _>((Bound::Unbounded, bound)).next_back()?;
        Some(end_of(start, end.as_ref()))
    }

    /// Adds a span, or only its `start` if it has no end.
    pub(crate) fn add(&mut self, start: Bytes, end: Option<Bytes>) {
        if let Some(end) = end {
            return self.insert(start, end);
        }
        // Most keys come in ascending order, and need no search.
        let last = self.spans.last_key_value().filter(|(low, _)| **low <= start);
        let before = last.or_else(|| self.spans.range::<Bytes, _>(..=&start).next_back());
        if !before.is_some_and(|(low, high)| high.as_ref().map_or(*low == start, |it| start < *it))
        {
            self.key_bytes += 2 * start.len() + 1;
            self.spans.insert(start, None);
        }
    }

    /// Adds `[start, end)`; an empty span changes nothing.
    pub(crate) fn insert(&mut self, mut start: Bytes, mut end: Bytes) {
        if start >= end {
            return;
        }
        // Work from the right: each candidate is the last span that starts at or before `end`.
        loop {
            let below = (Bound::Unbounded, Bound::Included(&end));
            let Some((low, high)) = self.spans.range::<Bytes, _>(below).next_back() else { break };
            if high.as_ref().unwrap_or(low) < &start {
                break;
            }
            let (low, high) = (low.clone(), end_of(low, high.as_ref()));
            if low <= start && high >= end {
                return;
            }
            self.spans.remove(&low);
            self.key_bytes -= low.len() + high.len();
            start = start.min(low);
            end = end.max(high);
        }
        self.key_bytes += start.len() + end.len();
        self.spans.insert(start, Some(end));
    }

    /// Removes a span if it is one of the set's. A wider one stays as it is.
    pub(crate) fn remove(&mut self, span: &Span) {
        let end = self.spans.get(&span.start).map(|end| end_of(&span.start, end.as_ref()));
        if end.is_some_and(|end| end == span.end) {
            self.spans.remove(&span.start);
            self.key_bytes -= span.start.len() + span.end.len();
        }
    }

    /// Adds the keys of `keys` to a set of reads.
    pub(crate) fn insert_keys(&mut self, keys: Rows, config: &Config) {
        self.unsorted_bytes += size_of::<Rows>() + keys.bytes();
        self.unsorted.push(keys);
        if self.unsorted_bytes > config.max_read_span_bytes / 4 {
            self.sort_keys(config);
        }
    }

    /// Turns the keys from [`Self::insert_keys`] into spans.
    pub(crate) fn sort_keys(&mut self, config: &Config) {
        self.unsorted_bytes = 0;
        for keys in std::mem::take(&mut self.unsorted) {
            for (key, _) in keys.iter() {
                self.add(Bytes::copy_from_slice(key), None);
            }
            self.condense_reads(config);
        }
    }

    /// Keeps a set of reads within its bounds.
    pub(crate) fn condense_reads(&mut self, config: &Config) {
        self.condense(config.max_read_spans, config.max_read_span_bytes, WIDE_GAPS);
    }

    /// If a limit is exceeded, merges neighbours until the set is within half its limits, is one
    /// span, or has only `wide` wide gaps left.
    fn condense(&mut self, max_spans: usize, max_bytes: usize, wide: usize) {
        if self.spans.len() <= max_spans && self.key_bytes <= max_bytes {
            return;
        }
        let all = std::mem::take(&mut self.spans).into_iter();
        let spans: Vec<_> =
            all.map(|(low, high)| (low.clone(), end_of(&low, high.as_ref()))).collect();
        let alike = |a: &Bytes, b: &Bytes| kv::engine::common_prefix(a, b);
        // A gap is identified by the span that follows it.
        let gap = |at: usize| (Reverse(alike(&spans[at - 1].1, &spans[at].0)), at);
        let mut gaps: Vec<_> = (1..spans.len()).map(gap).collect();
        gaps.sort_unstable();
        let mut is_joined = vec![false; spans.len()];
        let mut left = gaps.len();
        for (Reverse(alike), at) in gaps {
            let fits = left < max_spans.div_ceil(2) && self.key_bytes <= max_bytes / 2;
            if fits || (alike < KIND_BYTES && left <= wide) {
                break;
            }
            self.key_bytes -= spans[at - 1].1.len() + spans[at].0.len();
            (is_joined[at], left) = (true, left - 1);
        }
        let mut joined: Vec<(Bytes, Bytes)> = Vec::with_capacity(left + 1);
        for (span, is_joined) in spans.into_iter().zip(is_joined) {
            match joined.last_mut().filter(|_| is_joined) {
                Some(last) => last.1 = span.1,
                None => joined.push(span),
            }
        }
        self.spans = joined.into_iter().map(|(start, end)| (start, Some(end))).collect();
    }
}

/// Returns the keys and spans to store in a record. If the ascending `keys` are too large, it
/// replaces them with covering spans.
pub(crate) fn named_or_covered(
    keys: &[Bytes],
    spans: &SpanSet,
    config: &Config,
) -> (Vec<Bytes>, Vec<Span>) {
    if keys.iter().map(Bytes::len).sum::<usize>() <= config.max_record_bytes {
        return (keys.to_vec(), spans.iter().collect());
    }
    let mut cover = spans.clone();
    for key in keys {
        cover.add(key.clone(), None);
    }
    cover.condense(config.max_read_spans, config.max_record_bytes, 0);
    (Vec::new(), cover.iter().collect())
}

impl SpanSet {
    /// Covers ascending keys with one span per batch. Gaps are cheap, because resolution scans only
    /// intents.
    pub(crate) fn cover(&mut self, keys: &[Bytes], config: &Config) {
        for keys in keys.chunks(config.batch_requests.max(1)) {
            if let (Some(first), Some(last)) = (keys.first(), keys.last()) {
                self.insert(first.clone(), successor(last));
            }
        }
        self.condense(config.max_read_spans, config.max_record_bytes, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(spans: &[(&'static str, &'static str)]) -> SpanSet {
        let mut set = SpanSet::default();
        for (start, end) in spans {
            set.insert(Bytes::from(*start), Bytes::from(*end));
        }
        set
    }

    fn show(set: &SpanSet) -> String {
        let text = |b: &Bytes| String::from_utf8_lossy(b).into_owned();
        let spans: Vec<_> =
            set.iter().map(|s| format!("{}-{}", text(&s.start), text(&s.end))).collect();
        let bytes: usize = set.iter().map(|s| s.start.len() + s.end.len()).sum();
        assert_eq!(bytes, set.key_bytes);
        spans.join(" ")
    }

    #[test]
    fn overlapping_and_adjacent_spans_are_one() {
        assert_eq!(show(&set(&[("b", "c"), ("e", "f")])), "b-c e-f");
        assert_eq!(show(&set(&[("b", "c"), ("c", "d")])), "b-d");
        assert_eq!(show(&set(&[("b", "c"), ("e", "f"), ("a", "g")])), "a-g");
        assert_eq!(show(&set(&[("a", "g"), ("b", "c")])), "a-g");
        assert_eq!(show(&set(&[("b", "d"), ("f", "h"), ("c", "g")])), "b-h");
        assert_eq!(show(&set(&[("b", "b"), ("d", "c")])), "");
    }

    #[test]
    fn keys_and_spans_in_any_order_cover_exactly_what_was_added() {
        use kv::env::Rng;
        let rng = crate::testing::TestRng::new(1);
        let all = ["a", "a\0", "a\0\0", "b", "b\0", "c", "d", "d\0", "e"].map(Bytes::from);
        let any = || all[rng.below(all.len() as u64) as usize].clone();
        for _ in 0..2_000 {
            let (mut set, mut added) = (SpanSet::default(), Vec::new());
            for _ in 0..rng.below(6) {
                let (start, end) = (any(), (rng.below(3) == 0).then(any));
                added.push(start.clone()..end_of(&start, end.as_ref()));
                set.add(start, end);
            }
            show(&set);
            let spans: Vec<_> = set.iter().map(|span| span.start..span.end).collect();
            assert!(spans.is_sorted_by(|a, b| a.end <= b.start), "{spans:?}");
            for key in all.iter().flat_map(|key| [key.clone(), successor(key)]) {
                let has =
                    |spans: &[std::ops::Range<Bytes>]| spans.iter().any(|it| it.contains(&key));
                assert_eq!(has(&spans), has(&added), "{key:?} {added:?}");
            }
        }
    }

    #[test]
    fn a_record_names_keys_while_they_are_few() {
        let config = Config { max_record_bytes: 6, ..Config::default() };
        let none = SpanSet::default();
        let keys =
            |text: &'static str| -> Vec<Bytes> { text.split(' ').map(Bytes::from).collect() };
        assert_eq!(
            named_or_covered(&keys("a b c d"), &none, &config),
            (keys("a b c d"), Vec::new())
        );
        let (named, spans) = named_or_covered(&keys("a b c d e f g h"), &none, &config);
        assert!(named.is_empty());
        for key in keys("a b c d e f g h") {
            assert!(spans.iter().any(|span| span.start <= key && key < span.end));
        }
        assert!(spans.len() < 3);
    }

    #[test]
    fn record_spans_cover_all_intents() {
        let config = Config { batch_requests: 2, max_record_bytes: 10, ..Config::default() };
        let mut laid = SpanSet::default();
        laid.cover(&["a", "b", "b\0", "q", "r"].map(Bytes::from), &config);
        let spans = |spans: Vec<Span>| -> Vec<String> {
            let text = |b: &Bytes| String::from_utf8_lossy(b).into_owned();
            spans.iter().map(|s| text(&s.start) + "-" + &text(&s.end)).collect()
        };
        let (named, covered) = named_or_covered(&[Bytes::from("c")], &laid, &config);
        assert_eq!(
            (named, spans(covered)),
            (vec![Bytes::from("c")], vec!["a-q\0".to_owned(), "r-r\0".into()])
        );
        let many = ["c", "d", "e", "s", "t", "u", "v", "w", "x", "y", "z"].map(Bytes::from);
        let (named, covered) = named_or_covered(&many, &laid, &config);
        assert_eq!((named, spans(covered)), (vec![], vec!["a-z\0".to_owned()]));
    }

    #[test]
    fn condensed_spans_cover_the_originals() {
        let mut spans = set(&[("a", "b"), ("c1", "c2"), ("c3", "c4"), ("c5", "c6"), ("i", "j")]);
        spans.condense(5, usize::MAX, 0);
        assert_eq!(spans.len(), 5);
        spans.condense(4, usize::MAX, 0);
        assert_eq!(show(&spans), "a-c6 i-j");
        spans.condense(3, 2, 0);
        assert_eq!(show(&spans), "a-j");
    }

    /// A schema change whose read set covered its own heartbeat key could not commit any attempt
    /// longer than one heartbeat.
    #[test]
    fn reads_are_not_joined_across_keys_of_other_kinds() {
        let mut spans =
            set(&[("2d1", "2d2"), ("2d5", "2d6"), ("2n1", "2n2"), ("3t1", "3t2"), ("3t5", "3t6")]);
        spans.condense_reads(&Config { max_read_spans: 1, ..Config::default() });
        assert_eq!(show(&spans), "2d1-2d6 2n1-2n2 3t1-3t6");
        // Unless there are very many kinds.
        for kind in 0..=u8::MAX {
            spans.insert(Bytes::from(vec![kind, 1]), Bytes::from(vec![kind, 2]));
        }
        spans.condense_reads(&Config { max_read_spans: 1, ..Config::default() });
        assert_eq!(spans.len(), WIDE_GAPS + 1);
    }
}
