//! A map from disjoint half-open spans to values.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use bytes::Bytes;

/// Each span's end and value, by its start.
#[derive(Debug, Default)]
pub(super) struct SpanMap<V>(BTreeMap<Bytes, (Bytes, V)>);

impl<V: Clone> SpanMap<V> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the values of the spans that overlap `[start, end)`, from the last to the first.
    pub(super) fn within(&self, start: &[u8], end: &[u8]) -> impl Iterator<Item = &V> {
        let before = self.0.range::<[u8], _>((Bound::Unbounded, Bound::Excluded(end)));
        before.rev().map_while(move |(_, (to, value))| (start < &to[..]).then_some(value))
    }

    /// Returns the ascending parts of `[start, end)` that have a value.
    pub(super) fn parts(&self, start: &Bytes, end: &Bytes) -> Vec<Range<Bytes>> {
        let inside = self.0.range::<Bytes, _>(..end).rev().take_while(|(_, (to, _))| start < to);
        let mut parts: Vec<_> =
            inside.map(|(from, (to, _))| from.max(start).clone()..to.min(end).clone()).collect();
        parts.reverse();
        parts
    }

    /// Replaces or removes the values of all keys in `[start, end)`.
    pub(super) fn set(&mut self, start: &Bytes, end: &Bytes, value: Option<V>) {
        self.cut(start);
        self.cut(end);
        while let Some((inside, _)) = self.0.range::<Bytes, _>(start..end).next() {
            let inside = inside.clone();
            self.0.remove(&inside);
        }
        self.0.extend(value.map(|value| (start.clone(), (end.clone(), value))));
    }

    fn cut(&mut self, at: &Bytes) {
        if let Some((_, (end, value))) = self.0.range_mut::<Bytes, _>(..at).next_back()
            && *at < *end
        {
            let right = (std::mem::replace(end, at.clone()), value.clone());
            self.0.insert(at.clone(), right);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_leaves_the_keys_around_it_alone() {
        let mut map = SpanMap::default();
        map.set(&"b".into(), &"y".into(), Some(1));
        map.set(&"d".into(), &"g".into(), Some(2));
        map.set(&"f".into(), &"m".into(), None);
        let within = |start: &[u8], end: &[u8]| Vec::from_iter(map.within(start, end).copied());
        assert_eq!(within(b"a", b"z"), [1, 2, 1]);
        assert_eq!(within(b"d", b"m"), [2]);
        assert!(within(b"f", b"m").is_empty() && within(b"y", b"z").is_empty());
    }
}
