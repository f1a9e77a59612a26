//! Engine key encoding (`docs/internals/storage-format.md`).
//!
//! An engine key is a space byte, the escaped and terminated user key, and a suffix chosen by the
//! space's owner, such as a timestamp or transaction ID. The encoding preserves order and is
//! prefix-free, so all entries of a key sort before its successor. A user span therefore maps to
//! exactly one engine span per space.

use std::ops::Range;

use bytes::Bytes;
use memchr::memchr;
use smallvec::SmallVec;

use crate::ids::RangeId;
use crate::transient;

const ESCAPE: u8 = 0x00;
const ESCAPED_ZERO: u8 = 0xff;
const TERMINATOR: u8 = 0x01;

/// The part of the engine that an entry belongs to; the first byte of its engine key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Space {
    /// Unreplicated store metadata.
    Store = 1,
    /// Range metadata: applied state, descriptor, lease, directory.
    RangeId = 2,
    /// Key-addressed metadata: transaction records, under their anchor key.
    RangeLocal = 3,
    /// Locks and intents.
    Lock = 4,
    /// Data: under the plain key, or its versions, as the MVCC layout says.
    Data = 5,
    /// Older versions, where the MVCC layout moves them out of the way.
    History = 6,
    /// Range tombstones, keyed by start, with the end in the value (`kv::range::spans`). Splits
    /// divide them.
    Erased = 7,
    /// Locks that are replicated: each under its key, with its owner as the suffix.
    Held = 8,
}

impl Space {
    /// The spaces that a range's span covers, in engine order. A split divides these.
    pub const KEYED: [Space; 6] =
        [Space::RangeLocal, Space::Lock, Space::Data, Space::History, Space::Erased, Space::Held];

    /// The keyed space with this number, if there is one.
    pub fn keyed_from(number: u32) -> Option<Space> {
        Self::KEYED.into_iter().find(|s| *s as u32 == number)
    }
}

/// The engine key of `suffix` under `key`.
pub fn engine_key(space: Space, key: &[u8], suffix: &[u8]) -> Bytes {
    let zeros = key.iter().filter(|byte| **byte == ESCAPE).count();
    // Allocate exactly: converting spare capacity to `Bytes` costs a second allocation.
    let mut out = Vec::with_capacity(key.len() + zeros + suffix.len() + 3);
    write_engine_key(space, key, suffix, |part| out.extend_from_slice(part));
    out.into()
}

/// Like [`engine_key`], as a [`transient`] string.
pub fn transient_engine_key(space: Space, key: &[u8], suffix: &[u8]) -> Bytes {
    transient::build(engine_key_len_max(key.len(), suffix.len()), |out| {
        write_engine_key(space, key, suffix, |part| out.extend_from_slice(part));
    })
}

/// Passes the parts of an engine key to `put`.
fn write_engine_key(space: Space, mut key: &[u8], suffix: &[u8], mut put: impl FnMut(&[u8])) {
    put(&[space as u8]);
    if has_escape(key) {
        while let Some(zero) = memchr(ESCAPE, key) {
            put(&key[..=zero]);
            put(&[ESCAPED_ZERO]);
            key = &key[zero + 1..];
        }
    }
    put(key);
    put(&[ESCAPE, TERMINATOR]);
    put(suffix);
}

/// Overwrites `out` with the engine key of `key` without a suffix.
pub fn engine_key_into(space: Space, key: &[u8], out: &mut Vec<u8>) {
    out.clear();
    write_engine_key(space, key, &[], |part| out.extend_from_slice(part));
}

/// Calls `read` with the engine key of `suffix` under `key`. Only a long key needs an allocation.
pub fn with_engine_key<T>(
    space: Space,
    key: &[u8],
    suffix: &[u8],
    read: impl FnOnce(&[u8]) -> T,
) -> T {
    let mut out = SmallVec::<[u8; 128]>::new();
    write_engine_key(space, key, suffix, |part| out.extend_from_slice(part));
    read(&out)
}

/// The length that an engine key has at most, for a user key and a suffix of these lengths.
pub fn engine_key_len_max(key_len: usize, suffix_len: usize) -> usize {
    2 * key_len + suffix_len + 3
}

/// The engine span that holds, in one space, everything of the half-open user span.
pub fn engine_span(space: Space, start: &[u8], end: &[u8]) -> Range<Bytes> {
    engine_key(space, start, &[])..engine_key(space, end, &[])
}

/// Splits an engine key of a keyed space into user key and suffix. `None` if it is not one.
pub fn decode_engine_key(engine_key: &Bytes) -> Option<(Bytes, Bytes)> {
    let body = engine_key.get(1..)?;
    let first = memchr(ESCAPE, body)?;
    if body.get(first + 1) == Some(&TERMINATOR) {
        // No escapes, as in nearly all of SQL's keys: no copy.
        return Some((engine_key.slice(1..1 + first), engine_key.slice(first + 3..)));
    }
    let mut key = Vec::with_capacity(body.len());
    let suffix = decode_engine_key_into(engine_key, &mut key)?.len();
    Some((key.into(), engine_key.slice(engine_key.len() - suffix..)))
}

/// Like [`decode_engine_key`], but overwrites `key` with the user key and returns the suffix.
pub fn decode_engine_key_into<'k>(engine_key: &'k [u8], key: &mut Vec<u8>) -> Option<&'k [u8]> {
    key.clear();
    let mut rest = engine_key.get(1..)?;
    loop {
        let zero = memchr(ESCAPE, rest)?;
        key.extend_from_slice(&rest[..zero]);
        let (&after, tail) = rest[zero + 1..].split_first()?;
        rest = tail;
        match after {
            TERMINATOR => return Some(rest),
            ESCAPED_ZERO => key.push(ESCAPE),
            _ => return None,
        }
    }
}

/// Returns the user key of an engine key that has no suffix. Only one with escapes uses `buffer`.
#[inline]
pub fn user_key<'k>(engine_key: &'k [u8], buffer: &'k mut Vec<u8>) -> Option<&'k [u8]> {
    match engine_key {
        [_, key @ .., ESCAPE, TERMINATOR] if !has_escape(key) => Some(key),
        _ => decode_engine_key_into(engine_key, buffer)?.is_empty().then_some(&buffer[..]),
    }
}

/// Tests eight bytes at a time. For short keys, a call of `memchr` costs more than its search.
#[inline]
fn has_escape(key: &[u8]) -> bool {
    const ONES: u64 = u64::MAX / 0xff;
    let has_zero = |word: &[u8; 8]| {
        let word = u64::from_ne_bytes(*word);
        word.wrapping_sub(ONES) & !word & (ONES << 7) != 0
    };
    match key.last_chunk() {
        Some(last) => has_zero(last) || key.as_chunks().0.iter().any(has_zero),
        None => key.iter().fold(false, |found, byte| found | (*byte == ESCAPE)),
    }
}

/// Returns the engine key of a range metadata entry, as a [`transient`] string.
pub fn range_id_key(range: RangeId, suffix: &[u8]) -> Bytes {
    transient::concat(&[&[Space::RangeId as u8], &range.0.to_be_bytes(), suffix])
}

/// Returns the engine span of a range's metadata.
pub fn range_id_span(range: RangeId) -> Range<Bytes> {
    range_id_key(range, &[])..range_id_key(RangeId(range.0 + 1), &[])
}

/// The engine key of something that belongs to the store.
pub fn store_key(suffix: &[u8]) -> Bytes {
    [&[Space::Store as u8], suffix].concat().into()
}

/// The least key greater than `key`.
pub fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Returns the least and the greatest of some keys.
pub fn bounds<'k>(keys: impl Iterator<Item = &'k Bytes>) -> Option<(&'k Bytes, &'k Bytes)> {
    keys.fold(None, |bounds, key| match bounds {
        Some((low, high)) if key > high => Some((low, key)),
        Some((low, high)) => Some((low.min(key), high)),
        None => Some((key, key)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engine_keys_keep_the_order_and_never_prefix_each_other() {
        let keys: [&[u8]; 8] = [b"", b"\0", b"\0\0", b"\0\x01", b"\0\xff", b"a", b"a\0", b"a\0b"];
        for pair in keys.windows(2) {
            let low = engine_key(Space::Data, pair[0], b"\xff\xff\xff");
            let high = engine_key(Space::Data, pair[1], b"");
            assert!(low < high, "{pair:?}");
        }
        for key in keys {
            let encoded = engine_key(Space::Lock, key, b"suffix");
            assert_eq!(
                decode_engine_key(&encoded),
                Some((Bytes::copy_from_slice(key), Bytes::from_static(b"suffix")))
            );
        }
    }

    #[test]
    fn a_span_holds_every_suffix_of_its_keys_and_none_of_its_end() {
        let span = engine_span(Space::Data, b"a", b"b");
        assert!(span.contains(&engine_key(Space::Data, b"a", b"")));
        assert!(span.contains(&engine_key(Space::Data, b"a\xff\xff", b"\xff")));
        assert!(!span.contains(&engine_key(Space::Data, b"b", b"")));
        assert!(!span.contains(&engine_key(Space::Lock, b"a", b"")));
    }

    #[test]
    fn keys_without_copies_equal_the_others() {
        for (len, fill) in (0..70).flat_map(|len| [(len, 0x01), (len, 0x80)]) {
            for zero in 0..=len {
                let key: Vec<u8> = (0..len).map(|at| if at == zero { 0 } else { fill }).collect();
                for suffix in [&b""[..], b"\0\x01"] {
                    let encoded = engine_key(Space::Data, &key, suffix);
                    with_engine_key(Space::Data, &key, suffix, |it| assert_eq!(it, &encoded[..]));
                    assert_eq!(transient_engine_key(Space::Data, &key, suffix), encoded);
                    let expected = suffix.is_empty().then_some(&key[..]);
                    assert_eq!(user_key(&encoded, &mut vec![9]), expected);
                }
                let mut reused = vec![9];
                engine_key_into(Space::Data, &key, &mut reused);
                assert_eq!(reused, engine_key(Space::Data, &key, b""));
            }
        }
    }

    #[test]
    fn damaged_keys_are_refused() {
        for bad in [&b""[..], b"\x05", b"\x05abc", b"\x05a\x00", b"\x05a\x00\x07"] {
            assert_eq!(decode_engine_key(&Bytes::copy_from_slice(bad)), None);
        }
    }
}
