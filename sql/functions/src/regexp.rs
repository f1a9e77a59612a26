//! The `regexp_*` functions. The match operators are in `pattern`.

use std::ops::Range;
use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::case_mapping::split_rules;
use super::regular::{Expression, Groups, Matches, Purpose, RegexOptions, is_match};
use super::signature::*;
use super::{EvalContext, Function, SetRows};

/// Memory overhead of one array element.
const PART_BYTES: usize = size_of::<Datum>() + 32;

/// A call's own arguments, and the options from its flags and its collation.
struct Call<'c> {
    args: &'c [Datum],
    options: RegexOptions,
}

impl<'c> Call<'c> {
    /// `flags` is the position of the optional flags.
    fn new(args: &'c [Datum], flags: usize) -> SqlResult<Self> {
        let (args, rules) = split_rules(args);
        let letters = if flags < args.len() { text(args, flags)? } else { "" };
        Ok(Call { args, options: RegexOptions::of(letters, rules)? })
    }

    /// Like [`Call::new`], for a function that rejects the `g` flag.
    fn not_global(args: &'c [Datum], flags: usize, function: &str) -> SqlResult<Self> {
        let call = Call::new(args, flags)?;
        if call.options.global {
            let text = format!("{function}() does not support the \"global\" option");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        }
        Ok(call)
    }

    fn expression(&self, ctx: &EvalContext<'_>) -> SqlResult<Arc<Expression>> {
        Expression::of(ctx, text(self.args, 1)?, self.options, Purpose::Find)
    }

    /// Returns the groups of match number `which`, counted from one, at or after an offset.
    fn nth(&self, ctx: &EvalContext<'_>, from: usize, which: usize) -> SqlResult<Option<Groups>> {
        let expression = self.expression(ctx)?;
        let mut matches = Matches::new(ctx, &expression, text(self.args, 0)?, from)?;
        for _ in 1..which {
            if matches.next(ctx)?.is_none() {
                return Ok(None);
            }
        }
        matches.next(ctx)?.map(|whole| matches.groups(ctx, whole)).transpose()
    }
}

/// Returns an integer argument that must be at least `least`, or 1 if it is absent.
fn number(args: &[Datum], at: usize, name: &str, least: i32) -> SqlResult<usize> {
    if at >= args.len() {
        return Ok(1);
    }
    let value = int4(args, at)?;
    if value < least {
        let text = format!("invalid value for parameter \"{name}\": {value}");
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
    }
    Ok(usize::try_from(value).unwrap_or(0))
}

/// Converts the `start` argument to a byte offset. An offset past the end matches nothing.
fn start(args: &[Datum], at: usize) -> SqlResult<usize> {
    let character = number(args, at, "start", 1)? - 1;
    let text = text(args, 0)?;
    let byte = text.char_indices().map(|(byte, _)| byte).chain([text.len()]).nth(character);
    Ok(byte.unwrap_or(text.len() + 1))
}

/// Returns the capture groups, or the whole match if there are none.
fn groups(ctx: &EvalContext<'_>, text: &str, found: Groups) -> SqlResult<Datum> {
    let first = usize::from(found.len() > 1);
    let mut parts = Vec::new();
    for part in found.into_iter().skip(first) {
        let part = part.map(|part| &text[part]);
        ctx.reserve_piece(part.map_or(0, str::len) + PART_BYTES)?;
        parts.push(part.map_or(Datum::Null, Datum::text));
    }
    Ok(Datum::Array(parts.into()))
}

fn regexp_match(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let found = Call::not_global(args, 2, "regexp_match")?.nth(ctx, 0, 1)?;
    found.map_or(Ok(Datum::Null), |found| groups(ctx, text(args, 0)?, found))
}

fn regexp_matches(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let call = Call::new(args, 2)?;
    let text = text(args, 0)?;
    let expression = call.expression(ctx)?;
    let mut matches = Matches::new(ctx, &expression, text, 0)?;
    let mut rows = Vec::new();
    while let Some(whole) = matches.next(ctx)? {
        ctx.reserve_piece(PART_BYTES)?;
        rows.push(Ok(vec![groups(ctx, text, matches.groups(ctx, whole)?)?]));
        if !call.options.global {
            break;
        }
    }
    Ok(Box::new(rows.into_iter()))
}

/// `substring(text FROM pattern)`: the first group, or the whole match if there is none.
pub(super) fn substring_regex(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let found = Call::new(args, 2)?.nth(ctx, 0, 1)?.unwrap_or_default();
    part_of(ctx, args, found.get(usize::from(found.len() > 1)).cloned().flatten())
}

/// Returns a part of the first argument, or NULL.
fn part_of(ctx: &EvalContext<'_>, args: &[Datum], part: Option<Range<usize>>) -> SqlResult<Datum> {
    let Some(part) = part else { return Ok(Datum::Null) };
    ctx.reserve(part.len())?;
    Ok(Datum::text(&text(args, 0)?[part]))
}

fn regexp_split_to_array(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let parts = split(ctx, args, "regexp_split_to_array")?;
    ctx.reserve_elements(parts.len())?;
    Ok(Datum::Array(parts.into()))
}

fn regexp_split_to_table(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let parts = split(ctx, args, "regexp_split_to_table")?;
    Ok(Box::new(parts.into_iter().map(|part| Ok(vec![part]))))
}

/// Returns the substrings between matches.
fn split(ctx: &EvalContext<'_>, args: &[Datum], function: &str) -> SqlResult<Vec<Datum>> {
    let expression = Call::not_global(args, 2, function)?.expression(ctx)?;
    let text = text(args, 0)?;
    let mut matches = Matches::new(ctx, &expression, text, 0)?;
    let mut parts = Vec::new();
    let mut keep = |part: &str| {
        ctx.reserve_piece(part.len() + PART_BYTES)?;
        parts.push(Datum::text(part));
        Ok::<_, SqlError>(())
    };
    let mut from = 0;
    while let Some(whole) = matches.next(ctx)? {
        // Ignore empty matches at either end or directly after another match.
        if whole.start < text.len() && whole.end > from {
            keep(&text[from..whole.start])?;
            from = whole.end;
        }
    }
    keep(&text[from..])?;
    Ok(parts)
}

fn regexp_like(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let options = Call::not_global(args, 2, "regexp_like")?.options;
    let expression = Expression::of(ctx, text(args, 1)?, options, Purpose::Test)?;
    is_match(ctx, &expression, text(args, 0)?).map(Datum::Bool)
}

fn regexp_count(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let call = Call::not_global(args, 3, "regexp_count")?;
    let start = start(call.args, 2)?;
    let expression = call.expression(ctx)?;
    let mut matches = Matches::new(ctx, &expression, text(args, 0)?, start)?;
    let mut count = 0;
    while matches.next(ctx)?.is_some() {
        count += 1;
    }
    Ok(Datum::Int4(count))
}

/// Returns a capture group's byte range. `group` is the position of the group's number.
fn group_of(
    ctx: &EvalContext<'_>,
    call: &Call<'_>,
    group: usize,
) -> SqlResult<Option<Range<usize>>> {
    let start = start(call.args, 2)?;
    let which = number(call.args, 3, "n", 1)?;
    let group = if group < call.args.len() { number(call.args, group, "subexpr", 0)? } else { 0 };
    let found = call.nth(ctx, start, which)?.unwrap_or_default();
    // Without capture groups, group 1 is the whole match.
    Ok(found.get(if found.len() == 1 && group == 1 { 0 } else { group }).cloned().flatten())
}

fn regexp_instr(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let call = Call::not_global(args, 5, "regexp_instr")?;
    let args = call.args;
    let at_end = match number(args, 4, "endoption", 0)? {
        _ if args.len() <= 4 => false,
        0 => false,
        1 => true,
        other => {
            let text = format!("invalid value for parameter \"endoption\": {other}");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        }
    };
    let Some(part) = group_of(ctx, &call, 6)? else { return Ok(Datum::Int4(0)) };
    let before = &text(args, 0)?[..if at_end { part.end } else { part.start }];
    Ok(Datum::Int4(before.chars().count() as i32 + 1))
}

fn regexp_substr(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    part_of(ctx, args, group_of(ctx, &Call::not_global(args, 4, "regexp_substr")?, 5)?)
}

fn regexp_replace(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let call = Call::new(args, 3)?;
    replace(ctx, &call, 0, if call.options.global { 0 } else { 1 })
}

/// `regexp_replace` with a start position and a match number (0 for all).
fn regexp_replace_from(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let call = Call::new(args, 5)?;
    replace(ctx, &call, start(call.args, 3)?, number(call.args, 4, "n", 0)?)
}

fn replace(ctx: &EvalContext<'_>, call: &Call<'_>, start: usize, which: usize) -> SqlResult<Datum> {
    let source = text(call.args, 0)?;
    let replacement = text(call.args, 2)?;
    let expression = call.expression(ctx)?;
    let mut matches = Matches::new(ctx, &expression, source, start)?;
    let needs_groups = replacement.contains('\\');
    let mut out = String::new();
    let mut append = |part: &str| ctx.reserve_piece(part.len()).map(|()| out.push_str(part));
    let mut kept = 0;
    let mut number = 0;
    while let Some(whole) = matches.next(ctx)? {
        number += 1;
        if number < which {
            continue;
        }
        append(&source[kept..whole.start])?;
        kept = whole.end;
        if needs_groups {
            ctx.spend(replacement.len() / 256)?;
            expand(replacement, source, &matches.groups(ctx, whole)?, &mut append)?;
        } else {
            append(replacement)?;
        }
        if number == which {
            break;
        }
    }
    append(&source[kept..])?;
    Ok(Datum::text(out))
}

/// Expands the replacement string: `\1` is a group and `\&` is the whole match.
fn expand(
    mut replacement: &str,
    source: &str,
    found: &Groups,
    append: &mut dyn FnMut(&str) -> SqlResult<()>,
) -> SqlResult<()> {
    while let Some((plain, rest)) = replacement.split_once('\\') {
        append(plain)?;
        let group = |number: u8| {
            found.get(usize::from(number)).cloned().flatten().map_or("", |part| &source[part])
        };
        let (part, taken) = match rest.bytes().next() {
            Some(b'&') => (group(0), 1),
            Some(digit @ b'1'..=b'9') => (group(digit - b'0'), 1),
            next => ("\\", usize::from(next == Some(b'\\'))),
        };
        append(part)?;
        replacement = &rest[taken..];
    }
    append(replacement)
}

/// Functions of regular expressions, by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(2284, "regexp_replace", &[TEXT, TEXT, TEXT], TEXT, regexp_replace),
    scalar(2285, "regexp_replace", &[TEXT, TEXT, TEXT, TEXT], TEXT, regexp_replace),
    set(2763, "regexp_matches", &[TEXT, TEXT], TEXT_ARRAY, regexp_matches, &["regexp_matches"]),
    set(2764, "regexp_matches", &[TEXT, TEXT, TEXT], TEXT_ARRAY, regexp_matches, &["regexp_matches"]),
    set(2765, "regexp_split_to_table", &[TEXT, TEXT], TEXT, regexp_split_to_table, &["regexp_split_to_table"]),
    set(2766, "regexp_split_to_table", &[TEXT, TEXT, TEXT], TEXT, regexp_split_to_table, &["regexp_split_to_table"]),
    scalar(2767, "regexp_split_to_array", &[TEXT, TEXT], TEXT_ARRAY, regexp_split_to_array),
    scalar(2768, "regexp_split_to_array", &[TEXT, TEXT, TEXT], TEXT_ARRAY, regexp_split_to_array),
    scalar(3396, "regexp_match", &[TEXT, TEXT], TEXT_ARRAY, regexp_match),
    scalar(3397, "regexp_match", &[TEXT, TEXT, TEXT], TEXT_ARRAY, regexp_match),
    scalar(6251, "regexp_replace", &[TEXT, TEXT, TEXT, INT4, INT4, TEXT], TEXT, regexp_replace_from),
    scalar(6252, "regexp_replace", &[TEXT, TEXT, TEXT, INT4, INT4], TEXT, regexp_replace_from),
    scalar(6253, "regexp_replace", &[TEXT, TEXT, TEXT, INT4], TEXT, regexp_replace_from),
    scalar(6254, "regexp_count", &[TEXT, TEXT], INT4, regexp_count),
    scalar(6255, "regexp_count", &[TEXT, TEXT, INT4], INT4, regexp_count),
    scalar(6256, "regexp_count", &[TEXT, TEXT, INT4, TEXT], INT4, regexp_count),
    scalar(6257, "regexp_instr", &[TEXT, TEXT], INT4, regexp_instr),
    scalar(6258, "regexp_instr", &[TEXT, TEXT, INT4], INT4, regexp_instr),
    scalar(6259, "regexp_instr", &[TEXT, TEXT, INT4, INT4], INT4, regexp_instr),
    scalar(6260, "regexp_instr", &[TEXT, TEXT, INT4, INT4, INT4], INT4, regexp_instr),
    scalar(6261, "regexp_instr", &[TEXT, TEXT, INT4, INT4, INT4, TEXT], INT4, regexp_instr),
    scalar(6262, "regexp_instr", &[TEXT, TEXT, INT4, INT4, INT4, TEXT, INT4], INT4, regexp_instr),
    scalar(6263, "regexp_like", &[TEXT, TEXT], BOOL, regexp_like),
    scalar(6264, "regexp_like", &[TEXT, TEXT, TEXT], BOOL, regexp_like),
    scalar(6265, "regexp_substr", &[TEXT, TEXT], TEXT, regexp_substr),
    scalar(6266, "regexp_substr", &[TEXT, TEXT, INT4], TEXT, regexp_substr),
    scalar(6267, "regexp_substr", &[TEXT, TEXT, INT4, INT4], TEXT, regexp_substr),
    scalar(6268, "regexp_substr", &[TEXT, TEXT, INT4, INT4, TEXT], TEXT, regexp_substr),
    scalar(6269, "regexp_substr", &[TEXT, TEXT, INT4, INT4, TEXT, INT4], TEXT, regexp_substr),
];
