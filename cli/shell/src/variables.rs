//! The variables of `\set`, and the quoting rules of command arguments.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use cli_client::split::{self, Token};
use postgres_protocol::escape::{escape_identifier, escape_literal};

/// Variables by name. None is predefined, so a script without `\set` is sent unchanged.
#[derive(Default)]
pub(crate) struct Variables(BTreeMap<String, String>);

impl Variables {
    /// Sets or removes a variable.
    pub(crate) fn set(&mut self, name: &str, value: Option<String>) -> anyhow::Result<()> {
        let is_valid = !name.is_empty() && split::token(name, 0) == (Token::Word, Some(name.len()));
        ensure!(is_valid, "invalid variable name \"{name}\"");
        let Some(value) = value else {
            self.0.remove(name);
            return Ok(());
        };
        // Ignoring these settings of psql would change what a script commits.
        let is_on = || if value.is_empty() { Ok(true) } else { boolean(name, &value) };
        match name {
            "AUTOCOMMIT" => ensure!(is_on()?, "AUTOCOMMIT is always on: use BEGIN"),
            "ON_ERROR_ROLLBACK" => {
                ensure!(matches!(is_on(), Ok(false)), "{name} is always off: use SAVEPOINT")
            }
            "ON_ERROR_STOP" => is_on().map(drop)?,
            _ => {}
        }
        self.0.insert(name.to_owned(), value);
        Ok(())
    }

    /// Returns whether `ON_ERROR_STOP` is off.
    pub(crate) fn ignores_errors(&self) -> bool {
        self.0.get("ON_ERROR_STOP").is_some_and(|value| matches!(boolean("", value), Ok(false)))
    }

    pub(crate) fn list(&self) -> String {
        self.0.iter().flat_map(|(name, value)| [name.as_str(), " = '", value, "'\n"]).collect()
    }

    /// Replaces `:name`, `:'name'` and `:"name"` outside quotes and comments, if `name` is set.
    pub(crate) fn substitute(&self, mut text: &str) -> String {
        let mut out = String::new();
        while !self.0.is_empty()
            && let Some((_, at, _)) = split::tokens(text).find(|token| token.2 == ":")
        {
            out.push_str(&text[..at]);
            text = &text[at..];
            let colons = if text.starts_with("::") { "::" } else { ":" };
            let (value, length) = self.reference(text).unwrap_or((colons.to_owned(), colons.len()));
            out.push_str(&value);
            text = &text[length..];
        }
        out + text
    }

    /// Returns the value and the length of the reference that `text` starts with.
    fn reference(&self, text: &str) -> Option<(String, usize)> {
        let (kind, _, name) = split::tokens(text.strip_prefix(':')?).next()?;
        let quoted = |quote: char| self.0.get(name.strip_prefix(quote)?.strip_suffix(quote)?);
        let value = match kind {
            Token::String => escape_literal(quoted('\'')?),
            Token::QuotedName => escape_identifier(quoted('"')?),
            _ => self.0.get(name)?.clone(),
        };
        Some((value, name.len() + 1))
    }

    /// Splits a command's arguments at white space. As in psql, single quotes are removed and allow
    /// backslash escapes, and double quotes are kept.
    pub(crate) fn arguments(&self, mut text: &str) -> anyhow::Result<Vec<String>> {
        let mut words = Vec::new();
        let mut word = None::<String>;
        while let Some(first) = text.chars().next() {
            let (part, length) = match first {
                _ if first.is_whitespace() => {
                    words.extend(word.take());
                    text = text.trim_start();
                    continue;
                }
                '\'' => single_quoted(text).context("unterminated quoted string")?,
                '"' => {
                    let end = split::token(text, 0).1.context("unterminated quoted name")?;
                    (text[..end].to_owned(), end)
                }
                '`' => bail!("backquotes are not supported in arguments"),
                _ => self.reference(text).unwrap_or((first.into(), first.len_utf8())),
            };
            word.get_or_insert_default().push_str(&part);
            text = &text[length..];
        }
        words.extend(word);
        Ok(words)
    }
}

/// Returns the value and the length of the string that `text` starts with.
fn single_quoted(text: &str) -> Option<(String, usize)> {
    let mut value = String::new();
    let mut chars = text.char_indices().skip(1).peekable();
    loop {
        let next = match chars.next()? {
            (at, '\'') if chars.next_if(|next| next.1 == '\'').is_none() => {
                return Some((value, at + 1));
            }
            (_, '\\') => match chars.next()?.1 {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                c => c,
            },
            (_, c) => c,
        };
        value.push(next);
    }
}

/// Removes the double quotes around a name, if it has them.
pub(crate) fn unquote(name: &str) -> Option<String> {
    Some(name.strip_prefix('"')?.strip_suffix('"')?.replace("\"\"", "\""))
}

/// Parses a Boolean in psql's syntax. `name` is for the error.
pub(crate) fn boolean(name: &str, value: &str) -> anyhow::Result<bool> {
    match value.to_ascii_lowercase().as_str() {
        "on" | "true" | "yes" | "t" | "y" | "1" => Ok(true),
        "off" | "of" | "false" | "no" | "f" | "n" | "0" => Ok(false),
        _ => bail!("unrecognized value \"{value}\" for {name}: Boolean expected"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_replaced_only_outside_quotes_and_casts() {
        let mut variables = Variables::default();
        variables.set("a", Some("x' :a".to_owned())).unwrap();
        assert_eq!(variables.substitute(":a :'a' :\"a\""), "x' :a 'x'' :a' \"x' :a\"");
        let unchanged = "1::a, ':a', $$:a$$, \":a\", v[1:b], :'b' /* :a */ :";
        assert_eq!(variables.substitute(unchanged), unchanged);
        let words = variables.arguments(r#"é:a  '' 'it''s\t:a' "b c""#).unwrap();
        assert_eq!(words, ["éx' :a", "", "it's\t:a", "\"b c\""]);
        assert!(variables.arguments("'open").is_err());
    }
}
