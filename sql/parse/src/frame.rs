//! The EXCLUDE clause of window frames, which sqlparser does not support.
//!
//! The clause is removed and recorded in `SourceMap`, keyed by the base window name that starts the
//! definition. If there is no such name, a placeholder is inserted.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::clause::FrameExclude;
use super::source_map::SourceMap;

/// Extracts a statement's EXCLUDE clauses.
pub(super) fn patch(tokens: &mut Vec<TokenWithSpan>, source_map: &mut SourceMap) {
    enclose_bounds(tokens);
    if !(0..tokens.len()).any(|at| read(&tokens[at..]).is_some()) {
        return;
    }
    let mut patched: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len());
    // The open parentheses, and those that need a placeholder name.
    let mut open = Vec::new();
    let mut unnamed = Vec::new();
    let mut at = 0;
    while let Some(token) = tokens.get(at) {
        if let (Some((excluded, length)), Some(opening)) = (read(&tokens[at..]), open.last()) {
            let is_name = |first: &&TokenWithSpan| matches!(&first.token, Token::Word(word) if word.keyword == Keyword::NoKeyword);
            let name = patched.get(*opening + 1).filter(is_name);
            source_map.record_excluded(name.unwrap_or(token).span.start, excluded, name.is_none());
            unnamed.extend(name.is_none().then_some((*opening, token.span)));
            at += length;
            continue;
        }
        match token.token {
            Token::LParen => open.push(patched.len()),
            Token::RParen => _ = open.pop(),
            _ => {}
        }
        patched.push(token.clone());
        at += 1;
    }
    unnamed.sort_by_key(|(opening, _)| *opening);
    let mut unnamed = unnamed.into_iter().peekable();
    tokens.clear();
    for (at, token) in patched.into_iter().enumerate() {
        tokens.push(token);
        if let Some((_, span)) = unnamed.next_if(|(opening, _)| *opening == at) {
            tokens.push(TokenWithSpan::new(Token::make_word("no name", Some('"')), span));
        }
    }
}

/// Matches an EXCLUDE clause that ends a window definition. Returns it with its token count.
fn read(tokens: &[TokenWithSpan]) -> Option<(FrameExclude, usize)> {
    let is = |at: usize, word: &str| {
        matches!(tokens.get(at).map(|token| &token.token),
            Some(Token::Word(w)) if w.quote_style.is_none() && w.value.eq_ignore_ascii_case(word))
    };
    let (excluded, length) = match () {
        () if !is(0, "exclude") => return None,
        () if is(1, "current") && is(2, "row") => (FrameExclude::CurrentRow, 3),
        () if is(1, "group") => (FrameExclude::Group, 2),
        () if is(1, "ties") => (FrameExclude::Ties, 2),
        () if is(1, "no") && is(2, "others") => (FrameExclude::Nothing, 3),
        () => return None,
    };
    let is_last = tokens.get(length).is_some_and(|token| token.token == Token::RParen);
    is_last.then_some((excluded, length))
}

/// Parenthesizes a cast string literal at the start of a frame bound, which sqlparser would
/// otherwise parse as an interval.
fn enclose_bounds(tokens: &mut Vec<TokenWithSpan>) {
    let is_word = |token: Option<&TokenWithSpan>, words: &[Keyword]| {
        matches!(token.map(|token| &token.token),
            Some(Token::Word(word)) if word.quote_style.is_none() && words.contains(&word.keyword))
    };
    if !tokens.iter().any(|token| is_word(Some(token), &[Keyword::PRECEDING, Keyword::FOLLOWING])) {
        return;
    }
    let begins = [Keyword::BETWEEN, Keyword::AND, Keyword::RANGE, Keyword::ROWS, Keyword::GROUPS];
    let mut at = 1;
    while at + 1 < tokens.len() {
        let is_cast = matches!(tokens[at].token, Token::SingleQuotedString(_))
            && tokens[at + 1].token == Token::DoubleColon;
        if is_cast && is_word(tokens.get(at - 1), &begins) {
            let span = tokens[at].span;
            tokens.insert(at + 1, TokenWithSpan::new(Token::RParen, span));
            tokens.insert(at, TokenWithSpan::new(Token::LParen, span));
            at += 2;
        }
        at += 1;
    }
}
