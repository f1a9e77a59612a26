//! The keys of a chunk's rows, which place a patch among them.
//!
//! Neighbouring keys agree in most bytes, so only the bytes that vary are stored per key. A serial
//! key takes two bytes.

use std::cmp::Ordering;

/// Ascending keys.
pub(super) struct Keys {
    len: usize,
    /// The first key, cut to the length of the shortest.
    template: Box<[u8]>,
    /// The offsets at which some key differs from the template.
    varying: Box<[usize]>,
    /// For each key, its varying bytes and then those beyond the template.
    packed: Box<[u8]>,
    /// Where each key ends in `packed`. Empty if all keys have one length.
    ends: Box<[u32]>,
}

impl Keys {
    pub(super) fn new<'k>(keys: impl Iterator<Item = &'k [u8]> + Clone) -> Keys {
        let mut template = keys.clone().next().unwrap_or_default();
        let mut differences = vec![0; template.len()];
        let mut len = 0;
        let mut longest = 0;
        for key in keys.clone() {
            template = &template[..template.len().min(key.len())];
            for ((difference, first), byte) in differences.iter_mut().zip(template).zip(key) {
                *difference |= first ^ byte;
            }
            (len, longest) = (len + 1, longest.max(key.len()));
        }
        let varying: Box<[usize]> =
            (0..template.len()).filter(|at| differences[*at] != 0).collect();
        let mut packed = Vec::with_capacity(len * varying.len());
        let mut ends = Vec::new();
        for key in keys {
            packed.extend(varying.iter().map(|at| key[*at]));
            if longest > template.len() {
                packed.extend_from_slice(&key[template.len()..]);
                ends.push(packed.len() as u32);
            }
        }
        Keys { len, template: template.into(), varying, packed: packed.into(), ends: ends.into() }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the size of the heap data.
    pub(super) fn bytes(&self) -> usize {
        let Keys { template, varying, packed, ends, .. } = self;
        template.len() + size_of_val(&**varying) + packed.len() + size_of_val(&**ends)
    }

    /// Replaces the contents of `key` with the key of a row.
    pub(super) fn read(&self, row: usize, key: &mut Vec<u8>) {
        let width = self.varying.len();
        let stored = match self.ends.get(row) {
            Some(end) => row.checked_sub(1).map_or(0, |it| self.ends[it] as usize)..*end as usize,
            None => row * width..(row + 1) * width,
        };
        let (varying, tail) = self.packed[stored].split_at(width);
        key.clear();
        key.extend_from_slice(&self.template);
        for (at, byte) in self.varying.iter().zip(varying) {
            key[*at] = *byte;
        }
        key.extend_from_slice(tail);
    }

    /// Returns the row that has a key, or else the row before which the key belongs.
    pub(super) fn search(&self, wanted: &[u8]) -> Result<usize, usize> {
        let mut low = 0;
        let mut high = self.len;
        let mut key = Vec::with_capacity(wanted.len());
        while low < high {
            let middle = low.midpoint(high);
            self.read(middle, &mut key);
            match key[..].cmp(wanted) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use kv::env::Rng;

    use super::*;
    use crate::testing::TestRng;

    #[test]
    fn a_search_agrees_with_the_plain_keys() {
        let rng = TestRng::new(7);
        for round in 0..300 {
            let key = |_| -> Vec<u8> {
                let len = if round % 2 == 0 { 4 } else { rng.below(6) };
                (0..len).map(|at| if at == 1 { 9 } else { rng.below(3) as u8 }).collect()
            };
            let plain = Vec::from_iter((0..rng.below(12)).map(key).collect::<BTreeSet<_>>());
            let keys = Keys::new(plain.iter().map(|key| &key[..]));
            for wanted in plain.iter().cloned().chain((0..9).map(key)).chain([vec![1, 8]]) {
                assert_eq!(keys.search(&wanted), plain.binary_search(&wanted), "{plain:?}");
            }
        }
    }

    #[test]
    fn a_serial_key_takes_two_bytes() {
        let key = |n: u64| [&b"table"[..], &n.to_be_bytes(), b"end"].concat();
        let plain = Vec::from_iter((5_000..6_024).map(key));
        assert_eq!(Keys::new(plain.iter().map(|key| &key[..])).bytes() / 1_024, 2);
    }
}
