//! Distinguishes parenthesized queries from expressions. sqlparser's one-token lookahead cannot
//! tell `((SELECT 1) UNION (SELECT 2))` from `((SELECT 1), 2)`.

use sqlparser::ast::{Expr, Query};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

/// Keywords that start a query.
const BEGINS: [Keyword; 4] = [Keyword::SELECT, Keyword::VALUES, Keyword::WITH, Keyword::TABLE];
/// Keywords that continue a query after a closing parenthesis.
const CONTINUATIONS: [Keyword; 8] = [
    Keyword::UNION,
    Keyword::INTERSECT,
    Keyword::EXCEPT,
    Keyword::ORDER,
    Keyword::LIMIT,
    Keyword::OFFSET,
    Keyword::FETCH,
    Keyword::FOR,
];

/// True iff a token is a keyword, unquoted.
pub(crate) fn is_word(token: &Token, keyword: Keyword) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_none() && word.keyword == keyword)
}

/// True if a query starts `ahead` tokens from here and fills the enclosing parentheses.
///
/// The lookahead extends to the end of the query's leading parentheses. [`crate::bounds`] limits
/// its total cost.
pub(super) fn follows(parser: &Parser<'_>, ahead: usize) -> bool {
    let is_one_of =
        |token: &Token, words: &[Keyword]| words.iter().any(|word| is_word(token, *word));
    // Whitespace tokens have been removed, so direct indexing works.
    let mut at = parser.get_current_index() + 1 + ahead;
    let mut own = 0;
    while parser.token_at(at).token == Token::LParen {
        (at, own) = (at + 1, own + 1);
    }
    if !is_one_of(&parser.token_at(at).token, &BEGINS) {
        return false;
    }
    let mut open = own;
    while own > 0 {
        match &parser.token_at(at).token {
            Token::LParen => open += 1,
            Token::RParen => {
                open -= 1;
                if open < own {
                    own = open;
                    let next = &parser.token_at(at + 1).token;
                    if *next != Token::RParen && !is_one_of(next, &CONTINUATIONS) {
                        return false;
                    }
                }
            }
            Token::EOF => return false,
            _ => {}
        }
        at += 1;
    }
    true
}

/// Reads a query, and the parenthesis that ends it.
pub(super) fn read(parser: &mut Parser<'_>) -> Result<Box<Query>, ParserError> {
    let query = parser.parse_query()?;
    parser.expect_token(&Token::RParen)?;
    Ok(query)
}

/// Parses a parenthesized scalar subquery and any subscripts.
pub(super) fn scalar(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    parser.advance_token();
    let query = read(parser).map(Expr::Subquery)?;
    parser.parse_compound_expr(query, Vec::new())
}
