//! The rows of a chunk that a scan has not rejected yet.

use std::ops::Range;

use arrow_buffer::{BooleanBuffer, NullBuffer};
use smallvec::SmallVec;

use crate::batch::MAX_ROWS;
use crate::eval::packed_bits;

const WORD: usize = u64::BITS as usize;
/// With more rows in a word, testing all its values is faster than finding those rows.
const SPARSE_ROWS: u32 = 8;

/// One bit for each row.
pub(super) struct Mask {
    words: SmallVec<[u64; MAX_ROWS / WORD]>,
    len: usize,
}

/// Iterates over the positions of a word's set bits.
fn ones(mut word: u64) -> impl Iterator<Item = u32> {
    std::iter::from_fn(move || {
        let position = (word != 0).then(|| word.trailing_zeros());
        word &= word.wrapping_sub(1);
        position
    })
}

impl Mask {
    /// Selects the rows of `window`, out of `len`.
    pub(super) fn new(len: usize, window: Range<usize>) -> Mask {
        let below = |end: usize, first: usize| {
            !u64::MAX.unbounded_shl(end.saturating_sub(first).min(WORD) as u32)
        };
        let word = |first| below(window.end.min(len), first) & !below(window.start, first);
        Mask { words: (0..len).step_by(WORD).map(word).collect(), len }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.words.iter().all(|word| *word == 0)
    }

    pub(super) fn count(&self) -> usize {
        self.words.iter().map(|word| word.count_ones() as usize).sum()
    }

    pub(super) fn clear(&mut self) {
        self.words.fill(0);
    }

    /// Returns the selected rows in order, or `None` if that is all of them.
    pub(super) fn rows(&self) -> Option<Vec<u32>> {
        let mut rows = Vec::with_capacity(Some(self.count()).filter(|count| *count < self.len)?);
        for (first, word) in (0..).step_by(WORD).zip(&self.words) {
            rows.extend(ones(*word).map(|bit| first + bit));
        }
        Some(rows)
    }

    /// Keeps the rows whose value `holds` accepts. It may also see the values of other rows.
    #[inline]
    pub(super) fn retain<T: Copy>(&mut self, values: &[T], holds: impl Fn(T) -> bool) {
        for (word, values) in self.words.iter_mut().zip(values.chunks(WORD)) {
            *word &= match word.count_ones() {
                ..=SPARSE_ROWS => {
                    ones(*word).map(|bit| u64::from(holds(values[bit as usize])) << bit).sum()
                }
                _ => packed_bits(values.iter().map(|value| holds(*value))),
            };
        }
    }

    /// Keeps the rows that are not NULL.
    pub(super) fn retain_valid(&mut self, nulls: Option<&NullBuffer>) {
        if let Some(nulls) = nulls {
            self.intersect(nulls.inner());
        }
    }

    /// Keeps the rows whose bit is set. `passes` has one bit for each selected row.
    pub(super) fn retain_in_order(&mut self, passes: &BooleanBuffer) {
        if passes.len() == self.len {
            return self.intersect(passes);
        }
        let mut passes = passes.iter();
        for word in &mut self.words {
            *word = ones(*word).map(|bit| u64::from(passes.next() == Some(true)) << bit).sum();
        }
    }

    fn intersect(&mut self, rows: &BooleanBuffer) {
        let others = rows.bit_chunks();
        self.words.iter_mut().zip(others.iter_padded()).for_each(|(word, other)| *word &= other);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mask_keeps_the_rows_that_pass_every_test() {
        for (len, window) in [(1, 0..1), (64, 0..64), (131, 0..131), (1_100, 1_024..2_048)] {
            let values: Vec<u32> = (0..len as u32).collect();
            let mut mask = Mask::new(len, window.clone());
            assert_eq!(mask.rows().is_none(), window.start == 0);
            let mut expected: Vec<u32> = values[window.start..].to_vec();
            for divisor in [11, 2, 3, 5, 7] {
                let holds = |value: u32| !value.is_multiple_of(divisor);
                match divisor {
                    11 | 3 => mask.retain_in_order(&expected.iter().map(|it| holds(*it)).collect()),
                    5 => mask.retain_valid(Some(&values.iter().map(|it| holds(*it)).collect())),
                    _ => mask.retain(&values, holds),
                }
                expected.retain(|value| holds(*value));
                assert_eq!(
                    (mask.rows().unwrap(), mask.count()),
                    (expected.clone(), expected.len())
                );
            }
            mask.retain(&values, |value| value % 13 == 0);
            mask.retain(&values, |value| value % 3 == 1);
            expected.retain(|value| value % 39 == 13);
            assert_eq!(mask.rows().unwrap(), expected);
        }
    }
}
