//! LIKE in the column list of CREATE TABLE. sqlparser cannot combine it with other items.

use std::collections::BTreeSet;

use sql_values::error::SqlResult;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::Name;
use crate::cursor::Cursor;

/// A LIKE clause, which copies another relation's columns.
#[derive(Clone, Debug)]
pub struct Like {
    /// The number of explicit columns before this clause.
    pub at: usize,
    /// The relation.
    pub source: Name,
    /// The additional properties to copy.
    pub including: BTreeSet<LikePart>,
}

/// A property that LIKE … INCLUDING can copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "each is the word behind INCLUDING")]
pub enum LikePart {
    Comments,
    Compression,
    Constraints,
    Defaults,
    Generated,
    Identity,
    Indexes,
    Statistics,
    Storage,
}

const PARTS: [(&str, LikePart); 9] = [
    ("comments", LikePart::Comments),
    ("compression", LikePart::Compression),
    ("constraints", LikePart::Constraints),
    ("defaults", LikePart::Defaults),
    ("generated", LikePart::Generated),
    ("identity", LikePart::Identity),
    ("indexes", LikePart::Indexes),
    ("statistics", LikePart::Statistics),
    ("storage", LikePart::Storage),
];

/// Keywords that start a table constraint.
pub(super) const CONSTRAINTS: [&str; 6] =
    ["constraint", "primary", "unique", "check", "foreign", "exclude"];

/// Extracts LIKE clauses from the column list, which is the first parenthesized list.
pub(super) fn taken(
    cursor: &Cursor<'_>,
    tokens: &[TokenWithSpan],
) -> SqlResult<(Vec<TokenWithSpan>, Vec<Like>)> {
    let at = |index: usize| Cursor { tokens, index, ..*cursor };
    let is_like = |index: usize| index > 0 && at(index).is("like");
    let begins = |index: usize| {
        matches!(tokens[index - 1].token, Token::LParen | Token::Comma) && is_like(index)
    };
    let open = tokens.iter().position(|token| token.token == Token::LParen);
    let Some(open) = open.filter(|_| (1..tokens.len()).any(begins)) else {
        return Ok((tokens.to_vec(), Vec::new()));
    };
    let mut kept = tokens[..=open].to_vec();
    let mut likes = Vec::new();
    let mut columns = 0;
    let mut start = open + 1;
    let mut depth = 0;
    for (index, token) in tokens.iter().enumerate().skip(open + 1) {
        match token.token {
            Token::LParen => depth += 1,
            Token::RParen if depth > 0 => depth -= 1,
            Token::Comma | Token::RParen if depth == 0 => {
                let mut item = Cursor { tokens: &tokens[..index], index: start, ..*cursor };
                if item.eat("like") {
                    likes.push(like(&mut item, columns)?);
                } else {
                    columns += usize::from(!CONSTRAINTS.iter().any(|word| item.is(word)));
                    if kept.len() > open + 1 {
                        kept.push(TokenWithSpan::new(Token::Comma, tokens[start - 1].span));
                    }
                    kept.extend_from_slice(&tokens[start..index]);
                }
                start = index + 1;
                if token.token == Token::RParen {
                    kept.extend_from_slice(&tokens[index..]);
                    break;
                }
            }
            _ => {}
        }
    }
    Ok((kept, likes))
}

/// Parses a LIKE clause after its keyword.
fn like(cursor: &mut Cursor<'_>, at: usize) -> SqlResult<Like> {
    let source = cursor.name()?;
    let mut including = BTreeSet::new();
    loop {
        let includes = cursor.eat("including");
        if !includes && !cursor.eat("excluding") {
            cursor.finish()?;
            return Ok(Like { at, source, including });
        }
        let all = cursor.eat("all");
        let one = PARTS.iter().find(|(word, _)| !all && cursor.eat(word));
        if !all && one.is_none() {
            return Err(cursor.error());
        }
        for (_, part) in PARTS.iter().filter(|part| all || one == Some(part)) {
            match includes {
                true => including.insert(*part),
                false => including.remove(part),
            };
        }
    }
}
