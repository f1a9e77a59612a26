//! The `intarray` extension. `&&`, `@>` and `<@` remain those of all arrays.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Array, Datum};

use super::operators::{infix, prefix};
use super::signature::*;
use super::{EvalContext, Function, Operator, ParamType};

const INTS: ParamType = INT4_ARRAY;

type Value = SqlResult<Datum>;

/// Reads an array, or one integer as an array.
fn ints(ctx: &EvalContext<'_>, args: &[Datum], at: usize) -> SqlResult<Vec<i32>> {
    let Some(Datum::Array(all)) = args.get(at) else { return Ok(vec![int4(args, at)?]) };
    ctx.reserve_elements(all.len())?;
    let has_null =
        |_| SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, "array must not contain nulls");
    (0..all.len()).map(|at| int4(all, at).map_err(has_null)).collect()
}

fn made(all: impl IntoIterator<Item = i32>) -> Value {
    Ok(Datum::Array(all.into_iter().map(Datum::Int4).collect()))
}

fn distinct(mut all: Vec<i32>) -> Vec<i32> {
    all.sort_unstable();
    all.dedup();
    all
}

/// Sorts the elements, and keeps the array's dimensions.
fn sorted(ctx: &EvalContext<'_>, args: &[Datum], descending: bool) -> Value {
    let mut all = ints(ctx, args, 0)?;
    all.sort_unstable_by(|a, b| if descending { b.cmp(a) } else { a.cmp(b) });
    let dimensions = array(args, 0)?.dimensions(1).into_owned();
    Ok(Datum::Array(Array::shaped(all.into_iter().map(Datum::Int4).collect(), dimensions)?))
}

fn sort_by_word(ctx: &EvalContext<'_>, args: &[Datum]) -> Value {
    let word = text(args, 1)?.to_ascii_lowercase();
    if word != "asc" && word != "desc" && array(args, 0)?.len() > 1 {
        let text = "second parameter must be \"ASC\" or \"DESC\"";
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
    }
    sorted(ctx, args, word == "desc")
}

fn without_repeats(ctx: &EvalContext<'_>, args: &[Datum]) -> Value {
    let mut all = ints(ctx, args, 0)?;
    all.dedup();
    made(all)
}

fn position(ctx: &EvalContext<'_>, args: &[Datum]) -> Value {
    let wanted = int4(args, 1)?;
    let found = ints(ctx, args, 0)?.into_iter().position(|own| own == wanted);
    Ok(Datum::Int4(found.map_or(0, |at| at as i32 + 1)))
}

/// A negative start or length counts from the end, and a length of zero takes the rest.
fn subarray(ctx: &EvalContext<'_>, args: &[Datum]) -> Value {
    let all = ints(ctx, args, 0)?;
    let count = all.len() as i64;
    let start = int(args, 1)?;
    let start = if start < 0 { count + start } else { (start - 1).max(0) };
    let end = match if args.len() > 2 { int(args, 2)? } else { 0 } {
        length @ ..=0 => count + length,
        length => start + length,
    };
    made(all.into_iter().take(end.max(0) as usize).skip(start.max(0) as usize))
}

fn appended(ctx: &EvalContext<'_>, args: &[Datum]) -> Value {
    made([ints(ctx, args, 0)?, ints(ctx, args, 1)?].concat())
}

fn without_element(ctx: &EvalContext<'_>, args: &[Datum]) -> Value {
    let removed = int4(args, 1)?;
    made(ints(ctx, args, 0)?.into_iter().filter(|own| *own != removed))
}

fn union(ctx: &EvalContext<'_>, args: &[Datum]) -> Value {
    made(distinct([ints(ctx, args, 0)?, ints(ctx, args, 1)?].concat()))
}

/// Returns the intersection or the difference.
fn filtered<const IS_SHARED: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> Value {
    let own = distinct(ints(ctx, args, 0)?);
    let other = distinct(ints(ctx, args, 1)?);
    made(own.into_iter().filter(|number| other.binary_search(number).is_ok() == IS_SHARED))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(15_200, "icount", &[INTS], INT4, |_, args| Ok(Datum::Int4(array(args, 0)?.len() as i32))),
    scalar(15_201, "sort", &[INTS], INTS, |ctx, args| sorted(ctx, args, false)),
    scalar(15_202, "sort", &[INTS, TEXT], INTS, sort_by_word),
    scalar(15_203, "sort_asc", &[INTS], INTS, |ctx, args| sorted(ctx, args, false)),
    scalar(15_204, "sort_desc", &[INTS], INTS, |ctx, args| sorted(ctx, args, true)),
    scalar(15_205, "uniq", &[INTS], INTS, without_repeats),
    scalar(15_206, "idx", &[INTS, INT4], INT4, position),
    scalar(15_207, "subarray", &[INTS, INT4], INTS, subarray),
    scalar(15_208, "subarray", &[INTS, INT4, INT4], INTS, subarray),
    scalar(15_209, "intset", &[INT4], INTS, |_, args| made([int4(args, 0)?])),
    scalar(15_210, "intarray_push_elem", &[INTS, INT4], INTS, appended),
    scalar(15_211, "intarray_push_array", &[INTS, INTS], INTS, appended),
    scalar(15_212, "intarray_del_elem", &[INTS, INT4], INTS, without_element),
    scalar(15_213, "intset_subtract", &[INTS, INTS], INTS, filtered::<false>),
    scalar(15_214, "intset_union_elem", &[INTS, INT4], INTS, union),
    scalar(15_215, "_int_union", &[INTS, INTS], INTS, union),
    scalar(15_216, "_int_inter", &[INTS, INTS], INTS, filtered::<true>),
];

/// Operators, by oid.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    prefix(15_260, "#", INTS, INT4, 15_200),
    infix(15_261, "#", (INTS, INT4), INT4, 15_206, (0, 0)),
    infix(15_262, "+", (INTS, INT4), INTS, 15_210, (0, 0)),
    infix(15_263, "+", (INTS, INTS), INTS, 15_211, (0, 0)),
    infix(15_264, "-", (INTS, INT4), INTS, 15_212, (0, 0)),
    infix(15_265, "-", (INTS, INTS), INTS, 15_213, (0, 0)),
    infix(15_266, "|", (INTS, INT4), INTS, 15_214, (0, 0)),
    infix(15_267, "|", (INTS, INTS), INTS, 15_215, (15_267, 0)),
    infix(15_268, "&", (INTS, INTS), INTS, 15_216, (15_268, 0)),
];
