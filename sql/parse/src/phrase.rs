//! Stores syntax that sqlparser's tree lacks as a *phrase*: a list of keywords and operands.
//!
//! DDL prints a tree and parses the text again, and several passes visit or rename the expressions
//! in a tree. A phrase is therefore built of nodes that print as the original syntax: binary
//! operators whose names are the keywords, below a prefix operator without a name.

use sqlparser::ast::{self, BinaryOperator, Expr, Ident, Value};

use crate::name::unquoted;

/// What follows the keywords of a part.
pub(crate) enum Operand {
    None,
    Expr(Box<Expr>),
    Type(ast::DataType),
    /// A name that is no column.
    Name(String),
}

/// True for the prefix operator above a phrase.
pub(crate) fn is_start(prefix: &Ident) -> bool {
    prefix.value.is_empty()
}

/// Returns the keywords and operands below that operator. Keywords are in upper case, and may also
/// be punctuation or empty.
pub(crate) fn into_parts(phrase: Expr) -> Vec<(String, Operand)> {
    let mut parts = Vec::new();
    collect(String::new(), phrase, &mut parts);
    parts
}

fn collect(words: String, tree: Expr, parts: &mut Vec<(String, Operand)>) {
    let operand = match tree {
        Expr::BinaryOp { left, op: BinaryOperator::Custom(next), right } if is_words(&next) => {
            collect(words, *left, parts);
            return collect(next, *right, parts);
        }
        Expr::TypedString(typed) if is_nothing(&typed.value.value) => {
            Operand::Type(typed.data_type)
        }
        Expr::Value(value) if is_nothing(&value.value) => Operand::None,
        Expr::Value(ast::ValueWithSpan { value: Value::Placeholder(ref text), .. })
            if let Some(name) = unquoted(text) =>
        {
            Operand::Name(name)
        }
        expr => Operand::Expr(Box::new(expr)),
    };
    parts.push((words, operand));
}

fn is_nothing(value: &Value) -> bool {
    matches!(value, Value::Placeholder(text) if text.is_empty())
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
