//! Name patterns: `[schema.]name`, with the wildcards `*` and `?` outside double quotes.

use anyhow::ensure;
use postgres_protocol::escape::escape_literal;

/// A pattern for one name.
#[derive(Default)]
struct Part {
    text: String,
    like: String,
    has_wildcard: bool,
}

impl Part {
    fn condition(&self, column: &str) -> String {
        match self.has_wildcard {
            true => format!("{column} LIKE {}", escape_literal(&self.like)),
            false => format!("{column} = {}", escape_literal(&self.text)),
        }
    }
}

/// A parsed pattern.
pub(super) struct Pattern {
    schema: Option<Part>,
    name: Part,
}

impl Pattern {
    pub(super) fn parse(text: &str) -> anyhow::Result<Pattern> {
        let mut schema = None;
        let mut name = Part::default();
        let mut is_quoted = false;
        let mut chars = text.chars().peekable();
        while let Some(c) = chars.next() {
            match c {
                '"' if !is_quoted || chars.next_if_eq(&'"').is_none() => is_quoted = !is_quoted,
                '.' if !is_quoted => {
                    ensure!(schema.is_none(), "too many dots in {text}: use [SCHEMA.]NAME");
                    schema = Some(std::mem::take(&mut name));
                }
                '*' | '?' if !is_quoted => {
                    name.like.push(if c == '*' { '%' } else { '_' });
                    name.has_wildcard = true;
                }
                _ => {
                    let c = if is_quoted { c } else { c.to_ascii_lowercase() };
                    name.like.extend(matches!(c, '%' | '_' | '\\').then_some('\\'));
                    name.like.push(c);
                    name.text.push(c);
                }
            }
        }
        if name.like.is_empty() {
            name.like = "%".to_owned();
            name.has_wildcard = true;
        }
        Ok(Pattern { schema, name })
    }

    /// Returns whether the pattern is a plain name, which the search path resolves.
    pub(super) fn is_plain(&self) -> bool {
        self.schema.is_none() && !self.name.has_wildcard
    }

    /// Returns a SQL condition on `column` and, for objects in schemas, on `n.nspname`.
    pub(super) fn condition(&self, column: &str, has_schema: bool) -> anyhow::Result<String> {
        ensure!(has_schema || self.schema.is_none(), "put a name with a dot in double quotes");
        let schema = match &self.schema {
            Some(schema) => schema.condition("n.nspname"),
            None if has_schema => "n.nspname <> 'information_schema'".to_owned(),
            None => "true".to_owned(),
        };
        Ok(format!("{} AND {schema}", self.name.condition(column)))
    }
}
