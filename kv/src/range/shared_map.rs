//! A copy-on-write ordered map for one writer and many snapshot readers. A clone copies one pointer
//! per chunk of about 100 entries, and a later update copies one chunk.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// Maximum entries per chunk before it splits.
const CHUNK_MAX: usize = 128;

/// An ordered map whose clones share unmodified chunks.
#[derive(Clone, Debug)]
pub(crate) struct SharedMap<K, V> {
    /// Chunks keyed by their lower bound.
    chunks: BTreeMap<K, Arc<BTreeMap<K, V>>>,
    len: usize,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        SharedMap { chunks: BTreeMap::new(), len: 0 }
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// Number of entries.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Inserts an entry and returns the previous value.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let at = self.chunks.range(..=&key).next_back().map(|(at, _)| at.clone());
        let at = at.unwrap_or_else(|| {
            // Lower the first chunk's bound.
            let first = self.chunks.pop_first().map(|(_, chunk)| chunk);
            self.chunks.insert(key.clone(), first.unwrap_or_default());
            key.clone()
        });
        let chunk = Arc::make_mut(self.chunks.get_mut(&at).expect("it was just there"));
        let old = chunk.insert(key, value);
        self.len += usize::from(old.is_none());
        if chunk.len() > CHUNK_MAX {
            let middle = chunk.keys().nth(CHUNK_MAX / 2).expect("there are more").clone();
            let rest = chunk.split_off(&middle);
            self.chunks.insert(middle, Arc::new(rest));
        }
        old
    }

    /// Takes an entry out.
    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let to_key = (Bound::Unbounded, Bound::Included(key));
        let (at, chunk) = self.chunks.range_mut::<Q, _>(to_key).next_back()?;
        if !chunk.contains_key(key) {
            return None;
        }
        let chunk = Arc::make_mut(chunk);
        let old = chunk.remove(key);
        self.len -= 1;
        if chunk.is_empty() {
            let at = at.clone();
            self.chunks.remove::<K>(&at);
        }
        old
    }

    /// The value of a key.
    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let to_key = (Bound::Unbounded, Bound::Included(key));
        self.chunks.range::<Q, _>(to_key).next_back()?.1.get(key)
    }

    /// Returns the values with keys greater than `key`, in order.
    pub(crate) fn after<'m, Q: Ord + ?Sized>(
        &'m self,
        key: &Q,
    ) -> impl Iterator<Item = &'m V> + Clone + use<'m, Q, K, V>
    where
        K: Borrow<Q>,
    {
        let to_key = (Bound::Unbounded, Bound::Included(key));
        let behind = (Bound::Excluded(key), Bound::Unbounded);
        let first = self.chunks.range::<Q, _>(to_key).next_back();
        let first = first.map(|(_, chunk)| chunk.range::<Q, _>(behind));
        let others = self.chunks.range::<Q, _>(behind).flat_map(|(_, chunk)| chunk.iter());
        first.into_iter().flatten().chain(others).map(|(_, value)| value)
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        let own = self.chunks.values().flat_map(|chunk| chunk.iter());
        self.len == other.len && own.eq(other.chunks.values().flat_map(|chunk| chunk.iter()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::Rng;
    use crate::sim::rng::Seeded;

    #[test]
    fn behaves_as_a_map_with_independent_clones() {
        let rng = Seeded::new(3);
        let (mut map, mut model) = (SharedMap::default(), BTreeMap::new());
        let mut copies = Vec::new();
        for step in 0..20_000_u64 {
            let key = rng.below(2_000);
            // First it grows, and in the end little is left.
            match rng.below(20_000) > step {
                true => assert_eq!(map.insert(key, step), model.insert(key, step)),
                false => assert_eq!(map.remove(&key), model.remove(&key)),
            }
            assert_eq!((map.len(), map.get(&key)), (model.len(), model.get(&key)));
            if step % 1_000 == 0 {
                copies.push((map.clone(), model.clone()));
                let behind = (Bound::Excluded(key), Bound::Unbounded);
                let expected: Vec<&u64> = model.range(behind).map(|(_, value)| value).collect();
                assert_eq!(map.after(&key).collect::<Vec<_>>(), expected);
            }
        }
        for (map, model) in copies {
            let mut same = SharedMap::default();
            for (key, value) in &model {
                same.insert(*key, *value);
            }
            assert!(map == same);
        }
    }
}
