//! The functions and operators of the `ltree` extension.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::ltree::{ancestors, from_labels, items, labels, split, to_text};
use sql_values::types::{Datum, SqlType, TypeId};

use super::operators::infix;
use super::signature::*;
use super::{EvalContext, Function, Operator, ParamType};

const LTREE: ParamType = ParamType::Exact(SqlType::Ltree);
const LQUERY: ParamType = ParamType::Exact(SqlType::Lquery);
const LTREES: ParamType = ParamType::Exact(TypeId::Ltree.array());
const LQUERIES: ParamType = ParamType::Exact(TypeId::Lquery.array());

/// Returns an array's elements, or a single value.
fn elements(value: &Datum) -> SqlResult<&[Datum]> {
    match value {
        Datum::Array(all) if all.is_nested() => {
            Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "array must be one-dimensional"))
        }
        Datum::Array(all) if all.iter().any(Datum::is_null) => {
            Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, "array must not contain nulls"))
        }
        Datum::Array(all) => Ok(&all[..]),
        one => Ok(std::slice::from_ref(one)),
    }
}

/// Tests whether any element of the argument at `first` and any of the other pass `test`.
fn any_pair(
    ctx: &EvalContext<'_>,
    args: &[Datum],
    first: usize,
    test: fn(&EvalContext<'_>, &[u8], &[u8]) -> SqlResult<bool>,
) -> SqlResult<Datum> {
    let left = elements(&args[first])?;
    let right = elements(&args[1 - first])?;
    for i in 0..left.len() {
        for j in 0..right.len() {
            ctx.spend(1)?;
            if test(ctx, packed(left, i)?, packed(right, j)?)? {
                return Ok(Datum::Bool(true));
            }
        }
    }
    Ok(Datum::Bool(false))
}

fn is_ancestor<const ANCESTOR: usize>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    any_pair(ctx, args, ANCESTOR, |_, ancestor, path| Ok(path.starts_with(ancestor)))
}

fn matches<const PATH: usize>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    any_pair(ctx, args, PATH, path_matches)
}

/// Matches without backtracking, in one pass over the path for each item.
fn path_matches(ctx: &EvalContext<'_>, path: &[u8], pattern: &[u8]) -> SqlResult<bool> {
    let path: Vec<&str> = labels(path).collect();
    // The ascending lengths of the prefixes that match the items so far.
    let mut lengths: Vec<usize> = vec![0];
    for item in items(pattern) {
        ctx.spend(1 + path.len() / 16)?;
        let ((min, max), mut end) = (item.repetitions(), 0);
        for start in std::mem::take(&mut lengths) {
            end = usize::max(end, start);
            while end < path.len().min(start + max)
                && item.accepts(path[end], &|units| ctx.spend(units))?
            {
                end += 1;
            }
            let unlisted = lengths.last().map_or(0, |last| last + 1);
            lengths.extend(usize::max(start + min, unlisted)..=end);
        }
    }
    Ok(lengths.last() == Some(&path.len()))
}

/// Joins paths, each given as `ltree` or as text.
fn concatenate(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let parts = args.iter().map(|arg| match arg {
        Datum::Packed(_, stored) => (&stored[..], ""),
        other => (&[][..], optional_text(other).unwrap_or_default()),
    });
    ctx.reserve(parts.clone().map(|(stored, text)| stored.len() + text.len()).sum())?;
    from_labels(parts.flat_map(|(stored, text)| labels(stored).chain(split(text))))
}

fn depth(args: &[Datum]) -> SqlResult<i64> {
    Ok(labels(packed(args, 0)?).count() as i64)
}

fn slice(args: &[Datum], start: i64, end: i64) -> SqlResult<Datum> {
    if !(0..depth(args)?).contains(&start) || end < start {
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, "invalid positions"));
    }
    from_labels(labels(packed(args, 0)?).take(end as usize).skip(start as usize))
}

fn subpath(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let depth = depth(args)?;
    let offset = int(args, 1)?;
    let start = if offset < 0 { depth + offset } else { offset };
    // PostgreSQL 15 wraps an offset before the first label around once more.
    let start = if start < 0 { depth + start } else { start };
    let len = args.get(2).and_then(Datum::as_i64).unwrap_or(depth);
    slice(args, start, if len < 0 { depth + len } else { start + len })
}

fn index(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let path = packed(args, 0)?;
    let part = packed(args, 1)?;
    let offset = args.get(2).and_then(Datum::as_i64).unwrap_or(0);
    let start = if offset < 0 { (depth(args)? + offset).max(0) } else { offset };
    for (level, before) in (0..).zip(ancestors(path)).skip(start as usize) {
        ctx.spend(1 + part.len() / 1_024)?;
        if !part.is_empty() && path[before.len()..].starts_with(part) {
            return Ok(Datum::Int4(level));
        }
    }
    Ok(Datum::Int4(-1))
}

/// Returns the longest path that is a proper ancestor of all arguments.
fn common_ancestor(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let paths = if let [array] = args { elements(array)? } else { args };
    if paths.is_empty() {
        return Ok(Datum::Null);
    }
    let mut common: Vec<&str> = labels(packed(paths, 0)?).collect();
    for at in 0..paths.len() {
        let path = packed(paths, at)?;
        let Some(parent) = labels(path).count().checked_sub(1) else { return Ok(Datum::Null) };
        let shared = labels(path).zip(&common).take_while(|(own, other)| own == *other).count();
        common.truncate(shared.min(parent));
    }
    from_labels(common.into_iter())
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(13_830, "ltree_isparent", &[LTREE, LTREE], BOOL, is_ancestor::<0>),
    scalar(13_831, "ltree_risparent", &[LTREE, LTREE], BOOL, is_ancestor::<1>),
    scalar(13_832, "_ltree_isparent", &[LTREES, LTREE], BOOL, is_ancestor::<0>),
    scalar(13_833, "_ltree_r_isparent", &[LTREE, LTREES], BOOL, is_ancestor::<1>),
    scalar(13_834, "_ltree_risparent", &[LTREES, LTREE], BOOL, is_ancestor::<1>),
    scalar(13_835, "_ltree_r_risparent", &[LTREE, LTREES], BOOL, is_ancestor::<0>),
    scalar(13_836, "ltq_regex", &[LTREE, LQUERY], BOOL, matches::<0>),
    scalar(13_837, "ltq_rregex", &[LQUERY, LTREE], BOOL, matches::<1>),
    scalar(13_838, "_ltq_regex", &[LTREES, LQUERY], BOOL, matches::<0>),
    scalar(13_839, "_ltq_rregex", &[LQUERY, LTREES], BOOL, matches::<1>),
    scalar(13_840, "lt_q_regex", &[LTREE, LQUERIES], BOOL, matches::<0>),
    scalar(13_841, "lt_q_rregex", &[LQUERIES, LTREE], BOOL, matches::<1>),
    scalar(13_842, "ltree_addltree", &[LTREE, LTREE], LTREE, concatenate),
    scalar(13_843, "ltree_addtext", &[LTREE, TEXT], LTREE, concatenate),
    scalar(13_844, "ltree_textadd", &[TEXT, LTREE], LTREE, concatenate),
    scalar(13_845, "text2ltree", &[TEXT], LTREE, concatenate),
    scalar(13_846, "ltree2text", &[LTREE], TEXT, |_, args| Ok(Datum::text(to_text(packed(args, 0)?)))),
    scalar(13_847, "nlevel", &[LTREE], INT4, |_, args| Ok(Datum::Int4(depth(args)? as i32))),
    scalar(13_848, "subltree", &[LTREE, INT4, INT4], LTREE, |_, args| slice(args, int(args, 1)?, int(args, 2)?)),
    scalar(13_849, "subpath", &[LTREE, INT4], LTREE, subpath),
    scalar(13_850, "subpath", &[LTREE, INT4, INT4], LTREE, subpath),
    scalar(13_851, "index", &[LTREE, LTREE], INT4, index),
    scalar(13_852, "index", &[LTREE, LTREE, INT4], INT4, index),
    scalar(13_853, "lca", &[LTREES], LTREE, common_ancestor),
    scalar(13_854, "lca", &[LTREE; 2], LTREE, common_ancestor),
    scalar(13_855, "lca", &[LTREE; 3], LTREE, common_ancestor),
    scalar(13_856, "lca", &[LTREE; 4], LTREE, common_ancestor),
];

/// Operators, by oid.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    infix(13_870, "@>", (LTREE, LTREE), BOOL, 13_830, (13_871, 0)),
    infix(13_871, "<@", (LTREE, LTREE), BOOL, 13_831, (13_870, 0)),
    infix(13_872, "@>", (LTREES, LTREE), BOOL, 13_832, (13_873, 0)),
    infix(13_873, "<@", (LTREE, LTREES), BOOL, 13_833, (13_872, 0)),
    infix(13_874, "<@", (LTREES, LTREE), BOOL, 13_834, (13_875, 0)),
    infix(13_875, "@>", (LTREE, LTREES), BOOL, 13_835, (13_874, 0)),
    infix(13_876, "~", (LTREE, LQUERY), BOOL, 13_836, (13_877, 0)),
    infix(13_877, "~", (LQUERY, LTREE), BOOL, 13_837, (13_876, 0)),
    infix(13_878, "~", (LTREES, LQUERY), BOOL, 13_838, (13_879, 0)),
    infix(13_879, "~", (LQUERY, LTREES), BOOL, 13_839, (13_878, 0)),
    infix(13_880, "?", (LTREE, LQUERIES), BOOL, 13_840, (13_881, 0)),
    infix(13_881, "?", (LQUERIES, LTREE), BOOL, 13_841, (13_880, 0)),
    infix(13_882, "||", (LTREE, LTREE), LTREE, 13_842, (0, 0)),
    infix(13_883, "||", (LTREE, TEXT), LTREE, 13_843, (0, 0)),
    infix(13_884, "||", (TEXT, LTREE), LTREE, 13_844, (0, 0)),
];
