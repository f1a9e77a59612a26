//! Distances between vectors. Sums use single precision, as in pgvector, and a fixed order, so
//! every node computes the same result.

use crate::error::{SqlError, SqlResult};
use crate::types::vector::{check_same_dimensions, decode_half, decode_single, sparse_entries};
use crate::types::{Datum, TypeId};

/// The number of independent sums, which lets the compiler use SIMD instructions.
const LANES: usize = 8;

/// A distance operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    /// `<->`
    L2,
    /// `<#>`
    NegativeInnerProduct,
    /// `<=>`, which is NaN for a zero vector.
    Cosine,
    /// `<+>`
    L1,
}

#[inline(always)]
fn sums<T: Copy, const N: usize>(
    a: &[T],
    b: &[T],
    decode: impl Fn(T) -> f32,
    terms: impl Fn(f32, f32) -> [f32; N],
) -> [f64; N] {
    let ((a, a_rest), (b, b_rest)) = (a.as_chunks::<LANES>(), b.as_chunks::<LANES>());
    let mut lanes = [[0.0; LANES]; N];
    let mut add = |lane: usize, a: T, b: T| {
        for (sum, term) in lanes.iter_mut().zip(terms(decode(a), decode(b))) {
            sum[lane] += term;
        }
    };
    for (a, b) in a.iter().zip(b) {
        (0..LANES).for_each(|lane| add(lane, a[lane], b[lane]));
    }
    a_rest.iter().zip(b_rest).enumerate().for_each(|(lane, (a, b))| add(lane, *a, *b));
    lanes.map(|sum| f64::from(sum.iter().sum::<f32>()))
}

/// Returns the elements of two sparse vectors at the indexes where either is not zero.
fn aligned(a: &[u8], b: &[u8]) -> (Vec<f32>, Vec<f32>) {
    let mut a = sparse_entries(a).peekable();
    let mut b = sparse_entries(b).peekable();
    let pairs = std::iter::from_fn(|| {
        let next = a.peek().into_iter().chain(b.peek()).map(|(index, _)| *index).min()?;
        let is_next = |(index, _): &(u32, f32)| *index == next;
        Some((a.next_if(is_next).unwrap_or_default().1, b.next_if(is_next).unwrap_or_default().1))
    });
    pairs.unzip()
}

impl Metric {
    fn measure<T: Copy>(self, a: &[T], b: &[T], decode: impl Fn(T) -> f32) -> f64 {
        match self {
            Metric::L2 => sums(a, b, decode, |a, b| [(a - b) * (a - b)])[0].sqrt(),
            Metric::NegativeInnerProduct => -sums(a, b, decode, |a, b| [a * b])[0],
            Metric::L1 => sums(a, b, decode, |a, b| [(a - b).abs()])[0],
            Metric::Cosine => {
                let [product, a, b] = sums(a, b, decode, |a, b| [a * b, a * a, b * b]);
                1.0 - (product / (a * b).sqrt()).clamp(-1.0, 1.0)
            }
        }
    }

    /// Measures the distance between slices of equal length.
    pub fn between_slices(self, a: &[f32], b: &[f32]) -> f64 {
        self.measure(a, b, |element| element)
    }

    /// Measures the distance between two values of one vector type. Fails with 22000 if their
    /// dimensions differ.
    pub fn between(self, a: &Datum, b: &Datum) -> SqlResult<f64> {
        check_same_dimensions(a, b)?;
        let (Datum::Packed(id, a), Datum::Packed(_, b)) = (a, b) else {
            return Err(SqlError::internal("expected two vectors"));
        };
        Ok(match id {
            TypeId::Vector => self.measure(a.as_chunks().0, b.as_chunks().0, decode_single),
            TypeId::HalfVec => self.measure(a.as_chunks().0, b.as_chunks().0, decode_half),
            _ => {
                let (a, b) = aligned(a, b);
                self.between_slices(&a, &b)
            }
        })
    }
}
