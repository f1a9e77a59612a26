//! Functions of `time with time zone`.

use sql_values::error::{SqlError, SqlResult};
use sql_values::types::datetime::{self, DAY, SECOND, TimeTz, Zone};
use sql_values::types::{Datum, SqlType};

use super::datetime::{date_to_local, zone_named, zone_of_interval};
use super::signature::*;
use super::{EvalContext, Function, Operator, ParamType, operators};

const TIMETZ: ParamType = ParamType::Exact(SqlType::TimeTz(None));

fn time(args: &[Datum], at: usize) -> SqlResult<TimeTz> {
    let found = args.get(at).and_then(TimeTz::of);
    found.ok_or_else(|| SqlError::internal("argument is not a timetz"))
}

/// Adds microseconds, wrapping around at midnight.
fn moved(time: TimeTz, by: i64) -> SqlResult<Datum> {
    Ok(TimeTz { micros: (time.micros + by % DAY).rem_euclid(DAY), ..time }.into())
}

fn add(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    moved(time(args, 0)?, interval(args, 1)?.micros)
}

fn add_to(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    moved(time(args, 1)?, interval(args, 0)?.micros)
}

fn subtract(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    moved(time(args, 0)?, -(interval(args, 1)?.micros % DAY))
}

/// Converts a time to another UTC offset.
fn in_zone(time: TimeTz, east: i32) -> SqlResult<Datum> {
    let micros = time.micros + i64::from(east - time.east) * SECOND;
    Ok(TimeTz { micros: micros.rem_euclid(DAY), east }.into())
}

fn to_zone(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    in_zone(time(args, 1)?, zone_named(text(args, 0)?)?.offset_at(ctx.transaction_time))
}

fn at_local(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    in_zone(time(args, 0)?, ctx.zone().offset_at(ctx.transaction_time))
}

fn to_offset(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    in_zone(time(args, 1)?, zone_of_interval(args)?.offset_at(0))
}

fn of_time(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let micros = micros(args, 0)?;
    let zone = ctx.zone();
    // Use the zone's offset at that time today.
    let today = zone.to_local(ctx.transaction_time)?.div_euclid(DAY) * DAY;
    Ok(TimeTz { micros, east: zone.offset_for_local(today + micros) }.into())
}

fn of_instant(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let at = micros(args, 0)?;
    let zone = ctx.zone();
    if datetime::is_infinite(at) {
        return Ok(Datum::Null);
    }
    let micros = zone.to_local(at)?.rem_euclid(DAY);
    Ok(TimeTz { micros, east: zone.offset_at(at) }.into())
}

fn to_time(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Time(time(args, 0)?.micros))
}

fn on_day(days: i32, time: TimeTz) -> SqlResult<Datum> {
    let midnight = date_to_local(days)?;
    if datetime::is_infinite(midnight) {
        return Ok(Datum::TimestampTz(midnight));
    }
    let local = datetime::check_timestamp(i128::from(midnight) + i128::from(time.micros));
    let local = local.ok_or_else(datetime::timestamp_out_of_range)?;
    Zone::Fixed(time.east).to_utc(local).map(Datum::TimestampTz)
}

fn date_and_time(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    on_day(date(args, 0)?, time(args, 1)?)
}

fn time_and_date(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    on_day(date(args, 1)?, time(args, 0)?)
}

fn field(args: &[Datum]) -> SqlResult<Option<sql_values::types::Numeric>> {
    datetime::extract(text(args, 0)?, datetime::Source::TimeTz(time(args, 1)?))
}

fn extract(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(field(args)?.map_or(Datum::Null, Datum::Numeric))
}

fn date_part(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(field(args)?.map_or(Datum::Null, |value| Datum::Float8(value.to_f64())))
}

fn larger(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let is_first = args[0].compare(&args[1]).is_ge();
    Ok(args[usize::from(!is_first)].clone())
}

fn smaller(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let is_first = args[0].compare(&args[1]).is_le();
    Ok(args[usize::from(!is_first)].clone())
}

fn now(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    of_instant(ctx, &[Datum::TimestampTz(ctx.transaction_time)])
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(1273, "date_part", &[TEXT, TIMETZ], FLOAT8, date_part),
    scalar(1297, "datetimetz_pl", &[DATE, TIMETZ], TIMESTAMPTZ, date_and_time),
    scalar(1298, "timetzdate_pl", &[TIMETZ, DATE], TIMESTAMPTZ, time_and_date),
    scalar(1359, "timestamptz", &[DATE, TIMETZ], TIMESTAMPTZ, date_and_time),
    scalar(1379, "timetz_larger", &[TIMETZ, TIMETZ], TIMETZ, larger),
    scalar(1380, "timetz_smaller", &[TIMETZ, TIMETZ], TIMETZ, smaller),
    scalar(1388, "timetz", &[TIMESTAMPTZ], TIMETZ, of_instant).stable(),
    scalar(1749, "timetz_pl_interval", &[TIMETZ, INTERVAL], TIMETZ, add),
    scalar(1750, "timetz_mi_interval", &[TIMETZ, INTERVAL], TIMETZ, subtract),
    scalar(2037, "timezone", &[TEXT, TIMETZ], TIMETZ, to_zone).stable(),
    scalar(2038, "timezone", &[INTERVAL, TIMETZ], TIMETZ, to_offset),
    scalar(6336, "timezone", &[TIMETZ], TIMETZ, at_local).stable(),
    scalar(2046, "time", &[TIMETZ], TIME, to_time),
    scalar(2047, "timetz", &[TIME], TIMETZ, of_time).stable(),
    scalar(2547, "interval_pl_timetz", &[INTERVAL, TIMETZ], TIMETZ, add_to),
    scalar(6201, "extract", &[TEXT, TIMETZ], NUMERIC, extract),
    scalar(90004, "current_time", &[], TIMETZ, now).stable(),
];

/// Operators other than comparisons, which come from the type definition.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    operators::infix(1361, "+", (DATE, TIMETZ), TIMESTAMPTZ, 1297, (1366, 0)),
    operators::infix(1366, "+", (TIMETZ, DATE), TIMESTAMPTZ, 1298, (1361, 0)),
    operators::infix(1802, "+", (TIMETZ, INTERVAL), TIMETZ, 1749, (2552, 0)),
    operators::infix(1803, "-", (TIMETZ, INTERVAL), TIMETZ, 1750, (0, 0)),
    operators::infix(2552, "+", (INTERVAL, TIMETZ), TIMETZ, 2547, (1802, 0)),
];
