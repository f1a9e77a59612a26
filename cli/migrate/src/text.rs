//! Keeps names and values from a server text, in SQL, in COPY data and on the terminal.

use std::io::Write;

pub(crate) fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Every connection sets `standard_conforming_strings`, so backslashes need no escape.
pub(crate) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Joins items with commas.
pub(crate) fn list(items: impl IntoIterator<Item = impl Into<String>>) -> String {
    items.into_iter().map(Into::into).collect::<Vec<String>>().join(", ")
}

/// Escapes all control characters, so that a name cannot even start a line of its own.
pub(crate) fn shown(text: &str) -> String {
    let mut out = String::new();
    for character in text.chars() {
        match character.is_control() {
            true => out.extend(character.escape_default()),
            false => out.push(character),
        }
    }
    out
}

/// Appends a value exactly as COPY writes it.
pub(crate) fn write_field(value: &str, out: &mut Vec<u8>) {
    for byte in value.bytes() {
        match byte {
            b'\\' => out.extend(b"\\\\"),
            b'\n' => out.extend(b"\\n"),
            b'\r' => out.extend(b"\\r"),
            b'\t' => out.extend(b"\\t"),
            0x08 => out.extend(b"\\b"),
            0x0b => out.extend(b"\\v"),
            0x0c => out.extend(b"\\f"),
            _ => out.push(byte),
        }
    }
}

/// Returns the value of a field that COPY has written, or `None` for NULL.
pub(crate) fn read_field(field: &str) -> Option<String> {
    let mut value = String::new();
    let mut characters = field.chars();
    while let Some(character) = characters.next() {
        value.push(match if character == '\\' { characters.next() } else { None } {
            None => character,
            Some('N') => return None,
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some('b') => '\x08',
            Some('v') => '\x0b',
            Some('f') => '\x0c',
            Some(other) => other,
        });
    }
    Some(value)
}

/// Returns the names in a stored `search_path`.
pub(crate) fn schema_names(value: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut name = String::new();
    let mut in_quotes = false;
    let mut characters = value.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '"' if in_quotes && characters.next_if_eq(&'"').is_some() => name.push('"'),
            '"' => in_quotes = !in_quotes,
            _ if in_quotes => name.push(character),
            ',' => names.push(std::mem::take(&mut name)),
            ' ' | '\t' => {}
            _ => name.push(character.to_ascii_lowercase()),
        }
    }
    names.push(name);
    names
}

/// Writes a line of results. A closed pipe must not stop a cutover halfway.
pub(crate) fn print(line: &str) {
    let _ = writeln!(cli_client::terminal::stdout(), "{line}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_values_stay_text() {
        assert_eq!(quote("a\"; DROP"), "\"a\"\"; DROP\"");
        assert_eq!(literal("it's \\"), "'it''s \\'");
        assert_eq!(shown("a\n\u{1b}[2Jé"), "a\\n\\u{1b}[2Jé");
        let mut out = Vec::new();
        write_field("\\.\n\t\r\\N", &mut out);
        assert_eq!(out, br"\\.\n\t\r\\N");
        assert_eq!(read_field(str::from_utf8(&out).unwrap()).unwrap(), "\\.\n\t\r\\N");
        assert_eq!(read_field(r"\N"), None);
    }
}
