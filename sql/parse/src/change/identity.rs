//! Columns whose values a sequence gives, in the forms that sqlparser does not read; and what else it does not read of a
//! column.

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
    /// A serial type: the default is the next value of a sequence that goes with the column.
    Serial,
    /// GENERATED … AS IDENTITY.
    Identity {
        /// ALWAYS instead of BY DEFAULT.
        always: bool,
        /// What is said of its sequence.
        options: Vec<SequenceOption>,
    },
}

/// What a change of an identity column says.
#[derive(Clone, Debug)]
pub enum IdentityChange {
    /// SET GENERATED: ALWAYS (true) or BY DEFAULT.
    Always(bool),
    /// Of its sequence: SET, or RESTART.
    Option(SequenceOption),
}

/// What the tree of a statement does not say of its columns, in their order.
#[derive(Debug, Default)]
pub(super) struct Said {
    /// Of the sequence of each identity column.
    pub(super) identities: VecDeque<Vec<SequenceOption>>,
    /// Of each column with UNIQUE: NULLS NOT DISTINCT.
    pub(super) nulls_equal: VecDeque<bool>,
    /// Of each PRIMARY KEY and UNIQUE of a column: its storage clauses.
    pub(super) column_buckets: VecDeque<buckets::Storage>,
    /// The same of those of the table.
    pub(super) table_buckets: VecDeque<buckets::Storage>,
}

/// The tokens as a syntax tree, without what stands in parentheses behind AS IDENTITY, which sqlparser knows in one order
/// alone, without what a column's UNIQUE says of NULLs, and without what keys say of buckets.
pub(super) fn tree(
    cursor: &Cursor<'_>,
    tokens: &[TokenWithSpan],
) -> SqlResult<(Tree<ast::Statement>, Said)> {
    let mut said = Said::default();
    let mut kept = Vec::with_capacity(tokens.len());
    let mut part = Cursor { source: cursor.source, tokens, end: cursor.end, index: 0 };
    while let Some(token) = tokens.get(part.index) {
        let is_identity = part.is("identity") && part.index > 0 && {
            let before = &tokens[part.index - 1].token;
            matches!(before, Token::Word(word) if word.value.eq_ignore_ascii_case("as"))
        };
        let is_unique = part.is("unique");
        let is_primary = part.is("key")
            && part.index > 0
            && Cursor { index: part.index - 1, ..part }.is("primary");
        kept.push(token.clone());
        part.index += 1;
        if is_identity {
            said.identities.push_back(in_parentheses(&mut part)?);
        }
        if is_unique || is_primary {
            let start = part.index;
            let nulls_equal = part.eat("nulls not distinct");
            part.eat("nulls distinct");
            // A table's key has its columns behind it, or an index.
            if part.peek() == Some(&Token::LParen) {
                buckets::group(&mut part);
                if part.eat("include") {
                    buckets::group(&mut part);
                }
                kept.extend_from_slice(&tokens[start..part.index]);
                said.table_buckets.push_back(buckets::of_key(&mut part)?);
            } else if part.is("using") && !part.is_at(1, "hash") {
                part.index = start;
            } else {
                said.nulls_equal.extend(is_unique.then_some(nulls_equal));
                said.column_buckets.push_back(buckets::of_key(&mut part)?);
            }
        }
    }
    let tree = cursor.source.statement(kept, cursor.end)?;
    Ok((tree, said))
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
                    // SET DEFAULT and SET NOT NULL are others'.
                    cursor.index = start;
                    return Ok(changes);
                }
            }
        } else {
            return Ok(changes);
        }
    }
}
