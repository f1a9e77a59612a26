//! An external sort of encoded index entries, or of other pairs of byte strings.
//!
//! Entries are packed into one buffer, in the same form as in the temporary file: key length, value
//! length, row number, key, value.

use std::cmp::Ordering;
use std::collections::binary_heap::{BinaryHeap, PeekMut};
use std::ops::Range;
use std::vec::IntoIter;

use bytes::Bytes;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::Pool;
use sql_values::temp::TempFile;

const HEADER_BYTES: usize = 16;
/// A merge holds one block of each run in memory.
const BLOCK_BYTES: usize = 64 << 10;
/// Sorted records that are fetched into the CPU cache together.
const TOUCHED: usize = 32;

/// An entry and the number of the row that produced it.
#[derive(Clone, Copy)]
pub struct Record<'a> {
    /// The sort key.
    pub key: &'a [u8],
    /// The payload.
    pub value: &'a [u8],
    /// Orders records with equal keys.
    pub row: u64,
}

impl<'a> Record<'a> {
    #[inline]
    fn read(packed: &'a [u8]) -> Self {
        let (header, packed) = packed.split_first_chunk().expect("a record has a header");
        let header = u128::from_le_bytes(*header);
        let key_len = header as u32 as usize;
        let value_len = (header >> 32) as u32 as usize;
        let row = (header >> 64) as u64;
        let (key, rest) = packed.split_at(key_len);
        Record { key, value: &rest[..value_len], row }
    }

    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        out.reserve(self.size());
        let lengths = self.key.len() as u128 | ((self.value.len() as u128) << 32);
        out.extend_from_slice(&(lengths | (u128::from(self.row) << 64)).to_le_bytes());
        out.extend_from_slice(self.key);
        match self.value {
            // Deletions and the entries of most indexes, for which a copy would be mostly its call.
            [] => {}
            [only] => out.push(*only),
            value => out.extend_from_slice(value),
        }
    }

    fn size(&self) -> usize {
        HEADER_BYTES + self.key.len() + self.value.len()
    }

    fn order(&self) -> (&'a [u8], u64) {
        (self.key, self.row)
    }
}

/// A buffered record. The start of its key decides most comparisons without a cache miss.
struct Slot {
    head: (u64, u64),
    offset: usize,
}

/// Returns eight bytes of a key as a number. Zeros follow the key's end.
#[inline]
fn word_at(key: &[u8], at: usize) -> u64 {
    let rest = key.get(at..).unwrap_or_default();
    match rest.first_chunk() {
        Some(word) => u64::from_be_bytes(*word),
        None => rest.iter().rev().fold(0, |word, byte| word >> 8 | u64::from(*byte) << 56),
    }
}

/// Call before reading each of the `unread` slots. It touches several records at once, which overlaps
/// their cache misses.
#[inline]
fn touch(packed: &[u8], unread: &[Slot]) {
    if unread.len().is_multiple_of(TOUCHED) {
        // Even a short record often continues in the next cache line.
        let ahead = unread.iter().take(TOUCHED);
        let lines = ahead.flat_map(|slot| [slot.offset, slot.offset + 3 * HEADER_BYTES]);
        let bytes = lines.filter_map(|at| packed.get(at));
        std::hint::black_box(bytes.fold(0, |all, byte| all ^ byte));
    }
}

/// The offset and length of a block in the temporary file.
type Block = (u64, usize);

/// Sorts records by key, then by row number.
#[derive(Default)]
pub struct EntrySorter {
    /// The length of the prefix that all keys share.
    shared: usize,
    buffer: Vec<u8>,
    slots: Vec<Slot>,
    file: Option<TempFile>,
    runs: Vec<Vec<Block>>,
}

impl EntrySorter {
    pub(super) fn new(shared: usize) -> Self {
        EntrySorter { shared, ..EntrySorter::default() }
    }

    /// Creates a sorter for the keys of an index.
    pub(super) fn within(spans: &[Range<Bytes>]) -> Self {
        let Some((first, last)) = spans.first().zip(spans.last()) else { return Self::default() };
        Self::new(first.start.iter().zip(&last.start).take_while(|(a, b)| a == b).count())
    }

    /// Buffers a record.
    pub fn push(&mut self, record: Record<'_>) {
        let rest = &record.key[self.shared..];
        let head = (word_at(rest, 0), word_at(rest, 8));
        self.slots.push(Slot { head, offset: self.buffer.len() });
        record.write(&mut self.buffer);
    }

    /// Returns the memory that the buffered records use.
    pub fn bytes(&self) -> usize {
        self.buffer.len() + size_of_val(&self.slots[..])
    }

    pub(super) fn runs(&self) -> usize {
        self.runs.len()
    }

    fn sort(&mut self) {
        let order = |slot: &Slot| Record::read(&self.buffer[slot.offset..]).order();
        // A comparison of two numbers has no branch for the processor to mispredict.
        let head = |slot: &Slot| (u128::from(slot.head.0) << 64) | u128::from(slot.head.1);
        self.slots.sort_unstable_by_key(head);
        for ties in self.slots.chunk_by_mut(|a, b| a.head == b.head).filter(|it| it.len() > 1) {
            ties.sort_unstable_by_key(order);
        }
    }

    /// Moves the buffered records to a run in the temporary file. After an error they are still
    /// buffered, and only [`EntrySorter::take_sorted`] may follow.
    pub fn spill(&mut self, pool: &Pool) -> SqlResult<()> {
        self.spill_in_place(pool)?;
        self.release();
        Ok(())
    }

    /// Frees the memory of an empty buffer.
    pub(super) fn release(&mut self) {
        if self.slots.is_empty() {
            self.buffer = Vec::new();
            self.slots = Vec::new();
        }
    }

    /// Like [`EntrySorter::spill`], but keeps the memory for the next run.
    pub(super) fn spill_in_place(&mut self, pool: &Pool) -> SqlResult<()> {
        self.sort();
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(pool.temp_file()?),
        };
        let mut run = Vec::new();
        let mut block = Vec::new();
        for (at, slot) in self.slots.iter().enumerate() {
            touch(&self.buffer, &self.slots[at..]);
            let packed = &self.buffer[slot.offset..];
            block.extend_from_slice(&packed[..Record::read(packed).size()]);
            if block.len() >= BLOCK_BYTES || at + 1 == self.slots.len() {
                run.push((file.append(&block)?, block.len()));
                pool.count_spilled(block.len());
                block.clear();
            }
        }
        self.runs.push(run);
        self.buffer.clear();
        self.slots.clear();
        Ok(())
    }

    /// Removes all records, in order.
    pub fn take_sorted(&mut self) -> SqlResult<Merge> {
        self.sort();
        let empty = EntrySorter::new(self.shared);
        let EntrySorter { buffer, slots, file, runs, .. } = std::mem::replace(self, empty);
        let spilled = runs.into_iter().map(|run| (Vec::new(), Source::File(run.into_iter())));
        let mut cursors = BinaryHeap::new();
        for (packed, source) in spilled.chain([(buffer, Source::Memory(slots.into_iter()))]) {
            let mut cursor = Cursor { packed, offset: 0, source };
            if cursor.advance(file.as_ref())? {
                cursors.push(cursor);
            }
        }
        Ok(Merge { file, cursors })
    }
}

/// The unread part of a run.
enum Source {
    Memory(IntoIter<Slot>),
    File(IntoIter<Block>),
}

struct Cursor {
    packed: Vec<u8>,
    offset: usize,
    source: Source,
}

impl Cursor {
    fn record(&self) -> Record<'_> {
        Record::read(&self.packed[self.offset..])
    }

    /// Moves to the first or next record. Returns false at the end of the run.
    fn advance(&mut self, file: Option<&TempFile>) -> SqlResult<bool> {
        match &mut self.source {
            Source::Memory(slots) => {
                touch(&self.packed, slots.as_slice());
                let Some(slot) = slots.next() else { return Ok(false) };
                self.offset = slot.offset;
            }
            Source::File(blocks) => {
                if !self.packed.is_empty() {
                    self.offset += Record::read(&self.packed[self.offset..]).size();
                }
                if self.offset == self.packed.len() {
                    let Some((offset, length)) = blocks.next() else { return Ok(false) };
                    let file = file.ok_or_else(|| SqlError::internal("a run has no file"))?;
                    (self.packed, self.offset) = (file.read(offset, length)?, 0);
                }
            }
        }
        Ok(true)
    }
}

impl Ord for Cursor {
    /// Reversed, because the heap yields its greatest element first.
    fn cmp(&self, other: &Self) -> Ordering {
        other.record().order().cmp(&self.record().order())
    }
}

impl PartialOrd for Cursor {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Cursor {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Cursor {}

/// The sorted records of all runs.
pub struct Merge {
    file: Option<TempFile>,
    cursors: BinaryHeap<Cursor>,
}

impl Merge {
    /// Returns the least remaining record.
    pub fn peek(&self) -> Option<Record<'_>> {
        self.cursors.peek().map(Cursor::record)
    }

    /// Removes that record.
    pub fn advance(&mut self) -> SqlResult<()> {
        let Some(mut least) = self.cursors.peek_mut() else { return Ok(()) };
        // The heap must not compare a cursor that has no record.
        let advanced = least.advance(self.file.as_ref());
        if advanced != Ok(true) {
            PeekMut::pop(least);
        }
        advanced.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use sql_values::memory::Memory;
    use sql_values::temp::{InMemory, TempSpace};

    use super::*;

    #[test]
    fn runs_merge_in_order_even_after_a_spill_exceeds_the_quota() {
        let temp = TempSpace::new(InMemory, 400_000);
        let pool = Memory::with_temp(1 << 30, temp.clone()).statement(0);
        // The keys repeat, and many differ only after their first 16 bytes.
        let entry = |row: u64| (format!("t{}{:020}", row % 3, row * 7_919 % 500).into_bytes(), row);
        let mut expected: Vec<_> = (0..3_000).map(entry).collect();
        let mut sorter = EntrySorter::new(1);
        for (run, entries) in expected.chunks(1_000).enumerate() {
            for (key, row) in entries {
                sorter.push(Record { key, value: &[*row as u8; 120], row: *row });
            }
            assert_eq!(sorter.spill(&pool).is_ok(), run < 2);
        }
        expected.sort();
        let mut merge = sorter.take_sorted().unwrap();
        for (key, row) in expected {
            let record = merge.peek().unwrap();
            assert_eq!((record.order(), record.value), ((&key[..], row), &[row as u8; 120][..]));
            merge.advance().unwrap();
        }
        assert!(merge.peek().is_none());
        drop(merge);
        assert_eq!(temp.used(), 0);
    }
}
