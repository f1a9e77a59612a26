//! Decides whether the releases before cluster version 3 can parse a text. During an upgrade, their
//! nodes read the definitions and function bodies that this release stores.

use sql_values::error::SqlResult;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::parts::is;
use crate::source::{Source, Text};
use crate::{sql_json, xml};

/// Returns whether a text of expressions or queries parses now, but not in those releases. Other
/// statements, and texts that no release can parse, give false.
pub fn is_newer_syntax(text: &str) -> bool {
    parses(text, false) && !parses(text, true)
}

/// Returns whether every part of a text is an expression or a query, or has never been either.
pub(crate) fn parses(text: &str, is_earlier: bool) -> bool {
    let attempt = || -> SqlResult<bool> {
        let mut read = Text::stored(text, is_earlier)?;
        for (mut tokens, _) in std::mem::take(&mut read.pieces) {
            if is_earlier && has_newer_tokens(&read, text, &tokens) {
                return Ok(false);
            }
            let is_utility = is_utility(&tokens);
            let source = Source { is_earlier, ..read.source(&mut tokens)? };
            if !is_utility && source.parse(tokens.clone(), None, |it| it.parse_expr()).is_err() {
                source.statement(tokens, None)?;
            }
        }
        Ok(true)
    };
    attempt().unwrap_or(false)
}

/// True for an empty statement, and for one that sqlparser does not parse.
fn is_utility(tokens: &[TokenWithSpan]) -> bool {
    const WORDS: &str = "alter analyze call comment create deallocate discard do drop execute explain \
        grant listen lock notify prepare refresh reindex reset revoke set show truncate unlisten";
    match tokens {
        [] => true,
        [TokenWithSpan { token: Token::Word(first), .. }, second, ..] => {
            first.quote_style.is_none()
                && matches!(second.token, Token::Word(_) | Token::Mul)
                && WORDS.split(' ').any(|word| first.value.eq_ignore_ascii_case(word))
        }
        _ => false,
    }
}

/// Finds the newer syntax that is handled before sqlparser sees the tokens.
fn has_newer_tokens(read: &Text<'_>, text: &str, tokens: &[TokenWithSpan]) -> bool {
    let has = |keyword, range: &[TokenWithSpan]| range.iter().any(|it| is(Some(it), keyword));
    let is_newer = |at: usize| {
        let (token, next) = (&tokens[at], tokens.get(at + 1));
        match &token.token {
            // The tokenizer turns a number with a base or an underscore into plain digits.
            Token::Number(digits, false) => {
                let byte = |location| read.source_map.byte_at(text, location);
                text.get(byte(token.span.start)..byte(token.span.end))
                    .is_some_and(|it| it != digits)
            }
            Token::Word(word) => match word.keyword {
                // Those releases take this word for an operator or a clause wherever it stands.
                Keyword::SIMILAR => {
                    !(is(next, Keyword::TO)
                        || has(Keyword::SUBSTRING, &tokens[..at])
                            && has(Keyword::ESCAPE, &tokens[at..]))
                }
                Keyword::RETURNING => is(next, Keyword::WITH) || is(tokens.first(), Keyword::MERGE),
                Keyword::FOR => is(next, Keyword::READ) && is(tokens.get(at + 2), Keyword::ONLY),
                Keyword::MATCHED => is(next, Keyword::BY),
                _ => xml::form_at(tokens, at).is_some(),
            },
            _ => false,
        }
    };
    sql_json::is_among(tokens) || (0..tokens.len()).any(is_newer)
}
