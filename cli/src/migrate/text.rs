//! Keeps names and values from a server text, in SQL, in COPY data and on the terminal.

use std::io::Write;

pub(super) fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Every connection sets `standard_conforming_strings`, so backslashes need no escape.
pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Joins items with commas.
pub(super) fn list(items: impl IntoIterator<Item = impl Into<String>>) -> String {
    items.into_iter().map(Into::into).collect::<Vec<String>>().join(", ")
}

/// Escapes all control characters, so that a name cannot even start a line of its own.
pub(super) fn shown(text: &str) -> String {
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
pub(super) fn write_field(value: &str, out: &mut Vec<u8>) {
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

/// Writes a line of results. A closed pipe must not stop a cutover halfway.
pub(super) fn print(line: &str) {
    let _ = writeln!(crate::terminal::stdout(), "{line}");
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
    }
}
