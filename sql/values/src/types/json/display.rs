//! `jsonb` values as text.

use std::fmt::Write;

use super::{Json, Node, Step};

/// Spaces per nesting level in `jsonb_pretty`.
const INDENT: usize = 4;

/// Appends a string with its quotes, escaped as PostgreSQL does.
pub fn write_string(text: &str, out: &mut String) {
    out.push('"');
    let mut rest = text;
    while let Some(at) = rest.bytes().position(|c| c < b' ' || matches!(c, b'"' | b'\\')) {
        let (plain, special) = rest.split_at(at);
        out.push_str(plain);
        match special.as_bytes().first() {
            Some(b'"') => out.push_str("\\\""),
            Some(b'\\') => out.push_str("\\\\"),
            Some(0x08) => out.push_str("\\b"),
            Some(0x0c) => out.push_str("\\f"),
            Some(b'\n') => out.push_str("\\n"),
            Some(b'\r') => out.push_str("\\r"),
            Some(b'\t') => out.push_str("\\t"),
            other => {
                // Writing to a string cannot fail.
                let _ = write!(out, "\\u{:04x}", other.copied().unwrap_or(0));
            }
        }
        rest = &special[1..];
    }
    out.push_str(rest);
    out.push('"');
}

impl Json<'_> {
    /// Appends it as text: `{"a": [1, 2]}`.
    pub fn write(self, out: &mut String) {
        self.write_steps(out, false);
    }

    /// Appends the value as indented lines.
    pub fn write_pretty(self, out: &mut String) {
        self.write_steps(out, true);
    }

    fn write_steps(self, out: &mut String, pretty: bool) {
        // For each open container: whether it is an object, and whether it has elements yet.
        let mut open: Vec<(bool, bool)> = Vec::new();
        let mut follows_key = false;
        for step in self.steps() {
            let line = |out: &mut String, depth: usize| {
                if pretty {
                    out.push('\n');
                    out.extend(std::iter::repeat_n(' ', depth * INDENT));
                }
            };
            if let Step::End = step {
                let (is_object, _) = open.pop().unwrap_or_default();
                line(out, open.len());
                out.push(if is_object { '}' } else { ']' });
                continue;
            }
            if !std::mem::take(&mut follows_key)
                && let Some((_, has_elements)) = open.last_mut()
            {
                if std::mem::replace(has_elements, true) {
                    out.push_str(if pretty { "," } else { ", " });
                }
                line(out, open.len());
            }
            match step {
                Step::Array(_) | Step::Object(_) => {
                    let is_object = matches!(step, Step::Object(_));
                    out.push(if is_object { '{' } else { '[' });
                    open.push((is_object, false));
                }
                Step::Key(key) => {
                    write_string(key, out);
                    out.push_str(": ");
                    follows_key = true;
                }
                Step::Scalar(value) => value.write_scalar(out),
                Step::End => {}
            }
        }
    }

    fn write_scalar(self, out: &mut String) {
        match self.node() {
            Node::Bool(true) => out.push_str("true"),
            Node::Bool(false) => out.push_str("false"),
            Node::Number => {
                let _ = write!(out, "{}", self.number());
            }
            Node::String(text) => write_string(text, out),
            _ => out.push_str("null"),
        }
    }

    /// Returns an upper bound on the text length.
    pub fn shown_bytes(self) -> usize {
        let of_step = |step| match step {
            // An escaped byte takes up to six characters.
            Step::Key(key) => 6 * key.len() + 6,
            Step::Scalar(value) => match value.node() {
                Node::String(text) => 6 * text.len() + 4,
                // Four decimal digits per base-10000 digit, plus zeros up to the decimal point.
                Node::Number => {
                    let number = value.number();
                    let places = number.digits.len().max(number.weight.unsigned_abs().into());
                    4 * places + usize::from(number.scale) + 12
                }
                _ => 7,
            },
            _ => 3,
        };
        self.steps().map(of_step).sum()
    }

    /// Returns the value as text, with strings unquoted, or `None` for `null`.
    pub fn to_plain(self) -> Option<String> {
        match self.node() {
            Node::Null => None,
            Node::String(text) => Some(text.to_owned()),
            _ => {
                let mut out = String::new();
                self.write(&mut out);
                Some(out)
            }
        }
    }
}
