//! Kernels for strings.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, StringArray};
use memchr::memmem::Finder;

use super::operands::Operands;
use crate::batch::column;

/// Longer patterns are left to the scalar function, which can be cancelled.
const MAX_PATTERN: usize = 1 << 10;

/// Returns a string that is the same for all rows.
pub(super) fn single(values: &ArrayRef) -> Option<&str> {
    values.as_string_opt::<i32>().filter(|texts| texts.len() == 1).map(|texts| texts.value(0))
}

/// Strips the padding of a `character` value.
#[inline]
pub(super) fn unpadded(text: &str) -> &str {
    &text[..text.bytes().rposition(|byte| byte != b' ').map_or(0, |last| last + 1)]
}

/// True if `text` is `wanted` followed by any number of spaces.
#[inline]
pub(super) fn is_padded(text: &str, wanted: &str) -> bool {
    text.as_bytes().split_at_checked(wanted.len()).is_some_and(|(start, rest)| {
        start.last() == wanted.as_bytes().last()
            && start == wanted.as_bytes()
            && rest.iter().all(|byte| *byte == b' ')
    })
}

/// LIKE, for one pattern whose only wildcard is `%`. ILIKE also declines all but ASCII.
pub(super) fn like(
    args: &[ArrayRef],
    is_negated: bool,
    ignores_case: bool,
    rows: &Operands,
) -> Option<ArrayRef> {
    let texts = args[0].as_string_opt::<i32>()?;
    let pattern = single(&args[1])?;
    if pattern.len() > MAX_PATTERN
        || pattern.contains(['_', '\\'])
        || (ignores_case && !pattern.is_ascii())
    {
        return None;
    }
    let pattern = if ignores_case { pattern.to_ascii_lowercase() } else { pattern.to_owned() };
    let mut pieces = pattern.split('%').map(str::as_bytes);
    let prefix = pieces.next()?;
    let suffix = pieces.next_back();
    let middle: Vec<Finder<'_>> = pieces.map(Finder::new).collect();
    let matches = |text: &[u8]| {
        let Some(suffix) = suffix else { return (text == prefix).then_some(()) };
        let mut rest = text.strip_prefix(prefix)?.strip_suffix(suffix)?;
        for piece in &middle {
            rest = &rest[piece.find(rest)? + piece.needle().len()..];
        }
        Some(())
    };
    let mut lowered = Vec::new();
    rows.test(|row, _| {
        let text = texts.value(row).as_bytes();
        if !ignores_case {
            return Some(matches(text).is_some() != is_negated);
        }
        lowered.clear();
        lowered.extend(text.iter().map(u8::to_ascii_lowercase));
        text.is_ascii().then(|| matches(&lowered).is_some() != is_negated)
    })
}

/// `substring(text, start, count)`, for one positive start and one count.
pub(super) fn substring(args: &[ArrayRef]) -> Option<ArrayRef> {
    let number = |values: &ArrayRef| match *column::integers(values)? {
        [only] => usize::try_from(only).ok(),
        _ => None,
    };
    let skipped = number(&args[1])?.checked_sub(1)?;
    let count = number(&args[2])?;
    let offset = |text: &str, chars| text.char_indices().nth(chars).map_or(text.len(), |at| at.0);
    map(&args[0], |text| {
        let rest = &text[offset(text, skipped)..];
        &rest[..offset(rest, count)]
    })
}

/// Replaces each string with a part of it.
pub(super) fn map(values: &ArrayRef, part: impl Fn(&str) -> &str) -> Option<ArrayRef> {
    let texts = values.as_string_opt::<i32>()?;
    Some(Arc::new(texts.iter().map(|text| text.map(&part)).collect::<StringArray>()))
}
