//! Array subscripting and assignment. As in PostgreSQL, an out-of-bounds read yields NULL or an
//! empty slice, and an out-of-bounds write extends a one-dimensional array.

use super::layout::{Array, Dimension, count};
use crate::error::{SqlError, SqlResult, SqlState};
use crate::types::Datum;

/// Inclusive slice bounds. `None` extends to the array's bound.
pub type Bounds = (Option<i32>, Option<i32>);

fn subscript_error(text: &str) -> SqlError {
    SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text)
}

/// Returns an element's flat index, or `None` if the subscripts are out of bounds.
fn place(dimensions: &[Dimension], subscripts: &[i32]) -> Option<usize> {
    if dimensions.is_empty() || dimensions.len() != subscripts.len() {
        return None;
    }
    let mut at = 0;
    for (dimension, subscript) in dimensions.iter().zip(subscripts) {
        let within = i64::from(*subscript) - i64::from(dimension.lower);
        if within < 0 || within >= i64::from(dimension.len) {
            return None;
        }
        at = at * dimension.len as usize + within as usize;
    }
    Some(at)
}

/// Returns the flat indexes of a slice's elements, in order.
fn places(dimensions: &[Dimension], within: &[Dimension]) -> Vec<usize> {
    let mut places = vec![0];
    for (dimension, part) in dimensions.iter().zip(within) {
        let first = (part.lower - dimension.lower) as usize;
        let step = |place: usize| {
            let base = place * dimension.len as usize + first;
            base..base + part.len as usize
        };
        places = places.into_iter().flat_map(step).collect();
    }
    places
}

impl Array {
    /// Returns the element at `subscripts`, or NULL. `lower` is the type's default lower bound.
    pub fn element(&self, subscripts: &[i32], lower: i32) -> Datum {
        if let ([subscript], None) = (subscripts, self.shape()) {
            let at = usize::try_from(i64::from(*subscript) - i64::from(lower)).ok();
            return at.and_then(|at| self.get(at)).cloned().unwrap_or(Datum::Null);
        }
        let place = place(&self.dimensions(lower), subscripts);
        place.and_then(|at| self.get(at)).cloned().unwrap_or(Datum::Null)
    }

    /// Returns a slice with lower bounds of 1. `bounds` may omit trailing dimensions.
    pub fn slice(&self, bounds: &[Bounds], lower: i32) -> SqlResult<Array> {
        let dimensions = self.dimensions(lower);
        if dimensions.len() < bounds.len() {
            return Ok(Array::from([]));
        }
        let mut within = Vec::with_capacity(dimensions.len());
        for (at, dimension) in dimensions.iter().enumerate() {
            let (from, to) = bounds.get(at).copied().unwrap_or_default();
            let from = from.map_or(dimension.lower, |from| from.max(dimension.lower));
            let to = to.map_or(dimension.upper(), |to| to.min(dimension.upper()));
            if from > to {
                return Ok(Array::from([]));
            }
            within.push(Dimension { len: to - from + 1, lower: from });
        }
        if let [only] = within.as_slice() {
            let from = (only.lower - dimensions[0].lower) as usize;
            return Ok(Array::from(&self[from..from + only.len as usize]));
        }
        let values = places(&dimensions, &within).into_iter().map(|at| self[at].clone()).collect();
        Array::shaped(values, within.iter().map(|part| Dimension { lower: 1, ..*part }).collect())
    }

    /// Returns a copy with one element assigned. A one-dimensional array grows as needed.
    pub fn with_element(&self, subscripts: &[i32], value: Datum) -> SqlResult<Array> {
        let dimensions = self.dimensions(1);
        if dimensions.is_empty() {
            let dimensions = subscripts.iter().map(|lower| Dimension { len: 1, lower: *lower });
            return Array::shaped(vec![value], dimensions.collect());
        }
        if dimensions.len() != subscripts.len() {
            return Err(subscript_error("wrong number of array subscripts"));
        }
        if let ([dimension], [subscript]) = (&*dimensions, subscripts) {
            let grown = grown(*dimension, *subscript, *subscript)?;
            let mut values = self.within(*dimension, grown);
            values[(subscript - grown.lower) as usize] = value;
            return Array::shaped(values, vec![grown]);
        }
        let at = place(&dimensions, subscripts)
            .ok_or_else(|| subscript_error("array subscript out of range"))?;
        let mut values = self.to_vec();
        values[at] = value;
        Array::shaped(values, dimensions.into_owned())
    }

    /// Returns the only dimension, if there is exactly one.
    fn only_dimension(&self) -> Option<Dimension> {
        match self.shape() {
            Some([only]) => Some(*only),
            None if !self.is_empty() => Some(Dimension { len: self.len() as i32, lower: 1 }),
            _ => None,
        }
    }

    /// Returns the number of elements that an assignment at `subscripts` adds.
    pub fn growth(&self, subscripts: &[i32]) -> SqlResult<usize> {
        Ok(match (self.only_dimension(), subscripts) {
            (Some(only), [at]) => (grown(only, *at, *at)?.len - only.len) as usize,
            _ => usize::from(self.is_empty()),
        })
    }

    /// Like [`Array::with_element`], but in place where possible. Returns the number of elements
    /// that it had to copy. If it fails, the array is unchanged.
    pub fn set_element(&mut self, subscripts: &[i32], value: Datum) -> SqlResult<usize> {
        let at = match (self.only_dimension(), subscripts) {
            (Some(only), [at]) => usize::try_from(i64::from(*at) - i64::from(only.lower)).ok(),
            _ => self.shape().and_then(|dimensions| place(dimensions, subscripts)),
        };
        let Some(at) = at else {
            *self = self.with_element(subscripts, value)?;
            return Ok(self.len());
        };
        let (values, copied) = self.extended((at + 1).saturating_sub(self.len()))?;
        values[at] = value;
        Ok(copied)
    }

    /// Appends to an array of one dimension, like [`Array::set_element`].
    pub fn append(&mut self, added: &[Datum]) -> SqlResult<usize> {
        if self.is_nested() {
            return Err(subscript_error("wrong number of array subscripts"));
        }
        let len = self.len();
        let (values, copied) = self.extended(added.len())?;
        values[len..].clone_from_slice(added);
        Ok(copied)
    }

    /// Returns a copy with a slice assigned from the first elements of `source`, ignoring its
    /// shape.
    pub fn with_slice(&self, bounds: &[Bounds], source: &Array) -> SqlResult<Array> {
        let too_small = || subscript_error("source array too small");
        let dimensions = self.dimensions(1);
        if dimensions.is_empty() {
            let mut made = Vec::with_capacity(bounds.len());
            for bounds in bounds {
                let (Some(from), Some(to)) = *bounds else {
                    let detail = "When assigning to a slice of an empty array value, slice boundaries must be fully specified.";
                    return Err(subscript_error(
                        "array slice subscript must provide both boundaries",
                    )
                    .detail(detail));
                };
                let len = i64::from(to) - i64::from(from) + 1;
                let len = i32::try_from(len.max(0)).unwrap_or(i32::MAX);
                made.push(Dimension { len, lower: from });
            }
            let count = count(&made)?;
            let values = source.get(..count).ok_or_else(too_small)?.to_vec();
            return Array::shaped(values, made);
        }
        if dimensions.len() < bounds.len() {
            return Err(subscript_error("wrong number of array subscripts"));
        }
        let mut within = Vec::with_capacity(dimensions.len());
        for (at, dimension) in dimensions.iter().enumerate() {
            let (from, to) = bounds.get(at).copied().unwrap_or_default();
            let from = from.unwrap_or(dimension.lower);
            let to = to.unwrap_or(dimension.upper());
            if from > to {
                return Err(subscript_error("upper bound cannot be less than lower bound"));
            }
            if dimensions.len() > 1 && (from < dimension.lower || to > dimension.upper()) {
                return Err(subscript_error("array subscript out of range"));
            }
            let len = i32::try_from(i64::from(to) - i64::from(from) + 1).unwrap_or(i32::MAX);
            within.push(Dimension { len, lower: from });
        }
        let count = count(&within)?;
        let source = source.get(..count).ok_or_else(too_small)?;
        let (mut values, dimensions) = match (&*dimensions, within.as_slice()) {
            ([dimension], [part]) => {
                let grown = grown(*dimension, part.lower, part.upper())?;
                (self.within(*dimension, grown), vec![grown])
            }
            _ => (self.to_vec(), dimensions.to_vec()),
        };
        for (at, value) in places(&dimensions, &within).into_iter().zip(source) {
            values[at] = value.clone();
        }
        Array::shaped(values, dimensions)
    }

    /// Returns the elements padded with NULLs to fill `grown`.
    fn within(&self, dimension: Dimension, grown: Dimension) -> Vec<Datum> {
        let before = (dimension.lower - grown.lower) as usize;
        let mut values = vec![Datum::Null; grown.len as usize];
        values[before..before + self.len()].clone_from_slice(self);
        values
    }
}

/// Extends a dimension to cover `from..=to`.
fn grown(dimension: Dimension, from: i32, to: i32) -> SqlResult<Dimension> {
    let lower = dimension.lower.min(from);
    let upper = dimension.upper().max(to);
    let len = i64::from(upper) - i64::from(lower) + 1;
    let grown = Dimension { len: i32::try_from(len).unwrap_or(i32::MAX), lower };
    count(&[grown])?;
    Ok(grown)
}
