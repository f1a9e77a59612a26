//! Order-preserving number encoding that avoids bytes 00 and ff. Keys therefore have no zeros to
//! escape, even when a descending column inverts every byte.
//!
//! ```text
//!  digit    7 bits, plus one                       01..=80
//!  integer  05..=0e  and 10 to 1 digits            negative: fewer digits sort higher
//!           10..=cf                                0 to 191, in one byte
//!           d1..=da  and 1 to 10 digits            above 191
//! ```
//!
//! The first byte orders numbers of different lengths, and the digits order those of equal length.
//! The idea of encoding sign, length and small values in the first byte comes from CockroachDB.

use sql_values::error::SqlResult;

use super::corrupted;

const DIGIT_BITS: usize = 7;
const DIGIT_MASK: u128 = 0x7f;
/// Maximum number of digits in an integer.
const MAX_DIGITS: usize = 10;

/// A negative integer of `n` digits starts with `NEGATIVE - n`.
const NEGATIVE: u8 = 0x0f;
/// The integer zero.
const SMALL: u8 = 0x10;
const MAX_SMALL: i128 = 191;
/// An integer above `MAX_SMALL` with `n` digits starts with `LARGE + n`.
const LARGE: u8 = 0xd0;

/// Appends the last `digits` digits of a number.
pub(super) fn put_digits(out: &mut Vec<u8>, value: u128, digits: usize) {
    // Rotating by a constant is much cheaper than a variable shift of 128 bits for each digit.
    let mut rest = value.rotate_right((DIGIT_BITS * digits) as u32);
    out.extend((0..digits).map(|_| {
        rest = rest.rotate_left(DIGIT_BITS as u32);
        (rest & DIGIT_MASK) as u8 + 1
    }));
}

/// Decodes a number of `digits` digits, at most 18, from the bytes that `next` returns.
pub(super) fn take_digits(
    digits: usize,
    mut next: impl FnMut() -> SqlResult<u8>,
) -> SqlResult<u128> {
    let mut value = 0;
    for _ in 0..digits {
        let digit = next()?.checked_sub(1).filter(|digit| u128::from(*digit) <= DIGIT_MASK);
        let digit = digit.ok_or_else(|| corrupted("a key has a digit out of range"))?;
        value = value << DIGIT_BITS | u128::from(digit);
    }
    Ok(value)
}

/// Appends an integer of at most 64 bits, with or without a sign.
pub(super) fn put_integer(out: &mut Vec<u8>, value: impl Into<i128>) {
    let value = value.into();
    if (0..=MAX_SMALL).contains(&value) {
        out.push(SMALL + value as u8);
        return;
    }
    // The leading one bits of a negative number are implied.
    let magnitude = if value < 0 { !value } else { value };
    let bits = (i128::BITS - magnitude.leading_zeros()) as usize;
    let digits = bits.div_ceil(DIGIT_BITS).max(1);
    out.push(if value < 0 { NEGATIVE - digits as u8 } else { LARGE + digits as u8 });
    put_digits(out, value as u128, digits);
}

/// Returns the length of a non-negative integer that begins with this byte.
pub(super) fn integer_length(first: u8) -> usize {
    1 + usize::from(first.saturating_sub(LARGE))
}

/// Decodes an integer from the bytes that `next` returns. Rejects non-canonical encodings.
pub(super) fn take_integer(mut next: impl FnMut() -> SqlResult<u8>) -> SqlResult<i128> {
    let first = next()?;
    let (negative, digits) = match first {
        SMALL..LARGE => return Ok(i128::from(first - SMALL)),
        ..=NEGATIVE => (true, usize::from(NEGATIVE - first)),
        _ => (false, usize::from(first - LARGE)),
    };
    let invalid = || corrupted("a key has an integer out of range");
    if !(1..=MAX_DIGITS).contains(&digits) {
        return Err(invalid());
    }
    let value = take_digits(digits, next)? as i128;
    // Magnitudes below this would fit in fewer digits.
    let less = if digits > 1 { 1 << (DIGIT_BITS * (digits - 1)) } else { 0 };
    if !negative {
        return if value >= less && value > MAX_SMALL { Ok(value) } else { Err(invalid()) };
    }
    let value = value - (1 << (DIGIT_BITS * digits));
    if value < -less { Ok(value) } else { Err(invalid()) }
}

/// Returns the difference between two ascending keys of equal length that differ only in a final
/// integer. The result is unspecified for other keys.
pub fn steps(first: &[u8], last: &[u8]) -> Option<u64> {
    let common = first.iter().zip(last).take_while(|(a, b)| a == b).count();
    let first = &first[common..];
    let last = &last[common..];
    if first.len() != last.len() || first.len() >= MAX_DIGITS {
        return None;
    }
    let value = |digits: &[u8]| {
        digits.iter().fold(0u64, |sum, digit| sum << DIGIT_BITS | u64::from(digit.wrapping_sub(1)))
    };
    value(last).checked_sub(value(first))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(value: i128) -> Vec<u8> {
        let mut out = Vec::new();
        put_integer(&mut out, value);
        out
    }

    fn taken(bytes: &[u8]) -> SqlResult<i128> {
        let mut bytes = bytes.iter();
        let value =
            take_integer(|| bytes.next().copied().ok_or_else(|| corrupted("a key is cut short")));
        assert!(value.is_err() || bytes.next().is_none());
        value
    }

    /// Returns integers around every power of two, which covers every change of encoded length.
    fn integers() -> Vec<i128> {
        let mut all: Vec<i128> = (-300..300).collect();
        for power in 1..=64 {
            let at = 1_i128 << power;
            all.extend([at - 2, at - 1, at, at + 1]);
            all.extend([-at - 2, -at - 1, -at, -at + 1]);
        }
        let known = i128::from(i64::MIN)..=i128::from(u64::MAX);
        all.retain(|value| known.contains(value));
        all.sort_unstable();
        all.dedup();
        all
    }

    #[test]
    fn the_order_of_bytes_is_the_order_of_integers_and_none_begins_another() {
        let all = integers();
        for pair in all.windows(2) {
            let (less, more) = (written(pair[0]), written(pair[1]));
            assert!(less < more, "{pair:?}: {less:x?} {more:x?}");
            assert!(!more.starts_with(&less) && !less.starts_with(&more), "{pair:?}");
        }
        for value in all {
            let bytes = written(value);
            assert_eq!(taken(&bytes).unwrap(), value, "{bytes:x?}");
            assert!(bytes.iter().all(|byte| (1..0xff).contains(byte)), "{bytes:x?}");
        }
        assert_eq!(written(0), [0x10]);
        assert_eq!(written(191), [0xcf]);
        assert_eq!(written(192), [0xd2, 0x02, 0x41]);
        assert_eq!(written(-1), [0x0e, 0x80]);
        assert_eq!(written(16_384), [0xd3, 0x02, 0x01, 0x01]);
        assert_eq!(written(i64::MIN.into()).len(), 10);
        assert_eq!(written(u64::MAX.into()).len(), 11);
    }

    #[test]
    fn other_bytes_are_refused() {
        for bytes in [
            &[][..],
            &[0x00],
            &[0x04, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1],
            &[0x0f],
            &[0xd0],
            &[0xdb, 1],
            &[0xd1, 0x00],
            &[0xd1, 0x81],
            &[0xd1],
            &[0xd2, 0x02],
            // Non-canonical encodings.
            &[0xd2, 0x01, 0x80],
            &[0xd1, 0x05],
            &[0x0d, 0x80, 0x80],
        ] {
            assert!(taken(bytes).is_err(), "{bytes:x?}");
        }
    }

    #[test]
    fn steps_count_the_integers_from_one_to_another() {
        let steps = |first, last| steps(&written(first), &written(last));
        assert_eq!(steps(5, 105), Some(100));
        assert_eq!(steps(1_000, 2_000), Some(1_000));
        assert_eq!(steps(-2_000, -1_000), Some(1_000));
        assert_eq!(steps(5, 5_000), None, "of other lengths");
        assert_eq!(steps(2_000, 1_000), None);
    }
}
