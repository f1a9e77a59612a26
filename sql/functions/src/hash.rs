//! The hash functions of PostgreSQL's hash indexes and partitions. Applications use them to derive
//! advisory lock keys.

use sql_values::error::SqlResult;
use sql_values::types::{Datum, value_hash};

use super::signature::*;
use super::{EvalContext, Function};

/// Returns the low 32 bits of the hash with seed 0.
fn plain(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(args.first().map_or(0, |value| value_hash(value, 0)) as i32))
}

fn seeded(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let seed = int(args, 1)? as u64;
    Ok(Datum::Int8(args.first().map_or(seed, |value| value_hash(value, seed)) as i64))
}

/// Strips trailing spaces from the first argument.
fn trimmed(args: &[Datum]) -> SqlResult<Vec<Datum>> {
    let value = Datum::text(text(args, 0)?.trim_end_matches(' '));
    Ok(std::iter::once(value).chain(args.iter().skip(1).cloned()).collect())
}

fn plain_padded(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    plain(ctx, &trimmed(args)?)
}

fn seeded_padded(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    seeded(ctx, &trimmed(args)?)
}

/// Functions to register, listed by oid.
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(400, "hashtext", &[TEXT], INT4, plain),
    scalar(425, "hashint4extended", &[INT4, INT8], INT8, seeded),
    scalar(432, "hash_numeric", &[NUMERIC], INT4, plain),
    scalar(441, "hashint2extended", &[INT2, INT8], INT8, seeded),
    scalar(442, "hashint8extended", &[INT8, INT8], INT8, seeded),
    scalar(443, "hashfloat4extended", &[FLOAT4, INT8], INT8, seeded),
    scalar(444, "hashfloat8extended", &[FLOAT8, INT8], INT8, seeded),
    scalar(445, "hashoidextended", &[OID, INT8], INT8, seeded),
    scalar(447, "hashnameextended", &[NAME, INT8], INT8, seeded),
    scalar(448, "hashtextextended", &[TEXT, INT8], INT8, seeded),
    scalar(449, "hashint2", &[INT2], INT4, plain),
    scalar(450, "hashint4", &[INT4], INT4, plain),
    scalar(451, "hashfloat4", &[FLOAT4], INT4, plain),
    scalar(452, "hashfloat8", &[FLOAT8], INT4, plain),
    scalar(453, "hashoid", &[OID], INT4, plain),
    scalar(455, "hashname", &[NAME], INT4, plain),
    scalar(780, "hash_numeric_extended", &[NUMERIC, INT8], INT8, seeded),
    scalar(949, "hashint8", &[INT8], INT4, plain),
    scalar(972, "hashbpcharextended", &[BPCHAR, INT8], INT8, seeded_padded),
    scalar(1080, "hashbpchar", &[BPCHAR], INT4, plain_padded),
    scalar(1688, "time_hash", &[TIME], INT4, plain),
    scalar(1697, "interval_hash", &[INTERVAL], INT4, plain),
    scalar(2039, "timestamp_hash", &[TIMESTAMP], INT4, plain),
    scalar(2963, "uuid_hash", &[UUID], INT4, plain),
    scalar(3409, "time_hash_extended", &[TIME, INT8], INT8, seeded),
    scalar(3411, "timestamp_hash_extended", &[TIMESTAMP, INT8], INT8, seeded),
    scalar(3412, "uuid_hash_extended", &[UUID, INT8], INT8, seeded),
    scalar(3418, "interval_hash_extended", &[INTERVAL, INT8], INT8, seeded),
];
