//! Corrupted inputs for decoder tests. A decoder may accept or reject them, but must not panic.

use bytes::Bytes;

/// Lengths and tags at their bounds.
const BOUNDS: [u8; 4] = [0, 1, 0x7f, 0xff];

/// Yields fifteen corruptions per byte: truncation, deletion, duplication, each bit flip and each
/// boundary value.
pub fn damaged(whole: &[u8]) -> impl Iterator<Item = Bytes> {
    whole.iter().enumerate().flat_map(move |(at, &byte)| {
        let with = move |middle: &[u8]| [&whole[..at], middle, &whole[at + 1..]].concat();
        let others = (0..8).map(move |bit| byte ^ (1 << bit)).chain(BOUNDS);
        let of_another_length = [whole[..at].to_vec(), with(&[]), with(&[byte, byte])];
        of_another_length
            .into_iter()
            .chain(others.map(move |other| with(&[other])))
            .map(Bytes::from)
    })
}
