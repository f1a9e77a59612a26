//! ROWS FROM: functions side by side. It becomes a function of their calls, and what is said of the columns of one's rows, which
//! sqlparser does not read there, goes to the places.

use sql_values::error::SqlResult;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Word};

use super::parts::is;

/// The name of the function that `ROWS FROM (f(…), g(…))` is written as, with the calls as its arguments.
pub const ROWS_FROM: &str = "rows from";

fn is_rows_from(token: &TokenWithSpan) -> bool {
    matches!(&token.token,
        Token::Word(Word { value, quote_style: None, .. }) if value == ROWS_FROM)
}

/// Takes away `AS (a int, b text)` behind each of the calls, and hands it on as that of a table, with where the call begins.
pub(super) fn columns(
    tokens: &mut Vec<TokenWithSpan>,
    mut note: impl FnMut(Location, Vec<TokenWithSpan>) -> SqlResult<()>,
) -> SqlResult<()> {
    let mut at = 0;
    while at < tokens.len() {
        at += 1;
        if !is_rows_from(&tokens[at - 1]) {
            continue;
        }
        let (mut depth, mut call) = (0usize, None::<Location>);
        while let Some(token) = tokens.get(at) {
            match &token.token {
                Token::LParen => depth += 1,
                Token::RParen => depth = depth.saturating_sub(1),
                Token::Comma if depth == 1 => call = None,
                _ if depth == 1 && call.is_none() => call = Some(token.span.start),
                _ => {}
            }
            if depth == 0 {
                break;
            }
            let is_said = depth == 1
                && is(Some(token), Keyword::AS)
                && tokens.get(at + 1).is_some_and(|next| next.token == Token::LParen);
            if let (true, Some(call)) = (is_said, call) {
                note(call, said(tokens, at))?;
                continue;
            }
            at += 1;
        }
    }
    Ok(())
}

/// Takes the columns away that begin there.
fn said(tokens: &mut Vec<TokenWithSpan>, at: usize) -> Vec<TokenWithSpan> {
    let mut depth = 0usize;
    let ends = |token: &TokenWithSpan| {
        match token.token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0
    };
    let count = tokens[at + 1..].iter().position(ends).map_or(tokens.len() - at, |end| end + 2);
    let span = tokens[at].span;
    let name = || TokenWithSpan::new(Token::make_word("f", Some('"')), span);
    let mut table = vec![name(), TokenWithSpan::new(Token::make_keyword("AS"), span), name()];
    table.extend(tokens.drain(at..at + count).skip(1));
    table
}
