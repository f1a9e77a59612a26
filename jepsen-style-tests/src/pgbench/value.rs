//! The values and variables of a script.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context, Result, bail};

/// The result of an expression.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Value {
    /// NULL.
    Null,
    /// A Boolean.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Double(f64),
}

impl Value {
    /// Reads a number, a Boolean or NULL.
    pub(super) fn parse(text: &str) -> Option<Value> {
        let text = text.trim().to_ascii_lowercase();
        let is_integer = text.trim_start_matches(['+', '-']).bytes().all(|it| it.is_ascii_digit());
        match text.as_str() {
            "null" => Some(Value::Null),
            "t" | "true" | "y" | "yes" | "on" => Some(Value::Bool(true)),
            "f" | "false" | "n" | "no" | "off" => Some(Value::Bool(false)),
            _ if is_integer => text.parse().ok().map(Value::Int),
            _ => text.parse().ok().map(Value::Double),
        }
    }

    /// Returns the value as a condition, in which NULL and zero are false.
    pub fn is_true(self) -> bool {
        !matches!(self, Value::Null | Value::Bool(false) | Value::Int(0) | Value::Double(0.0))
    }

    /// Returns the nearest integer of a number.
    pub fn int(self) -> Result<i64> {
        if let Value::Int(number) = self {
            return Ok(number);
        }
        match self.double()?.round_ties_even() {
            number if (i64::MIN as f64..i64::MAX as f64).contains(&number) => Ok(number as i64),
            _ => bail!("{self} is out of range for an integer"),
        }
    }

    pub(super) fn double(self) -> Result<f64> {
        match self {
            Value::Int(number) => Ok(number as f64),
            Value::Double(number) => Ok(number),
            _ => bail!("expected a number, but found {self}"),
        }
    }

    pub(super) fn bool(self) -> Result<bool> {
        match self {
            Value::Bool(value) => Ok(value),
            _ => bail!("expected a Boolean, but found {self}"),
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Null => f.write_str("NULL"),
            Value::Bool(value) => write!(f, "{value}"),
            Value::Int(number) => write!(f, "{number}"),
            // pgbench writes 15 significant digits.
            Value::Double(number) => {
                write!(f, "{}", format!("{number:.14e}").parse().unwrap_or(*number))
            }
        }
    }
}

/// Returns the name at the start of `text`, which is empty if there is none.
pub(super) fn leading_name(text: &str) -> &str {
    if text.starts_with(|sign: char| sign.is_ascii_digit()) {
        return "";
    }
    let ends = |sign: char| sign != '_' && !sign.is_alphanumeric();
    &text[..text.find(ends).unwrap_or(text.len())]
}

/// True if `text` can name a variable.
pub fn is_name(text: &str) -> bool {
    !text.is_empty() && leading_name(text) == text
}

/// A client's variables. Each has a text for SQL, and may have a value for expressions.
#[derive(Clone, Debug, Default)]
pub struct Variables(BTreeMap<String, (String, Option<Value>)>);

impl Variables {
    /// Assigns the result of an expression.
    pub fn set(&mut self, name: &str, value: Value) {
        self.0.insert(name.to_owned(), (value.to_string(), Some(value)));
    }

    /// Assigns a text from the command line or from a query.
    pub fn set_text(&mut self, name: &str, text: &str) {
        self.0.insert(name.to_owned(), (text.to_owned(), Value::parse(text)));
    }

    pub(super) fn get(&self, name: &str) -> Result<Value> {
        let (text, value) = self.0.get(name).with_context(|| format!(":{name} is not defined"))?;
        value.with_context(|| format!(":{name} is {text:?}, which is not a number or a Boolean"))
    }

    /// Replaces each `:name` that is defined. Like pgbench, it does so within quotes too.
    pub fn substitute(&self, mut sql: &str) -> String {
        let mut result = String::new();
        while let Some(at) = sql.find(':') {
            let name = leading_name(&sql[at + 1..]);
            if let Some((text, _)) = self.0.get(name) {
                result.extend([&sql[..at], text.as_str()]);
                sql = &sql[at + 1 + name.len()..];
            } else {
                // The second colon of a cast begins no variable.
                let rest = sql[at..].trim_start_matches(':');
                result.push_str(&sql[..sql.len() - rest.len()]);
                sql = rest;
            }
        }
        result + sql
    }
}
