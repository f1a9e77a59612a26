//! What makes an index or a key hash-sharded: CockroachDB's `USING HASH` and `WITH (bucket_count = n)` behind its columns.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::cursor::Cursor;

/// Of `USING HASH` that does not say how many.
const DEFAULT_BUCKETS: u8 = 16;
/// A scan that is not for one key reads all of them; and each is one digit in keys.
const MAX_BUCKETS: u8 = 128;

/// `bucket_count`, if `WITH (…)` is next and has it. Its other parameters are about PostgreSQL's pages, and mean nothing here.
fn counted(cursor: &mut Cursor<'_>) -> SqlResult<Option<u8>> {
    let mut list = Cursor { ..*cursor };
    if !list.eat("with") || !list.eat_token(&Token::LParen) {
        return Ok(None);
    }
    let mut count = None;
    while !list.at_end() && !list.eat_token(&Token::RParen) {
        if !list.eat("bucket_count") {
            list.index += 1;
            continue;
        }
        list.expect_token(&Token::Eq)?;
        let said = list.number().or_else(|| list.string()).ok_or_else(|| list.error())?;
        let valid = said.parse().ok().filter(|count| (2..=MAX_BUCKETS).contains(count));
        count = Some(valid.ok_or_else(|| {
            let text = format!("value {said} out of bounds for option \"bucket_count\"");
            let detail = format!("Valid values are between \"2\" and \"{MAX_BUCKETS}\".");
            SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text).detail(detail)
        })?);
    }
    if count.is_some() {
        cursor.index = list.index;
    }
    Ok(count)
}

/// How many buckets what is next asks for; zero if it is about something else.
pub(super) fn of_key(cursor: &mut Cursor<'_>) -> SqlResult<u8> {
    let unsaid = if cursor.eat("using hash") { DEFAULT_BUCKETS } else { 0 };
    Ok(counted(cursor)?.unwrap_or(unsaid))
}

/// CREATE INDEX without what it says of buckets, and how many those are. `USING hash` before the columns is PostgreSQL's method.
pub(super) fn of_index(cursor: &Cursor<'_>) -> SqlResult<(Vec<TokenWithSpan>, u8)> {
    let mut part = Cursor { index: 0, ..*cursor };
    let (mut kept, mut buckets) = (Vec::with_capacity(part.tokens.len()), 0);
    let mut is_behind_columns = false;
    while !part.at_end() && !part.is("where") {
        if is_behind_columns && let said @ 1.. = of_key(&mut part)? {
            buckets = said;
            continue;
        }
        is_behind_columns |= part.peek() == Some(&Token::LParen);
        kept.extend_from_slice(group(&mut part));
    }
    kept.extend_from_slice(&part.tokens[part.index..]);
    Ok((kept, buckets))
}

/// The next token; with all up to its partner, if it opens parentheses.
pub(super) fn group<'t>(cursor: &mut Cursor<'t>) -> &'t [TokenWithSpan] {
    let (start, mut depth) = (cursor.index, 0usize);
    while let Some(token) = cursor.peek() {
        cursor.index += 1;
        match token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth == 0 {
            break;
        }
    }
    &cursor.tokens[start..cursor.index]
}
