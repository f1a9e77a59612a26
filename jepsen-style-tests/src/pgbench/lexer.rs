//! Divides a script into SQL commands and meta-commands.

use anyhow::{Context, Result, bail, ensure};

use super::value::leading_name;

/// A command's text.
pub(super) enum Piece {
    /// SQL without its comments and its final semicolon.
    Sql(String),
    /// A meta-command without its backslash.
    Meta(String),
}

/// Reads a text whose lines end in LF.
pub(super) struct Lexer<'t> {
    rest: &'t str,
    /// The line on which `rest` begins.
    next_line: usize,
    /// The line on which the latest piece begins, even if it is malformed.
    pub(super) line: usize,
}

impl<'t> Lexer<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        Lexer { rest: text, next_line: 1, line: 1 }
    }

    fn advance(&mut self, length: usize) -> &'t str {
        let (taken, rest) = self.rest.split_at(length);
        self.next_line += taken.matches('\n').count();
        self.rest = rest;
        taken
    }

    /// Returns the next piece, or `None` at the end.
    pub(super) fn piece(&mut self) -> Result<Option<Piece>> {
        let mut sql = String::new();
        // Semicolons within parentheses or a BEGIN ATOMIC body do not end the command.
        let (mut parentheses, mut blocks, mut previous) = (0usize, 0usize, String::new());
        while !self.rest.is_empty() {
            if sql.is_empty() {
                self.line = self.next_line;
            }
            if self.rest.starts_with('\\') && !self.rest.starts_with("\\;") {
                if sql.is_empty() {
                    return Ok(Some(Piece::Meta(self.meta_command())));
                }
                break;
            }
            let token = self.advance(token_length(self.rest)?);
            let is_comment = token.starts_with("--") || token.starts_with("/*");
            if is_comment || token.trim().is_empty() {
                if !sql.is_empty() {
                    sql.push_str(if is_comment { " " } else { token });
                }
                continue;
            }
            let word = token.to_ascii_lowercase();
            match word.as_str() {
                ";" if sql.is_empty() => continue,
                ";" if parentheses == 0 && blocks == 0 => break,
                "(" => parentheses += 1,
                ")" => parentheses = parentheses.saturating_sub(1),
                "atomic" if previous == "begin" => blocks += 1,
                "case" if blocks > 0 => blocks += 1,
                "end" => blocks = blocks.saturating_sub(1),
                "stdin"
                    if previous == "from" && leading_name(&sql).eq_ignore_ascii_case("copy") =>
                {
                    bail!("COPY FROM STDIN is not supported; use INSERT");
                }
                _ => {}
            }
            sql.push_str(token.trim_start_matches('\\'));
            previous = word;
        }
        ensure!(parentheses == 0, "a parenthesis is not closed");
        Ok((!sql.is_empty()).then(|| Piece::Sql(sql.trim_end().to_owned())))
    }

    /// Reads to the end of the line. A final backslash continues the line.
    fn meta_command(&mut self) -> String {
        self.advance(1);
        let mut text = String::new();
        loop {
            let length = self.rest.find('\n').map_or(self.rest.len(), |end| end + 1);
            let line = self.advance(length).trim_end();
            match line.strip_suffix('\\') {
                Some(start) => text.extend([start, " "]),
                None => return text + line,
            }
        }
    }
}

/// Returns the length of the leading comment, quoted text, word or character.
fn token_length(text: &str) -> Result<usize> {
    let length = match text.as_bytes() {
        [b'\\', b';', ..] => Some(2),
        [b'-', b'-', ..] => text.find('\n').or(Some(text.len())),
        [b'/', b'*', ..] => comment_length(text),
        [b'\'' | b'"', ..] => text[1..].find(&text[..1]).map(|end| end + 2),
        [b'e' | b'E', b'\'', ..] => escaped_length(text),
        [b'$', ..] => match text.split_at_checked(leading_name(&text[1..]).len() + 2) {
            Some((tag, body)) if tag.ends_with('$') => body.find(tag).map(|at| at + 2 * tag.len()),
            _ => Some(1),
        },
        _ if leading_name(text).is_empty() => text.chars().next().map(char::len_utf8),
        _ => {
            let ends = |sign: char| !sign.is_alphanumeric() && !matches!(sign, '_' | '$');
            text.find(ends).or(Some(text.len()))
        }
    };
    length.context("a quote or a comment is not closed")
}

fn comment_length(text: &str) -> Option<usize> {
    let (mut at, mut depth) = (2, 1);
    while depth > 0 {
        (at, depth) = match text.as_bytes().get(at..at + 2)? {
            b"/*" => (at + 2, depth + 1),
            b"*/" => (at + 2, depth - 1),
            _ => (at + 1, depth),
        };
    }
    Some(at)
}

/// Returns the length of `E'…'`.
fn escaped_length(text: &str) -> Option<usize> {
    let mut at = 2;
    loop {
        at += match text.as_bytes().get(at..)? {
            [b'\\', ..] | [b'\'', b'\'', ..] => 2,
            [b'\'', ..] => return Some(at + 1),
            _ => 1,
        };
    }
}
