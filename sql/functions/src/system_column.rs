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

fn of_key(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    args.iter().try_for_each(|part| super::io::reserve_binary(ctx, part))?;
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

fn is_set(args: &[Datum], at: usize) -> bool {
    args.get(at) == Some(&Datum::Bool(true))
}

/// Replaces an alias by its `ctid`. An unknown one is an error if `must_be_known`, which is so when
/// the value cannot also be the address of an integer key, or if the node may have forgotten it.
fn resolved(ctx: &EvalContext<'_>, value: &Datum, must_be_known: bool) -> SqlResult<Datum> {
    if !is_alias(value) {
        return Ok(value.clone());
    }
    let aliases = ctx.session.row_aliases().unwrap_or_default();
    match aliases.resolve(value) {
        Some(ctid) => Ok(ctid),
        None if must_be_known || aliases.has_forgotten() => {
            let address = value.to_text(SqlType::Tid, &TextFormat::UTC);
            let text = format!("row address {address} is not known on this node");
            Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
                .detail("A binary ctid is valid for a limited time, for the node and role that read it.")
                .hint("Read the ctid again, or keep ctid::text instead."))
        }
        None => Ok(value.clone()),
    }
}

fn resolve(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    resolved(ctx, &args[0], is_set(args, 1))
}

fn resolve_all(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    array(args, 0)?.map(|value| resolved(ctx, value, is_set(args, 1))).map(Datum::Array)
}

fn range_bound(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(tid::range_bound(&args[0], is_set(args, 1)))
}

fn range_bounds(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    // The bounds are collected in a list, and then copied into the array.
    ctx.reserve(heap_bytes(&args[0]))?;
    let placed = |value: &Datum| {
        let bound = tid::range_bound(value, is_set(args, 1));
        ctx.reserve_piece(datum_bytes(&bound)).map(|()| bound)
    };
    array(args, 0)?.map(placed).map(Datum::Array)
}

fn range_end(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(tid::range_end(&args[0], &args[1]))
}

fn key_limit(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(tid::key_limit(&args[0], is_set(args, 1), is_set(args, 2)).map_or(Datum::Null, Datum::Int8))
}

/// Returns the first argument, a row's stored `xmin` or the digest of its bytes. Nodes of cluster
/// version 2 know no digests and hash the other arguments, the row's values, so all nodes do that
/// until they are gone. The result fits an `integer` and avoids PostgreSQL's reserved IDs.
fn row_version(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    if let Some(Datum::Oid(stored)) = args.first()
        && (stored & tid::DIGEST_BIT == 0 || ctx.session.has_row_digests())
    {
        return Ok(Datum::xid((stored & !tid::DIGEST_BIT).max(3)));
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

/// Returns the first argument if it is a number outside the range that the others give. Otherwise
/// the caller's result would depend on the hash in `xmin`, and the last argument names that use.
fn guard_order(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let refused = int(args, 1)? as f64..=int(args, 2)? as f64;
    let shown = args[0].to_text(args[0].natural_type(), &TextFormat::UTC);
    if shown.parse::<f64>().is_ok_and(|number| !refused.contains(&number))
        || ctx.session.setting("compatible_release").is_some_and(|it| it != "current")
    {
        return Ok(args[0].clone());
    }
    Err(SqlError::unsupported(text(args, 3)?)
        .detail(
            "xmin is a hash that changes with each update. A later change can have a lower value.",
        )
        .hint(
            "Compare xmin only for equality with an earlier xmin. Find a transaction's rows with \
             RETURNING, and changed rows by logical replication. \
             SET compatible_release = '0.2' allows this statement, which may then miss rows.",
        ))
}

/// Functions to register, listed by oid. A stable function is never sent to a leaseholder, which
/// may run an earlier release.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(tid::OF_KEY_FUNCTION, "meridian_ctid", &[ANY], ROW_ID, of_key).variadic(),
    scalar(tid::KEY_PART_FUNCTION, "meridian_ctid_key", &[ROW_ID, ANY_ELEMENT, INT4, RECORD], ANY_ELEMENT, key_part),
    scalar(tid::KEY_PARTS_FUNCTION, "meridian_ctid_keys", &[ROW_IDS, ANY_ELEMENT, INT4, RECORD], ANY_ARRAY, key_parts),
    scalar(tid::ROW_VERSION_FUNCTION, "meridian_xmin", &[ANY], XID, row_version).lenient().variadic().stable(),
    scalar(tid::RESOLVE_FUNCTION, "meridian_ctid_resolve", &[ROW_ID, BOOL], ROW_ID, resolve).stable(),
    scalar(tid::RESOLVE_ALL_FUNCTION, "meridian_ctid_resolve", &[ROW_IDS, BOOL], ROW_IDS, resolve_all).stable(),
    scalar(tid::RANGE_BOUND_FUNCTION, "meridian_ctid_bound", &[ROW_ID, BOOL], ROW_ID, range_bound).stable(),
    scalar(tid::RANGE_END_FUNCTION, "meridian_ctid_end", &[ROW_ID, ROW_ID], ROW_ID, range_end).stable(),
    scalar(tid::KEY_LIMIT_FUNCTION, "meridian_ctid_limit", &[ROW_ID, BOOL, BOOL], INT8, key_limit).stable(),
    scalar(tid::RANGE_BOUNDS_FUNCTION, "meridian_ctid_bound", &[ROW_IDS, BOOL], ROW_IDS, range_bounds).stable(),
    scalar(tid::ORDER_GUARD_FUNCTION, "meridian_xmin_order", &[ANY_ELEMENT, INT8, INT8, TEXT], ANY_ELEMENT, guard_order).stable(),
];
