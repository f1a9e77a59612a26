//! `ONLY t` and `t *`, which exclude and include descendant tables. sqlparser supports neither.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::source_map::SourceMap;

fn word(token: Option<&TokenWithSpan>) -> Option<Keyword> {
    match token.map(|token| &token.token) {
        Some(Token::Word(word)) if word.quote_style.is_none() => Some(word.keyword),
        _ => None,
    }
}

/// Removes ONLY and `*`, and records the names marked ONLY in `source_map`.
pub(super) fn patch(tokens: &mut Vec<TokenWithSpan>, source_map: &mut SourceMap) {
    // The custom parsers of other statements handle both forms themselves.
    let reads = [
        Keyword::SELECT,
        Keyword::WITH,
        Keyword::INSERT,
        Keyword::UPDATE,
        Keyword::DELETE,
        Keyword::MERGE,
        Keyword::EXPLAIN,
        Keyword::CREATE,
        Keyword::PREPARE,
        Keyword::DECLARE,
        Keyword::COPY,
        Keyword::TABLE,
        Keyword::VALUES,
    ];
    let first = tokens.iter().find(|token| token.token != Token::LParen);
    let is_publication = matches!(tokens.get(1).map(|token| &token.token),
        Some(Token::Word(word)) if word.value.eq_ignore_ascii_case("publication"))
        && word(first) == Some(Keyword::CREATE);
    if is_publication || !word(first).is_some_and(|first| reads.contains(&first)) {
        return;
    }
    let is_name = |token: Option<&TokenWithSpan>| {
        matches!(token.map(|token| &token.token), Some(Token::Word(_)))
    };
    let mut gone = vec![false; tokens.len()];
    // For each open parenthesis: whether FROM introduces a value there, as in EXTRACT.
    let mut of_values = Vec::new();
    for at in 1..tokens.len() {
        let before = tokens.get(at - 1);
        match tokens[at].token {
            Token::LParen => {
                of_values.push(word(before).is_some_and(|name| TAKERS.contains(&name)))
            }
            Token::RParen => drop(of_values.pop()),
            _ => {}
        }
        // IS DISTINCT FROM
        let compares = word(before) == Some(Keyword::FROM)
            && at > 2
            && word(tokens.get(at - 2)) == Some(Keyword::DISTINCT)
            && matches!(word(tokens.get(at - 3)), Some(Keyword::IS | Keyword::NOT));
        let begins = word(before).is_some_and(|word| BEFORE_TABLES.contains(&word))
            && !compares
            && !of_values.last().is_some_and(|of_values| *of_values);
        let is_comma = before.is_some_and(|before| before.token == Token::Comma);
        if word(tokens.get(at)) == Some(Keyword::ONLY) && (begins || is_comma) {
            let is_enclosed = tokens.get(at + 1).is_some_and(|t| t.token == Token::LParen)
                && is_name(tokens.get(at + 2));
            let name = if is_enclosed { at + 2 } else { at + 1 };
            if !is_name(tokens.get(name)) {
                continue;
            }
            source_map.record_only(tokens[name].span.start);
            gone[at] = true;
            let end = name_end(tokens, name);
            if is_enclosed && tokens.get(end).is_some_and(|token| token.token == Token::RParen) {
                (gone[at + 1], gone[end]) = (true, true);
            }
        } else if begins && is_name(tokens.get(at)) {
            let end = name_end(tokens, at);
            if tokens.get(end).is_some_and(|token| token.token == Token::Mul) {
                gone[end] = true;
            }
        }
    }
    let mut gone = gone.into_iter();
    tokens.retain(|_| gone.next() != Some(true));
}

/// Keywords that precede a table name.
const BEFORE_TABLES: [Keyword; 6] =
    [Keyword::FROM, Keyword::JOIN, Keyword::UPDATE, Keyword::INTO, Keyword::USING, Keyword::TABLE];

/// Functions whose arguments are written with a FROM.
const TAKERS: [Keyword; 4] =
    [Keyword::EXTRACT, Keyword::SUBSTRING, Keyword::TRIM, Keyword::OVERLAY];

/// Returns the token index after a possibly qualified name.
fn name_end(tokens: &[TokenWithSpan], name: usize) -> usize {
    let mut end = name + 1;
    while tokens.get(end).is_some_and(|token| token.token == Token::Period) {
        end += 2;
    }
    end
}
