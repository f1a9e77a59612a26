//! Multi-statement query strings, parsed with bounded memory.
//!
//! The whole text is parsed first, because a syntax error in any statement must prevent all of them
//! from running. A tree can be a thousand times the size of its text, and a text may have a million
//! statements. Only the first trees are therefore kept, and the rest are parsed again on demand.
//!
//! Memory for tokens and trees is reserved before allocation and held for the tree's lifetime. It
//! is charged to the node rather than the statement, because `work_mem` does not govern its size.

use std::collections::VecDeque;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Pool;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::dialect::subquery::is_word;
use super::lexical::StatementTokens;
use super::source::Text;
use super::source_map::SourceMap;
use super::statement::{Parsed, TreeReservation};
use super::{cancel, escapes, scan};

/// Trees are kept for this many bytes of text, and always for the first statement.
const KEPT_TEXT: usize = 16 << 10;

/// Worst-case bytes of tree and plan per token, as in `VALUES (1), (1)`.
const TREE_BYTES: usize = 512;

/// Additional bytes per SELECT or VALUES.
const SELECT_BYTES: usize = 16 << 10;

/// The remaining statements of a query string.
pub struct Script {
    text: String,
    /// Set if there are deferred statements.
    pool: Option<Pool>,
    /// The next statements, already parsed.
    parsed: VecDeque<Parsed>,
    /// The following statements, to be parsed again.
    later: VecDeque<DeferredStatement>,
}

/// The location of a statement in the text.
struct DeferredStatement {
    /// The byte range, including any semicolon.
    from: usize,
    to: usize,
    /// The number of characters before the statement.
    before: u32,
}

impl Script {
    /// Returns a script without statements.
    pub fn empty() -> Script {
        Script { text: String::new(), pool: None, parsed: VecDeque::new(), later: VecDeque::new() }
    }

    pub(crate) fn of(parsed: Parsed) -> Script {
        Script { parsed: [parsed].into(), ..Script::empty() }
    }

    /// Parses a short text that is known to have one statement.
    pub fn read_one(text: &str) -> SqlResult<Parsed> {
        let first = Script::read(text, &Pool::new(usize::MAX))?.next();
        first.ok_or_else(|| SqlError::internal("the text has no statement"))?
    }

    /// Parses any number of statements, skipping empty ones, and charges their trees to `pool`. An
    /// error in any statement fails the whole text.
    ///
    /// # Errors
    ///
    /// The first syntax error, 54000 or 54001 for an oversized statement, or 53200 if memory runs
    /// out.
    pub fn read(text: &str, pool: &Pool) -> SqlResult<Script> {
        Script::read_with(text, pool, no_empty_identifier)
    }

    /// Like [`Script::read`], with the check that is applied to each statement's tokens.
    pub(crate) fn read_with(
        text: &str,
        pool: &Pool,
        check: fn(&[TokenWithSpan], &SourceMap) -> SqlResult<()>,
    ) -> SqlResult<Script> {
        let mut script = Script::empty();
        let mut kept = 0;
        let mut held = pool.reserve();
        let mut read = Text::read(text, 0, &mut held)?;
        for piece in std::mem::take(&mut read.pieces) {
            let (Some(first), Some(last)) = (piece.0.first(), piece.1.as_ref().or(piece.0.last()))
            else {
                continue;
            };
            let from = read.source_map.byte_at(text, first.span.start);
            let to = read.source_map.byte_at(text, last.span.end);
            let before = read.source_map.of_span(first.span).unwrap_or(1) - 1;
            check(&piece.0, &read.source_map)?;
            kept += to - from;
            let parsed = Script::parse(pool, &read, piece)?;
            if kept <= KEPT_TEXT || script.parsed.is_empty() {
                script.parsed.push_back(parsed);
            } else {
                script.later.push_back(DeferredStatement { from, to, before });
            }
        }
        if !script.later.is_empty() {
            script.text = text.to_owned();
            script.pool = Some(pool.clone());
        }
        Ok(script)
    }

    pub(crate) fn parse(
        pool: &Pool,
        read: &Text<'_>,
        (mut tokens, end): StatementTokens,
    ) -> SqlResult<Parsed> {
        let mut bytes = pool.reserve();
        bytes.grow(bytes_of(&tokens))?;
        let source = read.source(&mut tokens)?;
        let text = match (tokens.first(), tokens.last()) {
            (Some(first), Some(last)) => source.slice(first, last).to_owned(),
            _ => String::new(),
        };
        // Parsing consumes the tokens, so a failed statement is tokenized again to classify its
        // error.
        let again = || {
            let read = Text::read(&text, 0, &mut pool.reserve());
            read.ok()
                .and_then(|mut read| read.pieces.pop())
                .map(|piece| piece.0)
                .unwrap_or_default()
        };
        let statement = super::statement(&source, tokens, end.as_ref());
        cancel::check_not_stopped()?;
        let statement = statement.map_err(|error| super::unsupported::explained(error, again))?;
        let as_of = source.source_map.as_of();
        Ok(Parsed {
            text,
            statement,
            as_of,
            query_id: Default::default(),
            _held: Some(TreeReservation::new(bytes)),
        })
    }

    fn parse_later(&self, later: &DeferredStatement) -> SqlResult<Parsed> {
        let pool =
            self.pool.as_ref().ok_or_else(|| SqlError::internal("the script has no pool"))?;
        let part = self.text.get(later.from..later.to).unwrap_or_default();
        let mut read = Text::read(part, later.before, &mut pool.reserve())?;
        let piece = std::mem::take(&mut read.pieces).into_iter().next();
        Script::parse(pool, &read, piece.unwrap_or_default())
    }

    /// Estimates the memory that the syntax trees of a text occupy, without parsing it. Unlike the
    /// reservation for parsing, this is the typical size and leaves out the plans.
    pub fn tree_bytes(text: &str) -> usize {
        /// Bytes of tree per byte of text outside literals and comments.
        const CODE_BYTES: usize = 40;
        let mut from = 0;
        let mut code = 0;
        while from < text.len() {
            if escapes::begins(&text.as_bytes()[from..]) {
                from = escapes::read(text, from, |_| 0).map_or(text.len(), |(_, end)| end);
                continue;
            }
            let part = scan::part(text, from);
            (from, code) = (part.end, code + part.tokens);
        }
        let is_query =
            |word: &&[u8]| [b"select", b"values"].iter().any(|it| word.eq_ignore_ascii_case(*it));
        let queries = text.as_bytes().windows("select".len()).filter(is_query).count();
        code * CODE_BYTES + queries.min(code) * SELECT_BYTES / 4 + 2 * text.len()
    }

    /// Returns whether the next statement has to be parsed again.
    pub fn is_next_deferred(&self) -> bool {
        self.parsed.is_empty() && !self.later.is_empty()
    }

    /// How many statements are left.
    pub fn len(&self) -> usize {
        self.parsed.len() + self.later.len()
    }

    /// True iff none is left.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Refuses `""`. A stored object may have that name, so generated statements are not
/// checked, and a client may still use it to rename the object.
fn no_empty_identifier(tokens: &[TokenWithSpan], source_map: &SourceMap) -> SqlResult<()> {
    let renames = tokens.first().is_some_and(|first| is_word(&first.token, Keyword::ALTER))
        && tokens.iter().any(|token| is_word(&token.token, Keyword::RENAME));
    let checked = if renames { &tokens[tokens.len() - 1..] } else { tokens };
    let is_empty =
        |token: &&TokenWithSpan| matches!(&token.token, Token::Word(word) if word.value.is_empty());
    let Some(empty) = checked.iter().find(is_empty) else { return Ok(()) };
    let text = r#"zero-length delimited identifier at or near """""#;
    Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(source_map.of_span(empty.span)))
}

/// Estimates the size of a statement's tree and plan from its tokens.
fn bytes_of(tokens: &[TokenWithSpan]) -> usize {
    let is_select = |token: &&TokenWithSpan| {
        is_word(&token.token, Keyword::SELECT) || is_word(&token.token, Keyword::VALUES)
    };
    let selects = tokens.iter().filter(is_select).count();
    tokens.len().saturating_mul(TREE_BYTES).saturating_add(selects * SELECT_BYTES)
}

impl Iterator for Script {
    type Item = SqlResult<Parsed>;

    fn next(&mut self) -> Option<SqlResult<Parsed>> {
        if let Some(parsed) = self.parsed.pop_front() {
            return Some(Ok(parsed));
        }
        let later = self.later.pop_front()?;
        Some(self.parse_later(&later))
    }
}
