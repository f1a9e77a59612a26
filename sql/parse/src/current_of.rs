//! WHERE CURRENT OF, which sqlparser does not support.
//!
//! The condition is replaced with TRUE and recorded in `SourceMap`. The key of the cursor's row is
//! passed in parameters after the client's.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::clause::CurrentOf;
use super::conflict::is;
use super::name::fold_text;
use super::source_map::SourceMap;

/// The number of a parameter.
fn parameter(token: &TokenWithSpan) -> Option<usize> {
    match &token.token {
        Token::Placeholder(text) => text.strip_prefix('$')?.parse().ok(),
        _ => None,
    }
}

/// Takes the first such condition out of a statement.
pub(super) fn patch(tokens: &mut Vec<TokenWithSpan>, source_map: &mut SourceMap) {
    let stands = |at: &usize| {
        is(tokens.get(*at), Keyword::WHERE)
            && is(tokens.get(at + 1), Keyword::CURRENT)
            && is(tokens.get(at + 2), Keyword::OF)
    };
    let Some(at) = (0..tokens.len()).find(stands) else { return };
    let Some(Token::Word(cursor)) = tokens.get(at + 3).map(|token| &token.token) else { return };
    let cursor = fold_text(&cursor.value, cursor.quote_style.is_some());
    let parameters = tokens.iter().filter_map(parameter).max().unwrap_or_default();
    let span = tokens[at + 1].span;
    source_map.record_current_of(span.start, CurrentOf { cursor, parameters });
    let condition = TokenWithSpan::new(Token::make_keyword("TRUE"), span);
    tokens.splice(at + 1..at + 4, [condition]);
}
