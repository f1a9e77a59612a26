//! Removes clauses that sqlparser cannot parse and records them by source location.

use sqlparser::ast::Ident;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan};

use super::dialect::subquery::is_word;
use super::parts::is;
use super::source_map::{Overriding, SourceMap};

/// Extracts the alias in `JOIN … USING (a, b) AS x`, keyed by the first column's location.
pub(super) fn join_names(tokens: &mut Vec<TokenWithSpan>, mut note: impl FnMut(Location, Ident)) {
    let mut at = 0;
    while at + 4 < tokens.len() {
        at += 1;
        if !is_word(&tokens[at - 1].token, Keyword::USING) || tokens[at].token != Token::LParen {
            continue;
        }
        let is_column =
            |token: &TokenWithSpan| matches!(token.token, Token::Word(_) | Token::Comma);
        let columns = tokens[at + 1..].iter().take_while(|token| is_column(token)).count();
        let close = at + 1 + columns;
        let [closed, behind, name] = [0, 1, 2].map(|ahead| tokens.get(close + ahead));
        if closed.is_none_or(|token| token.token != Token::RParen) || !is(behind, Keyword::AS) {
            continue;
        }
        // After the USING of MERGE or DELETE, the words form a query or a join, not a list.
        let is_list =
            tokens[at + 1..close].iter().skip(1).step_by(2).all(|it| it.token == Token::Comma);
        if !is_list || is(tokens.get(at + 1), Keyword::SELECT) {
            continue;
        }
        if let (Some(Token::Word(word)), Some(first)) =
            (name.map(|name| &name.token), tokens.get(at + 1))
        {
            let span = name.map_or(first.span, |name| name.span);
            note(first.span.start, word.clone().into_ident(span));
            // Extend the span, so that a view's query text that ends here includes the alias.
            tokens[close].span.end = span.end;
            tokens.drain(close + 1..close + 3);
        }
    }
}

/// Extracts the columns in `REFERENCES t ON DELETE SET NULL (a, b)`, keyed by the table name's
/// location.
pub(super) fn set_columns(
    tokens: &mut Vec<TokenWithSpan>,
    mut note: impl FnMut(Location, Vec<Ident>),
) {
    let (mut at, mut target) = (0, None);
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

/// Moves OVERRIDING { SYSTEM | USER } VALUE from the tokens to `source_map`.
pub(super) fn overriding(tokens: &mut Vec<TokenWithSpan>, source_map: &mut SourceMap) {
    let writes = [Keyword::INSERT, Keyword::WITH, Keyword::MERGE];
    if !writes.iter().any(|word| is(tokens.first(), *word)) {
        return;
    }
    let word = |at: usize, word: &str| {
        matches!(tokens.get(at).map(|token| &token.token),
            Some(Token::Word(w)) if w.quote_style.is_none() && w.value.eq_ignore_ascii_case(word))
    };
    let starts = |at: &usize| word(*at, "overriding") && word(at + 2, "value");
    let Some(at) = (0..tokens.len()).find(starts) else { return };
    let overriding = match () {
        () if word(at + 1, "system") => Overriding::System,
        () if word(at + 1, "user") => Overriding::User,
        () => return,
    };
    source_map.record_overriding(overriding);
    tokens.drain(at..at + 3);
}
