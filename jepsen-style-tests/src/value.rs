//! Values of Jepsen op maps, with EDN and JSON encoders.
//!
//! The model is too small to justify a dependency. JSON encodes keywords as strings, so checkers
//! use [`Value::name`], which accepts both.

mod read;

use std::borrow::Cow;
use std::fmt::{self, Write};

pub use read::read_all;

/// A name, mostly out of a fixed set.
pub type Name = Cow<'static, str>;

/// An argument or a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// Nothing, or not known.
    Nil,
    /// A number.
    Int(i64),
    /// A name. A plain string in JSON. Contains no blanks.
    Keyword(Name),
    /// Text.
    Str(String),
    /// Values in order.
    List(Vec<Value>),
    /// Entries in insertion order. Keys may repeat, so that checkers see duplicates from the
    /// database.
    Map(Vec<(Value, Value)>),
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Value::Int(number)
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Value::Int(i64::try_from(number).expect("keys, indices and nanoseconds stay below 2^63"))
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Value::Nil, Into::into)
    }
}

impl Value {
    /// Creates a keyword.
    pub fn keyword(name: &'static str) -> Value {
        Value::Keyword(Cow::Borrowed(name))
    }

    /// Returns the text of a keyword or string. JSON does not distinguish them.
    pub fn name(&self) -> Option<&str> {
        match self {
            Value::Keyword(name) => Some(name),
            Value::Str(name) => Some(name),
            _ => None,
        }
    }

    /// The elements, if it is a list.
    pub fn as_list(&self) -> Option<&[Value]> {
        match self {
            Value::List(items) => Some(items),
            _ => None,
        }
    }

    /// The number, if it is one.
    pub fn as_int(&self) -> Option<i64> {
        match self {
            Value::Int(number) => Some(*number),
            _ => None,
        }
    }

    /// The elements, if it is a list of two.
    pub fn as_two(&self) -> Option<(&Value, &Value)> {
        match self.as_list()? {
            [first, second] => Some((first, second)),
            _ => None,
        }
    }

    /// Returns a map's value for `name`.
    pub fn get(&self, name: &str) -> Option<&Value> {
        match self {
            Value::Map(entries) => {
                entries.iter().find(|(key, _)| key.name() == Some(name)).map(|entry| &entry.1)
            }
            _ => None,
        }
    }

    /// Removes and returns a map's value for `name`.
    pub fn take(&mut self, name: &str) -> Option<Value> {
        let Value::Map(entries) = self else { return None };
        let place = entries.iter().position(|(key, _)| key.name() == Some(name))?;
        Some(entries.swap_remove(place).1)
    }

    /// The value spelled in EDN, Clojure's data format.
    pub fn edn(&self) -> String {
        let mut out = String::new();
        self.write_edn(&mut out).expect("a string takes every write");
        out
    }

    /// The value spelled in JSON. Keys of maps become strings.
    pub fn json(&self) -> String {
        let mut out = String::new();
        self.write_json(&mut out).expect("a string takes every write");
        out
    }

    fn write_edn(&self, out: &mut String) -> fmt::Result {
        match self {
            Value::Nil => out.write_str("nil"),
            Value::Int(number) => write!(out, "{number}"),
            Value::Keyword(name) => write!(out, ":{name}"),
            Value::Str(text) => write_edn_string(out, text),
            Value::List(items) => {
                out.push('[');
                separated(out, items, " ", Value::write_edn)?;
                out.write_char(']')
            }
            Value::Map(entries) => {
                out.push('{');
                separated(out, entries, ", ", |(key, value), out| {
                    key.write_edn(out)?;
                    out.push(' ');
                    value.write_edn(out)
                })?;
                out.write_char('}')
            }
        }
    }

    fn write_json(&self, out: &mut String) -> fmt::Result {
        match self {
            Value::Nil => out.write_str("null"),
            Value::Int(number) => write!(out, "{number}"),
            Value::Keyword(name) => write_json_string(out, name),
            Value::Str(text) => write_json_string(out, text),
            Value::List(items) => {
                out.push('[');
                separated(out, items, ",", Value::write_json)?;
                out.write_char(']')
            }
            Value::Map(entries) => {
                out.push('{');
                separated(out, entries, ",", |(key, value), out| {
                    match key {
                        Value::Keyword(name) => write_json_string(out, name)?,
                        Value::Str(text) => write_json_string(out, text)?,
                        other => write_json_string(out, &other.json())?,
                    }
                    out.push(':');
                    value.write_json(out)
                })?;
                out.write_char('}')
            }
        }
    }
}

fn separated<T>(
    out: &mut String,
    items: &[T],
    separator: &str,
    write: impl Fn(&T, &mut String) -> fmt::Result,
) -> fmt::Result {
    for (place, item) in items.iter().enumerate() {
        if place > 0 {
            out.push_str(separator);
        }
        write(item, out)?;
    }
    Ok(())
}

/// JSON forbids every control character inside a string.
fn write_json_string(out: &mut String, text: &str) -> fmt::Result {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            c if c < ' ' => write!(out, "\\u{:04x}", u32::from(c))?,
            c => out.push(c),
        }
    }
    out.write_char('"')
}

/// EDN takes every character but these as it is.
fn write_edn_string(out: &mut String, text: &str) -> fmt::Result {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            c => out.push(c),
        }
    }
    out.write_char('"')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_spellings_of_every_shape() {
        let value = Value::Map(vec![
            (Value::keyword("read"), Value::List(vec![Value::Int(-3), Value::Nil])),
            (Value::Int(4), Value::keyword("plain")),
            (Value::Str("a\"b".into()), Value::Str("x\\y\n\u{1}é".into())),
            (Value::Nil, Value::List(vec![])),
        ]);
        assert_eq!(
            value.edn(),
            "{:read [-3 nil], 4 :plain, \"a\\\"b\" \"x\\\\y\\n\u{1}é\", nil []}"
        );
        assert_eq!(
            value.json(),
            r#"{"read":[-3,null],"4":"plain","a\"b":"x\\y\n\u0001é","null":[]}"#
        );
        assert_eq!(value.get("read").and_then(Value::as_two), Some((&Value::Int(-3), &Value::Nil)));
        assert_eq!(value.get("wrote"), None);
    }
}
