//! The values that a statement writes out.

use std::fmt;

/// A constant or a parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A number in decimal notation, without a sign.
    Number(String),
    /// The contents of a string, in any of its spellings.
    String(String),
    /// The digits of a bit string, after `b` or `x`.
    Bits(String),
    /// TRUE or FALSE.
    Boolean(bool),
    /// NULL.
    Null,
    /// A parameter, by its index. `$1` has the index 0.
    Parameter(usize),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Number(digits) => f.write_str(digits),
            Value::String(text) => write!(f, "'{}'", text.replace('\'', "''")),
            Value::Bits(text) => {
                let (base, digits) = text.split_at_checked(1).unwrap_or_default();
                write!(f, "{base}'{digits}'")
            }
            Value::Boolean(value) => write!(f, "{value}"),
            Value::Null => f.write_str("NULL"),
            Value::Parameter(index) => write!(f, "${}", index + 1),
        }
    }
}
