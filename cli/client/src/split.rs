//! Splits SQL into tokens and statements. A statement ends at a semicolon outside strings, quoted
//! names, comments and routine bodies.

/// The kind of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token {
    /// `;`.
    Semicolon,
    /// A string in single quotes or dollar quotes.
    String,
    /// A name in double quotes.
    QuotedName,
    /// A line comment or a block comment.
    Comment,
    /// Letters, digits and underscores.
    Word,
    /// One other character.
    Other,
}

/// Returns the token at `at`, which must be inside `text`, and its end (`None` if unterminated).
pub fn token(text: &str, at: usize) -> (Token, Option<usize>) {
    let bytes = text.as_bytes();
    let byte_at = |at: usize| bytes.get(at).copied();
    match bytes[at] {
        b';' => (Token::Semicolon, Some(at + 1)),
        b'\'' => {
            let escapes = at > 0
                && matches!(bytes[at - 1], b'e' | b'E')
                && (at < 2 || !is_word(bytes[at - 2]));
            (Token::String, end_of_quoted(bytes, at + 1, b'\'', escapes))
        }
        b'"' => (Token::QuotedName, end_of_quoted(bytes, at + 1, b'"', false)),
        b'-' if byte_at(at + 1) == Some(b'-') => (Token::Comment, end_of_line(bytes, at)),
        b'/' if byte_at(at + 1) == Some(b'*') => (Token::Comment, end_of_comment(bytes, at + 2)),
        b'$' if at == 0 || !is_word(bytes[at - 1]) => match dollar_tag(text, at) {
            Some(tag) => {
                let body = at + tag.len();
                (Token::String, text[body..].find(tag).map(|length| body + length + tag.len()))
            }
            None => (Token::Other, Some(at + 1)),
        },
        byte if is_word(byte) => {
            let length = bytes[at..].iter().take_while(|byte| is_word(**byte)).count();
            (Token::Word, Some(at + length))
        }
        _ => (Token::Other, Some(at + 1)),
    }
}

/// The length of the first statement, its semicolon included; `None` if it has no end yet.
pub fn end_of_statement(text: &str) -> Option<usize> {
    let mut at = 0;
    let mut body = Body::default();
    while at < text.len() {
        match token(text, at) {
            (Token::Semicolon, end) if body.depth == 0 => return end,
            (kind, end) => {
                let end = end?;
                if kind == Token::Word {
                    body.word(&text[at..end]);
                }
                at = end;
            }
        }
    }
    None
}

/// Tracks routine bodies that contain statements: `CREATE FUNCTION … BEGIN ATOMIC …; END`.
#[derive(Default)]
struct Body {
    words: usize,
    /// The words so far are a prefix of `CREATE OR REPLACE`.
    creates: bool,
    makes_routine: bool,
    /// BEGINs and CASEs without their ENDs.
    depth: usize,
}

impl Body {
    fn word(&mut self, word: &str) {
        let is = |words: &[&str]| words.iter().any(|known| word.eq_ignore_ascii_case(known));
        self.words += 1;
        match self.makes_routine {
            false => {
                self.makes_routine = self.creates && is(&["function", "procedure"]);
                let goes_on = self.creates && is(&["or", "replace"]);
                self.creates = goes_on || self.words == 1 && is(&["create"]);
            }
            true if is(&["begin"]) || self.depth > 0 && is(&["case"]) => self.depth += 1,
            true if is(&["end"]) => self.depth = self.depth.saturating_sub(1),
            true => {}
        }
    }
}

/// Returns each token with its offset and text. An unterminated token extends to the end.
pub fn tokens(text: &str) -> impl Iterator<Item = (Token, usize, &str)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let start = at;
        let (kind, end) = (at < text.len()).then(|| token(text, at))?;
        at = end.unwrap_or(text.len());
        Some((kind, start, &text[start..at]))
    })
}

/// Like [`tokens`], without white space and comments.
pub fn code_tokens(text: &str) -> impl Iterator<Item = (Token, usize, &str)> {
    tokens(text).filter(|(kind, _, text)| *kind != Token::Comment && !text.trim().is_empty())
}

/// Returns whether `word` is in a space-separated list, in any case.
pub fn is_one_of(word: &str, list: &str) -> bool {
    list.split(' ').any(|known| word.eq_ignore_ascii_case(known))
}

/// Returns whether a statement in `text` begins with one of the space-separated `keywords`.
pub fn has_statement(text: &str, keywords: &str) -> bool {
    let mut previous = Token::Semicolon;
    code_tokens(text).any(|(kind, _, word)| {
        std::mem::replace(&mut previous, kind) == Token::Semicolon && is_one_of(word, keywords)
    })
}

/// Returns the offset and name of the first backslash command outside quotes and comments.
pub fn first_command(text: &str) -> Option<(usize, &str)> {
    let mut tokens = text.contains('\\').then(|| tokens(text))?;
    let (_, at, _) = tokens.find(|(_, _, text)| *text == "\\")?;
    Some((at, tokens.next()?.2))
}

/// True iff there is nothing but blanks and comments.
pub fn is_blank(text: &str) -> bool {
    skip_blank(text).is_empty()
}

/// Skips leading white space and complete comments.
pub fn skip_blank(text: &str) -> &str {
    let mut rest = text.trim_start();
    loop {
        if rest.starts_with("--") {
            rest = rest.split_once(['\n', '\r']).map_or("", |(_, after)| after);
        } else if rest.starts_with("/*") {
            match end_of_comment(rest.as_bytes(), 2) {
                Some(end) => rest = &rest[end..],
                None => return rest,
            }
        } else {
            return rest;
        }
        rest = rest.trim_start();
    }
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte >= 0x80
}

/// Finds the end of a quoted string or name, in which a doubled quote stands for one.
fn end_of_quoted(bytes: &[u8], mut at: usize, quote: u8, escapes: bool) -> Option<usize> {
    loop {
        match *bytes.get(at)? {
            b'\\' if escapes => at += 2,
            byte if byte == quote && bytes.get(at + 1) == Some(&quote) => at += 2,
            byte if byte == quote => return Some(at + 1),
            _ => at += 1,
        }
    }
}

fn end_of_line(bytes: &[u8], at: usize) -> Option<usize> {
    bytes[at..].iter().position(|byte| matches!(byte, b'\n' | b'\r')).map(|length| at + length)
}

/// Comments nest.
fn end_of_comment(bytes: &[u8], mut at: usize) -> Option<usize> {
    let mut depth = 1;
    while depth > 0 {
        match (*bytes.get(at)?, bytes.get(at + 1)) {
            (b'*', Some(b'/')) => (depth, at) = (depth - 1, at + 2),
            (b'/', Some(b'*')) => (depth, at) = (depth + 1, at + 2),
            _ => at += 1,
        }
    }
    Some(at)
}

/// The `$tag$` that begins here.
fn dollar_tag(text: &str, at: usize) -> Option<&str> {
    let inner = &text[at + 1..];
    let length = inner.bytes().take_while(|byte| is_word(*byte)).count();
    let first = inner.as_bytes().first()?;
    let is_tag = inner.as_bytes().get(length) == Some(&b'$') && !first.is_ascii_digit();
    is_tag.then(|| &text[at..at + length + 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backslash_escapes_continue_after_a_doubled_quote() {
        let text = r"select E'a''b\';c';";
        assert_eq!(end_of_statement(text), Some(text.len()));
    }

    #[test]
    fn statement_boundaries_are_found() {
        for (text, first) in [
            ("select 1; select 2", Some("select 1;")),
            ("select ';''' ; x", Some("select ';''' ;")),
            (r"select E'\';' ; x", Some(r"select E'\';' ;")),
            (r"select '\'; x", Some(r"select '\';")),
            (r"select type'\'; x", Some(r"select type'\';")),
            ("select \";\"; x", Some("select \";\";")),
            ("select 1 -- ;\n; x", Some("select 1 -- ;\n;")),
            ("select /* ; /* ; */ ; */ 1; x", Some("select /* ; /* ; */ ; */ 1;")),
            ("select $$;$$, $a$;$$;$a$; x", Some("select $$;$$, $a$;$$;$a$;")),
            ("select $1; x", Some("select $1;")),
            ("select a$b; $", Some("select a$b;")),
            (
                "create or replace function f() returns int begin atomic select case when true then 1 end; end; x",
                Some(
                    "create or replace function f() returns int begin atomic select case when true then 1 end; end;",
                ),
            ),
            ("create table function (a int); begin; x", Some("create table function (a int);")),
            ("begin; x", Some("begin;")),
            ("select '", None),
            ("select 1 -- ;", None),
            ("select $a$ ;", None),
            ("", None),
        ] {
            assert_eq!(end_of_statement(text).map(|end| &text[..end]), first, "{text}");
        }
        assert!(is_blank(" -- a\n /* b /* c */ */ "));
        assert!(!is_blank("-- a\n1"));
        assert!(has_statement("select 1; /* c */ Commit", "end commit"));
        assert!(!has_statement("select case when a then '; end' end", "end commit"));
    }
}
