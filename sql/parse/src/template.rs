//! Splits a statement into a template and literals, so that statements that differ only in their
//! literals share one syntax tree.
//!
//! The scanner accepts a small, unambiguous part of the lexical syntax and leaves other texts to
//! the parser. It replaces only operands in WHERE, SET and VALUES, outside most calls. The
//! planner verifies that the replacement keeps the statement's meaning.

use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use super::script::Script;
use super::statement::{Literal, Literals, Parsed, Statement};

/// Longer statements are not shared.
const MAX_TEXT_BYTES: usize = 4_096;
const MAX_NUMBER_BYTES: usize = 40;
const FIRST_WORDS: &[&str] =
    &["select", "insert", "update", "delete", "with", "begin", "commit", "end"];
const VALUE_CLAUSES: &[&str] = &["where", "set", "values"];
/// In these clauses a literal may be a column number, or decide the plan or a result column.
const OTHER_CLAUSES: &[&str] = &["select", "by", "returning", "limit", "offset", "fetch", "on"];
/// Words that an operand follows, including the functions of case-insensitive comparisons.
const OPERATOR_WORDS: &[&str] =
    &["and", "or", "not", "between", "in", "exists", "any", "all", "lower", "upper"];

/// A statement's text with parameters in place of its literals.
pub struct SplitText<'t> {
    source: &'t str,
    template: String,
    values: Vec<Literal>,
}

/// The syntax tree that statements with the same template share.
pub struct Template {
    parsed: Parsed,
    misses: Arc<AtomicU32>,
}

fn is_among(words: &[&str], word: &str) -> bool {
    words.iter().any(|known| known.eq_ignore_ascii_case(word))
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}

fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn is_in_operator(byte: u8) -> bool {
    b"+-*/<>=~!@#%^&|?".contains(&byte)
}

fn prefix_len(text: &str, matches: impl Fn(u8) -> bool) -> usize {
    text.bytes().take_while(|byte| matches(*byte)).count()
}

/// Returns the length of the string or identifier that `text` begins with, including its quotes.
fn quoted_len(text: &str, quote: char) -> Option<usize> {
    let mut len = 0;
    while text[len..].starts_with(quote) {
        len += text[len + 1..].find(quote)? + 2;
    }
    Some(len)
}

/// Returns the length of a leading number of the form `-1.5`. Sign and fraction are optional.
fn number_len(text: &str) -> Option<usize> {
    let sign = usize::from(text.starts_with('-'));
    let len = sign + prefix_len(&text[sign..], |byte| is_in_word(byte) || byte == b'.');
    let is_digits = |part: &[u8]| !part.is_empty() && part.iter().all(u8::is_ascii_digit);
    (len <= MAX_NUMBER_BYTES
        && text.as_bytes()[sign..len].splitn(2, |byte| *byte == b'.').all(is_digits))
    .then_some(len)
}

/// Returns whether `text` begins with a cast by which a catalog query names its object.
fn is_object_cast(text: &str) -> bool {
    let Some(ty) = text.strip_prefix("::") else { return false };
    let ty = ty.strip_prefix("pg_catalog.").unwrap_or(ty);
    let (name, rest) = ty.split_at(prefix_len(ty, is_in_word));
    is_among(&["regclass", "oid"], name) && !rest.trim_ascii_start().starts_with(['[', '.'])
}

/// The scanner's position in the grammar.
#[derive(Default)]
struct Scanner {
    in_values: bool,
    expects_operand: bool,
    /// `in_values` outside each open parenthesis.
    outer: Vec<bool>,
}

impl Scanner {
    /// Returns the length of the next token and whether it is a literal to replace.
    fn token(&mut self, text: &str) -> Option<(usize, bool)> {
        let first = *text.as_bytes().first()?;
        if is_blank(first) {
            return Some((prefix_len(text, is_blank), false));
        }
        let is_operand = std::mem::take(&mut self.expects_operand) && self.in_values;
        let is_negative = is_operand && first == b'-' && number_len(text).is_some();
        if first == b'\'' || first.is_ascii_digit() || is_negative {
            let len = if first == b'\'' { quoted_len(text, '\'') } else { number_len(text) }?;
            let continues = text[len..].trim_ascii_start().starts_with([':', '[', '\'', '^']);
            let names_object = first == b'\'' && is_object_cast(&text[len..]);
            return Some((len, is_operand && (!continues || names_object)));
        }
        let mut len = 1;
        match first {
            b'"' => len = quoted_len(text, '"')?,
            b'(' | b'[' => {
                self.outer.push(self.in_values);
                self.in_values = is_operand;
                self.expects_operand = true;
            }
            b')' | b']' => self.in_values = self.outer.pop()?,
            b',' => self.expects_operand = true,
            b'.' | b':' => {}
            b';' if text[1..].bytes().all(is_blank) => {}
            _ if is_in_word(first) => len = self.word(text)?,
            _ if is_in_operator(first) => len = self.operator(text)?,
            _ => return None,
        }
        Some((len, false))
    }

    fn word(&mut self, text: &str) -> Option<usize> {
        let (word, rest) = text.split_at(prefix_len(text, is_in_word));
        // A prefix changes a string's syntax. CURRENT OF and AS OF are resolved outside the plan.
        if rest.starts_with(['\'', '&']) || word.eq_ignore_ascii_case("of") {
            return None;
        }
        let begins_values = is_among(VALUE_CLAUSES, word);
        self.in_values = begins_values || self.in_values && !is_among(OTHER_CLAUSES, word);
        self.expects_operand = begins_values || is_among(OPERATOR_WORDS, word);
        Some(word.len())
    }

    fn operator(&mut self, text: &str) -> Option<usize> {
        let operator = match &text[..prefix_len(text, is_in_operator)] {
            "=-" => "=",
            operator => operator,
        };
        self.expects_operand =
            matches!(operator, "=" | "<>" | "!=" | "<" | "<=" | ">" | ">=" | "+" | "-" | "*");
        let has_comment = operator.as_bytes().windows(2).any(|pair| matches!(pair, b"--" | b"/*"));
        (!has_comment).then_some(operator.len())
    }
}

impl<'t> SplitText<'t> {
    /// Splits a text that has one statement. Returns `None` if it cannot be shared.
    pub fn new(source: &'t str) -> Option<Self> {
        let start = source.trim_ascii_start();
        if source.len() > MAX_TEXT_BYTES
            || !is_among(FIRST_WORDS, &start[..prefix_len(start, is_in_word)])
            || source.contains('\\')
            || source.contains('\0')
        {
            return None;
        }
        let (mut template, mut values) = (String::with_capacity(source.len() + 16), Vec::new());
        let (mut scanner, mut rest) = (Scanner::default(), source);
        while !rest.is_empty() {
            let (len, is_literal) = scanner.token(rest)?;
            let token = &rest[..len];
            rest = &rest[len..];
            if !is_literal {
                template.push_str(token);
                continue;
            }
            values.push(match token.starts_with('\'') {
                true => Literal::String(token[1..len - 1].replace("''", "'")),
                false => Literal::Number(token.to_owned()),
            });
            write!(template, " ${} ", values.len()).ok()?;
        }
        Some(SplitText { source, template, values })
    }

    /// The text with parameters. It equals the source if no literal was replaced.
    pub fn template(&self) -> &str {
        &self.template
    }

    fn statement_text(&self) -> &'t str {
        self.source.trim_ascii().trim_end_matches(';').trim_ascii()
    }

    /// Parses the template. Returns `None` if it or the source is invalid or cannot be shared.
    pub fn parse(&self) -> Option<Template> {
        let original = Script::read_one(self.source).ok()?;
        let parsed = Script::read_one(&self.template).ok()?;
        let is_shareable = match parsed.statement {
            Statement::Query(_) => original.text == self.statement_text(),
            Statement::Control(_) => self.values.is_empty(),
            _ => false,
        };
        is_shareable.then(|| Template { parsed, misses: Arc::default() })
    }

    /// Combines the tree of its template with its own literals.
    pub fn into_script(self, template: &Template) -> Script {
        let mut parsed = template.parsed.clone();
        if let Statement::Query(query) = &mut parsed.statement
            && !self.values.is_empty()
        {
            self.statement_text().clone_into(&mut parsed.text);
            query.literals = Some(Arc::new(Literals {
                source: self.source.to_owned(),
                template: self.template,
                values: self.values,
                misses: template.misses.clone(),
            }));
        }
        Script::of(parsed)
    }
}
