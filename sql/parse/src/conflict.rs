//! ON CONFLICT targets with expressions or a predicate. sqlparser supports only columns.
//!
//! Such a target is replaced by a marker constraint name that users cannot write, and is recorded
//! in `SourceMap`.

use sqlparser::ast::ObjectName;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan, Word};

use super::clause::ConflictKey;
use super::source_map::SourceMap;

/// The prefix of a marker constraint name. The target's index follows.
const TARGET: &str = "conflict target ";

impl SourceMap {
    /// Returns the conflict target for a marker constraint name.
    pub(crate) fn conflict_key(&self, constraint: &ObjectName) -> Option<&ConflictKey> {
        let marker = constraint.0.first()?.as_ident().filter(|word| word.quote_style.is_none())?;
        let number: usize = marker.value.strip_prefix(TARGET)?.parse().ok()?;
        self.conflict_keys().get(number)
    }
}

pub(super) fn is(token: Option<&TokenWithSpan>, keyword: Keyword) -> bool {
    matches!(token.map(|t| &t.token),
        Some(Token::Word(Word { keyword: k, quote_style: None, .. })) if *k == keyword)
}

/// Replaces unsupported targets with marker constraint names.
pub(super) fn patch(text: &str, tokens: &mut Vec<TokenWithSpan>, source_map: &mut SourceMap) {
    let mut from = 0;
    while let Some(at) = (from..tokens.len()).find(|at| {
        is(tokens.get(*at), Keyword::ON)
            && is(tokens.get(at + 1), Keyword::CONFLICT)
            && tokens.get(at + 2).is_some_and(|token| token.token == Token::LParen)
    }) {
        from = at + 3;
        let Some((parts, close)) = list(tokens, from) else { return };
        let has_condition = is(tokens.get(close + 1), Keyword::WHERE);
        let is_column = |(start, end): &(usize, usize)| {
            end - start == 1 && matches!(tokens[*start].token, Token::Word(_))
        };
        if !has_condition && parts.iter().all(is_column) {
            continue;
        }
        let slice = |start: usize, end: usize| {
            let bytes = source_map.byte_at(text, tokens[start].span.start)
                ..source_map.byte_at(text, tokens[end - 1].span.end);
            text.get(bytes).unwrap_or_default().to_owned()
        };
        let mut end = close + 1;
        let mut condition = None;
        if has_condition {
            let Some(action) = action(tokens, close + 2) else { return };
            condition = Some(slice(close + 2, action));
            end = action;
        }
        // Ignore operator classes for inference: all classes of a type agree on equality.
        let has_class = |start: usize, end: usize| match &tokens[start..end] {
            [.., before, TokenWithSpan { token: Token::Word(last), .. }] => {
                last.value.ends_with("_ops")
                    && matches!(before.token, Token::Word(_) | Token::RParen)
            }
            _ => false,
        };
        let part = |(start, end)| slice(start, end - usize::from(has_class(start, end)));
        let parts = parts.into_iter().map(part).collect();
        let number = source_map.record_conflict_key(ConflictKey { parts, condition });
        let span = tokens[at + 2].span;
        let words = [
            Token::make_keyword("ON"),
            Token::make_keyword("CONSTRAINT"),
            Token::make_word(&format!("{TARGET}{number}"), None),
        ];
        tokens.splice(at + 2..end, words.map(|word| TokenWithSpan::new(word, span)));
    }
}

/// Returns the token ranges of a list's items and the index of its closing parenthesis. Returns
/// `None` if an item is empty.
fn list(tokens: &[TokenWithSpan], from: usize) -> Option<(Vec<(usize, usize)>, usize)> {
    let mut parts = Vec::new();
    let mut start = from;
    let mut depth = 0usize;
    for (at, token) in tokens.iter().enumerate().skip(from) {
        match token.token {
            Token::LParen => depth += 1,
            Token::RParen | Token::Comma if depth == 0 => {
                if start == at {
                    return None;
                }
                parts.push((start, at));
                start = at + 1;
                if token.token == Token::RParen {
                    return Some((parts, at));
                }
            }
            Token::RParen => depth -= 1,
            _ => {}
        }
    }
    None
}

/// Finds the DO that ends the predicate.
fn action(tokens: &[TokenWithSpan], from: usize) -> Option<usize> {
    let is_action = |at: &usize| {
        let next = tokens.get(at + 1);
        is(tokens.get(*at), Keyword::DO)
            && (is(next, Keyword::NOTHING) || is(next, Keyword::UPDATE))
    };
    (from + 1..tokens.len()).find(is_action)
}
