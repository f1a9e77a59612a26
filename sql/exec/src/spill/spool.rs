//! An append-only list of rows, in memory or in a temporary file.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{Pool, Reservation};
use sql_values::temp::TempFile;
use sql_values::types::SqlType;

use super::codec;
use crate::batch::{Batch, MAX_ROWS, RowBuffer};

/// Small batches are combined into blocks of about this size.
pub(super) const BLOCK_BYTES: usize = 64 << 10;

/// Rows in numbered blocks, which can be read in any order and any number of times.
pub(crate) struct Spool {
    /// Rows that are not in a block yet.
    pending: RowBuffer,
    /// For each block, the number of rows up to its end.
    ends: Vec<usize>,
    /// The blocks, until the spool spills.
    blocks: Vec<Batch>,
    /// The file, and each block's offset and length in it.
    file: Option<(TempFile, Vec<(u64, usize)>)>,
    bytes: usize,
    is_on_disk: bool,
    /// Memory reserved for the positions of the blocks.
    held: Reservation,
    pool: Pool,
}

impl Spool {
    /// Creates a spool that stays in memory while it fits `work_mem`.
    pub(crate) fn new(types: &[SqlType], pool: &Pool) -> Spool {
        Spool {
            pending: RowBuffer::new(types, pool),
            ends: Vec::new(),
            blocks: Vec::new(),
            file: None,
            bytes: 0,
            is_on_disk: false,
            held: pool.reserve(),
            pool: pool.clone(),
        }
    }

    /// Creates a spool that writes every block to its file.
    pub(crate) fn on_disk(types: &[SqlType], pool: &Pool) -> Spool {
        Spool { is_on_disk: true, ..Spool::new(types, pool) }
    }

    pub(crate) fn types(&self) -> &[SqlType] {
        self.pending.types()
    }

    /// Number of rows, including those that are not flushed.
    pub(crate) fn len(&self) -> usize {
        self.ends.last().unwrap_or(&0) + self.pending.len()
    }

    /// Number of blocks.
    pub(crate) fn blocks(&self) -> usize {
        self.ends.len()
    }

    /// Returns the number of the block that contains `row`, and that block's first row.
    pub(crate) fn locate(&self, row: usize) -> (usize, usize) {
        let block = self.ends.partition_point(|end| *end <= row);
        (block, block.checked_sub(1).map_or(0, |before| self.ends[before]))
    }

    /// Appends rows. They become readable with the next [`Spool::flush`] at the latest.
    pub(crate) fn push(&mut self, batch: Batch) -> SqlResult<()> {
        if self.pending.len() + batch.len() > MAX_ROWS {
            self.flush()?;
        }
        self.pending.push(batch)?;
        if self.pending.bytes() >= BLOCK_BYTES { self.flush() } else { Ok(()) }
    }

    /// Ends the current block.
    pub(crate) fn flush(&mut self) -> SqlResult<()> {
        if self.pending.len() == 0 {
            return Ok(());
        }
        self.held.grow(3 * size_of::<u64>())?;
        self.ends.push(self.len());
        self.bytes += self.pending.bytes();
        self.blocks.push(self.pending.finish()?);
        self.is_on_disk = self.is_on_disk || self.pool.should_spill(self.bytes);
        if !self.is_on_disk {
            return Ok(());
        }
        let (file, places) = match &mut self.file {
            Some(file) => file,
            none => none.insert((self.pool.temp_file()?, Vec::new())),
        };
        for block in std::mem::take(&mut self.blocks) {
            let bytes = codec::encode(&block);
            places.push((file.append(&bytes)?, bytes.len()));
            self.pool.count_spilled(bytes.len());
        }
        Ok(())
    }

    /// Returns a block, or `None` after the last one.
    pub(crate) fn read(&self, block: usize) -> SqlResult<Option<Batch>> {
        let Some((file, places)) = &self.file else { return Ok(self.blocks.get(block).cloned()) };
        let Some(&(offset, bytes)) = places.get(block) else { return Ok(None) };
        let len = self.ends[block] - block.checked_sub(1).map_or(0, |before| self.ends[before]);
        let columns = codec::decode(&file.read(offset, bytes)?, self.types(), len)
            .ok_or_else(|| SqlError::new(SqlState::DATA_CORRUPTED, "temporary file is damaged"))?;
        Batch::of_columns(len, self.types().to_vec(), columns, bytes, &self.pool).map(Some)
    }

    /// Returns the block at `cursor` and advances the cursor.
    pub(crate) fn next(&self, cursor: &mut usize) -> SqlResult<Option<Batch>> {
        let block = self.read(*cursor)?;
        *cursor += usize::from(block.is_some());
        Ok(block)
    }
}
