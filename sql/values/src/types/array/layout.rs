//! Array layout: a flat list of elements in row-major order.
//!
//! - ARRAY-LAYOUT-1. A plain array (one dimension, starting at 1) stores only its elements. Other
//!   arrays also store their dimensions. Two arrays are equal if both elements and dimensions are.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Deref;
use std::sync::Arc;

use super::MAX_ARRAY_LEN;
use crate::error::{SqlError, SqlResult, SqlState};
use crate::types::Datum;

/// Maximum number of dimensions.
pub const MAX_ARRAY_DIMENSIONS: usize = 6;

/// One dimension of an array.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Dimension {
    /// The length.
    pub len: i32,
    /// The lower bound.
    pub lower: i32,
}

impl Dimension {
    /// The last subscript.
    pub fn upper(self) -> i32 {
        self.lower + self.len - 1
    }
}

/// The value of an array.
#[derive(Clone, Debug, PartialEq)]
pub struct Array {
    /// A vector, so that an array that nothing else refers to can grow in place.
    values: Arc<Vec<Datum>>,
    /// `None` for a plain array (ARRAY-LAYOUT-1).
    dimensions: Option<Arc<[Dimension]>>,
}

/// Returns the 54000 error for too many dimensions.
pub fn too_many_dimensions(count: usize) -> SqlError {
    let text = format!(
        "number of array dimensions ({count}) exceeds the maximum allowed ({MAX_ARRAY_DIMENSIONS})"
    );
    SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text)
}

/// Returns the element count. Fails with 54000 if it or a bound is too large.
pub(super) fn count(dimensions: &[Dimension]) -> SqlResult<usize> {
    let too_large = |text| Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
    let mut count = usize::from(!dimensions.is_empty());
    for Dimension { len, .. } in dimensions {
        count = usize::try_from(*len).map_or(usize::MAX, |len| count.saturating_mul(len));
    }
    if count > MAX_ARRAY_LEN {
        return too_large(format!("array size exceeds the maximum allowed ({MAX_ARRAY_LEN})"));
    }
    match dimensions.iter().find(|dimension| dimension.lower.checked_add(dimension.len).is_none()) {
        Some(dimension) => {
            too_large(format!("array lower bound is too large: {}", dimension.lower))
        }
        None => Ok(count),
    }
}

fn shared(mut values: Vec<Datum>) -> Arc<Vec<Datum>> {
    values.shrink_to_fit();
    Arc::new(values)
}

impl Array {
    /// Creates an array with the given dimensions. A mismatched element count is an internal error.
    pub fn shaped(values: Vec<Datum>, dimensions: Vec<Dimension>) -> SqlResult<Array> {
        if count(&dimensions)? != values.len() {
            return Err(SqlError::internal("array length does not match its dimensions"));
        }
        let is_plain =
            values.is_empty() || matches!(dimensions.as_slice(), [only] if only.lower == 1);
        let dimensions = if is_plain { None } else { Some(dimensions.into()) };
        Ok(Array { values: shared(values), dimensions })
    }

    /// Stacks arrays into one with an extra dimension. Fails with 2202E if their dimensions differ,
    /// or if only some are empty or NULL.
    pub fn nested(parts: &[Datum]) -> SqlResult<Array> {
        let different = || {
            let text =
                "multidimensional arrays must have array expressions with matching dimensions";
            SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text)
        };
        let mut dimensions = None;
        let mut values = Vec::new();
        let mut empty = false;
        for part in parts {
            let part = match part {
                Datum::Array(part) if !part.is_empty() => part,
                _ => {
                    empty = true;
                    continue;
                }
            };
            let of_part = part.dimensions(1).into_owned();
            if dimensions.get_or_insert_with(|| of_part.clone()) != &of_part {
                return Err(different());
            }
            values.extend_from_slice(part);
        }
        let Some(within) = dimensions else { return Ok(Array::from([])) };
        if empty {
            return Err(different());
        }
        if within.len() == MAX_ARRAY_DIMENSIONS {
            return Err(too_many_dimensions(within.len() + 1));
        }
        let outer = Dimension { len: parts.len() as i32, lower: 1 };
        Array::shaped(values, [outer].into_iter().chain(within).collect())
    }

    /// Returns the dimensions (none for an empty array). `lower` is the type's default lower bound.
    pub fn dimensions(&self, lower: i32) -> Cow<'_, [Dimension]> {
        match &self.dimensions {
            Some(dimensions) => Cow::Borrowed(dimensions),
            None if self.values.is_empty() => Cow::Borrowed(&[]),
            None => Cow::Owned(vec![Dimension { len: self.values.len() as i32, lower }]),
        }
    }

    /// Returns the dimensions, or `None` for a plain array.
    pub fn shape(&self) -> Option<&[Dimension]> {
        self.dimensions.as_deref()
    }

    /// True iff it has several dimensions.
    pub fn is_nested(&self) -> bool {
        self.dimensions.as_ref().is_some_and(|dimensions| dimensions.len() > 1)
    }

    /// Splits a multidimensional array along its first dimension.
    pub fn parts(&self) -> Vec<Datum> {
        let Some([first, rest @ ..]) = self.shape() else { return Vec::new() };
        let size = self.values.len() / usize::try_from(first.len).unwrap_or(1).max(1);
        let part = |values: &[Datum]| {
            let dimensions = (rest.len() > 1).then(|| rest.into());
            Datum::Array(Array { values: shared(values.to_vec()), dimensions })
        };
        self.values.chunks(size.max(1)).map(part).collect()
    }

    /// Maps each element, keeping the dimensions.
    pub fn map(&self, make: impl FnMut(&Datum) -> SqlResult<Datum>) -> SqlResult<Array> {
        let values = self.values.iter().map(make).collect::<SqlResult<_>>()?;
        Ok(Array { values: shared(values), dimensions: self.dimensions.clone() })
    }

    /// Returns the elements for a change in place, and how many had to be copied for that. The only
    /// dimension of the array grows by `added` NULLs at its end.
    pub(super) fn extended(&mut self, added: usize) -> SqlResult<(&mut [Datum], usize)> {
        let len = self.values.len() + added;
        if added > 0 {
            let lower = self.shape().map_or(1, |dimensions| dimensions[0].lower);
            let grown = Dimension { len: i32::try_from(len).unwrap_or(i32::MAX), lower };
            count(&[grown])?;
            self.dimensions.iter_mut().for_each(|shape| Arc::make_mut(shape)[0] = grown);
        }
        let copied = if Arc::strong_count(&self.values) > 1 { self.values.len() } else { 0 };
        let values = Arc::make_mut(&mut self.values);
        if len > values.capacity() {
            // Sizes count only the elements, so the spare room is kept small.
            values.reserve_exact(added + len / 4);
        }
        values.resize(len, Datum::Null);
        Ok((values, copied))
    }

    /// Orders arrays with equal elements by dimension count, then lengths, then lower bounds.
    pub(crate) fn compare_shapes(&self, other: &Array) -> Ordering {
        // A plain array begins at 1.
        let place = |dimensions: &Option<Arc<[Dimension]>>| match dimensions.as_deref() {
            None => 1,
            Some([only]) if only.lower < 1 => 0,
            Some(_) => 2,
        };
        let (Some(a), Some(b)) = (&self.dimensions, &other.dimensions) else {
            return place(&self.dimensions).cmp(&place(&other.dimensions));
        };
        let lens = |dimensions: &Arc<[Dimension]>| -> Vec<i32> {
            dimensions.iter().map(|dimension| dimension.len).collect()
        };
        let lowers = |dimensions: &Arc<[Dimension]>| -> Vec<i32> {
            dimensions.iter().map(|dimension| dimension.lower).collect()
        };
        (a.len(), lens(a), lowers(a)).cmp(&(b.len(), lens(b), lowers(b)))
    }
}

impl Deref for Array {
    type Target = [Datum];

    fn deref(&self) -> &[Datum] {
        &self.values
    }
}

/// Implements conversion from slice-like types to a plain array.
macro_rules! from {
    ($($of:ty),*) => { $(
        impl From<$of> for Array {
            fn from(values: $of) -> Array {
                Array { values: shared(values.into()), dimensions: None }
            }
        }
    )* };
}

from!(Vec<Datum>, &[Datum]);

impl<const N: usize> From<[Datum; N]> for Array {
    fn from(values: [Datum; N]) -> Array {
        Array { values: shared(values.into()), dimensions: None }
    }
}

impl FromIterator<Datum> for Array {
    fn from_iter<I: IntoIterator<Item = Datum>>(values: I) -> Array {
        Array { values: shared(values.into_iter().collect()), dimensions: None }
    }
}
