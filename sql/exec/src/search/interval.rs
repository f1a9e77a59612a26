//! Indexes ranges so that a search reads only the entries of ranges that overlap it.
//!
//! Bounds map to 64-bit positions. Level `n` divides the positions into cells of `16^n`. An interval
//! belongs to the level of the highest hexadecimal digit in which its ends differ, where it covers
//! 1 to 16 cells. Each of these pieces reaches at least one edge of its cell, and has one term:
//!
//! ```text
//!  level ‖ cell ‖ FROM_START ‖ last position
//!  level ‖ cell ‖ TO_END     ‖ first position
//! ```
//!
//! At each level, the pieces that overlap `[a, b]` are exactly those from `FROM_START ‖ a` in the
//! cell of `a` through `TO_END ‖ b` in the cell of `b`.

use std::ops::Range;

use bytes::Bytes;
use sql_rows::row::encode_key_datum;
use sql_values::error::SqlResult;
use sql_values::types::{Bound, Datum, Network, SqlType};

use super::key::TermSpace;

const DIGIT_BITS: u32 = 4;
const FROM_START: u8 = 2;
const TO_END: u8 = 3;
const SIGN: u64 = 1 << 63;
/// The term of an empty range. It follows all levels.
pub(super) const EMPTY: &[u8] = b"e";

/// An inclusive interval of positions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Interval {
    pub(crate) first: u64,
    pub(crate) last: u64,
}

/// Returns the bounds of each non-empty range in a range or multirange, in order.
pub(crate) fn bounds(value: &Datum) -> Vec<&(Bound, Bound)> {
    match value {
        Datum::Array(ranges) => ranges.iter().flat_map(bounds).collect(),
        value => value.as_range().and_then(|range| range.bounds.as_ref()).into_iter().collect(),
    }
}

/// Maps a value to a position, preserving order. Also returns whether no other value has it.
fn position(subtype: SqlType, value: &Datum) -> SqlResult<(u64, bool)> {
    let integer = match *value {
        Datum::Int2(value) => i64::from(value),
        Datum::Int4(value) | Datum::Date(value) => i64::from(value),
        Datum::Int8(n) | Datum::Time(n) | Datum::Timestamp(n) | Datum::TimestampTz(n) => n,
        Datum::Numeric(_) | Datum::Float4(_) | Datum::Float8(_) => {
            // Parsing rounds correctly, so it preserves order. The sum turns -0 into 0.
            let float = match value {
                Datum::Numeric(number) => number.to_string().parse::<f64>().ok(),
                float => float.as_f64(),
            };
            let bits = float.filter(|float| !float.is_nan()).map(|float| (float + 0.0).to_bits());
            let ordered = bits.map(|bits| if bits & SIGN == 0 { bits | SIGN } else { !bits });
            return Ok((ordered.unwrap_or(u64::MAX), false));
        }
        _ => {
            let mut key = Vec::new();
            encode_key_datum(&mut key, subtype, value, false)?;
            // The first byte only says that the value is not NULL.
            key.resize(9, 0);
            return Ok((key[1..].iter().fold(0, |all, byte| all << 8 | u64::from(*byte)), false));
        }
    };
    Ok((integer.cast_unsigned() ^ SIGN, true))
}

fn term(level: u32, side: u8, position: u64) -> Vec<u8> {
    let cell = (position >> (level * DIGIT_BITS)).to_be_bytes();
    let low_bytes = (level * DIGIT_BITS / 8) as usize;
    let offset = &position.to_be_bytes()[7 - low_bytes..];
    [&[level as u8 + 2], &cell[low_bytes..], &[side], offset].concat()
}

impl Interval {
    /// Returns an interval that covers a value of the range, multirange or network type `ty`, unless it is
    /// empty.
    pub(crate) fn of(ty: SqlType, value: &Datum) -> SqlResult<Option<Interval>> {
        if let Some(network) = Network::of(value) {
            // The two families share the positions, and IPv6 keeps only its upper half.
            let shift = if network.is_v6 { 64 } else { 0 };
            let [first, last] = [network.network().number, network.number | network.host_mask()]
                .map(|number| (number >> shift) as u64);
            return Ok(Some(Interval { first, last }));
        }
        let all = bounds(value);
        let (Some((lower, _)), Some((_, upper))) = (all.first(), all.last()) else {
            return Ok(None);
        };
        let subtype = ty.underlying().subtype().unwrap_or(ty);
        let of = |bound: &Bound| bound.value.as_ref().map(|it| position(subtype, it)).transpose();
        let first = of(lower)?.map_or(0, |(first, _)| first);
        // A position includes the gap after its value, so only an upper bound can leave it out.
        let last = of(upper)?.map_or(u64::MAX, |(last, is_exact)| {
            last.saturating_sub(u64::from(is_exact && !upper.inclusive))
        });
        Ok(Some(Interval { first, last: last.max(first) }))
    }

    /// Returns the interval of one element of the range type `ty`.
    pub(super) fn of_element(ty: SqlType, value: &Datum) -> SqlResult<Interval> {
        let (first, _) = position(ty.underlying().subtype().unwrap_or(ty), value)?;
        Ok(Interval { first, last: first })
    }

    /// Returns an interval that also overlaps the adjacent ones.
    pub(crate) fn widened(self) -> Interval {
        Interval { first: self.first.saturating_sub(1), last: self.last.saturating_add(1) }
    }

    pub(super) fn terms(self, emit: &mut dyn FnMut(&[u8])) {
        let level = (self.first ^ self.last).checked_ilog2().unwrap_or(0) / DIGIT_BITS;
        let shift = level * DIGIT_BITS;
        for cell in self.first >> shift..=self.last >> shift {
            let start = cell << shift;
            emit(&match self.first > start {
                true => term(level, TO_END, self.first),
                false => term(level, FROM_START, self.last.min(start | ((1 << shift) - 1))),
            });
        }
    }

    /// Returns the entries of all intervals that overlap this one.
    pub(crate) fn overlapping(self, space: &TermSpace) -> Vec<Range<Bytes>> {
        let span = |level| {
            space.between(&term(level, FROM_START, self.first), &term(level, TO_END, self.last))
        };
        (0..u64::BITS / DIGIT_BITS).map(span).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_reads_exactly_the_overlapping_intervals() {
        let points = [0, 1, 15, 16, 17, 255, 256, 300, 70_000, SIGN - 1, SIGN, SIGN + 9, u64::MAX];
        let all = points.iter().flat_map(|&first| points.map(|last| Interval { first, last }));
        let all: Vec<_> = all.filter(|it| it.first <= it.last).collect();
        let space = TermSpace { start: vec![3] };
        for query in &all {
            let spans = query.overlapping(&space);
            for stored in &all {
                let mut is_read = false;
                stored.terms(&mut |term| {
                    let key = Bytes::from(space.prefix(term));
                    is_read |= spans.iter().any(|span| span.contains(&key));
                });
                assert_eq!(is_read, stored.first <= query.last && query.first <= stored.last);
            }
        }
    }
}
