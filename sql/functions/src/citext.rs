//! The functions, operators and casts of the `citext` extension. The binder turns most comparisons
//! into comparisons of sort keys, which indexes and joins can use.

use std::cmp::Ordering;

use sql_values::case::fold;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};

use super::CastContext::{Assignment, Implicit};
use super::case_mapping::split_rules;
use super::cast::{binary, by};
use super::operators::infix;
use super::signature::*;
use super::{Body, Cast, EvalContext, Function, Operator, ParamType, SetRows, comparable};

const CITEXT: ParamType = ParamType::Exact(SqlType::Citext);
const BOTH: &[ParamType] = &[CITEXT, CITEXT];

/// The OIDs of the functions of `text` that do the work.
const STRPOS: u32 = 868;
const TRANSLATE: u32 = 878;
const UPPER: u32 = 871;
const MATCHES: u32 = 1_238;
const DIFFERS: u32 = 1_239;
const ILIKE: u32 = 1_633;
const NOT_ILIKE: u32 = 1_634;
const REGEXP_REPLACE: u32 = 2_285;
const REGEXP_MATCH: u32 = 3_397;
const REGEXP_MATCHES: u32 = 2_764;
const SPLIT_TO_TABLE: u32 = 2_766;
const SPLIT_TO_ARRAY: u32 = 2_768;

fn order(args: &[Datum]) -> Ordering {
    SqlType::Citext.compare(&args[0], &args[1])
}

fn call<const FUNCTION: u32>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    match ctx.functions.function(FUNCTION).map(|function| &function.body) {
        Some(Body::Scalar(body)) => body(ctx, args),
        _ => Err(SqlError::internal(format!("no scalar function {FUNCTION}"))),
    }
}

/// Puts `i` before the optional flags at position `at`, so that a later `c` overrides it.
fn ignoring_case(args: &[Datum], at: usize) -> SqlResult<Vec<Datum>> {
    let (args, rules) = split_rules(args);
    let flags = if args.len() > at { text(args, at)? } else { "" };
    let added = [Datum::text(format!("i{flags}")), Datum::Int2(rules as i16)];
    Ok(args.iter().take(at).cloned().chain(added).collect())
}

fn regexp<const FUNCTION: u32>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    call::<FUNCTION>(ctx, &ignoring_case(args, if FUNCTION == REGEXP_REPLACE { 3 } else { 2 })?)
}

fn regexp_rows<const FUNCTION: u32>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    match ctx.functions.function(FUNCTION).map(|function| &function.body) {
        Some(Body::Set(body, _)) => body(ctx, &ignoring_case(args, 2)?),
        _ => Err(SqlError::internal(format!("no set-returning function {FUNCTION}"))),
    }
}

fn lowered(ctx: &EvalContext<'_>, args: &[Datum], at: usize) -> SqlResult<Datum> {
    ctx.reserve(2 * text(args, at)?.len())?;
    Ok(Datum::text(fold(text(args, at)?)))
}

fn strpos(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    call::<STRPOS>(ctx, &[lowered(ctx, args, 0)?, lowered(ctx, args, 1)?])
}

fn translate(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let once = call::<TRANSLATE>(ctx, &[args[0].clone(), lowered(ctx, args, 1)?, args[2].clone()])?;
    call::<TRANSLATE>(ctx, &[once, call::<UPPER>(ctx, &args[1..2])?, args[2].clone()])
}

/// Returns a regular expression that matches the second argument literally.
fn literal(args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(regex::escape(text(args, 1)?)))
}

fn replace(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let args = [args[0].clone(), literal(args)?, args[2].clone(), Datum::text("g")];
    regexp::<REGEXP_REPLACE>(ctx, &args)
}

fn split_part(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let parts = regexp::<SPLIT_TO_ARRAY>(ctx, &[args[0].clone(), literal(args)?])?;
    Ok(array(&[parts], 0)?.element(&[int4(args, 2)?], 1))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(14_010, "citext_eq", BOTH, BOOL, |_, args| Ok(Datum::Bool(order(args).is_eq()))),
    scalar(14_011, "citext_ne", BOTH, BOOL, |_, args| Ok(Datum::Bool(order(args).is_ne()))),
    scalar(14_012, "citext_lt", BOTH, BOOL, |_, args| Ok(Datum::Bool(order(args).is_lt()))),
    scalar(14_013, "citext_le", BOTH, BOOL, |_, args| Ok(Datum::Bool(order(args).is_le()))),
    scalar(14_014, "citext_gt", BOTH, BOOL, |_, args| Ok(Datum::Bool(order(args).is_gt()))),
    scalar(14_015, "citext_ge", BOTH, BOOL, |_, args| Ok(Datum::Bool(order(args).is_ge()))),
    scalar(14_016, "citext_cmp", BOTH, INT4, |_, args| Ok(Datum::Int4(order(args) as i32))),
    aggregate(14_017, "min", &[CITEXT], CITEXT, comparable::best::<false>),
    aggregate(14_018, "max", &[CITEXT], CITEXT, comparable::best::<true>),
    scalar(14_020, "texticlike", BOTH, BOOL, call::<ILIKE>),
    scalar(14_021, "texticnlike", BOTH, BOOL, call::<NOT_ILIKE>),
    scalar(14_022, "texticregexeq", BOTH, BOOL, call::<MATCHES>),
    scalar(14_023, "texticregexne", BOTH, BOOL, call::<DIFFERS>),
    scalar(14_024, "texticlike", &[CITEXT, TEXT], BOOL, call::<ILIKE>),
    scalar(14_025, "texticnlike", &[CITEXT, TEXT], BOOL, call::<NOT_ILIKE>),
    scalar(14_026, "texticregexeq", &[CITEXT, TEXT], BOOL, call::<MATCHES>),
    scalar(14_027, "texticregexne", &[CITEXT, TEXT], BOOL, call::<DIFFERS>),
    scalar(14_030, "regexp_match", BOTH, TEXT_ARRAY, regexp::<REGEXP_MATCH>),
    scalar(14_031, "regexp_match", &[CITEXT, CITEXT, TEXT], TEXT_ARRAY, regexp::<REGEXP_MATCH>),
    set(14_032, "regexp_matches", BOTH, TEXT_ARRAY, regexp_rows::<REGEXP_MATCHES>, &["regexp_matches"]),
    set(14_033, "regexp_matches", &[CITEXT, CITEXT, TEXT], TEXT_ARRAY, regexp_rows::<REGEXP_MATCHES>, &["regexp_matches"]),
    scalar(14_034, "regexp_replace", &[CITEXT, CITEXT, TEXT], TEXT, regexp::<REGEXP_REPLACE>),
    scalar(14_035, "regexp_replace", &[CITEXT, CITEXT, TEXT, TEXT], TEXT, regexp::<REGEXP_REPLACE>),
    scalar(14_036, "regexp_split_to_array", BOTH, TEXT_ARRAY, regexp::<SPLIT_TO_ARRAY>),
    scalar(14_037, "regexp_split_to_array", &[CITEXT, CITEXT, TEXT], TEXT_ARRAY, regexp::<SPLIT_TO_ARRAY>),
    set(14_038, "regexp_split_to_table", BOTH, TEXT, regexp_rows::<SPLIT_TO_TABLE>, &["regexp_split_to_table"]),
    set(14_039, "regexp_split_to_table", &[CITEXT, CITEXT, TEXT], TEXT, regexp_rows::<SPLIT_TO_TABLE>, &["regexp_split_to_table"]),
    scalar(14_040, "strpos", BOTH, INT4, strpos),
    scalar(14_041, "replace", &[CITEXT, CITEXT, CITEXT], TEXT, replace),
    scalar(14_042, "split_part", &[CITEXT, CITEXT, INT4], TEXT, split_part),
    scalar(14_043, "translate", &[CITEXT, CITEXT, TEXT], TEXT, translate),
];

/// Operators, by oid.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    infix(14_050, "=", (CITEXT, CITEXT), BOOL, 14_010, (14_050, 14_051)),
    infix(14_051, "<>", (CITEXT, CITEXT), BOOL, 14_011, (14_051, 14_050)),
    infix(14_052, "<", (CITEXT, CITEXT), BOOL, 14_012, (14_054, 14_055)),
    infix(14_053, "<=", (CITEXT, CITEXT), BOOL, 14_013, (14_055, 14_054)),
    infix(14_054, ">", (CITEXT, CITEXT), BOOL, 14_014, (14_052, 14_053)),
    infix(14_055, ">=", (CITEXT, CITEXT), BOOL, 14_015, (14_053, 14_052)),
    infix(14_060, "~~", (CITEXT, CITEXT), BOOL, 14_020, (0, 14_061)),
    infix(14_061, "!~~", (CITEXT, CITEXT), BOOL, 14_021, (0, 14_060)),
    infix(14_062, "~~*", (CITEXT, CITEXT), BOOL, 14_020, (0, 14_063)),
    infix(14_063, "!~~*", (CITEXT, CITEXT), BOOL, 14_021, (0, 14_062)),
    infix(14_064, "~", (CITEXT, CITEXT), BOOL, 14_022, (0, 14_065)),
    infix(14_065, "!~", (CITEXT, CITEXT), BOOL, 14_023, (0, 14_064)),
    infix(14_066, "~*", (CITEXT, CITEXT), BOOL, 14_022, (0, 14_067)),
    infix(14_067, "!~*", (CITEXT, CITEXT), BOOL, 14_023, (0, 14_066)),
    infix(14_068, "~~", (CITEXT, TEXT), BOOL, 14_024, (0, 14_069)),
    infix(14_069, "!~~", (CITEXT, TEXT), BOOL, 14_025, (0, 14_068)),
    infix(14_070, "~~*", (CITEXT, TEXT), BOOL, 14_024, (0, 14_071)),
    infix(14_071, "!~~*", (CITEXT, TEXT), BOOL, 14_025, (0, 14_070)),
    infix(14_072, "~", (CITEXT, TEXT), BOOL, 14_026, (0, 14_073)),
    infix(14_073, "!~", (CITEXT, TEXT), BOOL, 14_027, (0, 14_072)),
    infix(14_074, "~*", (CITEXT, TEXT), BOOL, 14_026, (0, 14_075)),
    infix(14_075, "!~*", (CITEXT, TEXT), BOOL, 14_027, (0, 14_074)),
];

/// Casts. Those with a function share it with the casts to `text`.
pub(super) static CASTS: &[Cast] = &[
    binary(CITEXT, TEXT, Implicit),
    binary(CITEXT, VARCHAR, Implicit),
    binary(CITEXT, BPCHAR, Assignment),
    binary(TEXT, CITEXT, Assignment),
    binary(VARCHAR, CITEXT, Assignment),
    by(BPCHAR, CITEXT, Assignment, 401),
    by(BOOL, CITEXT, Assignment, 2_971),
    by(INET, CITEXT, Assignment, 730),
];
