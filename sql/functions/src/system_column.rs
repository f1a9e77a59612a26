//! The functions behind the system columns `ctid` and `xmin`.

use sha2::{Digest, Sha256};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{datum_bytes, heap_bytes};
use sql_values::types::tid::aliases::is_alias;
use sql_values::types::{Datum, SqlType, TextFormat, TypeId, tid};

use super::signature::*;
use super::{EvalContext, Function, ParamType};

const ROW_ID: ParamType = ParamType::Exact(SqlType::Tid);
const ROW_IDS: ParamType = ParamType::Exact(TypeId::Tid.array());

fn of_row(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    args.iter().try_for_each(|part| super::io::reserve_binary(ctx, part))?;
    let id = tid::of_row(&args[1..], tid::version_of(oid(args, 0)?));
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

fn is_set(args: &[Datum], at: usize) -> bool {
    args.get(at) == Some(&Datum::Bool(true))
}

/// Replaces an alias by its `ctid`. Fails with 55000 for an unknown one.
fn resolved(ctx: &EvalContext<'_>, value: &Datum) -> SqlResult<Datum> {
    if !is_alias(value) {
        return Ok(value.clone());
    }
    ctx.session.row_aliases().and_then(|aliases| aliases.resolve(value)).ok_or_else(|| {
        let address = value.to_text(SqlType::Tid, &TextFormat::UTC);
        let text = format!("row address {address} is not known on this node");
        SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
            .detail(
                "A binary ctid is valid for a limited time, for the node and role that read it.",
            )
            .hint("Read the ctid again, or keep ctid::text instead.")
    })
}

fn resolve(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    resolved(ctx, &args[0])
}

fn resolve_all(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    array(args, 0)?.map(|value| resolved(ctx, value)).map(Datum::Array)
}

fn range_bound(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    tid::range_bound(&args[0])
}

fn range_bounds(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    // The bounds are collected in a list, and then copied into the array.
    ctx.reserve(heap_bytes(&args[0]))?;
    let placed = |value: &Datum| {
        let bound = tid::range_bound(value)?;
        ctx.reserve_piece(datum_bytes(&bound)).map(|()| bound)
    };
    array(args, 0)?.map(placed).map(Datum::Array)
}

fn key_limit(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(tid::key_limit(&args[0], is_set(args, 1), is_set(args, 2)).map_or(Datum::Null, Datum::Int8))
}

/// Returns the `xmin` for the first argument, which a table's row stores. The rows of other relations
/// have NULL there, and get a hash of the other arguments, their values.
fn row_version(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    if let Some(Datum::Oid(stored)) = args.first() {
        return Ok(Datum::xid(tid::version_of(*stored)));
    }
    let mut hash = Sha256::new();
    for (at, value) in (0u32..).zip(args).skip(1).filter(|(_, value)| !value.is_null()) {
        let text = value.to_text(value.natural_type(), &TextFormat::UTC);
        ctx.interrupt.spend_bytes(text.len())?;
        hash.update(at.to_be_bytes());
        hash.update(text);
        hash.update([0]);
    }
    let hash = hash.finalize();
    Ok(Datum::xid((u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]) >> 1).max(3)))
}

/// Refuses the use of `xmin` that the second argument names.
fn refuse(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Err(tid::xmin_refused(text(args, 1)?))
}

/// Functions to register, listed by oid. All are stable, so the gateway evaluates them.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(tid::OF_ROW_FUNCTION, "meridian_ctid", &[OID, ANY], ROW_ID, of_row).variadic().stable(),
    scalar(tid::KEY_PART_FUNCTION, "meridian_ctid_key", &[ROW_ID, ANY_ELEMENT, INT4, RECORD], ANY_ELEMENT, key_part).stable(),
    scalar(tid::KEY_PARTS_FUNCTION, "meridian_ctid_keys", &[ROW_IDS, ANY_ELEMENT, INT4, RECORD], ANY_ARRAY, key_parts).stable(),
    scalar(tid::ROW_VERSION_FUNCTION, "meridian_xmin", &[ANY], XID, row_version).lenient().variadic().stable(),
    scalar(tid::RESOLVE_FUNCTION, "meridian_ctid_resolve", &[ROW_ID], ROW_ID, resolve).stable(),
    scalar(tid::RESOLVE_ALL_FUNCTION, "meridian_ctid_resolve", &[ROW_IDS], ROW_IDS, resolve_all).stable(),
    scalar(tid::RANGE_BOUND_FUNCTION, "meridian_ctid_bound", &[ROW_ID], ROW_ID, range_bound).stable(),
    scalar(tid::KEY_LIMIT_FUNCTION, "meridian_ctid_limit", &[ROW_ID, BOOL, BOOL], INT8, key_limit).stable(),
    scalar(tid::RANGE_BOUNDS_FUNCTION, "meridian_ctid_bound", &[ROW_IDS], ROW_IDS, range_bounds).stable(),
    scalar(tid::XMIN_GUARD_FUNCTION, "meridian_xmin_guard", &[ANY_ELEMENT, TEXT], ANY_ELEMENT, refuse).stable(),
];
