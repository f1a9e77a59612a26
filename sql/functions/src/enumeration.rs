//! Functions and operators of enums.

use std::cmp::Ordering;

use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::signature::*;
use super::{EvalContext, Function, Operator, operators};

fn order(args: &[Datum]) -> Ordering {
    match args {
        [a, b] => a.compare(b),
        _ => Ordering::Equal,
    }
}

fn equal(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(order(args).is_eq()))
}

fn not_equal(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(order(args).is_ne()))
}

fn less(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(order(args).is_lt()))
}

fn greater(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(order(args).is_gt()))
}

fn less_equal(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(order(args).is_le()))
}

fn greater_equal(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(order(args).is_ge()))
}

fn compare(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(order(args) as i32))
}

fn smaller(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(args.iter().min_by(|a, b| a.compare(b)).cloned().unwrap_or(Datum::Null))
}

fn larger(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(args.iter().max_by(|a, b| a.compare(b)).cloned().unwrap_or(Datum::Null))
}

/// Returns all values of the enum, which are passed as an extra trailing argument.
fn all(args: &[Datum]) -> SqlResult<&[Datum]> {
    array(args, args.len().saturating_sub(1)).map(|values| &values[..])
}

fn first(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(all(args)?.first().cloned().unwrap_or(Datum::Null))
}

fn last(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(all(args)?.last().cloned().unwrap_or(Datum::Null))
}

fn range(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let all = all(args)?;
    let (from, to) = match args {
        [from, to, _] => (from, to),
        _ => (&Datum::Null, &Datum::Null),
    };
    ctx.reserve_elements(all.len())?;
    let is_within = |value: &&Datum| {
        (from.is_null() || value.compare(from).is_ge())
            && (to.is_null() || value.compare(to).is_le())
    };
    Ok(Datum::Array(all.iter().filter(is_within).cloned().collect()))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(3508, "enum_eq", &[ANY_ENUM, ANY_ENUM], BOOL, equal),
    scalar(3509, "enum_ne", &[ANY_ENUM, ANY_ENUM], BOOL, not_equal),
    scalar(3510, "enum_lt", &[ANY_ENUM, ANY_ENUM], BOOL, less),
    scalar(3511, "enum_gt", &[ANY_ENUM, ANY_ENUM], BOOL, greater),
    scalar(3512, "enum_le", &[ANY_ENUM, ANY_ENUM], BOOL, less_equal),
    scalar(3513, "enum_ge", &[ANY_ENUM, ANY_ENUM], BOOL, greater_equal),
    scalar(3514, "enum_cmp", &[ANY_ENUM, ANY_ENUM], INT4, compare),
    scalar(3524, "enum_smaller", &[ANY_ENUM, ANY_ENUM], ANY_ENUM, smaller),
    scalar(3525, "enum_larger", &[ANY_ENUM, ANY_ENUM], ANY_ENUM, larger),
    scalar(3528, "enum_first", &[ANY_ENUM], ANY_ENUM, first).stable().lenient().with_values(),
    scalar(3529, "enum_last", &[ANY_ENUM], ANY_ENUM, last).stable().lenient().with_values(),
    scalar(3530, "enum_range", &[ANY_ENUM, ANY_ENUM], ANY_ARRAY, range).stable().lenient().with_values(),
    scalar(3531, "enum_range", &[ANY_ENUM], ANY_ARRAY, range).stable().lenient().with_values(),
];

/// Operators to register, listed by oid.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    operators::infix(3516, "=", (ANY_ENUM, ANY_ENUM), BOOL, 3508, (3516, 3517)),
    operators::infix(3517, "<>", (ANY_ENUM, ANY_ENUM), BOOL, 3509, (3517, 3516)),
    operators::infix(3518, "<", (ANY_ENUM, ANY_ENUM), BOOL, 3510, (3519, 3521)),
    operators::infix(3519, ">", (ANY_ENUM, ANY_ENUM), BOOL, 3511, (3518, 3520)),
    operators::infix(3520, "<=", (ANY_ENUM, ANY_ENUM), BOOL, 3512, (3521, 3519)),
    operators::infix(3521, ">=", (ANY_ENUM, ANY_ENUM), BOOL, 3513, (3520, 3518)),
];
