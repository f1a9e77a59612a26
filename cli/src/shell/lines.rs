//! Reads the lines of a script, which may end in LF, CRLF or CR, and checks their encoding.

use std::io::{self, BufRead};

use anyhow::bail;

use crate::transfer::content::Content;

/// Reads a line with its terminator. The result is empty at the end of the input.
pub(super) fn read(input: &mut dyn BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    while line.last() != Some(&b'\n') {
        let buffer = match input.fill_buf() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            result => result?,
        };
        if buffer.is_empty() || line.last() == Some(&b'\r') && buffer[0] != b'\n' {
            break;
        }
        let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
        let length = end.map_or(buffer.len(), |end| end + 1);
        line.extend_from_slice(&buffer[..length]);
        input.consume(length);
    }
    Ok(line)
}

/// Returns a line as text, without the byte order mark that may begin line 1.
pub(super) fn decode(mut line: &[u8], number: u64) -> anyhow::Result<&str> {
    if number == 1 {
        if let Some(content) = Content::of_signature(line) {
            bail!("the file is {content}, not an SQL script\nHINT: {}.", content.remedy());
        }
        if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [1..=255, 0, ..] | [0, 1..=255, ..] = line {
            bail!("line 1: the script is encoded as UTF-16\nHINT: Save it as UTF-8.");
        }
        line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
    }
    let valid = line.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let valid = valid.split('\0').next().unwrap_or(valid);
    let Some(byte) = line.get(valid.len()) else { return Ok(valid) };
    let before = valid.chars().count();
    let text = String::from_utf8_lossy(line);
    let near: String = text.trim_end().chars().skip(before.saturating_sub(60)).take(100).collect();
    bail!(
        "line {number}, column {}: invalid byte sequence for encoding \"UTF8\": {byte:#04x} in \
         {near:?}\nHINT: The script may be in another encoding, such as Windows-1252. Save it as \
         UTF-8.",
        before + 1
    )
}
