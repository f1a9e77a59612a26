//! Tokenizes a text, splits it into statements, applies limits and rewrites, and locates errors.

use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{Pool, Reservation};
use sql_values::stack::{PIECE, RED, Tree, grow_stack};
use sql_values::types::numeric::forms::leading_number;
use sqlparser::ast;
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan, Tokenizer};

use super::as_of;
use super::bounds::{self, MAX_RECURSION, too_complex};
use super::cancel;
use super::conflict;
use super::convert::Converter;
use super::current_of;
use super::dialect::{Postgres, json_clauses};
use super::escapes;
use super::extract;
use super::frame;
use super::keywords;
use super::lexical::{Pieces, StatementTokens};
use super::only;
use super::parts::{self, is};
use super::recursion;
use super::rewrite;
use super::row_lock;
use super::rows_from::{self, ROWS_FROM};
use super::scan;
use super::source_map::SourceMap;
use super::statement::Expression;
use super::{other_dialects, storage};

/// The longest text that is parsed, in bytes.
pub(crate) const MAX_TEXT: usize = 16 << 20;

/// Gives sqlparser Meridian's stack growth settings. Its defaults leave less headroom.
fn configure_parser_stack() {
    recursive::set_minimum_stack_size(RED);
    recursive::set_stack_allocation_size(PIECE);
}

/// A text with its tokens.
pub(crate) struct Text<'a> {
    text: &'a str,
    pub(crate) source_map: SourceMap,
    /// Each statement's tokens. The last statement has no semicolon.
    pub(crate) pieces: Vec<StatementTokens>,
    /// See [`Source::is_stored`].
    is_stored: bool,
}

impl<'a> Text<'a> {
    /// Tokenizes a text that starts `before` characters into the client's query string. Charges the
    /// tokens to `held`.
    pub(crate) fn read(text: &'a str, before: u32, held: &mut Reservation) -> SqlResult<Self> {
        if text.len() > MAX_TEXT {
            return Err(SqlError::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                format!("a statement's text may have at most {MAX_TEXT} bytes"),
            ));
        }
        let source_map = SourceMap::of(text, before);
        let mut pieces = Pieces::of(text, &source_map);
        let mut tokens = Vec::new();
        let mut from = 0;
        let mut start = Location::new(1, 1);
        cancel::begin_text();
        while from < text.len() {
            cancel::step(1)?;
            let number = leading_number(&text.as_bytes()[from..]);
            if number.is_some() || escapes::begins(&text.as_bytes()[from..]) {
                held.grow(size_of::<TokenWithSpan>())?;
                let place = |at| source_map.first() + text[..at].chars().count() as u32;
                let (token, end) = match number {
                    Some((length, digits)) => (Token::Number(digits, false), from + length),
                    None => escapes::read(text, from, place)?,
                };
                let end_of_token = shifted(start, end_of(&text[from..end]));
                let token = TokenWithSpan::new(token, Span::new(start, end_of_token));
                pieces.take(std::iter::once(token))?;
                from = end;
                start = end_of_token;
                continue;
            }
            let part = scan::part(text, from);
            held.grow(part.tokens.saturating_mul(size_of::<TokenWithSpan>()))?;
            cancel::step(part.tokens)?;
            let piece = &text[from..part.end];
            Tokenizer::new(&Postgres::default(), piece)
                .tokenize_with_location_into_buf_with_mapper(&mut tokens, |mut token| {
                    token.span.start = shifted(start, token.span.start);
                    token.span.end = shifted(start, token.span.end);
                    token
                })
                .map_err(|error| {
                    unterminated(text, &source_map, &error.message, shifted(start, error.location))
                })?;
            start = shifted(start, end_of(piece));
            pieces.take(tokens.drain(..))?;
            from = part.end;
        }
        let pieces = pieces.end();
        Ok(Text { text, source_map, pieces, is_stored: false })
    }

    /// Tokenizes the text of a definition.
    pub(crate) fn stored(text: &'a str) -> SqlResult<Self> {
        let read = Text::read(text, 0, &mut Pool::new(usize::MAX).reserve())?;
        Ok(Text { is_stored: true, ..read })
    }

    /// Checks the limits for one statement's tokens and applies all rewrites.
    pub(crate) fn source(&self, tokens: &mut Vec<TokenWithSpan>) -> SqlResult<Source<'a>> {
        cancel::step(tokens.len())?;
        let mut source_map = self.source_map.clone();
        keywords::hide(tokens);
        bounds::check(tokens, &source_map)?;
        // A scheduled statement is kept as text, and rewritten when that is parsed.
        if is(tokens.first(), Keyword::CREATE)
            && matches!(tokens.get(1).map(|token| &token.token),
                Some(Token::Word(word)) if word.value.eq_ignore_ascii_case("schedule"))
        {
            return Ok(Source {
                text: self.text,
                source_map: Arc::new(source_map),
                is_stored: false,
            });
        }
        super::xml::patch(tokens)?;
        as_of::patch(self.text, tokens, &mut source_map)?;
        json_clauses::mark(tokens);
        only::patch(tokens, &mut source_map);
        patch(tokens);
        cancel::step(tokens.len())?;
        frame::patch(tokens, &mut source_map);
        recursion::patch(tokens, &mut source_map);
        row_lock::patch(tokens, &mut source_map);
        conflict::patch(self.text, tokens, &mut source_map);
        current_of::patch(tokens, &mut source_map);
        extract::overriding(tokens, &mut source_map);
        storage::patch(tokens);
        parts::patch(tokens);
        parts::arrows(tokens);
        if tokens.iter().any(|token| is(Some(token), Keyword::GROUP)) {
            rewrite::grouping(tokens);
        }
        cancel::step(tokens.len())?;
        rewrite::fetched(tokens);
        rewrite::collation_for(tokens);
        rewrite::empty_lists(tokens);
        parts::cast_stars(tokens);
        rows_from::wrap_special_calls(tokens);
        rows_from::columns(tokens, |call, table| {
            let source = Source {
                text: self.text,
                source_map: Arc::new(source_map.clone()),
                is_stored: false,
            };
            let table = source.parse(table, None, |parser| parser.parse_table_factor())?;
            if let ast::TableFactor::Table { alias: Some(alias), .. } = &*table {
                source_map.record_row_columns(call, alias.columns.clone());
            }
            Ok(())
        })?;
        rewrite::unnamed(tokens);
        if tokens.iter().any(|token| is(Some(token), Keyword::REFERENCES)) {
            extract::set_columns(tokens, |target, columns| {
                source_map.record_set_columns(target, columns)
            });
        }
        cancel::step(tokens.len())?;
        rewrite::constants(tokens);
        rewrite::returning_aliases(tokens);
        rewrite::merged(tokens);
        parts::assigned(tokens, |part| {
            let first = part.first().map(|token| token.span.start);
            let source = Source {
                text: self.text,
                source_map: Arc::new(source_map.clone()),
                is_stored: false,
            };
            let part = source.parse(part, None, |parser| parser.parse_expr())?;
            if let Some(first) = first {
                source_map.record_part(first, part);
            }
            Ok(())
        })?;
        source_map.record_operators(tokens);
        Ok(Source { text: self.text, source_map: Arc::new(source_map), is_stored: self.is_stored })
    }
}

/// A statement's source text and positions.
pub(crate) struct Source<'a> {
    pub(crate) text: &'a str,
    pub(crate) source_map: Arc<SourceMap>,
    /// The text comes from a descriptor, so it has been accepted before.
    pub(crate) is_stored: bool,
}

impl<'a> Source<'a> {
    /// Parses an entire text as one grammar element.
    pub(crate) fn parse_all<T>(
        text: &'a str,
        what: &str,
        run: impl FnOnce(&mut Parser<'_>) -> Result<T, ParserError>,
    ) -> SqlResult<Tree<T>> {
        let (source, tokens) = Source::of_element(text, what)?;
        source.parse(tokens, None, run)
    }

    /// Parses an entire text as an expression, whose positions come from `source_map`.
    pub(crate) fn expression(text: &'a str, source_map: SourceMap) -> SqlResult<Expression> {
        let (source, tokens) = Source::of_element(text, "an expression")?;
        let mut converter = Converter::new(&source.source_map, &source_map, source.is_stored);
        let convert = |expr| converter.expr(expr).map(Tree::new);
        let ast = source.parse_into(tokens, None, |parser| parser.parse_expr(), convert)?;
        Ok(Expression { ast, source_map: Arc::new(source_map) })
    }

    fn of_element(text: &'a str, what: &str) -> SqlResult<(Self, Vec<TokenWithSpan>)> {
        let mut read = Text::stored(text)?;
        let (Some((mut tokens, None)), None) = (read.pieces.pop(), read.pieces.pop()) else {
            let text = format!("{what} must not contain a semicolon");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        };
        Ok((read.source(&mut tokens)?, tokens))
    }

    /// Returns a converter for the trees of this statement.
    pub(crate) fn converter(&self) -> Converter<'_> {
        Converter::new(&self.source_map, &self.source_map, self.is_stored)
    }

    /// Converts a list of this statement's expressions.
    pub(crate) fn expressions(&self, list: Vec<ast::Expr>) -> SqlResult<Vec<Expression>> {
        let expression = |expr| {
            let ast = Tree::new(self.converter().expr(expr)?);
            Ok(Expression { ast, source_map: self.source_map.clone() })
        };
        list.into_iter().map(expression).collect()
    }

    /// The text from one token to another.
    pub(crate) fn slice(&self, first: &TokenWithSpan, last: &TokenWithSpan) -> &'a str {
        let byte = |location| self.source_map.byte_at(self.text, location);
        self.text.get(byte(first.span.start)..byte(last.span.end)).unwrap_or(self.text)
    }

    /// Runs sqlparser over a statement's tokens, which it must use up.
    pub(crate) fn parse<T>(
        &self,
        tokens: impl Into<Vec<TokenWithSpan>>,
        end: Option<&TokenWithSpan>,
        run: impl FnOnce(&mut Parser<'_>) -> Result<T, ParserError>,
    ) -> SqlResult<Tree<T>> {
        self.parse_into(tokens, end, run, |tree| Ok(Tree::new(tree)))
    }

    /// Like [`Source::parse`], and gives the tree to `convert` on a stack that suffices to drop it.
    pub(crate) fn parse_into<T, U>(
        &self,
        tokens: impl Into<Vec<TokenWithSpan>>,
        end: Option<&TokenWithSpan>,
        run: impl FnOnce(&mut Parser<'_>) -> Result<T, ParserError>,
        convert: impl FnOnce(T) -> SqlResult<U>,
    ) -> SqlResult<U> {
        let dialect = Postgres::default();
        let mut parser = Parser::new(&dialect)
            .with_recursion_limit(MAX_RECURSION)
            .with_tokens_with_locations(tokens.into());
        configure_parser_stack();
        grow_stack(|| {
            let result = run(&mut parser);
            cancel::check_not_stopped()?;
            let tree = result.map_err(|error| self.error(error, end, &parser))?;
            let next = parser.peek_token();
            if next.token != Token::EOF {
                return Err(self.near(&next, end));
            }
            convert(tree)
        })
    }

    /// Parses a DDL statement with sqlparser, and refuses the clauses that would be ignored.
    pub(crate) fn statement(
        &self,
        tokens: Vec<TokenWithSpan>,
        end: Option<&TokenWithSpan>,
    ) -> SqlResult<Tree<ast::Statement>> {
        let mut tablespace = None;
        let tree = self.parse(tokens, end, |parser| {
            let mut statement = parser.parse_statement()?;
            tablespace = storage::parse(parser, &mut statement)?;
            Ok(statement)
        })?;
        if !self.is_stored {
            other_dialects::check(&tree)?;
            tablespace.as_deref().map(storage::check_tablespace).transpose()?;
        }
        Ok(tree)
    }

    /// Builds a `syntax error at or near` error for a token.
    pub(crate) fn near(&self, token: &TokenWithSpan, end: Option<&TokenWithSpan>) -> SqlError {
        let token = match (&token.token, end) {
            (Token::EOF, Some(end)) => end,
            (Token::EOF, None) => {
                let last = self.source_map.first() + self.text.chars().count() as u32;
                return SqlError::new(SqlState::SYNTAX_ERROR, "syntax error at end of input")
                    .at(last);
            }
            _ => token,
        };
        let text = self.slice(token, token);
        let error =
            SqlError::new(SqlState::SYNTAX_ERROR, format!("syntax error at or near \"{text}\""));
        match self.source_map.of_span(token.span) {
            Some(position) => error.at(position),
            None => error,
        }
    }

    /// Converts a sqlparser error, which carries its location only in the message text.
    fn error(
        &self,
        error: ParserError,
        end: Option<&TokenWithSpan>,
        parser: &Parser<'_>,
    ) -> SqlError {
        let message = match error {
            ParserError::RecursionLimitExceeded => return too_complex(),
            ParserError::ParserError(message) | ParserError::TokenizerError(message) => message,
        };
        if let Some(location) = location_in(&message) {
            let tokens = (0..).map(|index| parser.token_at(index));
            let mut tokens = tokens.take_while(|token| token.token != Token::EOF);
            let is_made = is(Some(parser.token_at(0)), Keyword::CREATE);
            match tokens.find(|token| token.span.start == location) {
                // In a column definition, NOT starts NOT NULL, so the error is at the next token.
                Some(token) if is_made && is(Some(token), Keyword::NOT) => {
                    return self.near(tokens.next().unwrap_or(token), end);
                }
                Some(token) => return self.near(token, end),
                None => return self.near(&TokenWithSpan::new_eof(), end),
            }
        }
        if message.contains("EOF") {
            return self.near(&TokenWithSpan::new_eof(), end);
        }
        self.near(&parser.peek_token(), end)
    }
}

/// Converts a location in a chunk to a location in the whole text.
fn shifted(start: Location, within: Location) -> Location {
    match within.line {
        1 => Location::new(start.line, start.column + within.column - 1),
        line => Location::new(start.line + line - 1, within.column),
    }
}

/// Returns the location just after a text.
fn end_of(text: &str) -> Location {
    let lines = text.bytes().filter(|byte| *byte == b'\n').count() as u64;
    let last = text.rsplit('\n').next().unwrap_or(text);
    Location::new(1 + lines, 1 + last.chars().count() as u64)
}

/// Extracts the location from a message that ends like `at Line: 1, Column: 8`.
fn location_in(message: &str) -> Option<Location> {
    let (_, tail) = message.rsplit_once(" at Line: ")?;
    let (line, column) = tail.split_once(", Column: ")?;
    Some(Location::new(line.trim().parse().ok()?, column.trim().parse().ok()?))
}

/// Converts a tokenizer error, which is almost always an unterminated quote.
fn unterminated(text: &str, source_map: &SourceMap, message: &str, location: Location) -> SqlError {
    let position = source_map.at(location).unwrap_or(source_map.first());
    let rest = &text[source_map.byte_of(text, position)..];
    let what = match message.to_ascii_lowercase() {
        m if m.contains("comment") => "unterminated /* comment",
        m if m.contains("string") => "unterminated quoted string",
        m if m.contains("expected close delimiter") => "unterminated quoted identifier",
        m if m.contains("dollar") || m.contains('$') => "unterminated dollar-quoted string",
        _ => "syntax error",
    };
    SqlError::new(SqlState::SYNTAX_ERROR, format!("{what} at or near \"{rest}\"")).at(position)
}

/// True if the word TABLE after these tokens begins a query.
fn expects_query(before: &[TokenWithSpan]) -> bool {
    use Keyword::{
        ALL, ANALYZE, AS, CREATE, DECLARE, DISTINCT, EXCEPT, EXPLAIN, FOR, INSERT, INTERSECT, INTO,
        PREPARE, UNION, VERBOSE, WITH,
    };
    let (Some(first), Some(last)) = (before.first(), before.last()) else { return true };
    let is_any =
        |token: &TokenWithSpan, words: &[Keyword]| words.iter().any(|word| is(Some(token), *word));
    // The longest target is `INSERT INTO d.s.t AS a`.
    let is_insert = |two: &[TokenWithSpan]| is(two.first(), INSERT) && is(two.last(), INTO);
    match last.token {
        Token::LParen => true,
        Token::RParen => before.iter().any(|token| is_any(token, &[INSERT, WITH, EXPLAIN])),
        Token::Word(_) if is_any(last, &[AS]) => is_any(first, &[CREATE, PREPARE, EXPLAIN]),
        Token::Word(_) if is_any(last, &[FOR]) => is_any(first, &[DECLARE]),
        Token::Word(_) if is_any(last, &[EXPLAIN, ANALYZE, VERBOSE]) => is_any(first, &[EXPLAIN]),
        Token::Word(_) => {
            is_any(last, &[UNION, EXCEPT, INTERSECT, ALL, DISTINCT, Keyword::VALUE])
                || !is_any(last, &[INTO]) && before.windows(2).rev().take(8).any(is_insert)
        }
        _ => false,
    }
}

/// Rewrites two forms that sqlparser lacks: `TABLE t` as `SELECT * FROM t`, and ROWS FROM as a
/// call.
fn patch(tokens: &mut Vec<TokenWithSpan>) {
    let words = [Keyword::TABLE, Keyword::ROWS];
    if !tokens.iter().any(|token| words.iter().any(|word| is(Some(token), *word))) {
        return;
    }
    // `ROWS FROM` without a parenthesis behind it is a column named `rows` before the FROM clause.
    let calls = tokens.windows(3).filter(|three| {
        is(three.first(), Keyword::ROWS)
            && is(three.get(1), Keyword::FROM)
            && three[2].token == Token::LParen
    });
    let calls: Vec<_> = calls.map(|three| three[0].span).collect();
    let is_column = |before: Option<&TokenWithSpan>| {
        is(before, Keyword::AS)
            || is(before, Keyword::SELECT)
            || before.is_some_and(|before| before.token == Token::Period)
    };
    let mut patched: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len());
    let mut rest = std::mem::take(tokens).into_iter().peekable();
    while let Some(token) = rest.next() {
        let before = patched.last();
        let word_next = matches!(rest.peek().map(|t| &t.token), Some(Token::Word(_)))
            && !is(rest.peek(), Keyword::FROM);
        let here = Some(&token);
        if is(here, Keyword::TABLE) && word_next && expects_query(&patched) {
            let words = [Token::make_keyword("SELECT"), Token::Mul, Token::make_keyword("FROM")];
            patched.extend(words.into_iter().map(|word| TokenWithSpan::new(word, token.span)));
        } else if is(here, Keyword::ROWS)
            && calls.binary_search(&token.span).is_ok()
            && !is_column(before)
        {
            rest.next();
            let name = Token::make_word(ROWS_FROM, None);
            patched.push(TokenWithSpan::new(name, token.span));
        } else {
            patched.push(token);
        }
    }
    *tokens = patched;
}
