//! AS OF SYSTEM TIME, CockroachDB's clause for historical reads.
//!
//! Neither PostgreSQL nor sqlparser supports it, so it is removed from the tokens and recorded in
//! `SourceMap`. It may follow a statement's tables or appear among the modes of BEGIN and SET
//! TRANSACTION. It applies to the whole statement, so it is rejected in a subquery, where it would
//! look local.

use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::clause::AsOf;
use super::source_map::SourceMap;

/// Words that end the expression.
const ENDS: [&str; 19] = [
    "where",
    "group",
    "having",
    "window",
    "union",
    "except",
    "intersect",
    "order",
    "limit",
    "offset",
    "fetch",
    "for",
    "on",
    "returning",
    "isolation",
    "read",
    "deferrable",
    "not",
    "with",
];
/// Words that begin a query, and those that begin a list of a transaction's modes.
const QUERIES: [&str; 4] = ["select", "with", "values", "table"];
const TRANSACTIONS: [&str; 3] = ["begin", "start", "set"];

fn is(token: Option<&TokenWithSpan>, word: &str) -> bool {
    matches!(token.map(|token| &token.token),
        Some(Token::Word(w)) if w.quote_style.is_none() && w.value.eq_ignore_ascii_case(word))
}

fn is_one_of(token: &TokenWithSpan, words: &[&str]) -> bool {
    words.iter().any(|word| is(Some(token), word))
}

/// Removes the clause from a statement's tokens.
///
/// # Errors
///
/// 42601 if the clause is in a subquery.
pub(super) fn patch(
    text: &str,
    tokens: &mut Vec<TokenWithSpan>,
    source_map: &mut SourceMap,
) -> SqlResult<()> {
    let begins = |at: usize| {
        let words = ["as", "of", "system", "time"];
        words.iter().enumerate().all(|(ahead, word)| is(tokens.get(at + ahead), word))
    };
    let Some(at) = (0..tokens.len()).find(|at| begins(*at)) else { return Ok(()) };
    // Parenthesis depth at the clause and at the start of the outermost query.
    let mut depth = 0;
    let mut outermost = None;
    for token in &tokens[..at] {
        match token.token {
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            _ if outermost.is_none() && is_one_of(token, &QUERIES) => outermost = Some(depth),
            _ => {}
        }
    }
    let position = source_map.of_span(tokens[at].span);
    if depth > outermost.unwrap_or(0) {
        let text = "AS OF SYSTEM TIME must be provided on a top-level statement";
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position));
    }
    let from = at + 4;
    let mut end = at + 4;
    let mut open = 0;
    while let Some(token) = tokens.get(end) {
        match token.token {
            Token::LParen | Token::LBracket => open += 1,
            Token::RParen | Token::RBracket if open > 0 => open -= 1,
            Token::RParen | Token::RBracket => break,
            Token::Comma if open == 0 => break,
            _ if open == 0 && is_one_of(token, &ENDS) => break,
            _ => {}
        }
        end += 1;
    }
    let (Some(first), Some(last)) = (tokens.get(from), tokens.get(end - 1)) else { return Ok(()) };
    if end == from {
        // Let the parser report the missing expression.
        return Ok(());
    }
    let byte = |location| source_map.byte_at(text, location);
    let expression = text.get(byte(first.span.start)..byte(last.span.end)).unwrap_or_default();
    source_map.record_as_of(Arc::new(AsOf { text: expression.to_owned(), position }));
    // Commas between transaction modes are optional.
    let is_mode = tokens.first().is_some_and(|first| is_one_of(first, &TRANSACTIONS));
    if is_mode && tokens.get(end).is_some_and(|next| next.token == Token::Comma) {
        end += 1;
    }
    tokens.drain(at..end);
    Ok(())
}
