//! Hash sharding clauses after index columns: CockroachDB's `USING HASH` and
//! `WITH (bucket_count = n)`.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::cursor::Cursor;

/// The bucket count of a plain `USING HASH`.
const DEFAULT_BUCKETS: u8 = 16;
/// Limited because range scans read every bucket, and a bucket must fit in one key digit.
const MAX_BUCKETS: u8 = 128;

/// The storage clauses after the columns of an index or key.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Storage {
    /// The number of buckets, or zero if the index is not hash-sharded.
    pub(super) buckets: u8,
    /// The parameters other than `bucket_count`.
    pub(super) options: Vec<(String, String)>,
}

/// Parses `USING HASH` and `WITH (...)`, if they are next.
pub(super) fn of_key(cursor: &mut Cursor<'_>) -> SqlResult<Storage> {
    let mut buckets = if cursor.eat("using hash") { DEFAULT_BUCKETS } else { 0 };
    let mut options =
        if cursor.eat("with") { super::view::option_list(cursor)? } else { Vec::new() };
    for (_, count) in options.extract_if(.., |(name, _)| name == "bucket_count") {
        let valid = count.parse().ok().filter(|count| (2..=MAX_BUCKETS).contains(count));
        buckets = valid.ok_or_else(|| {
            let text = format!("value {count} out of bounds for option \"bucket_count\"");
            let detail = format!("Valid values are between \"2\" and \"{MAX_BUCKETS}\".");
            SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text).detail(detail)
        })?;
    }
    Ok(Storage { buckets, options })
}

/// Splits CREATE INDEX into its storage clauses and the remaining tokens.
/// `USING hash` before the columns is PostgreSQL's method.
pub(super) fn of_index(cursor: &Cursor<'_>) -> SqlResult<(Vec<TokenWithSpan>, Storage)> {
    let mut part = Cursor { index: 0, ..*cursor };
    let mut kept = Vec::with_capacity(part.tokens.len());
    let mut storage = Storage::default();
    let mut is_behind_columns = false;
    while !part.at_end() && !part.is("where") {
        if is_behind_columns
            && let found = of_key(&mut part)?
            && found != Storage::default()
        {
            if found.buckets > 0 {
                storage.buckets = found.buckets;
            }
            storage.options.extend(found.options);
            continue;
        }
        is_behind_columns |= part.peek() == Some(&Token::LParen);
        kept.extend_from_slice(group(&mut part));
    }
    kept.extend_from_slice(&part.tokens[part.index..]);
    Ok((kept, storage))
}

/// Consumes the next token or parenthesized group.
pub(super) fn group<'t>(cursor: &mut Cursor<'t>) -> &'t [TokenWithSpan] {
    let start = cursor.index;
    let mut depth = 0usize;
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
