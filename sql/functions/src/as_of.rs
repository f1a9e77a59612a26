//! CockroachDB-compatible functions for AS OF SYSTEM TIME.

use sql_values::error::SqlResult;
use sql_values::types::{Datum, datetime};

use super::signature::*;
use super::{EvalContext, Function};

/// Staleness in microseconds at which any replica can serve a read. Closed timestamps trail the
/// present by three seconds and advance every half second on idle ranges.
const FOLLOWER_LAG: i64 = 4_200_000;

fn follower_read_timestamp(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::TimestampTz(ctx.statement_time - FOLLOWER_LAG))
}

/// Returns its argument. The session treats it as the earliest acceptable read timestamp.
fn with_min_timestamp(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    micros(args, 0).map(Datum::TimestampTz)
}

fn with_max_staleness(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let back = interval(args, 0)?.checked_neg().ok_or_else(datetime::interval_out_of_range)?;
    ctx.zone().add_interval(ctx.statement_time, back).map(Datum::TimestampTz)
}

#[rustfmt::skip]
pub(super) const FUNCTIONS: &[Function] = &[
    scalar(90010, "follower_read_timestamp", &[], TIMESTAMPTZ, follower_read_timestamp).stable(),
    scalar(90011, "with_max_staleness", &[INTERVAL], TIMESTAMPTZ, with_max_staleness).stable(),
    scalar(90012, "with_min_timestamp", &[TIMESTAMPTZ], TIMESTAMPTZ, with_min_timestamp).stable(),
];
