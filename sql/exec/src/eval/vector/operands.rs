//! The loops that kernels share.

use std::sync::Arc;

use arrow_array::{Array, ArrayRef, ArrowPrimitiveType, BooleanArray, PrimitiveArray};
use arrow_buffer::{BooleanBuffer, NullBuffer};

/// The rows for which a strict function is computed. Its result is NULL for all others.
pub(super) struct Operands {
    /// The rows in the mask whose arguments are not NULL.
    pub(super) rows: BooleanBuffer,
    /// `None` if that is every row.
    nulls: Option<NullBuffer>,
    /// The last index of the first and of the last argument. It is zero for a single value.
    last: (usize, usize),
}

impl Operands {
    /// An argument that is a single value must not be NULL. If all are single, so is the result.
    pub(super) fn new(args: &[ArrayRef], mask: &BooleanBuffer) -> Option<Operands> {
        let is_single = args.iter().all(|arg| arg.len() == 1);
        let mut rows = if is_single { BooleanBuffer::new_set(1) } else { mask.clone() };
        for nulls in args.iter().filter(|arg| arg.len() > 1).filter_map(|arg| arg.nulls()) {
            rows = &rows & nulls.inner();
        }
        let nulls = Some(NullBuffer::new(rows.clone())).filter(|nulls| nulls.null_count() > 0);
        Some(Operands { rows, nulls, last: (args.first()?.len() - 1, args.last()?.len() - 1) })
    }

    /// Returns a row's index in the first and in the last argument.
    #[inline]
    pub(super) fn indexes(&self, row: usize) -> (usize, usize) {
        (row.min(self.last.0), row.min(self.last.1))
    }

    /// Computes a number from each row's indexes. Returns `None` if `compute` does.
    #[inline]
    pub(super) fn map<T: ArrowPrimitiveType>(
        &self,
        compute: impl Fn(usize, usize) -> Option<T::Native>,
    ) -> Option<PrimitiveArray<T>> {
        let mut values = vec![T::Native::default(); self.rows.len()];
        if self.nulls.is_none() {
            for (row, value) in values.iter_mut().enumerate() {
                let (a, b) = self.indexes(row);
                *value = compute(a, b)?;
            }
        } else {
            for row in self.rows.set_indices() {
                let (a, b) = self.indexes(row);
                values[row] = compute(a, b)?;
            }
        }
        Some(PrimitiveArray::new(values.into(), self.nulls.clone()))
    }

    /// Like [`Operands::map`], for a computation that cannot fail. It may run for other rows too.
    #[inline]
    pub(super) fn map_values<V: Copy, T: ArrowPrimitiveType>(
        &self,
        (a, b): (&[V], &[V]),
        compute: impl Fn(V, V) -> T::Native,
    ) -> PrimitiveArray<T> {
        let values: Vec<T::Native> = match (a, b) {
            (a, &[b]) => a.iter().map(|&a| compute(a, b)).collect(),
            (&[a], b) => b.iter().map(|&b| compute(a, b)).collect(),
            _ => a.iter().zip(b).map(|(&a, &b)| compute(a, b)).collect(),
        };
        PrimitiveArray::new(values.into(), self.nulls.clone())
    }

    /// Like [`Operands::map`], for a predicate.
    #[inline]
    pub(super) fn test(
        &self,
        mut holds: impl FnMut(usize, usize) -> Option<bool>,
    ) -> Option<ArrayRef> {
        let mut bits = vec![0u8; self.rows.len().div_ceil(8)];
        for row in self.rows.set_indices() {
            let (a, b) = self.indexes(row);
            bits[row / 8] |= u8::from(holds(a, b)?) << (row % 8);
        }
        let values = BooleanBuffer::new(bits.into(), 0, self.rows.len());
        Some(Arc::new(BooleanArray::new(values, self.nulls.clone())))
    }
}
