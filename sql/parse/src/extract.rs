//! Removes clauses that sqlparser cannot parse and records them by source location.

use sqlparser::ast::Ident;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan};

use super::clause::Overriding;
use super::dialect::subquery::is_word;
use super::parts::is;
use super::source_map::SourceMap;

/// Extracts the columns in `REFERENCES t ON DELETE SET NULL (a, b)`, keyed by the table name's
/// location.
pub(super) fn set_columns(
    tokens: &mut Vec<TokenWithSpan>,
    mut note: impl FnMut(Location, Vec<Ident>),
) {
    let mut at = 0;
    let mut target = None;
    while at < tokens.len() {
        if is_word(&tokens[at].token, Keyword::REFERENCES) {
            target = tokens.get(at + 1).map(|token| token.span.start);
        }
        at += 1;
        let ends =
            is(tokens.get(at - 1), Keyword::NULL) || is(tokens.get(at - 1), Keyword::DEFAULT);
        let words = [Keyword::ON, Keyword::DELETE, Keyword::SET];
        let is_it = ends
            && at >= 4
            && words
                .iter()
                .zip(&tokens[at - 4..])
                .all(|(word, token)| is_word(&token.token, *word))
            && tokens.get(at).is_some_and(|token| token.token == Token::LParen);
        let (true, Some(target)) = (is_it, target) else { continue };
        let is_column =
            |token: &&TokenWithSpan| matches!(token.token, Token::Word(_) | Token::Comma);
        let count = tokens[at + 1..].iter().take_while(is_column).count();
        if tokens.get(at + 1 + count).is_none_or(|token| token.token != Token::RParen) {
            continue;
        }
        let taken: Vec<TokenWithSpan> = tokens.drain(at..at + count + 2).collect();
        let columns = taken.into_iter().filter_map(|token| match token.token {
            Token::Word(word) => Some(word.into_ident(token.span)),
            _ => None,
        });
        note(target, columns.collect());
    }
}

/// Moves each OVERRIDING { SYSTEM | USER } VALUE from the tokens to `source_map`.
pub(super) fn overriding(tokens: &mut Vec<TokenWithSpan>, source_map: &mut SourceMap) {
    let mut at = 0;
    let mut insert = None;
    while let Some(token) = tokens.get(at) {
        if is(Some(token), Keyword::INSERT) {
            insert = insert_keyword(tokens, at).or(insert);
        }
        let overriding = match &tokens[at..] {
            [first, _, last, ..]
                if !is(Some(first), Keyword::OVERRIDING) || !is(Some(last), Keyword::VALUE) =>
            {
                None
            }
            [_, kind, _, ..] if is(Some(kind), Keyword::SYSTEM) => Some(Overriding::System),
            [_, kind, _, ..] if is(Some(kind), Keyword::USER) => Some(Overriding::User),
            _ => None,
        };
        if let Some((insert, overriding)) = insert.zip(overriding) {
            source_map.record_overriding(insert, overriding);
            tokens.drain(at..at + 3);
            continue;
        }
        at += 1;
    }
}

/// Returns the location of the word INSERT, unless it is the name of a table or a column.
fn insert_keyword(tokens: &[TokenWithSpan], at: usize) -> Option<Location> {
    let is_action = is(tokens[..at].last(), Keyword::THEN);
    (is_action || at == 0 || is(tokens.get(at + 1), Keyword::INTO)).then(|| tokens[at].span.start)
}
