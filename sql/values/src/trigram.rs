//! Trigram extraction for `pg_trgm` and its indexes.
//!
//! A word is a lower-cased run of letters and digits, with two spaces before it and one after it.
//! A trigram has 24 bits: its three ASCII characters, or else a checksum of its UTF-8 bytes.

use crate::case::{fold_char, is_letter_or_digit};

const START: [char; 2] = [' '; 2];

const CRC_TABLE: [u32; 256] = {
    let mut table = [0; 256];
    let mut step = 0;
    while step < 256 * 8 {
        let entry = if step % 8 == 0 { step as u32 / 8 } else { table[step / 8] };
        table[step / 8] = (entry >> 1) ^ ((entry & 1) * 0xedb8_8320);
        step += 1;
    }
    table
};

/// PostgreSQL's legacy CRC-32, which applies the reflected table to unreflected input.
pub(crate) fn legacy_crc(bytes: impl Iterator<Item = u8>) -> u32 {
    !bytes.fold(u32::MAX, |sum, byte| CRC_TABLE[usize::from((sum >> 24) as u8 ^ byte)] ^ (sum << 8))
}

#[inline]
fn pack([a, b]: [char; 2], c: char) -> u32 {
    if (a as u32 | b as u32 | c as u32) < 0x80 {
        return (a as u32) << 16 | (b as u32) << 8 | c as u32;
    }
    // `show_trgm` exposes the checksum, so this is PostgreSQL's nonstandard variant of CRC-32.
    let bytes = [a, b, c].into_iter().flat_map(|character| {
        let mut buffer = [0; 4];
        let len = character.encode_utf8(&mut buffer).len();
        buffer.into_iter().take(len)
    });
    legacy_crc(bytes).swap_bytes() >> 8
}

/// Visits a text's trigrams in order. The flag marks the last trigram of each word.
#[inline]
pub fn for_each(text: &str, mut visit: impl FnMut(u32, bool)) {
    let mut previous = START;
    for c in text.chars().chain([' ']) {
        if is_letter_or_digit(c) {
            let c = fold_char(c);
            visit(pack(previous, c), false);
            previous = [previous[1], c];
        } else if previous != START {
            visit(pack(previous, ' '), true);
            previous = START;
        }
    }
}

fn distinct(mut trigrams: Vec<u32>) -> Vec<u32> {
    trigrams.sort_unstable();
    trigrams.dedup();
    trigrams
}

/// Returns a text's distinct trigrams in ascending order.
pub fn of_text(text: &str) -> Vec<u32> {
    let mut trigrams = Vec::with_capacity(text.len() + 1);
    for_each(text, |trigram, _| trigrams.push(trigram));
    distinct(trigrams)
}

/// Returns the distinct trigrams that every match of a LIKE or ILIKE pattern has, in ascending
/// order.
pub fn of_like_pattern(pattern: &str) -> Vec<u32> {
    let mut trigrams = Vec::new();
    // The characters that a wildcard matches are unknown.
    let mut previous = START.map(Some);
    let mut chars = pattern.chars().chain([' ']);
    while let Some(c) = chars.next() {
        if matches!(c, '%' | '_') {
            previous = [None; 2];
            continue;
        }
        let c = if c == '\\' { chars.next().unwrap_or(' ') } else { c };
        let c = if is_letter_or_digit(c) { fold_char(c) } else { ' ' };
        if let [Some(a), Some(b)] = previous
            && [b, c] != START
        {
            trigrams.push(pack([a, b], c));
        }
        previous = if c == ' ' { START.map(Some) } else { [previous[1], Some(c)] };
    }
    distinct(trigrams)
}
