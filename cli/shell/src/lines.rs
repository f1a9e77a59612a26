//! Reads the lines of scripts and COPY data, which may end in LF, CRLF or CR.

use std::io::{self, BufRead, Cursor, Read};

use anyhow::{bail, ensure};
use cli_client::content::Content;
use cli_client::split::{Token, code_tokens, is_one_of};
use node::text::{self, Encoding};

const BYTE_ORDER_MARK_BYTES: u64 = 3;

/// Converts input to UTF-8 if a byte order mark or `encoding` names its encoding, and says whether
/// it does. Other input stays as it is, because its COPY data may be binary or in the encoding that
/// the statement names.
pub(crate) fn open<'a>(
    mut input: impl BufRead + 'a,
    encoding: Option<&'static Encoding>,
) -> io::Result<(Box<dyn BufRead + 'a>, bool)> {
    let mut start = Vec::new();
    input.by_ref().take(BYTE_ORDER_MARK_BYTES).read_to_end(&mut start)?;
    let has_mark = Encoding::for_bom(&start).is_some();
    let input = Cursor::new(start).chain(input);
    if !has_mark && encoding.is_none() {
        return Ok((Box::new(input), false));
    }
    let advice = if has_mark { text::SAVE_AS_UTF_8 } else { text::PASS_ENCODING };
    Ok((Box::new(text::Reader::new(input, encoding, advice)), true))
}

/// Refuses a COPY that would make the server decode text that [`open`] has converted.
pub(crate) fn check_converted_copy(statement: &str) -> anyhow::Result<()> {
    if !code_tokens(statement).next().is_some_and(|(.., word)| is_one_of(word, "copy")) {
        return Ok(());
    }
    let options = code_tokens(statement).skip_while(|(.., word)| !is_one_of(word, "stdin"));
    let mut named = options.skip_while(|(.., word)| !is_one_of(word, "encoding")).skip(1);
    if let Some((Token::String | Token::Word, _, name)) = named.next() {
        ensure!(
            is_one_of(name.trim_matches('\''), "utf8 utf-8"),
            "a byte order mark or --encoding has already decoded the data: omit ENCODING {name}"
        );
    }
    Ok(())
}

/// Returns whether a statement sets the session's encoding, as a dump does to name its own.
pub(crate) fn sets_encoding(statement: &str) -> bool {
    let mut words = code_tokens(statement).map(|(.., word)| word);
    words.next().is_some_and(|word| is_one_of(word, "set"))
        && words
            .find(|word| !is_one_of(word, "session local"))
            .is_some_and(|word| is_one_of(word, "client_encoding names"))
}

/// Reads a line with its terminator. The result is empty at the end of the input.
pub(crate) fn read(input: &mut dyn BufRead) -> io::Result<Vec<u8>> {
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

/// Returns a line of a script as text.
pub(crate) fn decode(line: &[u8], number: u64) -> anyhow::Result<&str> {
    if number == 1
        && let Some(content) = Content::of_signature(line)
    {
        bail!("the file is {content}, not an SQL script\nHINT: {}.", content.remedy());
    }
    let valid = line.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let valid = valid.split('\0').next().unwrap_or(valid);
    let Some(byte) = line.get(valid.len()) else { return Ok(valid) };
    let before = valid.chars().count();
    let text = String::from_utf8_lossy(line);
    let near: String = text.trim_end().chars().skip(before.saturating_sub(60)).take(100).collect();
    bail!(
        "line {number}, column {}: invalid byte sequence for encoding \"UTF8\": {byte:#04x} in \
         {near:?}\nHINT: {}.",
        before + 1,
        text::PASS_ENCODING
    )
}
