//! The functions behind the system columns `ctid` and `xmin`.

use sha2::{Digest, Sha256};
use sql_values::error::SqlResult;
use sql_values::memory::heap_bytes;
use sql_values::types::{Datum, SqlType, TextFormat, TypeId, tid};

use super::signature::*;
use super::{EvalContext, Function, ParamType};

const ROW_ID: ParamType = ParamType::Exact(SqlType::Tid);
const ROW_IDS: ParamType = ParamType::Exact(TypeId::Tid.array());

fn of_key(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let id = tid::of_key(args);
    ctx.reserve(heap_bytes(&id))?;
    Ok(id)
}

/// Returns a function that extracts one part of the key in a `tid`, or NULL if it holds no such
/// key. The arguments after the `tid` are a sample of the result, the part's index, and a record
/// with a sample of each part.
fn part_reader(args: &[Datum]) -> SqlResult<impl Fn(&Datum) -> Datum> {
    let at = int4(args, 2)? as usize;
    let types: Vec<_> = match args.get(3) {
        Some(Datum::Record(samples)) => samples.iter().map(Datum::natural_type).collect(),
        _ => Vec::new(),
    };
    let fits = types.get(at) == Some(&args[1].natural_type());
    Ok(move |value: &Datum| {
        let key = if fits { tid::key_of(value, &types) } else { None };
        key.map_or(Datum::Null, |mut key| key.swap_remove(at))
    })
}

fn key_part(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(part_reader(args)?(&args[0]))
}

fn key_parts(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let part_of = part_reader(args)?;
    array(args, 0)?.map(|value| Ok(part_of(value))).map(Datum::Array)
}

/// Returns the first argument, a row's stored `xmin`, or else hashes the others, the row's values.
/// The hash fits an `integer` and avoids PostgreSQL's reserved IDs. Adding a column without a
/// default does not change it.
fn row_version(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    if let Some(Datum::Oid(stored)) = args.first() {
        return Ok(Datum::xid(*stored));
    }
    let mut hash = Sha256::new();
    for (at, value) in (0u32..).zip(args).filter(|(_, value)| !value.is_null()) {
        let text = value.to_text(value.natural_type(), &TextFormat::UTC);
        ctx.interrupt.spend_bytes(text.len())?;
        hash.update(at.to_be_bytes());
        hash.update(text);
        hash.update([0]);
    }
    let hash = hash.finalize();
    Ok(Datum::xid((u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]) >> 1).max(3)))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(tid::OF_KEY_FUNCTION, "meridian_ctid", &[ANY], ROW_ID, of_key).variadic(),
    scalar(tid::KEY_PART_FUNCTION, "meridian_ctid_key", &[ROW_ID, ANY_ELEMENT, INT4, RECORD], ANY_ELEMENT, key_part),
    scalar(tid::KEY_PARTS_FUNCTION, "meridian_ctid_keys", &[ROW_IDS, ANY_ELEMENT, INT4, RECORD], ANY_ARRAY, key_parts),
    scalar(tid::ROW_VERSION_FUNCTION, "meridian_xmin", &[ANY], XID, row_version).lenient().variadic(),
];
