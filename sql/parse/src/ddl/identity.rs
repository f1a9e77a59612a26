//! Identity columns, and other column clauses that sqlparser cannot parse.

use std::collections::VecDeque;

use sql_values::error::SqlResult;
use sql_values::stack::Tree;
use sqlparser::ast;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::buckets;
use super::sequence::{SequenceOption, option, options};
use crate::cursor::Cursor;

/// How a sequence gives a column its values.
#[derive(Clone, Debug)]
pub enum Generated {
    /// A serial type, whose default is the next value of an owned sequence.
    Serial,
    /// GENERATED … AS IDENTITY.
    Identity {
        /// ALWAYS instead of BY DEFAULT.
        always: bool,
        /// The sequence options.
        options: Vec<SequenceOption>,
    },
}

/// A change to an identity column.
#[derive(Clone, Debug)]
pub enum IdentityChange {
    /// SET GENERATED: ALWAYS (true) or BY DEFAULT.
    Always(bool),
    /// SET with a sequence option, or RESTART.
    Option(SequenceOption),
}

/// Clauses stripped before sqlparser runs, in source order.
#[derive(Debug, Default)]
pub(super) struct ExtractedClauses {
    /// The sequence options of each identity column.
    pub(super) identities: VecDeque<Vec<SequenceOption>>,
    /// Whether each generated column is VIRTUAL.
    pub(super) are_virtual: VecDeque<bool>,
    /// Whether each inline UNIQUE has NULLS NOT DISTINCT.
    pub(super) nulls_equal: VecDeque<bool>,
    /// The storage clauses of each inline PRIMARY KEY and UNIQUE.
    pub(super) column_buckets: VecDeque<buckets::Storage>,
    /// The storage clauses of each table-level PRIMARY KEY, UNIQUE and EXCLUDE.
    pub(super) table_buckets: VecDeque<buckets::Storage>,
    /// Each STORAGE and COMPRESSION clause, with the name of its column.
    pub(super) tuning: Vec<(String, super::table_element::TuningChange)>,
}

/// Parses the tokens after extracting identity options (which sqlparser accepts in only one order),
/// VIRTUAL, the NULLS clause of inline UNIQUE, and the storage clauses of keys.
pub(super) fn tree(
    cursor: &Cursor<'_>,
    tokens: &[TokenWithSpan],
) -> SqlResult<(Tree<ast::Statement>, ExtractedClauses)> {
    let mut clauses = ExtractedClauses::default();
    let tokens = &super::table_element::plain(cursor, tokens, &mut clauses.tuning)?[..];
    let mut kept = Vec::with_capacity(tokens.len());
    let mut part = Cursor { source: cursor.source, tokens, end: cursor.end, index: 0 };
    while let Some(token) = tokens.get(part.index) {
        let start = part.index;
        let mut ahead = Cursor { ..part };
        if ahead.eat("generated always as") && ahead.peek() == Some(&Token::LParen) {
            // sqlparser requires STORED.
            buckets::group(&mut ahead);
            kept.extend_from_slice(&tokens[start..ahead.index]);
            kept.push(TokenWithSpan::new(Token::make_keyword("STORED"), token.span));
            let is_virtual = ahead.eat("virtual") || !ahead.eat("stored");
            clauses.are_virtual.push_back(is_virtual);
            part.index = ahead.index;
            continue;
        }
        let is_identity = part.is("identity") && part.index > 0 && {
            let before = &tokens[part.index - 1].token;
            matches!(before, Token::Word(word) if word.value.eq_ignore_ascii_case("as"))
        };
        let is_unique = part.is("unique");
        let is_exclusion = part.is("exclude");
        let is_primary = part.is("key")
            && part.index > 0
            && Cursor { index: part.index - 1, ..part }.is("primary");
        kept.push(token.clone());
        part.index += 1;
        if is_identity {
            clauses.identities.push_back(in_parentheses(&mut part)?);
        }
        if is_exclusion && let Some(end) = end_of_exclusion_columns(&part) {
            kept.extend_from_slice(&tokens[part.index..end]);
            part.index = end;
            clauses.table_buckets.push_back(buckets::of_key(&mut part)?);
        }
        if is_unique || is_primary {
            let start = part.index;
            let nulls_equal = part.eat("nulls not distinct");
            part.eat("nulls distinct");
            // A table-level key is followed by a column list or USING INDEX.
            if part.peek() == Some(&Token::LParen) {
                buckets::group(&mut part);
                if part.eat("include") {
                    buckets::group(&mut part);
                }
                kept.extend_from_slice(&tokens[start..part.index]);
                clauses.table_buckets.push_back(buckets::of_key(&mut part)?);
            } else if part.is("using") && !part.is_at(1, "hash") {
                part.index = start;
            } else {
                clauses.nulls_equal.extend(is_unique.then_some(nulls_equal));
                clauses.column_buckets.push_back(buckets::of_key(&mut part)?);
            }
        }
    }
    let tree = cursor.source.statement(kept, cursor.end)?;
    Ok((tree, clauses))
}

/// Finds the end of `[USING method] (... WITH operator) [INCLUDE (...)]`, if that is next.
fn end_of_exclusion_columns(cursor: &Cursor<'_>) -> Option<usize> {
    let start = cursor.index + if cursor.is("using") { 2 } else { 0 };
    let mut part = Cursor { index: start, ..*cursor };
    part.peek().filter(|token| **token == Token::LParen)?;
    buckets::group(&mut part);
    // A table or function may be named `exclude`.
    let has_operator = (start..part.index).any(|index| Cursor { index, ..*cursor }.is("with"));
    let before = cursor.index.checked_sub(2).map(|index| Cursor { index, ..*cursor })?;
    let is_table =
        before.is("table") || before.is("exists") || before.peek() == Some(&Token::Period);
    if part.eat("include") {
        buckets::group(&mut part);
    }
    (has_operator && !is_table).then_some(part.index)
}

pub(super) fn in_parentheses(cursor: &mut Cursor<'_>) -> SqlResult<Vec<SequenceOption>> {
    if !cursor.eat_token(&Token::LParen) {
        return Ok(Vec::new());
    }
    let options = options(cursor)?;
    if options.is_empty() {
        return Err(cursor.error());
    }
    cursor.expect_token(&Token::RParen)?;
    Ok(options)
}

/// ALWAYS or BY DEFAULT.
pub(super) fn always(cursor: &mut Cursor<'_>) -> SqlResult<bool> {
    if cursor.eat("always") {
        return Ok(true);
    }
    cursor.expect("by default").map(|()| false)
}

pub(super) fn changes(cursor: &mut Cursor<'_>) -> SqlResult<Vec<IdentityChange>> {
    let mut changes = Vec::new();
    loop {
        let start = cursor.index;
        if cursor.is("restart") {
            changes.extend(option(cursor)?.map(IdentityChange::Option));
        } else if cursor.eat("set generated") {
            changes.push(IdentityChange::Always(always(cursor)?));
        } else if cursor.eat("set") {
            match option(cursor)? {
                Some(option) => changes.push(IdentityChange::Option(option)),
                None => {
                    // SET DEFAULT and SET NOT NULL are parsed elsewhere.
                    cursor.index = start;
                    return Ok(changes);
                }
            }
        } else {
            return Ok(changes);
        }
    }
}
