//! Partitioning and inheritance clauses, extracted from CREATE TABLE before sqlparser runs. ALTER
//! TABLE shares the parser for bounds.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::CollationDef;
use sqlparser::ast;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::like::CONSTRAINTS;
use crate::Name;
use crate::cursor::Cursor;
use crate::dialect::subquery::is_word;
use crate::name::fold;
use crate::relation::plainly;

/// PARTITION BY.
#[derive(Clone, Debug)]
pub struct PartitionBy {
    /// `range`, `list` or `hash`. Not validated here.
    pub strategy: String,
    /// The parts of the key.
    pub parts: Vec<PartitionKeyPart>,
}

/// A part of a partition key.
#[derive(Clone, Debug)]
pub struct PartitionKeyPart {
    /// A column, or none for an expression.
    pub column: Option<String>,
    /// The expression as SQL text.
    pub expr: String,
    /// The expression with its bytewise COLLATE clause, if `expr` omits one.
    pub collated: Option<String>,
    /// The operator class, if one is named.
    pub class: Option<String>,
    /// The position in the query text.
    pub position: Option<u32>,
}

/// PARTITION OF.
#[derive(Clone, Debug)]
pub struct PartitionOf {
    /// The partitioned table.
    pub parent: Name,
    /// The partition bound.
    pub bound: PartitionBound,
}

/// FOR VALUES or DEFAULT. Values are kept as SQL text.
#[derive(Clone, Debug)]
pub enum PartitionBound {
    /// DEFAULT.
    Default,
    /// IN.
    List(Vec<String>),
    /// FROM … TO.
    Range(Vec<PartitionEdge>, Vec<PartitionEdge>),
    /// WITH (MODULUS, REMAINDER).
    Hash {
        /// The modulus.
        modulus: i64,
        /// The remainder.
        remainder: i64,
    },
}

/// One column of a range partition bound.
#[derive(Clone, Debug)]
pub enum PartitionEdge {
    /// MINVALUE.
    Least,
    /// A value as SQL text.
    Value(String),
    /// MAXVALUE.
    Greatest,
}

/// The partitioning and inheritance clauses of CREATE TABLE.
#[derive(Clone, Debug, Default)]
pub(super) struct PartitionClauses {
    pub(super) by: Option<PartitionBy>,
    pub(super) of: Option<PartitionOf>,
    pub(super) inherits: Vec<Name>,
}

/// Splits a parenthesized list into the tokens of each expression.
fn expressions<'a>(cursor: &mut Cursor<'a>) -> SqlResult<Vec<&'a [TokenWithSpan]>> {
    cursor.expect_token(&Token::LParen)?;
    let mut found = Vec::new();
    let mut depth = 0;
    let mut start = cursor.index;
    loop {
        let token = cursor.peek().ok_or_else(|| cursor.error())?;
        match token {
            Token::LParen | Token::LBracket => depth += 1,
            Token::RParen | Token::RBracket if depth > 0 => depth -= 1,
            Token::Comma | Token::RParen if depth == 0 => {
                if start == cursor.index {
                    return Err(cursor.error());
                }
                found.push(&cursor.tokens[start..cursor.index]);
                start = cursor.index + 1;
                if *token == Token::RParen {
                    cursor.index += 1;
                    return Ok(found);
                }
            }
            _ => {}
        }
        cursor.index += 1;
    }
}

fn text_of(cursor: &Cursor<'_>, tokens: &[TokenWithSpan]) -> SqlResult<String> {
    let expr = cursor.source.parse(tokens, cursor.end, |parser| parser.parse_expr())?;
    Ok(plainly(&expr))
}

fn is_class(before: &Token, last: &Token) -> bool {
    let ends = match before {
        Token::Word(word) => !word.value.eq_ignore_ascii_case("collate"),
        Token::RParen => true,
        _ => false,
    };
    ends && matches!(last, Token::Word(_))
}

fn key_part(cursor: &Cursor<'_>, tokens: &[TokenWithSpan]) -> SqlResult<PartitionKeyPart> {
    let position = tokens.first().and_then(|token| cursor.source.source_map.of_span(token.span));
    let (tokens, class) = match tokens {
        [key @ .., before, last] if is_class(&before.token, &last.token) => {
            let name = last.token.to_string().trim_matches('"').to_ascii_lowercase();
            (&tokens[..key.len() + 1], Some(name))
        }
        tokens => (tokens, None),
    };
    let expr = cursor.source.parse(tokens, cursor.end, |parser| parser.parse_expr())?;
    let mut bare = &*expr;
    let mut collated = None;
    while let ast::Expr::Nested(inner) | ast::Expr::Collate { expr: inner, .. } = bare {
        if let ast::Expr::Collate { collation, .. } = bare
            && crate::name::parts(collation)?
                .last()
                .and_then(|name| CollationDef::named(name))
                .is_none_or(|def| def.is_icu)
        {
            // Keep this collation, because it is part of the key's type.
            break;
        }
        if matches!(bare, ast::Expr::Collate { .. }) {
            collated.get_or_insert_with(|| plainly(bare));
        }
        bare = inner;
    }
    let column = match bare {
        ast::Expr::Identifier(ident) => Some(fold(ident)),
        _ => None,
    };
    Ok(PartitionKeyPart { column, expr: plainly(bare), collated, class, position })
}

/// FOR VALUES …, or DEFAULT.
pub(super) fn bound(cursor: &mut Cursor<'_>) -> SqlResult<PartitionBound> {
    if cursor.eat("default") {
        return Ok(PartitionBound::Default);
    }
    cursor.expect("for values")?;
    if cursor.eat("in") {
        let values = expressions(cursor)?.into_iter().map(|tokens| text_of(cursor, tokens));
        return Ok(PartitionBound::List(values.collect::<SqlResult<_>>()?));
    }
    if cursor.eat("from") {
        let from = edges(cursor)?;
        cursor.expect("to")?;
        return Ok(PartitionBound::Range(from, edges(cursor)?));
    }
    cursor.expect("with")?;
    cursor.expect_token(&Token::LParen)?;
    let mut modulus = None;
    let mut remainder = None;
    loop {
        let start = cursor.index;
        let (place, word) = match cursor.ident()?.as_str() {
            "modulus" => (&mut modulus, "modulus"),
            "remainder" => (&mut remainder, "remainder"),
            other => {
                cursor.index = start;
                let text = format!("unrecognized hash partition bound specification \"{other}\"");
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(cursor.position()));
            }
        };
        let number = cursor.number().and_then(|text| text.parse::<i64>().ok());
        let number = number.ok_or_else(|| cursor.error())?;
        if place.replace(number).is_some() {
            let text = format!("{word} for hash partition provided more than once");
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, text));
        }
        if cursor.eat_token(&Token::RParen) {
            break;
        }
        cursor.expect_token(&Token::Comma)?;
    }
    match (modulus, remainder) {
        (Some(modulus), Some(remainder)) => Ok(PartitionBound::Hash { modulus, remainder }),
        (None, _) => {
            let text = "modulus for hash partition must be specified";
            Err(SqlError::new(SqlState::SYNTAX_ERROR, text))
        }
        _ => {
            let text = "remainder for hash partition must be specified";
            Err(SqlError::new(SqlState::SYNTAX_ERROR, text))
        }
    }
}

fn edges(cursor: &mut Cursor<'_>) -> SqlResult<Vec<PartitionEdge>> {
    let edge = |tokens: &[TokenWithSpan]| {
        let only = Cursor { tokens, index: 0, ..*cursor };
        Ok(match tokens {
            [_] if only.is("minvalue") => PartitionEdge::Least,
            [_] if only.is("maxvalue") => PartitionEdge::Greatest,
            tokens => PartitionEdge::Value(text_of(&only, tokens)?),
        })
    };
    let mut rest = Cursor { ..*cursor };
    let parts = expressions(&mut rest)?;
    let edges = parts.into_iter().map(edge).collect::<SqlResult<_>>()?;
    cursor.index = rest.index;
    Ok(edges)
}

/// Inserts placeholder types into a partition's column list. The real types come from the parent.
fn typed(cursor: &Cursor<'_>, tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let Some(open) = tokens.iter().position(|token| token.token == Token::LParen) else {
        return tokens;
    };
    // These parentheses hold storage parameters, as in WITH (fillfactor = 70).
    if open > 0 && (Cursor { tokens: &tokens, index: open - 1, ..*cursor }).is("with") {
        return tokens;
    }
    let mut typed = Vec::new();
    let mut depth = 0;
    let mut begins = false;
    let mut closed = false;
    let mut index = 0;
    while let Some(token) = tokens.get(index) {
        let here = Cursor { tokens: &tokens, index, ..*cursor };
        let was_first = std::mem::replace(&mut begins, false);
        typed.push(token.clone());
        index += 1;
        match token.token {
            _ if closed => {}
            Token::LParen => {
                depth += 1;
                begins = here.index == open;
            }
            Token::RParen => {
                depth -= 1;
                closed = depth == 0;
            }
            Token::Comma => begins = depth == 1,
            _ if was_first && !CONSTRAINTS.iter().any(|word| here.is(word)) => {
                typed.push(TokenWithSpan::new(Token::make_word("int4", None), token.span));
                if here.is_at(1, "with") && here.is_at(2, "options") {
                    index += 2;
                }
            }
            _ => {}
        }
    }
    typed
}

/// Extracts PARTITION BY, PARTITION OF and INHERITS from CREATE TABLE.
pub(super) fn taken(cursor: &Cursor<'_>) -> SqlResult<(Vec<TokenWithSpan>, PartitionClauses)> {
    let mut rest = Cursor { ..*cursor };
    let mut kept = Vec::with_capacity(cursor.tokens.len());
    let mut taken = PartitionClauses::default();
    let mut depth = 0;
    rest.index = 0;
    while let Some(token) = cursor.tokens.get(rest.index) {
        match token.token {
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            _ => {}
        }
        let is_table_name = kept.last().is_some_and(|before: &TokenWithSpan| {
            let before_name = [Keyword::EXISTS, Keyword::TABLE];
            before.token == Token::Period
                || before_name.into_iter().any(|it| is_word(&before.token, it))
        });
        if depth > 0 || rest.index <= cursor.index || is_table_name {
            kept.push(token.clone());
            rest.index += 1;
        } else if taken.of.is_none() && rest.eat("partition of") {
            let parent = rest.name()?;
            taken.of = Some(PartitionOf { parent, bound: PartitionBound::Default });
            if rest.peek() == Some(&Token::LParen) {
                let start = rest.index;
                expressions(&mut rest)?;
                kept.extend_from_slice(&cursor.tokens[start..rest.index]);
            }
            let bound = bound(&mut rest)?;
            if let Some(of) = &mut taken.of {
                of.bound = bound;
            }
        } else if taken.by.is_none() && rest.eat("partition by") {
            let strategy = rest.ident()?;
            let parts = expressions(&mut rest)?;
            let parts = parts.into_iter().map(|part| key_part(&rest, part));
            taken.by = Some(PartitionBy { strategy, parts: parts.collect::<SqlResult<_>>()? });
        } else if taken.inherits.is_empty() && rest.eat("inherits") {
            rest.expect_token(&Token::LParen)?;
            taken.inherits = rest.list(|rest| rest.name())?;
            rest.expect_token(&Token::RParen)?;
        } else {
            kept.push(token.clone());
            rest.index += 1;
        }
    }
    if taken.of.is_some() {
        kept = typed(cursor, kept);
    }
    Ok((kept, taken))
}
