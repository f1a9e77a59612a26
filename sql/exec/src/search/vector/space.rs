//! Scores the entries of all vector types, and maps them to points that can be clustered.

use sql_plan::search::TermKind;
use sql_rows::row::{VALUE_VERSION, decode_datum};
use sql_values::distance::Metric;
use sql_values::types::{Bits, Datum, TypeId, vector};
use xxhash_rust::xxh3::xxh3_64;

use super::quantize::{self, Quantized};

/// Longer sparse vectors and bit strings are hashed into this many dimensions, which roughly
/// preserves their distances.
const HASHED_DIMENSIONS: usize = 256;
const JACCARD: TermKind = TermKind::Bits("jaccard_distance");

/// The distance and the entry format of an index.
#[derive(Clone, Copy)]
pub(super) struct Space {
    pub(super) kind: TermKind,
    is_dense: bool,
}

impl Space {
    /// Sets `point` from an entry's value. A malformed value gives no coordinates, and fails the
    /// search that scores it.
    pub(super) fn locate(self, value: &[u8], point: &mut Vec<f32>) {
        point.clear();
        let [VALUE_VERSION, code @ ..] = value else { return };
        if self.is_dense {
            quantize::restore(code, point);
        } else if let Ok(value) = decode_datum(code) {
            *point = self.point_of(&value);
        }
    }

    fn point_of(self, value: &Datum) -> Vec<f32> {
        let mut point = match (value, Bits::of(value)) {
            (Datum::Packed(TypeId::SparseVec, bytes), _) => {
                hashed(vector::dimensions(value), vector::sparse_entries(bytes))
            }
            (_, Some(bits)) => hashed(
                bits.len,
                (0..bits.len).filter(|at| bits.get(*at)).map(|at| (at as u32, 1.0)),
            ),
            _ => vector::elements(value).unwrap_or_default(),
        };
        if self.kind == TermKind::Vector(Metric::Cosine) || self.kind == JACCARD {
            let length = point.iter().map(|x| f64::from(*x).powi(2)).sum::<f64>().sqrt();
            if length > 0.0 {
                point.iter_mut().for_each(|x| *x = (f64::from(*x) / length) as f32);
            }
        }
        point
    }
}

fn hashed(dimensions: usize, elements: impl Iterator<Item = (u32, f32)>) -> Vec<f32> {
    let mut point = vec![0.0; dimensions.min(HASHED_DIMENSIONS)];
    for (index, element) in elements {
        let (at, sign) = if dimensions > HASHED_DIMENSIONS {
            let hash = xxh3_64(&index.to_le_bytes());
            (hash as usize % HASHED_DIMENSIONS, if hash >> 63 == 0 { 1.0 } else { -1.0 })
        } else {
            (index as usize, 1.0)
        };
        if let Some(sum) = point.get_mut(at) {
            *sum += sign * element;
        }
    }
    point
}

/// The value whose neighbours a search finds.
pub(crate) struct Target {
    pub(super) space: Space,
    value: Datum,
    quantized: Option<Quantized>,
    bits: Option<Bits>,
}

impl Target {
    pub(crate) fn new(kind: TermKind, value: Datum) -> Self {
        let quantized = Quantized::of_query(kind, &value);
        let space = Space { kind, is_dense: quantized.is_some() };
        Target { space, bits: Bits::of(&value), value, quantized }
    }

    /// True if the entries that it can score hold quantized codes.
    pub(crate) fn is_dense(&self) -> bool {
        self.space.is_dense
    }

    pub(super) fn point(&self) -> Vec<f32> {
        self.space.point_of(&self.value)
    }

    /// Returns the likely bounds of a score that grows with the distance to an entry's value.
    /// Returns `None` if the distance fails.
    #[inline]
    pub(crate) fn score(&self, value: &[u8]) -> Option<(f64, f64)> {
        let [VALUE_VERSION, code @ ..] = value else { return None };
        let (score, margin) = match &self.quantized {
            Some(query) => query.estimate(code)?,
            None => (self.distance(&decode_datum(code).ok()?)?, 0.0),
        };
        Some((score - margin, score + margin))
    }

    fn distance(&self, stored: &Datum) -> Option<f64> {
        if let TermKind::Vector(metric) = self.space.kind {
            return metric.between(stored, &self.value).ok();
        }
        let own = self.bits.as_ref()?;
        let stored = Bits::of(stored).filter(|stored| stored.len == own.len)?;
        let mut both = 0;
        let mut either = 0;
        for (a, b) in own.bytes.iter().zip(&stored.bytes) {
            (both, either) = (both + (a & b).count_ones(), either + (a | b).count_ones());
        }
        let both = f64::from(both);
        let either = f64::from(either);
        Some(if self.space.kind == JACCARD { 1.0 - both / either.max(1.0) } else { either - both })
    }
}
