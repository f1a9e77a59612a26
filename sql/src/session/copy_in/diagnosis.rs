//! Hints that name the likely cause when a line of COPY data cannot be read.

use sql_values::encoding::Encoding;

use crate::session::copy_lines::Dialect;

/// Bytes of a line or value that an error shows.
const EXCERPT_BYTES: usize = 100;
/// COPY keeps a byte order mark, as PostgreSQL does: a dumped value may begin with U+FEFF.
pub(super) const BOM_HINT: &str = "The data begins with a byte order mark (BOM), which COPY reads \
    as part of the first field. Save the file as UTF-8 without a BOM.";

/// Shortens a text for an error message.
pub(super) fn excerpt(text: &str) -> String {
    match text.len() > EXCERPT_BYTES {
        true => format!("{}...", &text[..text.floor_char_boundary(EXCERPT_BYTES)]),
        false => text.to_owned(),
    }
}

/// Explains a line that is not valid in the declared encoding.
pub(super) fn encoding_hint(line: &[u8], declared: Encoding) -> String {
    match line {
        [0xff, 0xfe, ..]
        | [0xfe, 0xff, ..]
        | [1..=255, 0, 1..=255, 0, ..]
        | [0, 1..=255, 0, 1..=255, ..] => {
            "The data looks like UTF-16. Save the file as UTF-8.".to_owned()
        }
        [0x1f, 0x8b, ..] | [b'P', b'K', 3, 4, ..] => {
            "The data looks like an archive or a workbook. Unpack it, or export it as CSV."
                .to_owned()
        }
        _ if line.contains(&0) => "Text cannot contain zero bytes.".to_owned(),
        _ => format!(
            "The data is not in encoding {}. Save the file as UTF-8, or name its encoding with an \
             option such as ENCODING 'WIN1252'.",
            declared.name()
        ),
    }
}

/// Suggests another separator if it splits the line into the right number of fields and the
/// declared one does not.
pub(super) fn separator_hint(line: &str, dialect: &Dialect, columns: usize) -> Option<String> {
    let fits = |dialect: &Dialect| dialect.split(line).is_ok_and(|fields| fields.len() == columns);
    if line.is_empty() {
        return Some("COPY reads an empty line as a row. Remove the line.".to_owned());
    }
    if fits(dialect) {
        return None;
    }
    let candidates = [
        (',', "commas", "FORMAT csv, DELIMITER ','"),
        (';', "semicolons", "FORMAT csv, DELIMITER ';'"),
        ('\t', "tabs", "DELIMITER E'\\t'"),
        ('|', "vertical bars", "DELIMITER '|'"),
    ];
    let (_, name, options) = candidates.into_iter().find(|&(delimiter, ..)| {
        line.contains(delimiter) && fits(&Dialect { delimiter, csv: true, ..dialect.clone() })
    })?;
    Some(format!("The fields seem to be separated by {name}. Use ({options})."))
}
