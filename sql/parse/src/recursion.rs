//! The SEARCH and CYCLE clauses of WITH queries, which sqlparser does not support. They are removed
//! and recorded in `SourceMap`, keyed by the query's closing parenthesis.

use sqlparser::tokenizer::{Span, Token, TokenWithSpan};

use super::clause::{Cycle, Recursion, Search};
use super::literal::Value;
use super::name::fold_text;
use super::source_map::SourceMap;

/// Extracts a statement's SEARCH and CYCLE clauses.
pub(super) fn patch(tokens: &mut Vec<TokenWithSpan>, source_map: &mut SourceMap) {
    let clause = |at: usize| {
        let closes = tokens[at].token == Token::RParen;
        closes.then(|| read(&tokens[at + 1..], source_map)).flatten().map(|clause| (at, clause))
    };
    let clauses: Vec<_> = (0..tokens.len()).filter_map(clause).collect();
    for (at, (recursion, _)) in &clauses {
        source_map.record_recursion(tokens[*at].span.start, recursion.clone());
    }
    let mut clauses =
        clauses.into_iter().map(|(at, (_, length))| at + 1..at + 1 + length).peekable();
    let mut at = 0;
    tokens.retain(|_| {
        while clauses.next_if(|taken| taken.end <= at).is_some() {}
        let is_taken = clauses.peek().is_some_and(|taken| taken.contains(&at));
        at += 1;
        !is_taken
    });
}

/// Parses the clauses at the start of `tokens` and returns them with their token count.
fn read(tokens: &[TokenWithSpan], source_map: &SourceMap) -> Option<(Recursion, usize)> {
    let mut reader = Reader { tokens, at: 0 };
    let mut recursion = Recursion::default();
    if let Some(place) = reader.begin("search") {
        let depth_first = reader.eat("depth");
        if !depth_first && !reader.eat("breadth") || !reader.eat("first") || !reader.eat("by") {
            return None;
        }
        let columns = reader.names()?;
        let sequence = reader.eat("set").then(|| reader.name())??;
        recursion.search =
            Some(Search { position: source_map.of_span(place), depth_first, columns, sequence });
    }
    let before = reader.at;
    if let Some(place) = reader.begin("cycle") {
        match reader.cycle(source_map.of_span(place)) {
            Some(cycle) => recursion.cycle = Some(cycle),
            None => reader.at = before,
        }
    }
    (reader.at > 0).then_some((recursion, reader.at))
}

struct Reader<'a> {
    tokens: &'a [TokenWithSpan],
    at: usize,
}

impl Reader<'_> {
    fn eat(&mut self, word: &str) -> bool {
        let found = matches!(self.tokens.get(self.at).map(|token| &token.token),
            Some(Token::Word(w)) if w.quote_style.is_none() && w.value.eq_ignore_ascii_case(word));
        self.at += usize::from(found);
        found
    }

    /// Consumes a clause's keyword, if it is next, and returns its location.
    fn begin(&mut self, word: &str) -> Option<Span> {
        let place = self.tokens.get(self.at)?.span;
        self.eat(word).then_some(place)
    }

    fn name(&mut self) -> Option<String> {
        let Token::Word(word) = &self.tokens.get(self.at)?.token else { return None };
        self.at += 1;
        Some(fold_text(&word.value, word.quote_style.is_some()))
    }

    fn names(&mut self) -> Option<Vec<String>> {
        let mut names = vec![self.name()?];
        while self.tokens.get(self.at).is_some_and(|token| token.token == Token::Comma) {
            self.at += 1;
            names.push(self.name()?);
        }
        Some(names)
    }

    fn value(&mut self) -> Option<Value> {
        let value = match &self.tokens.get(self.at)?.token {
            Token::Number(digits, _) => Value::Number(digits.clone()),
            Token::SingleQuotedString(text) => Value::String(text.clone()),
            Token::Word(word) if word.value.eq_ignore_ascii_case("true") => Value::Boolean(true),
            Token::Word(word) if word.value.eq_ignore_ascii_case("false") => Value::Boolean(false),
            _ => return None,
        };
        self.at += 1;
        Some(value)
    }

    fn cycle(&mut self, position: Option<u32>) -> Option<Cycle> {
        let columns = self.names()?;
        let mark = self.eat("set").then(|| self.name())??;
        let values = match self.eat("to") {
            false => None,
            true => {
                let value = self.value()?;
                Some((value, self.eat("default").then(|| self.value())??))
            }
        };
        let path = self.eat("using").then(|| self.name())??;
        Some(Cycle { position, columns, mark, values, path })
    }
}
