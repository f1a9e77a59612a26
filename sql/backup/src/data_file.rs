//! Data files: versions in the order of their keys and timestamps, compressed as one block.

use std::ops::Range;

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};
use sql_values::error::{SqlError, SqlResult};
use txn::Env;

use crate::encryption::Cipher;
use crate::errors::damaged;

/// The magic number and the format's version.
const HEADER: &[u8] = b"MRDNDAT\x01";
/// Exceeds a full file plus the largest row.
const MAX_BYTES: usize = 64 << 20;
/// Allows for entries that compression enlarges.
pub(crate) const MAX_FILE_BYTES: u64 = MAX_BYTES as u64 + (1 << 20);

#[derive(Default)]
pub(crate) struct Writer {
    entries: Vec<u8>,
    pub(crate) count: u64,
    pub(crate) first_key: Vec<u8>,
    pub(crate) last_key: Vec<u8>,
}

impl Writer {
    /// Appends a version. A snapshot's versions have the timestamp zero.
    pub(crate) fn push(&mut self, key: &[u8], ts: u64, value: Option<&[u8]>) {
        let shared = key.iter().zip(&self.last_key).take_while(|(a, b)| a == b).count();
        let suffix = &key[shared..];
        let value_code = value.map_or(0, |value| value.len() + 1);
        for number in [shared as u64, suffix.len() as u64, value_code as u64, ts] {
            encode_varint(number, &mut self.entries);
        }
        self.entries.extend_from_slice(suffix);
        self.entries.extend_from_slice(value.unwrap_or_default());
        self.last_key.truncate(shared);
        self.last_key.extend_from_slice(suffix);
        if self.count == 0 {
            self.first_key = key.to_vec();
        }
        self.count += 1;
    }

    pub(crate) fn bytes(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn encode(&self, env: &Env, cipher: &Cipher, path: &str) -> Bytes {
        let compressed = lz4_flex::block::compress_prepend_size(&self.entries);
        [HEADER, &cipher.seal(env, path.as_bytes(), compressed)].concat().into()
    }
}

/// A cursor that starts before the first version.
#[derive(Default)]
pub(crate) struct Reader {
    path: String,
    entries: Vec<u8>,
    offset: usize,
    pub(crate) key: Vec<u8>,
    pub(crate) ts: u64,
    value: Option<Range<usize>>,
}

fn undecodable(path: &str) -> SqlError {
    damaged(path, "cannot be decoded")
}

impl Reader {
    pub(crate) fn decode(file: &[u8], cipher: &Cipher, path: String) -> SqlResult<Reader> {
        let decode = || {
            let compressed = cipher.open(path.as_bytes(), file.strip_prefix(HEADER)?.to_vec())?;
            let (size, block) = lz4_flex::block::uncompressed_size(&compressed).ok()?;
            lz4_flex::block::decompress(block, size.min(MAX_BYTES)).ok()
        };
        let entries = decode().ok_or_else(|| undecodable(&path))?;
        Ok(Reader { path, entries, ..Reader::default() })
    }

    /// Returns `None` for a deletion.
    pub(crate) fn value(&self) -> Option<&[u8]> {
        self.value.clone().map(|range| &self.entries[range])
    }

    /// Moves to the next version. Returns false at the end.
    pub(crate) fn advance(&mut self) -> SqlResult<bool> {
        if self.offset == self.entries.len() {
            return Ok(false);
        }
        self.read_entry().map(|()| true).ok_or_else(|| undecodable(&self.path))
    }

    fn read_entry(&mut self) -> Option<()> {
        let mut rest = &self.entries[self.offset..];
        let mut length = || usize::try_from(decode_varint(&mut rest).ok()?).ok();
        let shared = length()?;
        let suffix = length()?;
        let value_code = length()?;
        self.ts = decode_varint(&mut rest).ok()?;
        let (suffix, rest) = rest.split_at_checked(suffix).filter(|_| shared <= self.key.len())?;
        self.key.truncate(shared);
        self.key.extend_from_slice(suffix);
        let start = self.entries.len() - rest.len();
        self.offset = start + rest.get(..value_code.saturating_sub(1))?.len();
        self.value = (value_code > 0).then_some(start..self.offset);
        Some(())
    }
}
