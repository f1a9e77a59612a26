//! Splits a statement into a template and literals, so that statements that differ only in their
//! literals share one syntax tree.
//!
//! The scanner accepts a small, unambiguous part of the lexical syntax and leaves other texts to
//! the parser. Texts that differ only in the literals among their operands have one *outline*. Only
//! the literals that have varied within an outline become parameters, because the planner does more
//! with a constant. It also verifies that the replacement keeps the statement's meaning.
//!
//! A literal whose meaning a parameter lacks, such as a field or a sequence, usually has few values.
//! If the planner refuses a template, each of those values therefore gets a template of its own.

use std::fmt::Write;
use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use super::script::Script;
use super::statement::{Literal, Literals, Parsed, Statement};

/// Longer statements are not shared.
pub const MAX_SHARED_BYTES: usize = 8 << 10;
const MAX_NUMBER_BYTES: usize = 40;
const FIRST_WORDS: &[&str] = &[
    "select", "insert", "update", "delete", "with", "begin", "commit", "end", "rollback", "fetch",
    "close",
];
/// Words that an operand follows.
const OPERATOR_WORDS: &[&str] = &[
    "and", "between", "else", "having", "ilike", "like", "limit", "not", "offset", "or", "select",
    "then", "when", "where",
];
/// Words that end a list of sort or grouping keys.
const CLAUSE_WORDS: &[&str] = &["having", "limit", "offset", "select", "where"];
/// After a minus sign, these numbers have a narrower type than they have alone.
const NEGATED_MINIMA: &[&str] = &["2147483648", "9223372036854775808"];
/// Stands for a literal in an outline. No text contains it.
const GAP: char = '\0';
/// The number of values that are remembered of each literal.
const FEW_VALUES: usize = 8;
/// Neither of these is the hash of a value.
const UNUSED: u32 = 0;
const MANY: u32 = 1;
/// A template counts as refused after this many statements. Concurrent first uses miss its plan too.
const MAX_MISSES: u32 = 16;

/// A statement's text, with the places of its literals.
pub struct SplitText<'t> {
    source: &'t str,
    /// The source from its first token to its last, without the semicolon.
    statement: &'t str,
    outline: String,
    literals: Vec<Range<usize>>,
}

/// The values that each literal of an outline has had.
pub struct SeenLiterals(Box<[SeenValues]>);

/// The hashes of a literal's first values. A further one makes the last [`MANY`]. A collision or a
/// race merely changes which literals stay in the template.
#[derive(Default)]
struct SeenValues([AtomicU32; FEW_VALUES]);

/// How many values a literal has had.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Variety {
    /// A single one.
    One,
    /// Few enough for a template each.
    Few,
    /// More.
    Many,
}

/// A statement's text with parameters in place of the literals that vary.
pub struct Instance<'t> {
    source: &'t str,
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

impl SeenValues {
    fn add(&self, literal: &str) -> Variety {
        let [_, second, .., last] = &self.0;
        if last.load(Relaxed) == MANY {
            return Variety::Many;
        }
        let mut hasher = DefaultHasher::new();
        hasher.write(literal.as_bytes());
        let hash = (hasher.finish() as u32).max(MANY + 1);
        let Some(place) = self.0.iter().find(|it| [hash, UNUSED].contains(&it.load(Relaxed)))
        else {
            last.store(MANY, Relaxed);
            return Variety::Many;
        };
        // Sessions share the record, so a needless store would be costly.
        if place.load(Relaxed) == UNUSED {
            place.store(hash, Relaxed);
        }
        if second.load(Relaxed) == UNUSED { Variety::One } else { Variety::Few }
    }
}

impl Template {
    /// True if the planner has shared no plan among its recent statements.
    pub fn is_refused(&self) -> bool {
        self.misses.load(Relaxed) >= MAX_MISSES
    }
}

/// The scanner's position in the grammar.
#[derive(Default)]
struct Scanner<'t> {
    /// A number that begins an item of this clause is the position of a result column.
    has_positions: bool,
    /// `has_positions` outside each open parenthesis.
    outer: Vec<bool>,
    expects_operand: bool,
    previous: &'t str,
}

impl<'t> Scanner<'t> {
    /// Returns the length of the next token and whether it is a literal that a parameter may replace.
    fn token(&mut self, text: &'t str) -> Option<(usize, bool)> {
        let first = *text.as_bytes().first()?;
        let is_operand = std::mem::take(&mut self.expects_operand);
        let is_negative = is_operand && first == b'-' && number_len(text).is_some();
        let mut len = 1;
        let mut is_literal = false;
        match first {
            b'\'' => {
                len = quoted_len(text, '\'')?;
                is_literal = is_operand && !without_blanks(&text[len..])?.starts_with(['[', '\'']);
            }
            _ if first.is_ascii_digit() || is_negative => {
                len = number_len(text)?;
                let is_position = self.has_positions && matches!(self.previous, "," | "(");
                // These operators bind more tightly than the sign.
                let is_divided =
                    is_negative && without_blanks(&text[len..])?.starts_with([':', '^']);
                is_literal = is_operand
                    && !(is_position || is_divided || NEGATED_MINIMA.contains(&&text[..len]));
            }
            b'"' => len = quoted_len(text, '"')?,
            b'(' | b'[' => {
                self.outer.push(self.has_positions);
                self.expects_operand = true;
            }
            b')' | b']' => self.has_positions = self.outer.pop()?,
            b',' => self.expects_operand = true,
            b'.' | b':' => {}
            b';' if without_blanks(&text[1..]) == Some("") => {}
            _ if is_in_word(first) => len = self.word(text)?,
            _ if is_in_operator(first) => len = self.operator(text)?,
            _ => return None,
        }
        self.previous = &text[..len];
        Some((len, is_literal))
    }

    fn word(&mut self, text: &str) -> Option<usize> {
        let (word, rest) = text.split_at(prefix_len(text, is_in_word));
        let is = |known: &str| word.eq_ignore_ascii_case(known);
        // A prefix changes a string's syntax. CURRENT OF and AS OF are resolved outside the plan.
        if rest.starts_with(['\'', '&']) || is("of") && is_among(&["as", "current"], self.previous)
        {
            return None;
        }
        self.has_positions = is("by")
            || is("on") && self.previous.eq_ignore_ascii_case("distinct")
            || self.has_positions && !is_among(CLAUSE_WORDS, word);
        self.expects_operand = is_among(OPERATOR_WORDS, word);
        Some(word.len())
    }

    fn operator(&mut self, text: &str) -> Option<usize> {
        let operator = match &text[..prefix_len(text, is_in_operator)] {
            "=-" => "=",
            operator => operator,
        };
        self.expects_operand = true;
        let has_comment = operator.as_bytes().windows(2).any(|pair| matches!(pair, b"--" | b"/*"));
        (!has_comment).then_some(operator.len())
    }
}

impl<'t> SplitText<'t> {
    /// Splits a text that has one statement. Returns `None` if it cannot be shared.
    pub fn new(source: &'t str) -> Option<Self> {
        let start = without_blanks(Some(source).filter(|it| it.len() <= MAX_SHARED_BYTES)?)?;
        // A setting decides whether a backslash may precede a quote.
        if !is_among(FIRST_WORDS, &start[..prefix_len(start, is_in_word)])
            || source.contains("\\'")
            || source.contains(GAP)
        {
            return None;
        }
        let mut outline = String::with_capacity(source.len());
        let mut literals = Vec::new();
        let mut scanner = Scanner::default();
        let mut rest = start;
        let mut statement = "";
        let mut copied = 0;
        while let next = without_blanks(rest)?
            && !next.is_empty()
        {
            let (len, is_literal) = scanner.token(next)?;
            rest = &next[len..];
            if !next.starts_with(';') {
                statement = &start[..start.len() - rest.len()];
            }
            if is_literal {
                let at = source.len() - next.len();
                outline.push_str(&source[copied..at]);
                outline.push(GAP);
                copied = at + len;
                literals.push(at..copied);
            }
        }
        outline.push_str(&source[copied..]);
        Some(SplitText { source, statement, outline, literals })
    }

    /// The text without its literals.
    pub fn outline(&self) -> &str {
        &self.outline
    }

    /// Begins the record of an outline with this text's literals.
    pub fn first_seen(&self) -> SeenLiterals {
        let first = |at: &Range<usize>| {
            let values = SeenValues::default();
            values.add(&self.source[at.clone()]);
            values
        };
        SeenLiterals(self.literals.iter().map(first).collect())
    }

    /// Adds this text's literals to the record of its outline, and replaces those that have had more
    /// values than `kept`.
    pub fn instance(&self, seen: &SeenLiterals, kept: Variety) -> Instance<'t> {
        let SplitText { source, statement, .. } = *self;
        let mut template = String::with_capacity(source.len());
        let mut values = Vec::new();
        let mut copied = 0;
        for (at, earlier) in self.literals.iter().zip(&seen.0) {
            let token = &source[at.clone()];
            if earlier.add(token) <= kept {
                continue;
            }
            values.push(match token.starts_with('\'') {
                true => Literal::String(token[1..token.len() - 1].replace("''", "'")),
                false => Literal::Number(token.to_owned()),
            });
            write!(template, "{} ${} ", &source[copied..at.start], values.len())
                .expect("a string accepts all text");
            copied = at.end;
        }
        template.push_str(&source[copied..]);
        Instance { source, statement, template, values }
    }
}

impl Instance<'_> {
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
