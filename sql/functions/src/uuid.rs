//! The fields of a UUID (RFC 9562).

use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;
use sql_values::types::datetime::{DAY, UNIX_EPOCH_DAYS};

use super::signature::*;
use super::{EvalContext, Function};

/// Microseconds from 1970-01-01, the epoch of version 7, to 2000-01-01.
const SINCE_UNIX_EPOCH: i64 = UNIX_EPOCH_DAYS * DAY;
/// Microseconds from 1582-10-15, the epoch of version 1, to 2000-01-01.
const SINCE_GREGORIAN_EPOCH: i64 = 152_384 * DAY;

/// Returns the version and the first 64 bits, if the UUID has the standard variant.
fn fields(args: &[Datum]) -> SqlResult<Option<(u64, u64)>> {
    let Some(Datum::Uuid(bytes)) = args.first() else {
        return Err(SqlError::internal("argument is not a uuid"));
    };
    let high = (u128::from_be_bytes(*bytes) >> 64) as u64;
    Ok((bytes[8] >> 6 == 2).then_some(((high >> 12) & 0xf, high)))
}

fn extract_version(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(fields(args)?.map_or(Datum::Null, |(version, _)| Datum::Int2(version as i16)))
}

fn extract_timestamp(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(match fields(args)? {
        Some((1, high)) => {
            let ticks = ((high & 0xfff) << 48) | (((high >> 16) & 0xffff) << 32) | (high >> 32);
            Datum::TimestampTz((ticks / 10) as i64 - SINCE_GREGORIAN_EPOCH)
        }
        Some((7, high)) => Datum::TimestampTz((high >> 16) as i64 * 1_000 - SINCE_UNIX_EPOCH),
        _ => Datum::Null,
    })
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(6342, "uuid_extract_timestamp", &[UUID], TIMESTAMPTZ, extract_timestamp),
    scalar(6343, "uuid_extract_version", &[UUID], INT2, extract_version),
];
