//! Adjusts sqlparser's tokens to PostgreSQL's lexical rules for operators and continued literals.

use std::str::CharIndices;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan};

use super::source_map::SourceMap;

/// The tokens of a statement, without blanks and comments, and the semicolon after it.
pub(crate) type StatementTokens = (Vec<TokenWithSpan>, Option<TokenWithSpan>);

/// Maps ascending character positions to byte offsets.
struct Bytes<'a> {
    rest: CharIndices<'a>,
    /// The position of the next character.
    next: u32,
    len: usize,
}

impl<'a> Bytes<'a> {
    /// Starts on a text whose first character has position `first`.
    fn of(text: &'a str, first: u32) -> Self {
        Bytes { rest: text.char_indices(), next: first, len: text.len() }
    }

    /// Returns the byte offset of `position`, which must not precede the previous one.
    fn at(&mut self, position: u32) -> usize {
        while self.next < position && self.rest.next().is_some() {
            self.next += 1;
        }
        self.rest.clone().next().map_or(self.len, |(byte, _)| byte)
    }
}

/// Splits a token stream into statements, dropping whitespace and comments.
pub(crate) struct Pieces<'a> {
    text: &'a str,
    source_map: &'a SourceMap,
    bytes: Bytes<'a>,
    /// The statements that have ended.
    done: Vec<StatementTokens>,
    /// The current statement.
    current: Vec<TokenWithSpan>,
    /// A newline has come since the last token that was kept.
    newline: bool,
    /// Block depth in a BEGIN ATOMIC body, where semicolons do not end the statement.
    blocks: usize,
}

impl<'a> Pieces<'a> {
    /// Creates a splitter. The tokens of `text` must be added in order.
    pub(crate) fn of(text: &'a str, source_map: &'a SourceMap) -> Self {
        let bytes = Bytes::of(text, source_map.first());
        Pieces {
            text,
            source_map,
            bytes,
            done: Vec::new(),
            current: Vec::new(),
            newline: false,
            blocks: 0,
        }
    }

    /// Adds a chunk of tokens, which must not end in the middle of an operator.
    pub(crate) fn take(&mut self, tokens: impl Iterator<Item = TokenWithSpan>) -> SqlResult<()> {
        let mut tokens = tokens.peekable();
        while let Some(token) = tokens.next() {
            if let Token::Whitespace(blank) = &token.token {
                self.newline |= blank.to_string().contains(['\n', '\r']);
                continue;
            }
            if let Some((what, end)) = junk(&token, tokens.peek()) {
                return Err(self.trailing(what, token.span, end));
            }
            if is_operator_like(&token.token) {
                let mut last = token.span;
                while let Some(next) = tokens
                    .next_if(|next| is_operator_like(&next.token) && next.span.start == last.end)
                {
                    last = next.span;
                }
                let from = self.source_map.at(token.span.start);
                let to = self.source_map.at(last.end);
                let (Some(from), Some(to)) = (from, to) else {
                    return Err(SqlError::internal("token has no source position"));
                };
                let first = self.bytes.at(from);
                let end = self.bytes.at(to);
                cut_operators(self.text[first..end].trim_end(), token.span, &mut self.current);
            } else if token.token == Token::SemiColon && self.blocks == 0 {
                self.done.push((std::mem::take(&mut self.current), Some(token)));
            } else if !self.continues(&token)? {
                self.record_block(&token);
                self.current.push(token);
            }
            self.newline = false;
        }
        Ok(())
    }

    /// The statements.
    pub(crate) fn end(mut self) -> Vec<StatementTokens> {
        self.done.push((self.current, None));
        self.done
    }

    /// Builds the "trailing junk" syntax error (42601).
    fn trailing(&mut self, what: &str, number: Span, end: Location) -> SqlError {
        let from = self.source_map.of_span(number).unwrap_or(self.source_map.first());
        let to = self.source_map.at(end).unwrap_or(from);
        let first = self.bytes.at(from);
        let mut last = self.bytes.at(to);
        // Include an exponent's sign in the quoted text.
        let has_exponent = self.text[first..last].ends_with(['e', 'E']);
        last += usize::from(has_exponent && self.text[last..].starts_with(['+', '-']));
        let shown = &self.text[first..last];
        let text = format!("trailing junk after {what} at or near \"{shown}\"");
        SqlError::new(SqlState::SYNTAX_ERROR, text).at(from)
    }

    /// Tracks block nesting in BEGIN ATOMIC … END.
    fn record_block(&mut self, token: &TokenWithSpan) {
        let word = |token: Option<&TokenWithSpan>| match token.map(|token| &token.token) {
            Some(Token::Word(word)) if word.quote_style.is_none() => word.keyword,
            _ => Keyword::NoKeyword,
        };
        match word(Some(token)) {
            Keyword::ATOMIC => {
                let creates = word(self.current.first()) == Keyword::CREATE;
                let begins = word(self.current.last()) == Keyword::BEGIN;
                self.blocks += usize::from(creates && begins);
            }
            _ if self.blocks == 0 => {}
            // Any keyword can name a column here.
            _ if word(self.current.last()) == Keyword::AS
                || self.current.last().is_some_and(|last| last.token == Token::Period) => {}
            Keyword::CASE => self.blocks += 1,
            Keyword::END => self.blocks = self.blocks.saturating_sub(1),
            _ => {}
        }
    }

    fn continues(&mut self, token: &TokenWithSpan) -> SqlResult<bool> {
        let before = self.current.last_mut();
        continued(before, token, self.newline, self.text, self.source_map, &mut self.bytes)
    }
}

/// Detects trailing junk, as in `123abc`, `$1a` and `0x1F` (not a number before PostgreSQL 16).
/// Returns the kind of token and the end of the junk.
fn junk(token: &TokenWithSpan, next: Option<&TokenWithSpan>) -> Option<(&'static str, Location)> {
    let is_word = |next: &&TokenWithSpan| matches!(&next.token, Token::Word(word) if word.quote_style.is_none());
    let word = next.filter(|next| next.span.start == token.span.end).filter(is_word);
    let end = word.map(|word| word.span.end);
    match &token.token {
        Token::Number(..) => Some(("numeric literal", end?)),
        // The length distinguishes `0x1F` from `X'1F'`, which is one character longer.
        Token::HexStringLiteral(digits)
            if token.span.end.column - token.span.start.column == digits.len() as u64 + 2 =>
        {
            Some(("numeric literal", end.unwrap_or(token.span.end)))
        }
        Token::Placeholder(name) => {
            let name = name.strip_prefix('$').filter(|name| name.starts_with(is_digit))?;
            (!name.chars().all(is_digit)).then_some(("parameter", token.span.end))
        }
        _ => None,
    }
}

fn is_digit(c: char) -> bool {
    c.is_ascii_digit()
}

/// Splits a run of operator characters as PostgreSQL's lexer does. It takes the longest operator,
/// which may end in `+` or `-` only if it has a character that no SQL standard operator uses.
fn cut_operators(run: &str, span: Span, result: &mut Vec<TokenWithSpan>) {
    let special = run.contains(['~', '!', '@', '#', '^', '&', '|', '`', '?', '%']);
    let first = if special { run } else { run.trim_end_matches(['+', '-']) };
    // Each trimmed `+` or `-` is a separate operator.
    let singles = (first.len()..run.len()).map(|at| &run[at..=at]);
    let mut start = span.start;
    for op in [first].into_iter().filter(|op| !op.is_empty()).chain(singles) {
        let mut end = start;
        end.column += op.len() as u64;
        result.push(TokenWithSpan::new(operator(op), Span::new(start, end)));
        start = end;
    }
}

fn operator(text: &str) -> Token {
    match text {
        "=" => Token::Eq,
        "<>" | "!=" => Token::Neq,
        "<" => Token::Lt,
        ">" => Token::Gt,
        "<=" => Token::LtEq,
        ">=" => Token::GtEq,
        "+" => Token::Plus,
        "-" => Token::Minus,
        "*" => Token::Mul,
        "/" => Token::Div,
        "%" => Token::Mod,
        "^" => Token::Caret,
        "=>" => Token::RArrow,
        other => Token::CustomBinaryOperator(other.to_owned()),
    }
}

/// True iff a token has only characters of operators.
fn is_operator_like(token: &Token) -> bool {
    !matches!(
        token,
        Token::Word(_)
            | Token::Number(..)
            | Token::SingleQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::DollarQuotedString(_)
            | Token::Whitespace(_)
    ) && token.to_string().trim_end().chars().all(|ch| "+-*/<>=~!@#%^&|`?".contains(ch))
        && !matches!(token, Token::EOF)
}

/// Joins adjacent string literals that are separated by a newline, and rejects those that are not.
/// Returns true if `token` was appended to `before`.
fn continued(
    before: Option<&mut TokenWithSpan>,
    token: &TokenWithSpan,
    newline: bool,
    text: &str,
    source_map: &SourceMap,
    bytes: &mut Bytes<'_>,
) -> SqlResult<bool> {
    let (Some(before), Token::SingleQuotedString(more)) = (before, &token.token) else {
        return Ok(false);
    };
    let joined = match &mut before.token {
        _ if !newline => false,
        Token::SingleQuotedString(first) | Token::NationalStringLiteral(first) => {
            first.push_str(more);
            true
        }
        _ => false,
    };
    if joined {
        before.span.end = token.span.end;
        return Ok(true);
    }
    let literal = matches!(
        before.token,
        Token::SingleQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::NationalStringLiteral(_)
            | Token::DollarQuotedString(_)
    );
    if !literal {
        return Ok(false);
    }
    let from = source_map.of_span(token.span).unwrap_or(1);
    let to = source_map.at(token.span.end).unwrap_or(from);
    let from_byte = bytes.at(from);
    let to_byte = bytes.at(to);
    let message = format!("syntax error at or near \"{}\"", &text[from_byte..to_byte]);
    Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(from))
}
