//! Decodes a text file block by block.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, ensure};
use encoding_rs::{Decoder, DecoderResult, Encoding};

const BLOCK_BYTES: u64 = 64 << 10;

pub(super) struct Text {
    file: File,
    decoder: Decoder,
    /// Decoded text, which has been consumed up to `at`.
    block: String,
    at: usize,
    is_last_block: bool,
    /// Bytes that cannot be decoded follow the block.
    is_malformed: bool,
    pub bytes_read: u64,
}

impl Text {
    pub(super) fn open(path: &Path, encoding: &'static Encoding) -> anyhow::Result<Text> {
        Ok(Text {
            file: File::open(path)?,
            decoder: encoding.new_decoder(),
            block: String::new(),
            at: 0,
            is_last_block: false,
            is_malformed: false,
            bytes_read: 0,
        })
    }

    /// Returns the next byte. `line` is the current one, for an error.
    pub(super) fn peek(&mut self, line: u64) -> anyhow::Result<Option<u8>> {
        while self.at == self.block.len() && (self.is_malformed || !self.is_last_block) {
            self.decode_block(line)?;
        }
        Ok(self.block.as_bytes().get(self.at).copied())
    }

    /// Returns the rest of the block, which begins with the byte that [`Text::peek`] returned.
    pub(super) fn rest(&self) -> &str {
        &self.block[self.at..]
    }

    pub(super) fn consume(&mut self, bytes: usize) {
        self.at += bytes;
    }

    #[cold]
    fn decode_block(&mut self, line: u64) -> anyhow::Result<()> {
        let name = self.decoder.encoding().name();
        ensure!(!self.is_malformed, "line {line} is not valid {name}. Pass the right --encoding");
        let mut bytes = Vec::with_capacity(BLOCK_BYTES as usize);
        self.bytes_read += (&self.file).take(BLOCK_BYTES).read_to_end(&mut bytes)? as u64;
        (self.at, self.is_last_block) = (0, bytes.is_empty());
        self.block.clear();
        let room = self.decoder.max_utf8_buffer_length_without_replacement(bytes.len());
        self.block.reserve(room.context("the block is too large")?);
        let (result, _) = self.decoder.decode_to_string_without_replacement(
            &bytes,
            &mut self.block,
            bytes.is_empty(),
        );
        self.is_malformed = result != DecoderResult::InputEmpty;
        Ok(())
    }
}
