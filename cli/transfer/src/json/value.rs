//! Takes apart the text of one JSON value.

use std::borrow::Cow;
use std::collections::BTreeSet;

use anyhow::{Context, anyhow, bail, ensure};
use serde::de::IgnoredAny;

use crate::record::{Class, shown};

pub(super) const SPACES: [char; 4] = [' ', '\t', '\n', '\r'];
/// Python writes these numbers, although JSON has no such words.
const SPECIAL_NUMBERS: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

/// Describes a syntax error without its position, which is not that in the file.
fn invalid(error: &serde_json::Error, text: &str) -> anyhow::Error {
    let message = error.to_string();
    let reason = message.split(" at line ").next().unwrap_or_default();
    let line = text.split('\n').nth(error.line().saturating_sub(1)).unwrap_or_default();
    let near = &line[line.floor_char_boundary(error.column().saturating_sub(20))..];
    anyhow!("invalid JSON near {}: {reason}", shown(near))
}

/// Removes and returns the value with which `rest` begins.
fn take<'t>(rest: &mut &'t str) -> anyhow::Result<&'t str> {
    let text = rest.trim_start_matches(SPACES);
    let length = match SPECIAL_NUMBERS.iter().find(|word| text.starts_with(**word)) {
        Some(word) => word.len(),
        None => {
            let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
            let value = values.next().context("invalid JSON: a value is missing")?;
            value.map_err(|error| invalid(&error, text))?;
            values.byte_offset()
        }
    };
    *rest = text[length..].trim_start_matches(SPACES);
    Ok(&text[..length])
}

/// Fails unless the text is one value.
pub(crate) fn check(text: &str) -> anyhow::Result<()> {
    serde_json::from_str::<IgnoredAny>(text).map(drop).map_err(|error| invalid(&error, text))
}

/// Decodes a string.
pub(super) fn string(text: &str) -> anyhow::Result<Cow<'_, str>> {
    match text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(plain) if !plain.contains('\\') => Ok(Cow::Borrowed(plain)),
        Some(_) => serde_json::from_str::<String>(text)
            .map(Cow::Owned)
            .map_err(|error| invalid(&error, text)),
        None => bail!("invalid JSON near {}: expected a key in double quotes", shown(text)),
    }
}

/// Passes the key and the value's text of each member of an object to `visit`.
pub(super) fn members<'t>(
    object: &'t str,
    mut visit: impl FnMut(&str, &'t str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut rest = object[1..].trim_start_matches(SPACES);
    let expected =
        |what: &str, rest: &str| format!("invalid JSON near {}: expected {what}", shown(rest));
    while rest != "}" {
        ensure!(rest.starts_with('"'), expected("a key in double quotes", rest));
        let key = string(take(&mut rest)?)?;
        rest = rest.strip_prefix(':').with_context(|| expected("a colon", rest))?;
        visit(&key, take(&mut rest)?)?;
        if rest != "}" {
            rest = rest.strip_prefix(',').with_context(|| expected("a comma", rest))?;
            rest = rest.trim_start_matches(SPACES);
        }
    }
    Ok(())
}

/// Passes the text of each element of an array to `visit`.
pub(super) fn elements<'t>(
    array: &'t str,
    mut visit: impl FnMut(&'t str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut rest =
        array.strip_prefix('[').context("the row is no array")?.trim_start_matches(SPACES);
    while rest != "]" {
        visit(take(&mut rest)?)?;
        if rest != "]" {
            let expected = || format!("invalid JSON near {}: expected a comma", shown(rest));
            rest = rest.strip_prefix(',').with_context(expected)?.trim_start_matches(SPACES);
        }
    }
    Ok(())
}

/// Returns whether `jsonb` keeps everything in valid JSON text.
pub(crate) fn class_of(text: &str) -> Class {
    let (mut objects, mut rest) = (Vec::<BTreeSet<Cow<'_, str>>>::new(), text);
    while let Some(at) = rest.find(['{', '}', '"']) {
        rest = &rest[at..];
        if let Some(inside) = rest.strip_prefix('{') {
            objects.push(BTreeSet::new());
            rest = inside;
        } else if let Some(after) = rest.strip_prefix('}') {
            objects.pop();
            rest = after;
        } else {
            let Ok(found) = take(&mut rest).and_then(string) else { return Class::LooseJson };
            if found.contains('\0')
                || rest.starts_with(':')
                    && objects.last_mut().is_some_and(|keys| !keys.insert(found))
            {
                return Class::LooseJson;
            }
        }
    }
    Class::Json
}
