//! Bytes as a disk or a peer may spoil them, for the tests of whatever takes bytes apart: it may refuse them or not, and must not panic.

use bytes::Bytes;

/// Lengths and tags at their bounds.
const BOUNDS: [u8; 4] = [0, 1, 0x7f, 0xff];

/// `whole` with one damage each, fifteen for each of its bytes: cut there, the byte lost, doubled, one of its bits flipped, or a bound in its place.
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
