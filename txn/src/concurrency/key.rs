//! Map keys with an inline prefix, so that most comparisons follow no pointer.
//!
//! Keys are copied, so they do not keep the request's frame alive.

use std::cmp::Ordering;

use xxhash_rust::xxh3::xxh3_64;

use bytes::Bytes;

/// Bytes that are kept in the key itself.
const HEAD: usize = 16;

/// Odd numbers without a pattern (the fractions of the golden ratio and of the root of two).
const MIX: [u64; 2] = [0x9e37_79b9_7f4a_7c15, 0x6a09_e667_f3bc_c909];

/// A key, ordered as its bytes.
#[derive(Clone, Debug, Eq)]
pub(super) struct Key {
    /// The first bytes, zero-padded. Preserves byte order except for trailing zeros.
    head: [u64; 2],
    /// Bytes used in `head`, plus one if `rest` is not empty.
    len: u8,
    rest: Box<[u8]>,
}

impl Key {
    pub(super) fn new(key: &[u8]) -> Key {
        let (first, rest) = key.split_at(key.len().min(HEAD));
        let mut head = [0; HEAD];
        head[..first.len()].copy_from_slice(first);
        let [a, b]: [[u8; 8]; 2] = [
            head[..8].try_into().expect("an 8-byte slice"),
            head[8..].try_into().expect("an 8-byte slice"),
        ];
        Key {
            head: [u64::from_be_bytes(a), u64::from_be_bytes(b)],
            len: first.len() as u8 + u8::from(!rest.is_empty()),
            rest: rest.into(),
        }
    }

    /// Returns a hash that is stable across runs.
    pub(super) fn hash(&self) -> u64 {
        // Short keys of a table differ only in their last bytes, so mix both halves into all bits.
        let [a, b] = self.head;
        let mixed =
            (a ^ MIX[0]).wrapping_mul(MIX[1]) ^ (b ^ MIX[1]).wrapping_mul(MIX[0]).rotate_left(32);
        let mixed = match self.rest.is_empty() {
            true => mixed,
            false => mixed ^ xxh3_64(&self.rest),
        };
        let mixed = (mixed ^ (mixed >> 32)).wrapping_mul(MIX[0]);
        mixed ^ (mixed >> 29)
    }

    /// Returns the full key.
    pub(super) fn to_bytes(&self) -> Bytes {
        let head = self.head.map(u64::to_be_bytes).concat();
        let first = usize::from(self.len).min(HEAD);
        [&head[..first], &self.rest].concat().into()
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        // glibc's `memcmp` is slow on the dangling pointer of an empty `rest`.
        (self.head, self.len) == (other.head, other.len)
            && (self.rest.is_empty() || self.rest == other.rest)
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        // With equal heads, the shorter key is a prefix of the other.
        match (self.head, self.len).cmp(&(other.head, other.len)) {
            Ordering::Equal if !self.rest.is_empty() => self.rest.cmp(&other.rest),
            order => order,
        }
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use kv::env::Rng;

    use super::*;
    use crate::testing::TestRng;

    #[test]
    fn keys_are_ordered_as_their_bytes() {
        let rng = TestRng::new(11);
        let key = || -> Vec<u8> {
            let zeros = rng.below(20) as usize;
            let mut key = vec![0; zeros];
            key.extend((0..rng.below(4)).map(|_| rng.below(2) as u8));
            key
        };
        for _ in 0..20_000 {
            let (a, b) = (key(), key());
            assert_eq!(Key::new(&a).cmp(&Key::new(&b)), a.cmp(&b), "{a:?} {b:?}");
            assert_eq!(Key::new(&a) == Key::new(&b), a == b);
        }
    }
}
