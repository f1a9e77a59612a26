//! Encodes a row as CSV, JSON or Markdown.

use std::collections::BTreeSet;

use cli_client::Column;
use serde_json::Value;

use super::is_number;

const BOOL: u32 = 16;
const JSON: u32 = 114;
const JSONB: u32 = 3802;

/// Follows COPY: NULL is an empty field, and the empty string is quoted.
pub(super) fn csv<'a>(values: impl Iterator<Item = Option<&'a str>>) -> String {
    let field =
        |text: &str| match matches!(text, "" | "\\.") || text.contains([',', '"', '\n', '\r']) {
            true => format!("\"{}\"", text.replace('"', "\"\"")),
            false => text.to_owned(),
        };
    values.map(|value| value.map(field).unwrap_or_default()).collect::<Vec<_>>().join(",")
}

/// Numbers keep all their digits. NaN and the infinities become strings.
pub(super) fn json(columns: &[Column], row: &[Option<String>]) -> String {
    let member = |(column, value): (&Column, &Option<String>)| {
        let value = match (column.oid, value.as_deref()) {
            (_, None) => "null".to_owned(),
            (BOOL, Some(text)) => (text == "t").to_string(),
            (JSON | JSONB, Some(text)) => text.to_owned(),
            (oid, Some(text)) if is_number(oid) && !text.contains(['N', 'I']) => text.to_owned(),
            (_, Some(text)) => Value::from(text).to_string(),
        };
        format!("{}: {value}", Value::from(column.name.as_str()))
    };
    format!("{{{}}}", columns.iter().zip(row).map(member).collect::<Vec<_>>().join(", "))
}

/// Numbers repeated names, because most JSON readers keep only one value for a key.
pub(super) fn make_names_unique(columns: &mut [Column]) {
    let mut taken: BTreeSet<String> = columns.iter().map(|column| column.name.clone()).collect();
    let mut seen = BTreeSet::new();
    for column in columns.iter_mut().filter(|column| !seen.insert(column.name.clone())) {
        let mut names = (2..usize::MAX).map(|number| format!("{}_{number}", column.name));
        column.name = names.find(|name| taken.insert(name.clone())).unwrap_or_default();
    }
}

/// Escapes markup, so that values render as text.
pub(super) fn markdown(cells: impl Iterator<Item = String>) -> String {
    let mut line = "|".to_owned();
    for cell in cells {
        line.push(' ');
        for c in cell.chars() {
            match c {
                '\n' => line.push_str("<br>"),
                '<' => line.push_str("&lt;"),
                '&' => line.push_str("&amp;"),
                '\\' | '|' | '*' | '_' | '`' | '[' | '~' | '$' => line.extend(['\\', c]),
                c => line.push(c),
            }
        }
        line.push_str(" |");
    }
    line
}
