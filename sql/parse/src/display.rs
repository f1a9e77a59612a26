//! Edits SQL text in place, preserving everything else as it was written.

use std::collections::BTreeMap;

use sql_values::error::SqlResult;
use sql_values::memory::Pool;

use sqlparser::tokenizer::Token;

use crate::source::{Source, Text};

/// Text replacements: maps a one-based start character to the exclusive end and the new text.
pub type Edits = BTreeMap<u32, (u32, String)>;

/// Applies edits to a text.
pub fn edited(text: &str, edits: &Edits) -> String {
    let bytes: Vec<usize> = text.char_indices().map(|(byte, _)| byte).collect();
    let byte_of = |character: u32| {
        let index = character.saturating_sub(1) as usize;
        bytes.get(index).copied().unwrap_or(text.len())
    };
    let mut result = String::with_capacity(text.len());
    let mut copied = 0;
    for (from, (to, new)) in edits {
        let start = byte_of(*from);
        let end = byte_of(*to);
        // Skip an edit that starts inside an earlier one.
        if start >= copied {
            result.push_str(&text[copied..start]);
            result.push_str(new);
            copied = end.max(start);
        }
    }
    result.push_str(&text[copied..]);
    result
}

/// Replaces a statement's parameters, numbered from one, with literals.
pub fn with_literals(
    text: &str,
    literal: &mut dyn FnMut(usize) -> Option<String>,
) -> SqlResult<String> {
    let mut read = Text::read(text, 0, &mut Pool::new(usize::MAX).reserve())?;
    let Some((tokens, _)) = read.pieces.pop() else { return Ok(text.to_owned()) };
    let mut edits = Edits::new();
    for token in &tokens {
        let Token::Placeholder(name) = &token.token else { continue };
        let number = name.strip_prefix('$').and_then(|number| number.parse().ok());
        let edge = |location| read.source_map.at(location);
        if let Some(value) = number.and_then(&mut *literal)
            && let (Some(from), Some(to)) = (edge(token.span.start), edge(token.span.end))
        {
            edits.insert(from, (to, value));
        }
    }
    Ok(edited(text, &edits))
}

/// Quotes the names of basic types that `is_hidden` accepts. The syntax tree then has their positions.
pub fn with_names_quoted(
    text: &str,
    mut is_hidden: impl FnMut(&str) -> SqlResult<bool>,
) -> SqlResult<String> {
    let mut read = Text::read(text, 0, &mut Pool::new(usize::MAX).reserve())?;
    let Some((tokens, _)) = read.pieces.pop() else { return Ok(text.to_owned()) };
    let mut edits = Edits::new();
    for sqlparser::tokenizer::TokenWithSpan { token, span } in &tokens {
        if let Token::Word(word) = token
            && word.keyword != sqlparser::keywords::Keyword::NoKeyword
            && let Ok(ty) = Source::parse_all(&word.value, "a type", |it| it.parse_data_type())
            && !matches!(*ty, sqlparser::ast::DataType::Custom(..))
            && let Some((name, _)) = crate::types::bare_name(&ty)
            && is_hidden(&name)?
            && let Some((from, to)) =
                read.source_map.at(span.start).zip(read.source_map.at(span.end))
        {
            edits.insert(from, (to, format!("\"{name}\"")));
        }
    }
    Ok(edited(text, &edits))
}

/// Rewrites the types in the casts of bound SQL to PostgreSQL's canonical names.
pub fn with_type_names(text: &str) -> SqlResult<String> {
    if !text.contains("::") {
        return Ok(text.to_owned());
    }
    let mut read = Text::read(text, 0, &mut Pool::new(usize::MAX).reserve())?;
    let Some((tokens, _)) = read.pieces.pop() else { return Ok(text.to_owned()) };
    let mut edits = Edits::new();
    for start in 1..tokens.len() {
        if tokens[start - 1].token != Token::DoubleColon {
            continue;
        }
        // The longest text that is a type.
        let found = (1..=LONGEST_TYPE).rev().find_map(|count| {
            let first = tokens.get(start)?;
            let last = tokens.get(start + count - 1)?;
            let byte = |location| read.source_map.byte_at(text, location);
            let slice = text.get(byte(first.span.start)..byte(last.span.end))?;
            let ty = Source::parse_all(slice, "a type", |parser| parser.parse_data_type()).ok()?;
            let ty = crate::types::resolve(&ty).ok()?;
            let edge = |location| read.source_map.at(location);
            Some((edge(first.span.start)?, edge(last.span.end)?, ty))
        });
        // The standard name may mean another type: `character` is `bpchar` of length one.
        if let Some((from, to, ty)) = found
            // Without its schema, such a name may mean a user's type.
            && !ty.yields_to_users()
            && crate::parse_type(&ty.name()).is_ok_and(|named| named == ty)
            && !text[read.source_map.byte_of(text, to)..].starts_with('.')
        {
            edits.insert(from, (to, ty.name()));
        }
    }
    Ok(edited(text, &edits))
}

/// The token count of the longest type name, `timestamp(3) with time zone[]`.
const LONGEST_TYPE: usize = 9;

/// Strips an expression's outer parentheses, except those of a row constructor or a subquery.
pub fn without_parentheses(text: &str) -> &str {
    let mut text = text.trim();
    while is_enclosed(text) {
        text = text[1..text.len() - 1].trim();
    }
    text
}

/// True if one pair of parentheses certainly encloses the whole text, and only groups it.
fn is_enclosed(text: &str) -> bool {
    let inner = text.strip_prefix('(').unwrap_or_default().trim_start();
    let word = inner.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
    if ["select", "table", "values", "with"].iter().any(|it| word.eq_ignore_ascii_case(it)) {
        return false;
    }
    let mut depth = 0;
    let mut quote = None;
    let closes = text.char_indices().find_map(|(at, c)| {
        match c {
            _ if quote.is_some() => quote = quote.filter(|quote| *quote != c),
            '\'' | '"' => quote = Some(c),
            '(' | '[' => depth += 1,
            ')' | ']' => depth -= 1,
            ',' if depth == 1 => return Some(at),
            _ => {}
        }
        (depth == 0).then_some(at)
    });
    // The scan does not understand backslash escapes or dollar quotes, so be conservative.
    text.starts_with('(') && !text.contains(['\\', '$']) && closes == Some(text.len() - 1)
}
