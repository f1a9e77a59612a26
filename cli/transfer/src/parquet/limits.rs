//! Keeps a Parquet file from exhausting the stack or the memory.

use std::fs::File;
use std::io::{BufReader, Read, Seek, SeekFrom};

use anyhow::{Context, bail, ensure};
use parquet::basic::Encoding;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};

use super::{BATCH_BYTES, BATCH_ROWS, MAX_NESTED_BYTES};

/// The deepest nesting of a schema. A list or a map takes two levels.
const MAX_DEPTH: usize = 100;
const MAX_FOOTER_BYTES: u32 = 256 << 20;
/// The size of a decoded value, unless it has a fixed length or is rebuilt from prefixes.
const VALUE_BYTES: u64 = 16;
/// The usual size of a page, which bounds a value that is rebuilt from prefixes.
const PAGE_BYTES: u64 = 1 << 20;

/// Thrift's numbers for its types, and for `FileMetaData.schema` and `SchemaElement.num_children`.
const STRUCT: u8 = 12;
const SCHEMA_FIELD: u64 = 2;
const CHILDREN_FIELD: u64 = 5;

/// Reads Thrift's compact protocol, just far enough to see the shape of a schema.
struct Thrift<R>(R);

impl<R: Read> Thrift<R> {
    fn byte(&mut self) -> anyhow::Result<u8> {
        let mut byte = [0];
        self.0.read_exact(&mut byte)?;
        Ok(byte[0])
    }

    fn varint(&mut self) -> anyhow::Result<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        bail!("a number is too long")
    }

    /// Reads the type of a struct's next field and updates `id`. Returns `None` at the end.
    fn field(&mut self, id: &mut u64) -> anyhow::Result<Option<u8>> {
        let (delta, kind) = self.byte().map(|byte| (byte >> 4, byte & 15))?;
        if kind == 0 {
            return Ok(None);
        }
        *id = if delta == 0 { self.varint()? >> 1 } else { *id + u64::from(delta) };
        ensure!(*id < 1 << 15, "a field number is too large");
        Ok(Some(kind))
    }

    /// Reads the length and the item type of a list.
    fn list(&mut self) -> anyhow::Result<(u64, u8)> {
        let (length, kind) = self.byte().map(|byte| (byte >> 4, byte & 15))?;
        Ok((if length == 15 { self.varint()? } else { length.into() }, kind))
    }

    fn skip(&mut self, kind: u8, depth: usize) -> anyhow::Result<()> {
        ensure!(depth < MAX_DEPTH, "the footer is nested too deeply");
        let bytes = match kind {
            // A boolean field has its value in its type.
            1 | 2 => 0,
            3 => 1,
            4..=6 => self.varint().map(|_| 0)?,
            7 => 8,
            8 => self.varint()?,
            9 | 10 => {
                let (length, item) = self.list()?;
                (0..length).try_for_each(|_| self.skip(item.max(3), depth + 1))?;
                0
            }
            STRUCT => {
                let mut id = 0;
                while let Some(kind) = self.field(&mut id)? {
                    self.skip(kind, depth + 1)?;
                }
                0
            }
            _ => bail!("the footer has a value of an unknown type"),
        };
        let skipped = std::io::copy(&mut self.0.by_ref().take(bytes), &mut std::io::sink())?;
        ensure!(skipped == bytes, "the footer is cut short");
        Ok(())
    }

    /// Returns the depth of the schema in a footer, or a greater one than [`MAX_DEPTH`].
    fn schema_depth(&mut self) -> anyhow::Result<usize> {
        let mut id = 0;
        loop {
            let kind = self.field(&mut id)?.context("the footer has no schema")?;
            if id == SCHEMA_FIELD {
                break;
            }
            self.skip(kind, 0)?;
        }
        // For each open group, the number of children that are still to come.
        let mut open = Vec::<u64>::new();
        let mut deepest = 0;
        for _ in 0..self.list()?.0 {
            let mut id = 0;
            let mut children = 0;
            while let Some(kind) = self.field(&mut id)? {
                match id {
                    CHILDREN_FIELD => children = self.varint()? >> 1,
                    _ => self.skip(kind, 0)?,
                }
            }
            while open.pop_if(|left| *left == 0).is_some() {}
            if let Some(left) = open.last_mut() {
                *left -= 1;
            }
            deepest = deepest.max(open.len());
            if deepest > MAX_DEPTH {
                break;
            }
            open.push(children);
        }
        Ok(deepest)
    }
}

/// Checks the footer's size and nesting before the library reads it, which it does recursively.
pub(super) fn check_footer(mut file: &File) -> anyhow::Result<()> {
    let mut end = [0; 8];
    let found = file.seek(SeekFrom::End(-8)).and_then(|_| file.read_exact(&mut end));
    found.context(super::DAMAGED)?;
    let [a, b, c, d, magic @ ..] = end;
    ensure!(magic == *b"PAR1", super::DAMAGED);
    let length = u32::from_le_bytes([a, b, c, d]);
    ensure!(length <= MAX_FOOTER_BYTES, "the Parquet footer is larger than the limit of 256 MiB");
    file.seek(SeekFrom::End(-8 - i64::from(length))).context(super::DAMAGED)?;
    let depth = Thrift(BufReader::new(file)).schema_depth().context(super::DAMAGED)?;
    ensure!(
        depth <= MAX_DEPTH,
        "the Parquet schema is nested beyond the limit of {MAX_DEPTH} levels"
    );
    Ok(())
}

/// Returns the memory that a column's values take when they are decoded. Strings are views of
/// their pages and dictionaries, so a value that many rows share is not copied.
fn decoded_bytes(chunk: &ColumnChunkMetaData) -> u64 {
    let fixed = u64::try_from(chunk.column_descr().type_length()).unwrap_or(0);
    chunk.num_values().unsigned_abs().saturating_mul(fixed.max(VALUE_BYTES))
}

/// Returns how many rows fit a batch.
pub(super) fn batch_rows(metadata: &ParquetMetaData) -> anyhow::Result<usize> {
    let mut widest = 1;
    for group in metadata.row_groups() {
        let rows = group.num_rows().unsigned_abs().max(1);
        let chunks = group.columns();
        let decoded = chunks.iter().map(decoded_bytes).fold(0, u64::saturating_add) / rows;
        // Each item of a list takes at least two bytes of text.
        ensure!(
            decoded <= VALUE_BYTES / 2 * MAX_NESTED_BYTES as u64,
            "the file's lists are longer than the limit of 16 MiB"
        );
        let rebuilt = chunks
            .iter()
            .filter(|chunk| chunk.encodings().any(|it| it == Encoding::DELTA_BYTE_ARRAY))
            .map(|chunk| chunk.uncompressed_size().unsigned_abs().min(PAGE_BYTES))
            .max();
        let stored = group.total_byte_size().unsigned_abs() / rows;
        widest = widest.max(decoded).max(stored).max(rebuilt.unwrap_or(0));
    }
    Ok(((BATCH_BYTES as u64 / widest) as usize).clamp(1, BATCH_ROWS))
}
