//! Array construction, subscripting, slicing and assignment.

use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Array, Bounds, Datum, SqlType};

use super::{Evaluator, Stop, Value};

/// Pairs up subscripts as lower and upper slice bounds.
fn bounds(places: &[i32]) -> Vec<Bounds> {
    let bound = |pair: &[i32]| match pair {
        [from, to] => {
            (Some(*from).filter(|at| *at != i32::MIN), Some(*to).filter(|at| *at != i32::MAX))
        }
        _ => (None, None),
    };
    places.chunks(2).map(bound).collect()
}

/// Converts a subscript, which may be NULL.
fn place(value: &Datum) -> SqlResult<Option<i32>> {
    match value.as_i64().map(i32::try_from) {
        Some(Ok(place)) => Ok(Some(place)),
        Some(Err(_)) => {
            Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "integer out of range"))
        }
        None if value.is_null() => Ok(None),
        None => Err(SqlError::internal("array subscript is not an integer")),
    }
}

impl Evaluator<'_> {
    /// Evaluates an ARRAY constructor. Array items produce a multidimensional array.
    pub(super) fn array<'e>(&self, items: &'e [Expr], ty: SqlType, row: &[Datum]) -> Value<'e> {
        self.ctx.eval.interrupt.spend(items.len() as u32 / 64)?;
        let values = self.all(items, row)?;
        // The items may be copies of one large value.
        self.ctx
            .eval
            .memory
            .check_value(values.iter().map(sql_values::memory::heap_bytes).sum())?;
        let is_nested = items.first().is_some_and(|item| {
            matches!(item.ty().underlying(), SqlType::Array(_)) && item.ty().base() == ty.base()
        });
        if !is_nested {
            return Ok(Datum::Array(values.into()));
        }
        let len = |value: &Datum| match value {
            Datum::Array(part) => part.len(),
            _ => 0,
        };
        self.ctx.eval.reserve_elements(values.iter().map(len).sum())?;
        Ok(Datum::Array(Array::nested(&values)?))
    }

    /// Evaluates subscripts. Returns `None` if any is NULL.
    fn places<'e>(&self, places: &'e [Expr], row: &[Datum]) -> Result<Option<Vec<i32>>, Stop<'e>> {
        let values = self.all(places, row)?;
        Ok(values.iter().map(place).collect::<SqlResult<Option<_>>>()?)
    }

    /// Returns an array element.
    pub(super) fn subscript<'e>(
        &self,
        array: &'e Expr,
        places: &'e [Expr],
        row: &[Datum],
    ) -> Value<'e> {
        let lower = array.ty().lower_bound();
        let array = self.eval(array, row)?;
        let (one, several);
        let places = match places {
            // One subscript needs no list.
            [only] => {
                one = place(&self.eval(only, row)?)?;
                one.as_ref().map(std::slice::from_ref)
            }
            _ => {
                several = self.places(places, row)?;
                several.as_deref()
            }
        };
        let Some(places) = places else { return Ok(Datum::Null) };
        match array {
            Datum::Array(items) => Ok(items.element(places, lower)),
            Datum::Null => Ok(Datum::Null),
            _ => Err(SqlError::internal("subscripted value is not an array").into()),
        }
    }

    /// Returns an array slice.
    pub(super) fn slice<'e>(
        &self,
        array: &'e Expr,
        places: &'e [Expr],
        row: &[Datum],
    ) -> Value<'e> {
        let lower = array.ty().lower_bound();
        let array = self.eval(array, row)?;
        let places = self.places(places, row)?;
        let (Datum::Array(items), Some(places)) = (array, places) else { return Ok(Datum::Null) };
        self.ctx.eval.reserve_elements(items.len())?;
        Ok(Datum::Array(items.slice(&bounds(&places), lower)?))
    }

    /// Returns the array with an element or slice replaced.
    pub(super) fn changed<'e>(
        &self,
        array: &'e Expr,
        places: &'e [Expr],
        is_slice: bool,
        value: &'e Expr,
        row: &[Datum],
    ) -> Value<'e> {
        let array = match self.eval(array, row)? {
            Datum::Array(array) => array,
            _ => Array::from([]),
        };
        let places = self.places(places, row)?.ok_or_else(|| {
            SqlError::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                "array subscript in assignment must not be null",
            )
        })?;
        let value = self.eval(value, row)?;
        // Assignment can extend the array, so reserve memory up to the furthest subscript.
        let furthest = places.iter().filter(|at| !matches!(**at, i32::MIN | i32::MAX));
        let reach = |first: i32| {
            furthest.clone().map(|at| (i64::from(*at) - i64::from(first)).unsigned_abs()).max()
        };
        let first = array.dimensions(1).first().map_or(1, |dimension| dimension.lower);
        if array.dimensions(1).len() == 1 {
            let reach = usize::try_from(reach(first).unwrap_or(0)).unwrap_or(usize::MAX);
            self.ctx.eval.reserve_elements(array.len().max(reach.saturating_add(1)))?;
        } else {
            self.ctx.eval.reserve_elements(array.len())?;
        }
        let changed = match (is_slice, &value) {
            (false, _) => array.with_element(&places, value)?,
            (true, Datum::Array(values)) => array.with_slice(&bounds(&places), values)?,
            // Assigning NULL to a slice has no effect.
            (true, _) => array,
        };
        Ok(Datum::Array(changed))
    }
}
