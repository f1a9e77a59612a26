//! Stores syntax that sqlparser's tree lacks as a *phrase*: a list of keywords and operands.
//!
//! DDL prints a tree and parses the text again, and several passes visit or rename the expressions
//! in a tree. A phrase is therefore built of nodes that print as the original syntax: binary
//! operators whose names are the keywords, below a prefix operator without a name.

use sqlparser::ast::{self, BinaryOperator, Expr, Ident, Value};

/// What follows the keywords of a [`Part`].
#[derive(Clone, Copy)]
pub enum Operand<'a> {
    /// Nothing.
    None,
    /// An expression.
    Expr(&'a Expr),
    /// A type.
    Type(&'a ast::DataType),
    /// A name that is no column, in double quotes.
    Name(&'a str),
}

/// A part of a phrase.
#[derive(Clone, Copy)]
pub struct Part<'a> {
    /// Keywords in upper case, or punctuation. May be empty.
    pub words: &'a str,
    /// The operand.
    pub operand: Operand<'a>,
}

impl Operand<'_> {
    /// Returns a name without its quotes.
    pub fn name(self) -> Option<String> {
        let Operand::Name(quoted) = self else { return None };
        Some(quoted.strip_prefix('"')?.strip_suffix('"')?.replace("\"\"", "\""))
    }
}

/// Returns the parts of a phrase, or `None` for any other expression.
pub fn parts(expr: &Expr) -> Option<Vec<Part<'_>>> {
    let Expr::Prefixed { prefix, value } = expr else { return None };
    let mut parts = Vec::new();
    prefix.value.is_empty().then(|| {
        collect("", value, &mut parts);
        parts
    })
}

fn collect<'a>(words: &'a str, tree: &'a Expr, parts: &mut Vec<Part<'a>>) {
    let operand = match tree {
        Expr::BinaryOp { left, op: BinaryOperator::Custom(next), right } if is_words(next) => {
            collect(words, left, parts);
            return collect(next, right, parts);
        }
        Expr::TypedString(typed) if matches!(&typed.value.value, Value::Placeholder(it) if it.is_empty()) => {
            Operand::Type(&typed.data_type)
        }
        Expr::Value(value) => match &value.value {
            Value::Placeholder(text) if text.is_empty() => Operand::None,
            Value::Placeholder(text) if text.starts_with('"') => Operand::Name(text),
            _ => Operand::Expr(tree),
        },
        _ => Operand::Expr(tree),
    };
    parts.push(Part { words, operand });
}

/// True for the words of a part, which begin with no character of a real operator.
fn is_words(text: &str) -> bool {
    text.chars().next().is_none_or(|first| first.is_ascii_uppercase() || ",:)".contains(first))
}

fn placeholder(text: String) -> Expr {
    Expr::value(Value::Placeholder(text))
}

/// A phrase under construction.
#[derive(Default)]
pub(crate) struct Phrase(Vec<(&'static str, Expr)>);

impl Phrase {
    pub(crate) fn words(&mut self, words: &'static str) {
        self.expr(words, placeholder(String::new()));
    }

    pub(crate) fn expr(&mut self, words: &'static str, expr: Expr) {
        // The first operand has no operator before it.
        if self.0.is_empty() && !words.is_empty() {
            self.words("");
        }
        self.0.push((words, expr));
    }

    pub(crate) fn data_type(&mut self, words: &'static str, data_type: ast::DataType) {
        let value = Value::Placeholder(String::new()).with_empty_span();
        let typed = ast::TypedString { data_type, value, uses_odbc_syntax: false };
        self.expr(words, Expr::TypedString(typed));
    }

    pub(crate) fn name(&mut self, words: &'static str, name: &str) {
        self.expr(words, placeholder(format!("\"{}\"", name.replace('"', "\"\""))));
    }

    pub(crate) fn finish(self) -> Expr {
        Expr::Prefixed { prefix: Ident::new(""), value: Box::new(balanced(self.0)) }
    }
}

/// Joins the parts in a balanced tree, so that a long phrase needs no deep recursion.
fn balanced(mut parts: Vec<(&'static str, Expr)>) -> Expr {
    if parts.len() < 2 {
        return parts.pop().map_or_else(|| placeholder(String::new()), |(_, operand)| operand);
    }
    let rest = parts.split_off(parts.len() / 2);
    let op = BinaryOperator::Custom(rest[0].0.to_owned());
    Expr::BinaryOp { left: Box::new(balanced(parts)), op, right: Box::new(balanced(rest)) }
}
