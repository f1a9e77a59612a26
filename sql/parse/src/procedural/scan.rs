//! The PL/pgSQL lexer and token reader.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::tokenizer::{Token, Tokenizer};

use super::PathItem;
use crate::cancel;

/// The kind of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A word or symbol.
    Plain,
    /// A name in quotes.
    Quoted,
    /// A string.
    Text,
    Number,
}

/// A token and its byte range.
#[derive(Clone, Copy, Debug)]
struct Lexeme {
    kind: Kind,
    from: usize,
    to: usize,
    line: u32,
}

/// Maximum statement nesting depth.
const MAX_DEPTH: usize = 100;

/// A cursor over the tokens of a function body.
pub(super) struct Reader<'t> {
    text: &'t str,
    pieces: Vec<Lexeme>,
    at: usize,
    depth: usize,
    /// End labels are checked.
    pub(super) is_strict: bool,
}

/// Two-character symbols that form one token.
const PAIRS: [&str; 8] = [":=", "..", "<<", ">>", "::", "<=", ">=", "<>"];

/// Returns the kind and end offset of the token at byte `from`.
fn end_of(text: &str, from: usize) -> (Kind, usize) {
    let rest = &text[from..];
    let is_word = |c: char| c.is_alphanumeric() || c == '_' || c == '$' || !c.is_ascii();
    let until = |quote: char, escapes: bool, start: usize| {
        let mut chars = text[start..].char_indices().peekable();
        while let Some((at, c)) = chars.next() {
            if escapes && c == '\\' {
                chars.next();
            } else if c == quote && chars.next_if(|(_, next)| *next == quote).is_none() {
                return start + at + quote.len_utf8();
            }
        }
        text.len()
    };
    let first = rest.chars().next().unwrap_or(' ');
    match first {
        '\'' => (Kind::Text, until('\'', false, from + 1)),
        '"' => (Kind::Quoted, until('"', false, from + 1)),
        'e' | 'E' if rest[1..].starts_with('\'') => (Kind::Text, until('\'', true, from + 2)),
        '$' => {
            // A parameter such as `$1`, or a dollar quote.
            let end = rest[1..].find(|c: char| !(c.is_alphanumeric() || c == '_'));
            let end = end.map_or(rest.len(), |end| end + 1);
            if !rest[end..].starts_with('$') {
                return (Kind::Plain, from + end);
            }
            let mark = &rest[..=end];
            let close = rest[mark.len()..].find(mark).map(|at| at + 2 * mark.len());
            (Kind::Text, from + close.unwrap_or(rest.len()))
        }
        c if c.is_ascii_digit() => {
            let digits =
                |text: &str| text.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(text.len());
            let mut end = digits(rest);
            if rest[end..].starts_with('.') && !rest[end..].starts_with("..") {
                end += 1 + digits(&rest[end + 1..]);
            }
            (Kind::Number, from + end)
        }
        c if is_word(c) => (Kind::Plain, from + rest.find(|c| !is_word(c)).unwrap_or(rest.len())),
        _ if PAIRS.iter().any(|pair| rest.starts_with(pair)) => (Kind::Plain, from + 2),
        c => (Kind::Plain, from + c.len_utf8()),
    }
}

/// Decodes a string literal; none if it is malformed.
fn string_value(literal: &str) -> Option<String> {
    if let Some(plain) = literal.strip_prefix('\'') {
        return Some(plain.strip_suffix('\'')?.replace("''", "'"));
    }
    let tokens = Tokenizer::new(&PostgreSqlDialect {}, literal).tokenize().ok()?;
    match tokens.into_iter().next()? {
        Token::EscapedStringLiteral(text) => Some(text),
        Token::DollarQuotedString(text) => Some(text.value),
        _ => None,
    }
}

/// Skips whitespace and comments and returns the next byte offset.
fn skip_blanks(text: &str, from: usize) -> usize {
    let mut at = from;
    loop {
        let rest = &text[at..];
        let blanks = rest.len() - rest.trim_start().len();
        let rest = &rest[blanks..];
        let comment = if rest.starts_with("--") {
            rest.find(['\n', '\r']).unwrap_or(rest.len())
        } else if rest.starts_with("/*") {
            let mut depth = 0;
            let mut end = 0;
            while end < rest.len() {
                let pair = rest.as_bytes().get(end..end + 2);
                match pair {
                    Some(b"/*") => (depth, end) = (depth + 1, end + 2),
                    Some(b"*/") => (depth, end) = (depth - 1, end + 2),
                    _ => end += 1,
                }
                if depth == 0 {
                    break;
                }
            }
            end
        } else {
            0
        };
        at += blanks + comment;
        if comment == 0 {
            return at;
        }
    }
}

impl<'t> Reader<'t> {
    pub(super) fn new(text: &'t str) -> SqlResult<Self> {
        let mut pieces = Vec::new();
        let mut at = 0;
        let mut line = 1;
        let mut counted = 0;
        cancel::begin_text();
        loop {
            cancel::step(1)?;
            at = skip_blanks(text, at);
            if at >= text.len() {
                break;
            }
            line += text[counted..at].bytes().filter(|byte| *byte == b'\n').count() as u32;
            counted = at;
            let (kind, to) = end_of(text, at);
            pieces.push(Lexeme { kind, from: at, to, line });
            at = to;
        }
        Ok(Reader { text, pieces, at: 0, depth: 0, is_strict: false })
    }

    fn peek(&self) -> Option<&Lexeme> {
        self.pieces.get(self.at)
    }

    /// Returns the next token's line number.
    pub(super) fn line(&self) -> u32 {
        self.peek().or(self.pieces.last()).map_or(1, |piece| piece.line)
    }

    /// True if the token `ahead` positions from here is this word or symbol.
    pub(super) fn is_at(&self, ahead: usize, word: &str) -> bool {
        self.pieces.get(self.at + ahead).is_some_and(|piece| {
            piece.kind == Kind::Plain && self.text[piece.from..piece.to].eq_ignore_ascii_case(word)
        })
    }

    pub(super) fn is(&self, word: &str) -> bool {
        self.is_at(0, word)
    }

    /// Takes these words if they are all next.
    pub(super) fn eat(&mut self, words: &str) -> bool {
        let all = words.split(' ').enumerate().all(|(ahead, word)| self.is_at(ahead, word));
        self.at += if all { words.split(' ').count() } else { 0 };
        all
    }

    pub(super) fn expect(&mut self, words: &str) -> SqlResult<()> {
        // Consume word by word, so that the error points at the first mismatch.
        match words.split(' ').all(|word| self.eat(word)) {
            true => Ok(()),
            false => Err(self.error()),
        }
    }

    /// Returns a syntax error at the next token.
    pub(super) fn error(&self) -> SqlError {
        let text = match self.peek() {
            Some(piece) => {
                format!("syntax error at or near \"{}\"", &self.text[piece.from..piece.to])
            }
            None => "syntax error at end of input".to_owned(),
        };
        SqlError::new(SqlState::SYNTAX_ERROR, text)
    }

    pub(super) fn finish(&self) -> SqlResult<()> {
        if self.at == self.pieces.len() { Ok(()) } else { Err(self.error()) }
    }

    /// A name, if one is next.
    pub(super) fn name(&mut self) -> Option<String> {
        let piece = self.peek()?;
        let text = &self.text[piece.from..piece.to];
        let name = match piece.kind {
            Kind::Quoted => text.trim_matches('"').replace("\"\"", "\""),
            Kind::Plain
                if text.starts_with(|c: char| c.is_alphabetic() || c == '_' || c == '$') =>
            {
                text.to_ascii_lowercase()
            }
            _ => return None,
        };
        self.at += 1;
        Some(name)
    }

    pub(super) fn expect_name(&mut self) -> SqlResult<String> {
        self.name().ok_or_else(|| self.error())
    }

    /// A string, if one is next.
    pub(super) fn string(&mut self) -> Option<String> {
        let piece = self.peek().filter(|piece| piece.kind == Kind::Text)?;
        let text = &self.text[piece.from..piece.to];
        let value = string_value(text)?;
        self.at += 1;
        // Adjacent literals are concatenated.
        Some(value + &self.deeper(|reader| Ok(reader.string())).ok()?.unwrap_or_default())
    }

    /// Consumes and returns the text before the next semicolon or stop word outside parentheses,
    /// CASE and BEGIN ATOMIC.
    pub(super) fn until(&mut self, stops: &[&str]) -> String {
        let first = self.at;
        let mut depth = 0usize;
        let mut blocks = 0usize;
        let creates = self.is("create");
        let mut is_label = false;
        while let Some(piece) = self.peek() {
            let is_free = depth == 0 && blocks == 0;
            if piece.kind == Kind::Plain {
                let word = self.text[piece.from..piece.to].to_ascii_lowercase();
                match word.as_str() {
                    _ if is_free && (word == ";" || stops.contains(&word.as_str())) => break,
                    "(" | "[" => depth += 1,
                    ")" | "]" => depth = depth.saturating_sub(1),
                    _ if is_label => {}
                    "case" => blocks += 1,
                    "begin" if creates && depth == 0 && self.is_at(1, "atomic") => blocks += 1,
                    "end" => blocks = blocks.saturating_sub(1),
                    _ => {}
                }
            }
            // Any keyword can name a column after these.
            is_label = !is_label && (self.is(".") || self.is("as"));
            self.at += 1;
        }
        self.slice(first, self.at)
    }

    /// Returns the source text of a token range.
    fn slice(&self, first: usize, end: usize) -> String {
        match self.pieces.get(first..end) {
            Some([first, .., last]) => self.text[first.from..last.to].to_owned(),
            Some([only]) => self.text[only.from..only.to].to_owned(),
            _ => String::new(),
        }
    }

    /// Reads comma-separated expressions up to a stop word.
    pub(super) fn list(&mut self, stops: &[&str]) -> Vec<String> {
        let mut stops = stops.to_vec();
        stops.push(",");
        let mut items = vec![self.until(&stops)];
        while self.eat(",") {
            items.push(self.until(&stops));
        }
        items
    }

    /// Reads a SQL statement and splits off its INTO clause.
    pub(super) fn with_into(
        &mut self,
        stops: &[&str],
    ) -> SqlResult<(String, Option<super::Destination>)> {
        let mut stops = stops.to_vec();
        stops.push("into");
        let mut text = String::new();
        let mut found = None;
        loop {
            text.push_str(&self.until(&stops));
            // `INSERT INTO` names a table.
            let before = self.at.checked_sub(1).and_then(|at| self.pieces.get(at));
            let before = before.map(|piece| self.text[piece.from..piece.to].to_ascii_lowercase());
            let is_target = !matches!(before.as_deref(), Some("insert" | "merge"));
            if !self.eat("into") {
                return Ok((text, found));
            }
            if !is_target || found.is_some() {
                text.push_str(" into ");
                continue;
            }
            let is_strict = self.eat("strict");
            let mut targets = vec![self.target()?];
            while self.eat(",") {
                targets.push(self.target()?);
            }
            found = Some(super::Destination { targets, is_strict });
            text.push(' ');
        }
    }

    /// Reads an assignment target as text.
    pub(super) fn target(&mut self) -> SqlResult<String> {
        let first = self.at;
        self.path()?;
        Ok(self.slice(first, self.at))
    }

    /// Reads a name with its fields and subscripts.
    pub(super) fn path(&mut self) -> SqlResult<Vec<PathItem>> {
        let mut path = vec![PathItem::Name(self.expect_name()?)];
        loop {
            let mut bounds = Vec::new();
            let mut is_slice = false;
            while self.eat("[") {
                let first = self.until(&["]", ":"]);
                is_slice |= self.is(":");
                bounds.push(match self.eat(":") {
                    true => [first, self.until(&["]"])],
                    false => ["1".to_owned(), first],
                });
                self.expect("]")?;
            }
            if is_slice {
                path.push(PathItem::Slice(bounds));
            } else if !bounds.is_empty() {
                path.push(PathItem::Subscripts(bounds.into_iter().map(|[_, at]| at).collect()));
            }
            if !self.eat(".") {
                return Ok(path);
            }
            path.push(PathItem::Name(self.expect_name()?));
        }
    }

    /// Consumes `target :=`, if it is next, and returns the target.
    pub(super) fn assigned(&mut self) -> Option<String> {
        let start = self.at;
        let found = self.target().ok();
        if found.is_some() && (self.eat(":=") || self.eat("=")) {
            return found;
        }
        self.at = start;
        None
    }

    /// Runs `read` one nesting level deeper, enforcing `MAX_DEPTH`.
    pub(super) fn deeper<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> SqlResult<T>,
    ) -> SqlResult<T> {
        if self.depth >= MAX_DEPTH {
            return Err(crate::too_complex());
        }
        cancel::step(1)?;
        self.depth += 1;
        let result = read(self);
        self.depth -= 1;
        result
    }
}
