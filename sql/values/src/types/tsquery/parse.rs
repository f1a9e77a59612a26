//! The operator syntax of `tsquery` and `to_tsquery`.

use super::tree::{Connective, Term, TsQueryBuilder};
use crate::error::{SqlError, SqlResult, SqlState};
use crate::stack::grow_stack;
use crate::types::Datum;
use crate::types::tsvector::{is_space, read_word, weight_of};

/// The deepest nesting of parentheses and negations.
const MAX_NESTING: usize = 1_000;

/// Turns an operand as it was written into a query.
type Normalize<'a> = &'a dyn Fn(Term<'_>) -> SqlResult<TsQueryBuilder>;

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
    normalize: Normalize<'a>,
}

/// Parses a query and passes each operand through `normalize`.
pub fn parse_with(text: &str, normalize: Normalize<'_>) -> SqlResult<Datum> {
    let mut parser = Parser { text, rest: text.trim_start_matches(is_space), normalize };
    if parser.rest.is_empty() {
        return Ok(TsQueryBuilder::default().finish());
    }
    let query = grow_stack(|| parser.expression(0, 0))?;
    if parser.rest.is_empty() { Ok(query.finish()) } else { Err(parser.error("syntax error")) }
}

impl Parser<'_> {
    fn error(&self, what: &str) -> SqlError {
        SqlError::new(SqlState::SYNTAX_ERROR, format!("{what} in tsquery: \"{}\"", self.text))
    }

    fn eat(&mut self, symbol: &str) -> bool {
        self.rest = self.rest.trim_start_matches(is_space);
        self.rest.strip_prefix(symbol).map(|rest| self.rest = rest).is_some()
    }

    fn connective(&mut self) -> SqlResult<Option<Connective>> {
        if self.eat("&") {
            return Ok(Some(Connective::And));
        }
        if self.eat("|") {
            return Ok(Some(Connective::Or));
        }
        if !self.eat("<") {
            return Ok(None);
        }
        let parts = self.rest.split_once('>').filter(|(_, rest)| !rest.is_empty());
        let (distance, rest) = parts.unwrap_or_default();
        self.rest = rest;
        match distance {
            "-" => Ok(Some(Connective::Phrase(1))),
            digits if !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()) => {
                Connective::phrase(digits.parse().unwrap_or(i64::MAX)).map(Some)
            }
            _ => Err(self.error("syntax error")),
        }
    }

    /// Parses operands that are joined by operators above a precedence.
    fn expression(&mut self, above: u8, nesting: usize) -> SqlResult<TsQueryBuilder> {
        let mut left = self.operand(nesting)?;
        loop {
            let before = self.rest;
            let Some(connective) = self.connective()? else { return Ok(left) };
            if connective.precedence() <= above {
                self.rest = before;
                return Ok(left);
            }
            left = left.join(connective, self.expression(connective.precedence(), nesting)?)?;
        }
    }

    fn operand(&mut self, nesting: usize) -> SqlResult<TsQueryBuilder> {
        if nesting > MAX_NESTING {
            let text = format!("tsquery is nested more than {MAX_NESTING} levels deep");
            return Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, text));
        }
        if self.eat("!") {
            return self.operand(nesting + 1)?.negate();
        }
        if self.eat("(") {
            let inner = self.expression(0, nesting + 1)?;
            return if self.eat(")") { Ok(inner) } else { Err(self.error("syntax error")) };
        }
        if self.rest.is_empty() {
            return Err(self.error("no operand"));
        }
        let word =
            read_word(&mut self.rest, ":!&|()<").ok_or_else(|| self.error("syntax error"))?;
        let mut term = Term { word: word.as_bytes(), ..Term::default() };
        if let Some(after) = self.rest.strip_prefix(':') {
            self.rest = after.trim_start_matches(|c| c == '*' || weight_of(c).is_some());
            for modifier in after[..after.len() - self.rest.len()].chars() {
                match weight_of(modifier) {
                    Some(weight) => term.weights |= 1 << weight,
                    None => term.is_prefix = true,
                }
            }
        }
        (self.normalize)(term)
    }
}
