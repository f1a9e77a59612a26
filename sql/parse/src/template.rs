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
pub const MAX_SHARED_BYTES: usize = 8 << 10;
const MAX_NUMBER_BYTES: usize = 40;
const FIRST_WORDS: &[&str] = &[
    "select", "insert", "update", "delete", "with", "begin", "commit", "end", "rollback", "fetch",
];
const VALUE_CLAUSES: &[&str] = &["where", "set", "values"];
/// In these clauses a literal may be a column number, or decide the plan or a result column.
const OTHER_CLAUSES: &[&str] = &["select", "by", "returning", "limit", "offset", "fetch", "on"];
/// Words that an operand follows, including ARRAY and the functions of case-insensitive comparisons.
const OPERATOR_WORDS: &[&str] =
    &["and", "or", "not", "between", "in", "exists", "any", "all", "array", "lower", "upper"];

/// Types whose casts a parameter can take over: those that drivers append to a value, and those by which a
/// catalog query names its object. A literal of another type, such as an interval or a domain, may have
/// no such parameter, and would keep the statement's other literals from sharing a plan.
const PARAMETER_TYPES: &[&str] = &[
    "bigint",
    "date",
    "float",
    "float4",
    "float8",
    "inet",
    "int",
    "int2",
    "int4",
    "int8",
    "integer",
    "json",
    "jsonb",
    "numeric",
    "oid",
    "regclass",
    "text",
    "time",
    "timestamp",
    "timestamptz",
    "timetz",
    "uuid",
    "varchar",
];

/// A statement's text with parameters in place of its literals.
pub struct SplitText<'t> {
    source: &'t str,
    /// The source from its first token to its last, without the semicolon.
    statement: &'t str,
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

/// Skips leading blanks and comments. Returns `None` at a nested or unterminated comment.
pub fn without_blanks(mut text: &str) -> Option<&str> {
    loop {
        text = &text[prefix_len(text, is_blank)..];
        if text.starts_with("--") {
            text = &text[text.find(['\n', '\r']).unwrap_or(text.len())..];
        } else if let Some(comment) = text.strip_prefix("/*") {
            let end = comment.find("*/")?;
            // The `*` of the end may also complete a nested `/*`.
            text = (!comment[..=end].contains("/*")).then(|| &comment[end + 2..])?;
        } else {
            return Some(text);
        }
    }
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

/// Returns whether `text` begins with a cast to one of [`PARAMETER_TYPES`], or to an array of it.
fn is_parameter_cast(text: &str) -> bool {
    let Some(ty) = text.strip_prefix("::") else { return false };
    let ty = ty.strip_prefix("pg_catalog.").unwrap_or(ty);
    let (name, rest) = ty.split_at(prefix_len(ty, is_in_word));
    let rest = rest.strip_prefix("[]").filter(|_| !is_among(&["regclass"], name)).unwrap_or(rest);
    is_among(PARAMETER_TYPES, name)
        && without_blanks(rest).is_some_and(|rest| !rest.starts_with(['[', '.']))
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
        let is_operand = std::mem::take(&mut self.expects_operand) && self.in_values;
        let is_negative = is_operand && first == b'-' && number_len(text).is_some();
        if first == b'\'' || first.is_ascii_digit() || is_negative {
            let len = if first == b'\'' { quoted_len(text, '\'') } else { number_len(text) }?;
            let continues = without_blanks(&text[len..])?.starts_with([':', '[', '\'', '^']);
            let is_cast = first == b'\'' && is_parameter_cast(&text[len..]);
            return Some((len, is_operand && (!continues || is_cast)));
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
            b';' if without_blanks(&text[1..]) == Some("") => {}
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
        let start = without_blanks(Some(source).filter(|it| it.len() <= MAX_SHARED_BYTES)?)?;
        if !is_among(FIRST_WORDS, &start[..prefix_len(start, is_in_word)])
            || source.contains('\\')
            || source.contains('\0')
        {
            return None;
        }
        let (mut template, mut values) = (String::with_capacity(source.len() + 16), Vec::new());
        let (mut scanner, mut rest, mut statement) = (Scanner::default(), source, "");
        loop {
            let next = without_blanks(rest)?;
            template.push_str(&rest[..rest.len() - next.len()]);
            if next.is_empty() {
                break;
            }
            let (len, is_literal) = scanner.token(next)?;
            let token = &next[..len];
            rest = &next[len..];
            if token != ";" {
                statement = &start[..start.len() - rest.len()];
            }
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
        Some(SplitText { source, statement, template, values })
    }

    /// The text with parameters. It equals the source if no literal was replaced.
    pub fn template(&self) -> &str {
        &self.template
    }

    /// Parses the template. Returns `None` if it or the source is invalid or cannot be shared.
    pub fn parse(&self) -> Option<Template> {
        let original = Script::read_one(self.source).ok()?;
        let parsed = Script::read_one(&self.template).ok()?;
        let is_shareable = match parsed.statement {
            Statement::Query(_) => original.text == self.statement,
            Statement::Control(_) | Statement::Fetch { .. } => self.values.is_empty(),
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
            self.statement.clone_into(&mut parsed.text);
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
