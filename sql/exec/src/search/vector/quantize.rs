//! Compresses vectors to one byte per dimension, and estimates distances from these codes.
//!
//! ```text
//!  01 ‖ offset f64 ‖ step f64 ‖ error f64 ‖ sum of codes f64 ‖ sum of their squares f64 ‖ codes
//! ```
//!
//! An element is about `offset + step * code`, and `error` is the length of the remainder. Each
//! vector has its own scale, so the codes need no training. Sparse vectors and bit strings are
//! already compact, and are stored as they are.

use bytes::Bytes;
use sql_plan::search::TermKind;
use sql_rows::row::{VALUE_VERSION, encode_datum};
use sql_values::distance::Metric;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, vector};

const HEADER_BYTES: usize = 5 * 8;
/// A query has finer steps than a stored vector.
const MAX_QUERY_CODE: f64 = 4_095.0;
/// The products of this many codes add up within 31 bits.
const BLOCK: usize = 2_048;
/// The margin of an estimate, in standard deviations of its rounding error.
const DEVIATIONS: f64 = 2.0;

/// A dense vector, rounded to equal steps.
pub(super) struct Quantized {
    metric: Metric,
    header: [f64; 5],
    codes: Vec<i16>,
    length: f64,
    /// The reciprocal of the number of dimensions.
    per_dimension: f64,
}

/// Returns the value of a vector's entry.
pub(in crate::search) fn encode(kind: TermKind, value: &Datum) -> SqlResult<Bytes> {
    let mut stored = vec![VALUE_VERSION];
    match Quantized::new(kind, value, u8::MAX.into()) {
        Some(Quantized { header, codes, .. }) => {
            stored.extend(header.iter().flat_map(|number| number.to_le_bytes()));
            stored.extend(codes.iter().map(|code| *code as u8));
        }
        None => stored.extend_from_slice(&encode_datum(value)?),
    }
    Ok(stored.into())
}

/// Appends the approximate elements of a stored code.
pub(super) fn restore(stored: &[u8], elements: &mut Vec<f32>) {
    let Some((header, codes)) = stored.split_first_chunk::<HEADER_BYTES>() else { return };
    let words = header.as_chunks::<8>().0;
    let [offset, step] = [0, 1].map(|at| f64::from_le_bytes(words[at]) as f32);
    elements.extend(codes.iter().map(|code| offset + step * f32::from(*code)));
}

impl Quantized {
    /// Returns `None` unless the value is a dense vector.
    pub(super) fn of_query(kind: TermKind, value: &Datum) -> Option<Self> {
        Quantized::new(kind, value, MAX_QUERY_CODE)
    }

    fn new(kind: TermKind, value: &Datum, max_code: f64) -> Option<Self> {
        let TermKind::Vector(metric) = kind else { return None };
        let mut all: Vec<f64> = vector::elements(value)?.into_iter().map(f64::from).collect();
        let length = all.iter().map(|x| x * x).sum::<f64>().sqrt();
        // Unit vectors have the same order by cosine distance as by Euclidean distance.
        if metric == Metric::Cosine && length > 0.0 {
            all.iter_mut().for_each(|x| *x /= length);
        }
        // The sums turn -0 into 0, so that equal vectors have equal entries.
        let offset = all.iter().copied().fold(f64::INFINITY, f64::min) + 0.0;
        let step = (all.iter().copied().fold(offset, f64::max) - offset) / max_code + 0.0;
        let codes: Vec<i16> = all.iter().map(|x| ((x - offset) / step).round() as i16).collect();
        let mut error = 0.0;
        let mut sum = 0.0;
        let mut squares = 0.0;
        for (x, code) in all.iter().zip(codes.iter().copied().map(f64::from)) {
            let remainder = x - offset - step * code;
            error += remainder * remainder;
            (sum, squares) = (sum + code, squares + code * code);
        }
        let header = [offset, step, f64::sqrt(error), sum, squares];
        let per_dimension = (codes.len() as f64).recip();
        Some(Quantized { metric, header, codes, length, per_dimension })
    }

    /// Returns a score that grows with the distance to a stored vector, and its likely margin of
    /// error. The score is NaN if the distance is. Returns `None` if the dimensions differ.
    #[inline]
    pub(super) fn estimate(&self, stored: &[u8]) -> Option<(f64, f64)> {
        let (header, codes) = stored.split_first_chunk::<HEADER_BYTES>()?;
        if codes.len() != self.codes.len() {
            return None;
        }
        let words = header.as_chunks::<8>().0;
        let [offset, step, error, sum, squares] =
            std::array::from_fn(|at| f64::from_le_bytes(words[at]));
        let [own_offset, own_step, own_error, own_sum, own_squares] = self.header;
        let count = codes.len() as f64;
        let shift = own_offset - offset;
        if self.metric == Metric::L1 {
            let gaps = self.codes.iter().zip(codes).map(|(own, code)| {
                (shift + own_step * f64::from(*own) - step * f64::from(*code)).abs()
            });
            return Some((gaps.sum(), DEVIATIONS * (error + own_error)));
        }
        let blocks = self.codes.chunks(BLOCK).zip(codes.chunks(BLOCK));
        let products = own_step * step * blocks.map(|(a, b)| f64::from(dot(a, b))).sum::<f64>();
        if self.metric == Metric::NegativeInnerProduct {
            let total = count * offset + step * sum;
            let product = own_offset * total + offset * own_step * own_sum + products;
            let length = (offset * (total + step * sum) + step * step * squares).abs().sqrt();
            let spread = (self.length * error + length * own_error) / count.sqrt();
            return Some((-product, DEVIATIONS * spread));
        }
        if self.metric == Metric::Cosine && (self.length == 0.0 || (offset, step) == (0.0, 0.0)) {
            return Some((f64::NAN, 0.0));
        }
        let squared = count * shift * shift
            + 2.0 * shift * (own_step * own_sum - step * sum)
            + own_step * own_step * own_squares
            + step * step * squares
            - 2.0 * products;
        let spread =
            2.0 * (error + own_error) * (squared.max(error * error) * self.per_dimension).sqrt();
        Some((squared - error * error, DEVIATIONS * spread))
    }
}

/// With groups of this size, the compiler uses whole vector registers, which halves the time.
fn dot(a: &[i16], b: &[u8]) -> i32 {
    let ((a, a_rest), (b, b_rest)) = (a.as_chunks::<32>(), b.as_chunks::<32>());
    a.iter().zip(b).fold(short_dot(a_rest, b_rest), |sum, (a, b)| sum.wrapping_add(short_dot(a, b)))
}

#[inline(always)]
fn short_dot(a: &[i16], b: &[u8]) -> i32 {
    a.iter().zip(b).fold(0, |sum, (a, b)| sum.wrapping_add(i32::from(*a) * i32::from(*b)))
}
