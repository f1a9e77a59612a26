//! Indexes a geometric value by its extent on each axis, as two [`Interval`]s. A search intersects
//! the rows that overlap it horizontally with those that overlap it vertically.

use sql_values::error::SqlResult;
use sql_values::types::geometry::{TOLERANCE, extent};
use sql_values::types::{Datum, SqlType, TypeId};

use super::interval::Interval;
use super::key::TermSpace;
use super::query::Query;

/// The first byte of each axis's terms.
const AXES: [u8; 2] = *b"xy";
/// A share of a coordinate that exceeds the rounding errors of the operators.
const ROUNDING: f64 = 1e-12;

/// Returns the positions between two coordinates, or all if one is NaN.
fn interval(a: f64, b: f64) -> SqlResult<Interval> {
    if a.is_nan() || b.is_nan() {
        return Ok(Interval { first: 0, last: u64::MAX });
    }
    let of = |number| Interval::of_element(SqlType::Float8, &Datum::Float8(number));
    Ok(Interval { first: of(a.min(b))?.first, last: of(a.max(b))?.last })
}

/// Emits the terms of a value.
pub(super) fn terms(id: TypeId, bytes: &[u8], emit: &mut dyn FnMut(&[u8])) -> SqlResult<()> {
    for (axis, letter) in AXES.into_iter().enumerate() {
        let (low, high) = extent(id, bytes, axis);
        interval(low, high)?.terms(&mut |term| emit(&[&[letter][..], term].concat()));
    }
    Ok(())
}

/// Returns the query for the values whose bounding boxes touch that of this one.
pub(super) fn overlapping(space: &TermSpace, id: TypeId, bytes: &[u8]) -> SqlResult<Query> {
    let mut parts = Vec::new();
    for (axis, letter) in AXES.into_iter().enumerate() {
        let (low, high) = extent(id, bytes, axis);
        let slack = 2.0 * TOLERANCE + ROUNDING * (low.abs() + high.abs());
        // A circle with a negative radius has its ends exchanged.
        let (low, high) = if high < low { (high, low) } else { (low, high) };
        let own = TermSpace { start: [&space.start[..], &[letter]].concat() };
        parts.push(Query::spans(space, interval(low - slack, high + slack)?.overlapping(&own)));
    }
    Ok(Query::all(parts))
}
