//! Opens a text file for the readers of CSV and JSON.

use std::fs::File;
use std::io::BufRead;
use std::path::Path;

use anyhow::ensure;
use node::text::{Encoding, PASS_ENCODING, Reader};

pub(crate) struct Text(Reader<File>);

impl Text {
    /// `encoding` is the value of `--encoding`.
    pub(crate) fn open(path: &Path, encoding: Option<&'static Encoding>) -> anyhow::Result<Text> {
        let mut reader = Reader::new(File::open(path)?, encoding, PASS_ENCODING);
        // Wider encodings can be valid UTF-8, and their NULs would cause misleading errors later.
        let starts_with_nul = reader.fill_buf()?.iter().take(2).any(|byte| *byte == 0);
        ensure!(
            encoding.is_some() || !starts_with_nul,
            "line 1 has a NUL character, so it is not {} text. {PASS_ENCODING}",
            reader.encoding().name()
        );
        Ok(Text(reader))
    }

    pub(crate) fn encoding(&self) -> &'static Encoding {
        self.0.encoding()
    }

    pub(crate) fn bytes_read(&self) -> u64 {
        self.0.bytes_read()
    }

    /// Returns the next byte.
    pub(crate) fn peek(&mut self) -> anyhow::Result<Option<u8>> {
        Ok(self.0.fill_buf()?.first().copied())
    }

    /// Returns the rest of the block, which begins with the byte that [`Text::peek`] returned.
    pub(crate) fn rest(&self) -> &str {
        self.0.rest()
    }

    pub(crate) fn consume(&mut self, bytes: usize) {
        self.0.consume(bytes);
    }
}
