//! Turns the bytes of users' files into text.
//!
//! A byte order mark decides the encoding, or else the caller's choice, or else it is UTF-8. Nothing
//! is guessed or replaced: other bytes are an error that names their line.

use std::io::{self, BufRead, Read};

pub use encoding_rs::Encoding;
use encoding_rs::{Decoder, DecoderResult, UTF_8};

const BLOCK_BYTES: usize = 64 << 10;

/// The advice for a file whose encoding no option names.
pub const SAVE_AS_UTF_8: &str = "Save the file as UTF-8";
/// The advice for a command with the option `--encoding`.
pub const PASS_ENCODING: &str =
    "Pass the file's --encoding, such as windows-1252, windows-1250, shift_jis or utf-16le";

/// Parses the value of `--encoding`.
pub fn encoding_named(name: &str) -> Result<&'static Encoding, &'static str> {
    let find = |label: &str| Encoding::for_label_no_replacement(label.as_bytes());
    find(name)
        .or_else(|| find(&name.replace('-', "")))
        .ok_or("expected an encoding such as utf-8, utf-16le, windows-1252 or shift_jis")
}

/// Decodes a whole file. The error never quotes it, so it may hold secrets.
pub fn decode(bytes: &[u8], encoding: Option<&'static Encoding>) -> io::Result<String> {
    io::read_to_string(Reader::new(bytes, encoding, SAVE_AS_UTF_8))
}

/// Reads a stream as UTF-8, without its byte order mark. All text before an invalid byte is returned
/// before the error, and no read waits for more input than it needs.
pub struct Reader<R> {
    input: R,
    decoder: Decoder,
    advice: &'static str,
    bytes: Vec<u8>,
    /// Decoded text, which has been consumed up to `at`.
    block: String,
    at: usize,
    /// What follows the block, unless that is more text.
    end: Option<End>,
    /// Line feeds and carriage returns so far. A file may end its lines with either, or with both.
    line_ends: [u64; 2],
    bytes_read: u64,
}

#[derive(Clone, Copy)]
enum End {
    Input,
    InvalidBytes,
}

impl<R: Read> Reader<R> {
    /// `advice` is the sentence that ends the error for invalid bytes.
    pub fn new(input: R, encoding: Option<&'static Encoding>, advice: &'static str) -> Self {
        Reader {
            input,
            decoder: encoding.unwrap_or(UTF_8).new_decoder(),
            advice,
            bytes: vec![0; BLOCK_BYTES],
            block: String::new(),
            at: 0,
            end: None,
            line_ends: [0; 2],
            bytes_read: 0,
        }
    }

    /// Returns the encoding, which is final once some text has been returned.
    pub fn encoding(&self) -> &'static Encoding {
        self.decoder.encoding()
    }

    /// Returns the number of bytes taken from the input.
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// Returns the text that is decoded and not yet consumed. [`BufRead::consume`] must have left
    /// whole characters.
    pub fn rest(&self) -> &str {
        &self.block[self.at..]
    }

    #[cold]
    fn decode_block(&mut self) -> io::Result<()> {
        while self.at == self.block.len() {
            match self.end {
                Some(End::Input) => break,
                Some(End::InvalidBytes) => return Err(self.invalid()),
                None => {}
            }
            let length = match self.input.read(&mut self.bytes) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                result => result?,
            };
            self.bytes_read += length as u64;
            let room = self.decoder.max_utf8_buffer_length_without_replacement(length);
            self.block.clear();
            self.block.reserve(room.expect("a block is far smaller than the address space"));
            self.at = 0;
            let (result, _) = self.decoder.decode_to_string_without_replacement(
                &self.bytes[..length],
                &mut self.block,
                length == 0,
            );
            self.end = match result {
                DecoderResult::InputEmpty => (length == 0).then_some(End::Input),
                _ => Some(End::InvalidBytes),
            };
            for (count, end) in self.line_ends.iter_mut().zip(['\n', '\r']) {
                *count += self.block.matches(end).count() as u64;
            }
        }
        Ok(())
    }

    fn invalid(&self) -> io::Error {
        let line = self.line_ends[0].max(self.line_ends[1]) + 1;
        let name = self.encoding().name();
        let text = format!("line {line} is not valid {name}. {}", self.advice);
        io::Error::new(io::ErrorKind::InvalidData, text)
    }
}

impl<R: Read> BufRead for Reader<R> {
    #[inline]
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.at == self.block.len() {
            self.decode_block()?;
        }
        Ok(&self.block.as_bytes()[self.at..])
    }

    #[inline]
    fn consume(&mut self, bytes: usize) {
        self.at += bytes;
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(out)?;
        self.consume(length);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_or_the_caller_names_the_encoding() {
        let czech = encoding_named("windows-1250").ok();
        for (bytes, encoding) in [
            ("Győr".as_bytes(), None),
            ("\u{feff}Győr".as_bytes(), czech),
            (b"\xff\xfeG\0y\0\x51\x01r\0", None),
            (b"\xfe\xff\0G\0y\x01\x51\0r", czech),
            (b"Gy\xf5r", czech),
        ] {
            assert_eq!(decode(bytes, encoding).unwrap(), "Győr");
        }
        // A character straddles two blocks.
        let long = format!("a{}", "é".repeat(BLOCK_BYTES));
        assert_eq!(decode(long.as_bytes(), None).unwrap(), long);
    }

    #[test]
    fn other_bytes_are_an_error_with_their_line() {
        for (bytes, expected) in [
            (&b"a\nb\nGy\xf5r"[..], "line 3 is not valid UTF-8"),
            (b"a\r\nGy\xf5r", "line 2 is not valid UTF-8"),
            (b"a\rb\xc3", "line 2 is not valid UTF-8"),
            (b"\xff\xfea\0\n\0b", "line 2 is not valid UTF-16LE"),
        ] {
            let error = decode(bytes, None).unwrap_err().to_string();
            assert_eq!(error, format!("{expected}. {SAVE_AS_UTF_8}"));
        }
    }
}
