//! Numbers integer keys: by position while they lie close together, and by hash otherwise.
//!
//! Generated keys and the columns that reference them are nearly dense. An array of their numbers is
//! smaller than a hash table, and a lookup reads one cache line of it.

use hashbrown::HashTable;

use crate::batch::NONE;

/// A hash table becomes an array with at most this many positions for each key.
const DENSE_POSITIONS: u128 = 2;
/// An array becomes a hash table above this many. The keys must double before it can return.
const SPARSE_POSITIONS: u128 = 2 * DENSE_POSITIONS;

enum Form {
    /// The number of each value from `base` on, or [`NONE`].
    Dense {
        base: i64,
        numbers: Vec<u32>,
    },
    Hashed(HashTable<(i64, u32)>),
}

pub(super) struct IntegerNumbers {
    form: Form,
    /// The least and the greatest key that [`IntegerNumbers::expect`] has seen.
    bounds: (i64, i64),
}

/// Hashes by folded multiplication, so that every bit of `key` affects every bit of the result.
#[inline]
pub(crate) fn mix(key: u64) -> u64 {
    let product = u128::from(key ^ 0x2d35_8dcc_aa6c_78a5) * 0x9e37_79b9_7f4a_7c15;
    (product >> 64) as u64 ^ product as u64
}

fn hash(entry: &(i64, u32)) -> u64 {
    mix(entry.0 as u64)
}

/// A key below `base` gets a position beyond any array that begins there.
#[inline]
fn position(base: i64, key: i64) -> usize {
    usize::try_from(key.wrapping_sub(base) as u64).unwrap_or(usize::MAX)
}

impl IntegerNumbers {
    pub(super) fn new() -> Self {
        IntegerNumbers { form: Form::Hashed(HashTable::new()), bounds: (i64::MAX, i64::MIN) }
    }

    pub(super) fn bytes(&self) -> usize {
        match &self.form {
            Form::Dense { numbers, .. } => size_of_val(&numbers[..]),
            Form::Hashed(table) => table.allocation_size(),
        }
    }

    pub(super) fn reserve(&mut self, keys: usize) {
        if let Form::Hashed(table) = &mut self.form {
            table.reserve(keys, hash);
        }
    }

    /// Prepares to add `keys`, after which there are at most `count`.
    pub(super) fn expect(&mut self, keys: impl Iterator<Item = i64>, count: usize) {
        self.bounds = keys.fold(self.bounds, |(low, high), key| (low.min(key), high.max(key)));
        let (low, high) = self.bounds;
        if low > high {
            return;
        }
        let span = u128::from(high.abs_diff(low)) + 1;
        let count = count as u128;
        match &mut self.form {
            Form::Hashed(table) if span <= DENSE_POSITIONS * count => {
                let mut numbers = vec![NONE; span as usize];
                table.iter().for_each(|(key, number)| numbers[position(low, *key)] = *number);
                self.form = Form::Dense { base: low, numbers };
            }
            Form::Hashed(_) => {}
            Form::Dense { base, numbers } => {
                let last = *base + (numbers.len() - 1) as i64;
                if *base <= low && high <= last {
                    return;
                }
                if span > SPARSE_POSITIONS * count {
                    let mut table = HashTable::new();
                    for (at, number) in (0..).zip(&*numbers).filter(|(_, it)| **it != NONE) {
                        let entry = (*base + at, *number);
                        table.insert_unique(hash(&entry), entry, hash);
                    }
                    self.form = Form::Hashed(table);
                    return;
                }
                // Spare positions keep ascending or descending keys from copying it for each batch.
                let spare = (span / 4) as i64;
                let first = if low < *base { low.saturating_sub(spare) } else { *base };
                let last = if high > last { high.saturating_add(spare) } else { last };
                let mut grown = vec![NONE; position(first, last) + 1];
                grown[position(first, *base)..][..numbers.len()].copy_from_slice(numbers);
                *base = first;
                *numbers = grown;
            }
        }
    }

    /// Returns the number of each key, or [`NONE`] if it is absent.
    pub(super) fn find_all(&self, keys: &[i64]) -> Vec<u32> {
        match &self.form {
            Form::Dense { base, numbers } => keys
                .iter()
                .map(|key| *numbers.get(position(*base, *key)).unwrap_or(&NONE))
                .collect(),
            Form::Hashed(table) => {
                let find = |key: &i64| table.find(mix(*key as u64), |entry| entry.0 == *key);
                keys.iter().map(|key| find(key).map_or(NONE, |entry| entry.1)).collect()
            }
        }
    }

    /// Returns the number of a key. An absent key gets the one from `next`, if there is one, and must
    /// then have been expected. Otherwise the result is [`NONE`].
    #[inline]
    pub(super) fn number(&mut self, key: i64, next: impl FnOnce() -> Option<u32>) -> u32 {
        match &mut self.form {
            Form::Dense { base, numbers } => {
                let Some(number) = numbers.get_mut(position(*base, key)) else { return NONE };
                if *number == NONE {
                    *number = next().unwrap_or(NONE);
                }
                *number
            }
            Form::Hashed(table) => {
                if let Some(entry) = table.find(mix(key as u64), |entry| entry.0 == key) {
                    return entry.1;
                }
                let Some(number) = next() else { return NONE };
                table.insert_unique(mix(key as u64), (key, number), hash);
                number
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Adds batches, compares every number with a map's, and returns whether each left an array.
    fn forms(batches: &[Vec<i64>]) -> Vec<bool> {
        let (mut index, mut known) = (IntegerNumbers::new(), BTreeMap::new());
        let add = |batch: &Vec<i64>| {
            index.expect(batch.iter().copied(), known.len() + batch.len());
            for key in batch {
                let next = known.len() as u32;
                assert_eq!(index.number(*key, || Some(next)), *known.entry(*key).or_insert(next));
            }
            let near = known.keys().flat_map(|key| [-1, 0, 1].map(|by| key.wrapping_add(by)));
            for key in near.chain([i64::MIN, 0, i64::MAX]) {
                assert_eq!(index.find_all(&[key]), [index.number(key, || None)]);
                assert_eq!(index.number(key, || None), known.get(&key).copied().unwrap_or(NONE));
            }
            assert!(index.bytes() <= 64 * (known.len() + batch.len()) + 128);
            matches!(index.form, Form::Dense { .. })
        };
        batches.iter().map(add).collect()
    }

    #[test]
    fn keys_keep_their_numbers_as_the_form_changes() {
        let run = |keys: std::ops::Range<i64>| keys.collect::<Vec<_>>();
        let batches = [run(0..0), run(0..50), run(40..90), run(-60..5), vec![900], run(100..600)];
        assert_eq!(forms(&batches), [false, true, true, true, false, true]);
    }

    #[test]
    fn the_extreme_keys_do_not_overflow() {
        let (top, bottom) = (|n: i64| i64::MAX - n, |n: i64| i64::MIN + n);
        for (near, far) in [(&top as &dyn Fn(i64) -> i64, i64::MIN), (&bottom, i64::MAX)] {
            let batches = [(8..40).map(near).collect(), (0..8).map(near).collect(), vec![far]];
            assert_eq!(forms(&batches), [true, true, false]);
        }
    }
}
