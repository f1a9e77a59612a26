//! `OVERLAPS`. A period is given as two endpoints in either order, or as a start and a length.

use std::cmp::Ordering;

use sql_values::error::SqlResult;
use sql_values::types::datetime::{DAY, SECOND, TimeTz, add_interval_to_local};
use sql_values::types::{Datum, SqlType};

use super::signature::*;
use super::{EvalContext, Function, ParamType};

/// Returns a period's endpoints in ascending order, with `None` for NULL.
fn span(ctx: &EvalContext<'_>, args: &[Datum], at: usize) -> SqlResult<[Option<i64>; 2]> {
    let end = |value: &Datum| match value {
        Datum::Time(at) | Datum::Timestamp(at) | Datum::TimestampTz(at) => Some(*at),
        // Match the `timetz` order: UTC time, then the eastern zone first. Offsets fit in 18 bits.
        Datum::Packed(..) => TimeTz::of(value).map(|time| {
            let east = i64::from(time.east);
            ((time.micros - east * SECOND) << 18) - east
        }),
        _ => None,
    };
    let start = args.get(at).and_then(end);
    let other = match (args.get(at), args.get(at + 1)) {
        (Some(start), Some(length @ Datum::Interval { .. })) if !start.is_null() => {
            let by = interval(std::slice::from_ref(length), 0)?;
            Some(match start {
                // Wrap around at midnight, as `time + interval` does.
                Datum::Time(at) => (at + by.micros.rem_euclid(DAY)).rem_euclid(DAY),
                Datum::TimestampTz(at) => ctx.zone().add_interval(*at, by)?,
                _ => add_interval_to_local(micros(args, at)?, by)?,
            })
        }
        (_, other) => other.and_then(end),
    };
    Ok(match (start, other) {
        (Some(a), Some(b)) => [Some(a.min(b)), Some(a.max(b))],
        (a, b) => [a.or(b), None],
    })
}

fn overlaps(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let a = span(ctx, args, 0)?;
    let b = span(ctx, args, 2)?;
    let ([Some(a), a_end], [Some(b), b_end]) = (a, b) else { return Ok(Datum::Null) };
    let (end, later, later_end) = match a.cmp(&b) {
        Ordering::Greater => (b_end, a, a_end),
        Ordering::Less => (a_end, b, b_end),
        // Periods with the same start overlap, provided both ends are non-NULL.
        Ordering::Equal => {
            let is_known = a_end.is_some() && b_end.is_some();
            return Ok(if is_known { Datum::Bool(true) } else { Datum::Null });
        }
    };
    Ok(match (end, later_end) {
        (Some(end), _) if later < end => Datum::Bool(true),
        (Some(_), Some(_)) => Datum::Bool(false),
        _ => Datum::Null,
    })
}

const TIMETZ: ParamType = ParamType::Exact(SqlType::TimeTz(None));

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(1271, "overlaps", &[TIMETZ, TIMETZ, TIMETZ, TIMETZ], BOOL, overlaps).lenient(),
    scalar(1304, "overlaps", &[TIMESTAMPTZ, TIMESTAMPTZ, TIMESTAMPTZ, TIMESTAMPTZ], BOOL, overlaps).lenient(),
    scalar(1305, "overlaps", &[TIMESTAMPTZ, INTERVAL, TIMESTAMPTZ, INTERVAL], BOOL, overlaps).stable().lenient(),
    scalar(1306, "overlaps", &[TIMESTAMPTZ, TIMESTAMPTZ, TIMESTAMPTZ, INTERVAL], BOOL, overlaps).stable().lenient(),
    scalar(1307, "overlaps", &[TIMESTAMPTZ, INTERVAL, TIMESTAMPTZ, TIMESTAMPTZ], BOOL, overlaps).stable().lenient(),
    scalar(1308, "overlaps", &[TIME, TIME, TIME, TIME], BOOL, overlaps).lenient(),
    scalar(1309, "overlaps", &[TIME, INTERVAL, TIME, INTERVAL], BOOL, overlaps).lenient(),
    scalar(1310, "overlaps", &[TIME, TIME, TIME, INTERVAL], BOOL, overlaps).lenient(),
    scalar(1311, "overlaps", &[TIME, INTERVAL, TIME, TIME], BOOL, overlaps).lenient(),
    scalar(2041, "overlaps", &[TIMESTAMP, TIMESTAMP, TIMESTAMP, TIMESTAMP], BOOL, overlaps).lenient(),
    scalar(2042, "overlaps", &[TIMESTAMP, INTERVAL, TIMESTAMP, INTERVAL], BOOL, overlaps).lenient(),
    scalar(2043, "overlaps", &[TIMESTAMP, TIMESTAMP, TIMESTAMP, INTERVAL], BOOL, overlaps).lenient(),
    scalar(2044, "overlaps", &[TIMESTAMP, INTERVAL, TIMESTAMP, TIMESTAMP], BOOL, overlaps).lenient(),
];
