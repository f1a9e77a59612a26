//! ROWS FROM, which is rewritten as a call of a marker function. Its column definition lists, which
//! sqlparser cannot parse there, move to `SourceMap`.

use sql_values::error::SqlResult;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Word};

use super::parts::is;

/// The marker function for `ROWS FROM (f(…), g(…))`. The calls become its arguments.
pub(super) const ROWS_FROM: &str = "rows from";

fn is_rows_from(token: &TokenWithSpan) -> bool {
    matches!(&token.token,
        Token::Word(Word { value, quote_style: None, .. }) if value == ROWS_FROM)
}

/// Extracts each call's `AS (a int, b text)` and passes it to `note` as an aliased table, with the
/// call's location.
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
            let has_columns = depth == 1
                && is(Some(token), Keyword::AS)
                && tokens.get(at + 1).is_some_and(|next| next.token == Token::LParen);
            if let (true, Some(call)) = (has_columns, call) {
                note(call, take_columns(tokens, at))?;
                continue;
            }
            at += 1;
        }
    }
    Ok(())
}

/// Removes the column definition list at `at` and returns it as the tokens of an aliased table.
fn take_columns(tokens: &mut Vec<TokenWithSpan>, at: usize) -> Vec<TokenWithSpan> {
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
