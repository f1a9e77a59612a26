//! The `regexp_*` functions. The match operators are in `text`.

use std::ops::Range;
use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::backtrack::Groups;
use super::pattern::{RegexOptions, regex};
use super::search::{Expression, Search, after};
use super::signature::*;
use super::{EvalContext, Function, SetRows};

/// Memory overhead of one array element.
const PART_BYTES: usize = size_of::<Datum>() + 32;

/// Iterates over matches, including an empty match directly after another match.
struct Matches<'t> {
    expression: &'t Expression,
    text: &'t str,
    search: Search<'t>,
    /// Earliest start of the next match.
    from: usize,
}

impl<'t> Matches<'t> {
    fn new(expression: &'t Expression, text: &'t str, from: usize) -> Self {
        Matches { expression, text, search: Search::new(expression, text), from }
    }

    fn next(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Option<Groups>> {
        if self.from > self.text.len() {
            return Ok(None);
        }
        let Some(start) = self.search.next(ctx, self.from)? else { return Ok(None) };
        let Some(found) = self.expression.groups(ctx, self.text, start)? else { return Ok(None) };
        let Some(whole) = whole(&found) else { return Ok(None) };
        self.from = after(self.text, whole);
        ctx.spend(1)?;
        Ok(Some(found))
    }
}

/// Returns the range of the whole match.
fn whole(found: &Groups) -> Option<Range<usize>> {
    found.first().cloned().flatten()
}

/// Compiles the pattern of a function that rejects the `g` flag.
fn expression(args: &[Datum], flags: Option<usize>, function: &str) -> SqlResult<Arc<Expression>> {
    let letters = match flags {
        Some(at) if at < args.len() => text(args, at)?,
        _ => "",
    };
    let options = RegexOptions::of(letters)?;
    if options.global {
        let text = format!("{function}() does not support the \"global\" option");
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
    }
    regex(text(args, 1)?, options)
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
    let expression = expression(args, Some(2), "regexp_match")?;
    let text = text(args, 0)?;
    let found = Matches::new(&expression, text, 0).next(ctx)?;
    found.map_or(Ok(Datum::Null), |found| groups(ctx, text, found))
}

fn regexp_matches(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let options = RegexOptions::of(if args.len() > 2 { text(args, 2)? } else { "" })?;
    let expression = regex(text(args, 1)?, options)?;
    let text = text(args, 0)?;
    let mut matches = Matches::new(&expression, text, 0);
    let mut rows = Vec::new();
    while let Some(found) = matches.next(ctx)? {
        ctx.reserve_piece(PART_BYTES)?;
        rows.push(Ok(vec![groups(ctx, text, found)?]));
        if !options.global {
            break;
        }
    }
    Ok(Box::new(rows.into_iter()))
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
    let expression = expression(args, Some(2), function)?;
    let text = text(args, 0)?;
    let mut matches = Matches::new(&expression, text, 0);
    let mut parts = Vec::new();
    let mut keep = |part: &str| {
        ctx.reserve_piece(part.len() + PART_BYTES)?;
        parts.push(Datum::text(part));
        Ok::<_, SqlError>(())
    };
    let mut from = 0;
    while let Some(found) = matches.next(ctx)? {
        let Some(whole) = whole(&found) else { break };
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
    let expression = expression(args, Some(2), "regexp_like")?;
    Search::new(&expression, text(args, 0)?).is_match(ctx).map(Datum::Bool)
}

fn regexp_count(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let start = start(args, 2)?;
    let expression = expression(args, Some(3), "regexp_count")?;
    let mut matches = Matches::new(&expression, text(args, 0)?, start);
    let mut count = 0;
    while matches.next(ctx)?.is_some() {
        count += 1;
    }
    Ok(Datum::Int4(count))
}

/// Returns a capture group's byte range. The tuple holds the argument positions of the match
/// number, the flags and the group number.
fn group_of(
    ctx: &EvalContext<'_>,
    args: &[Datum],
    function: &str,
    (which, flags, group): (usize, usize, usize),
) -> SqlResult<Option<(usize, usize)>> {
    let start = start(args, 2)?;
    let which = number(args, which, "n", 1)?;
    let group = if group < args.len() { number(args, group, "subexpr", 0)? } else { 0 };
    let expression = expression(args, Some(flags), function)?;
    let mut matches = Matches::new(&expression, text(args, 0)?, start);
    for _ in 1..which {
        if matches.next(ctx)?.is_none() {
            return Ok(None);
        }
    }
    let found = matches.next(ctx)?;
    // Without capture groups, group 1 is the whole match.
    let group = |found: &Groups| if found.len() == 1 && group == 1 { 0 } else { group };
    let part = found.and_then(|found| found.get(group(&found)).cloned().flatten());
    Ok(part.map(|part| (part.start, part.end)))
}

fn regexp_instr(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let at_end = match number(args, 4, "endoption", 0)? {
        _ if args.len() <= 4 => false,
        0 => false,
        1 => true,
        other => {
            let text = format!("invalid value for parameter \"endoption\": {other}");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        }
    };
    let Some((from, to)) = group_of(ctx, args, "regexp_instr", (3, 5, 6))? else {
        return Ok(Datum::Int4(0));
    };
    let before = &text(args, 0)?[..if at_end { to } else { from }];
    Ok(Datum::Int4(before.chars().count() as i32 + 1))
}

fn regexp_substr(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let found = group_of(ctx, args, "regexp_substr", (3, 4, 5))?;
    let Some((from, to)) = found else { return Ok(Datum::Null) };
    ctx.reserve(to - from)?;
    Ok(Datum::text(&text(args, 0)?[from..to]))
}

fn regexp_replace(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let options = RegexOptions::of(if args.len() > 3 { text(args, 3)? } else { "" })?;
    let which = if options.global { 0 } else { 1 };
    replace(ctx, args, options, 0, which)
}

/// `regexp_replace` with a start position and a match number (0 for all).
fn regexp_replace_from(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let options = RegexOptions::of(if args.len() > 5 { text(args, 5)? } else { "" })?;
    let start = start(args, 3)?;
    replace(ctx, args, options, start, number(args, 4, "n", 0)?)
}

fn replace(
    ctx: &EvalContext<'_>,
    args: &[Datum],
    options: RegexOptions,
    start: usize,
    which: usize,
) -> SqlResult<Datum> {
    let expression = regex(text(args, 1)?, options)?;
    let replacement = text(args, 2)?;
    let source = text(args, 0)?;
    let mut matches = Matches::new(&expression, source, start);
    let mut out = String::new();
    let (mut kept, mut number) = (0, 0);
    while let Some(found) = matches.next(ctx)? {
        let Some(whole) = whole(&found) else { break };
        number += 1;
        if number < which {
            continue;
        }
        let before = out.len();
        out.push_str(&source[kept..whole.start]);
        expand(replacement, source, &found, &mut out);
        kept = whole.end;
        ctx.reserve_piece(out.len() - before)?;
        if number == which {
            break;
        }
    }
    ctx.reserve_piece(source.len() - kept)?;
    out.push_str(&source[kept..]);
    Ok(Datum::text(out))
}

/// Expands the replacement string: `\1` is a group and `\&` is the whole match.
fn expand(replacement: &str, source: &str, found: &Groups, out: &mut String) {
    let mut chars = replacement.chars();
    while let Some(c) = chars.next() {
        let next = if c == '\\' { chars.next() } else { None };
        let group = match next {
            Some('&') => 0,
            Some(digit @ '1'..='9') => digit as usize - '0' as usize,
            _ => {
                out.push(c);
                out.extend(next.filter(|next| *next != '\\'));
                continue;
            }
        };
        if let Some(Some(part)) = found.get(group) {
            out.push_str(&source[part.clone()]);
        }
    }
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
