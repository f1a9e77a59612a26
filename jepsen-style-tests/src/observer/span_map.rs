//! A value for every key, stored as runs of keys with equal values.

use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};

/// A half-open span of keys.
pub(super) type Span<'a> = (&'a [u8], &'a [u8]);

/// A span as bounds for `BTreeMap::range`.
pub(super) fn bounds((start, end): Span<'_>) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Included(start), Excluded(end.max(start)))
}

/// Maps the first key of each run to its value. Keys before the first run have the default.
#[derive(Default)]
pub(super) struct SpanMap<V>(BTreeMap<Vec<u8>, V>);

impl<V: Copy + Default + PartialEq> SpanMap<V> {
    pub(super) fn get(&self, key: &[u8]) -> V {
        self.last_within(Included(key))
    }

    fn last_within(&self, end: Bound<&[u8]>) -> V {
        self.0.range::<[u8], _>((Unbounded, end)).next_back().map_or_else(V::default, |run| *run.1)
    }

    /// The first key and the value of each run within a span.
    pub(super) fn runs<'a>(&'a self, span: Span<'a>) -> impl Iterator<Item = (&'a [u8], V)> {
        let inner = self.0.range::<[u8], _>(bounds(span)).map(|(key, value)| (&key[..], *value));
        std::iter::once((span.0, self.get(span.0))).chain(inner.filter(move |run| run.0 != span.0))
    }

    pub(super) fn update(&mut self, (start, end): Span<'_>, change: impl Fn(V) -> V) {
        if start >= end || self.runs((start, end)).all(|(_, value)| change(value) == value) {
            return;
        }
        for border in [start, end] {
            self.0.insert(border.to_vec(), self.get(border));
        }
        let mut previous = self.last_within(Excluded(start));
        let redundant = self.0.extract_if(start.to_vec()..=end.to_vec(), |key, value| {
            if key != end {
                *value = change(*value);
            }
            std::mem::replace(&mut previous, *value) == *value
        });
        redundant.for_each(drop);
    }
}

impl SpanMap<u64> {
    pub(super) fn raise(&mut self, span: Span<'_>, to: u64) {
        self.update(span, |value| value.max(to));
    }

    pub(super) fn max(&self, span: Span<'_>) -> u64 {
        self.runs(span).map(|(_, value)| value).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::SeedRng;

    #[test]
    fn matches_an_array_and_joins_equal_runs() {
        let rng = SeedRng::stream(1, "spans", 0);
        let (mut map, mut array) = (SpanMap::<u64>::default(), [0_u64; 20]);
        for round in 0..500 {
            let start = rng.between(1, 15) as usize;
            let (end, to) = (start + rng.between(1, 4) as usize, round / 10 + rng.between(0, 5));
            let span = (&[start as u8][..], &[end as u8][..]);
            assert_eq!(Some(&map.max(span)), array[start..end].iter().max());
            map.raise(span, to);
            array[start..end].iter_mut().for_each(|value| *value = to.max(*value));
            assert_eq!(std::array::from_fn(|key| map.get(&[key as u8])), array);
            assert_eq!(map.0.len(), array.windows(2).filter(|pair| pair[0] != pair[1]).count());
        }
    }
}
