//! Repairs a damaged table file without moving any of its blocks, so that fjall can keep it open.
//!
//! ```text
//! table = data* index-partition* top-index filter* tail
//! tail  = filter-index? version meta contents trailer
//! ```
//!
//! | Damage | Repair | Loss |
//! |---|---|---|
//! | One bit of a block | Found by trying each bit against the checksum | None |
//! | Index | Encoded again from the data blocks | None |
//! | Filter | Replaced by one that matches every key | None |
//! | Tail | Restored from memory. Before fjall opens, the table is rewritten instead. | None |
//! | Data block | Replaced by a placeholder of equal size | Its span |
//!
//! A placeholder holds one tombstone with the block's last key and sequence number, so the index
//! stays valid. A table in which both a data block and the index are beyond correction cannot be
//! repaired, because nothing then tells the block's span. Only `rebuild` reads it.

#![expect(clippy::disallowed_methods, reason = "the real engine's files are this module's subject")]

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use kv::engine::EngineError;
use kv::keys::successor;
use kv::pinned::shown;
use lsm_tree::coding::Decode;
use lsm_tree::file::MAGIC_BYTES;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::{
    Block, BlockHandle, BlockOffset, DataBlock, IndexBlock, KeyedBlockHandle, Writer,
};
use lsm_tree::{Cache, Checksum, CompressionType, InternalValue, Table, TableId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::block::TRAILER_BYTES;
use crate::error::failure;

const HEADER: usize = Header::serialized_len();
/// The end of a file: magic (4), version, checksum type, then the checksum (16), offset (8) and
/// length (8) of its contents.
const FILE_TRAILER: usize = 38;
const FILE_TRAILER_START: &[u8] = b"SFA!\x01\x00";
/// The place in a block's trailer of the flag for shared key prefixes, which no reader consults.
const PREFIX_FLAG_AT: usize = 18;
/// Far more than the table of contents takes.
const CONTENTS_MAX: u64 = 4_096;
/// The search for a flipped bit is quadratic, and takes about a second at this size.
const CORRECTED_BYTES_MAX: usize = 32 << 10;
/// Failed searches after which a file's damage is evidently not single bits.
const SEARCHES_MAX: usize = 8;

/// A table file's contents under repair.
pub(crate) struct Repair {
    pub(crate) bytes: Vec<u8>,
    /// The parts that were reconstructed.
    pub(crate) corrected: Vec<Range<usize>>,
    /// The placeholders, each with the engine keys that it loses.
    pub(crate) discarded: Vec<(Range<usize>, Range<Bytes>)>,
    /// The tail is damaged and was not in memory.
    pub(crate) is_unrepaired: bool,
    searches_left: usize,
}

/// The intact data blocks of a table file.
pub(crate) struct DataBlocks {
    pub(crate) extents: Vec<Range<usize>>,
    pub(crate) codec: CompressionType,
    /// The file is known to have had no others.
    pub(crate) is_whole: bool,
}

fn extent(handle: &BlockHandle) -> Range<usize> {
    let start = *handle.offset() as usize;
    start..start + handle.size() as usize
}

fn header(block: &[u8]) -> Option<Header> {
    Header::decode_from(&mut &block[..]).ok()
}

fn is_intact(block: &[u8]) -> bool {
    header(block).is_some_and(|header| header.checksum.into_u128() == xxh3_128(&block[HEADER..]))
}

/// Flips the one bit that makes `bytes` valid, if there is one.
fn correct_bit(bytes: &mut [u8], is_valid: impl Fn(&[u8]) -> bool) -> bool {
    (0..bytes.len() * 8).any(|bit| {
        bytes[bit / 8] ^= 1 << (bit % 8);
        let is_found = is_valid(bytes);
        bytes[bit / 8] ^= u8::from(!is_found) << (bit % 8);
        is_found
    })
}

fn encode(body: &[u8], kind: BlockType, codec: CompressionType) -> Option<Vec<u8>> {
    let mut block = Vec::new();
    Block::write_into(&mut block, body, kind, codec).ok().map(|_| block)
}

/// Builds a data block of exactly the handle's size. The filler before the trailer is never read.
fn placeholder(handle: &KeyedBlockHandle, codec: CompressionType) -> Option<Vec<u8>> {
    let last = InternalValue::new_tombstone(handle.end_key().clone(), handle.seqno());
    let mut front = DataBlock::encode_into_vec(&[last], 1, 0.0).ok()?;
    let mut trailer = front.split_off(front.len() - TRAILER_BYTES);
    let size = handle.size() as usize;
    let noise = (0..=size as u64 / 8).flat_map(|at| xxh3_64(&at.to_le_bytes()).to_le_bytes());
    let noise: Vec<u8> = noise.collect();
    let mut len = 0;
    // A compressed length skips some values as the noise grows, because LZ4 probes at growing
    // distances from its last match. A run of zeros at a different place shifts which.
    for zeros in 0..256 {
        // A block of one entry may have compressed better than its tombstone does. These two fields
        // mean nothing for one entry, and other values can save the missing bytes.
        for (restart_interval, shares_prefixes) in [(1, 1), (1, 0), (2, 0), (16, 0), (16, 1)] {
            (trailer[0], trailer[PREFIX_FLAG_AT]) = (restart_interval, shares_prefixes);
            for _ in 0..4 {
                let (before, after) = noise[..len].split_at(zeros.min(len));
                let body = [&front, before, &vec![0; zeros], after, &trailer].concat();
                let block = encode(&body, BlockType::Data, codec)?;
                if block.len() == size {
                    return Some(block);
                }
                len = (len + size).saturating_sub(block.len()).min(size);
            }
        }
    }
    None
}

/// Builds a filter block of `size` bytes that matches every key.
fn full_filter(size: usize) -> Option<Vec<u8>> {
    // The filter and hash types are zero. The number of bits and of hashes follow.
    let mut body = [&MAGIC_BYTES[..], &[0, 0]].concat();
    let bits = size.checked_sub(HEADER + body.len() + 16).filter(|bytes| *bytes > 0)? * 8;
    body.put_u64_le(bits as u64);
    body.put_u64_le(1);
    body.resize(size - HEADER, 0xff);
    encode(&body, BlockType::Filter, CompressionType::None)
}

/// Where the tail begins: the part of a table that fjall reads only when it opens it.
pub(crate) fn tail_start(table: &Table) -> u64 {
    *table.regions.filter_tli.unwrap_or(table.regions.metadata).offset()
}

/// Returns true if `tail` holds the table's intact tail.
pub(crate) fn is_tail(table: &Table, tail: &[u8]) -> bool {
    let start = tail_start(table) as usize;
    let has = |handle: &BlockHandle| {
        let at = extent(handle);
        tail.get(at.start - start..at.end - start).is_some_and(is_intact)
    };
    let blocks = table.regions.filter_tli.iter().chain([&table.regions.metadata]);
    blocks.into_iter().all(has) && has_contents(tail, start as u64)
}

/// Verifies the table of contents, given a file's bytes from `offset` to its end.
fn has_contents(end: &[u8], offset: u64) -> bool {
    contents(end, offset).is_some()
}

fn contents(end: &[u8], offset: u64) -> Option<&[u8]> {
    let (front, trailer) = end.split_at_checked(end.len().checked_sub(FILE_TRAILER)?)?;
    let (checksum, rest) = trailer.strip_prefix(FILE_TRAILER_START)?.split_first_chunk()?;
    let start = u64::from_le_bytes(*rest.first_chunk()?).checked_sub(offset)?;
    let contents = front.get(start as usize..)?;
    (xxh3_128(contents) == u128::from_le_bytes(*checksum)).then_some(contents)
}

/// Finds a section of a table or manifest, if the file's table of contents is intact.
pub(crate) fn section(file: &[u8], name: &[u8]) -> Option<Range<usize>> {
    // A magic (4) and a count (4) precede the entries.
    let mut rest = contents(file, 0)?.get(8..)?;
    loop {
        let start = rest.try_get_u64_le().ok()?;
        let len = rest.try_get_u64_le().ok()?;
        let name_len = rest.try_get_u16_le().ok()?;
        if rest.split_off(..usize::from(name_len))? == name {
            return Some(start as usize..start.checked_add(len)? as usize);
        }
    }
}

/// Decodes an intact data block.
pub(crate) fn decode_items(mut block: &[u8], codec: CompressionType) -> Option<Vec<InternalValue>> {
    let block = DataBlock::new(Block::from_reader(&mut block, codec).ok()?);
    Some(block.iter().map(|item| item.materialize(block.as_slice())).collect())
}

/// Reads a file from `offset` to its end.
pub(crate) fn read_from(path: &Path, offset: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let mut bytes = vec![0; file.metadata()?.len().saturating_sub(offset) as usize];
    file.read_exact_at(&mut bytes, offset)?;
    Ok(bytes)
}

impl Repair {
    pub(crate) fn read(path: &Path) -> io::Result<Repair> {
        Ok(Repair {
            bytes: fs::read(path)?,
            corrected: Vec::new(),
            discarded: Vec::new(),
            is_unrepaired: false,
            searches_left: SEARCHES_MAX,
        })
    }

    /// Repairs an open table in memory. `tail` is its tail, if that was read while intact.
    pub(crate) fn of(table: &Table, tail: Option<&[u8]>) -> Result<Repair, EngineError> {
        let mut repair = Repair::read(&table.path)?;
        repair.check_tail(table, tail);
        let done = repair.check_data(table).and_then(|()| repair.check_filters(table));
        let what = || format!("{} is damaged beyond repair", shown(&table.path));
        done.map(|()| repair).ok_or_else(|| EngineError::Corrupt(what()))
    }

    fn check_tail(&mut self, table: &Table, tail: Option<&[u8]>) {
        let start = tail_start(table) as usize;
        let stored = self.bytes.get(start..).unwrap_or_default();
        match tail {
            Some(tail) if tail != stored => {
                self.bytes.resize(start, 0);
                self.bytes.extend(tail);
                self.corrected.push(start..self.bytes.len());
            }
            Some(_) => {}
            None => self.is_unrepaired = !is_tail(table, stored),
        }
    }

    fn check_data(&mut self, table: &Table) -> Option<()> {
        let handles = self.read_index(table).or_else(|| self.rebuild_index(table))?;
        // The versions of a block's last key may continue in the next block.
        let mut first = table.metadata.key_range.min();
        for handle in &handles {
            let at = extent(handle.as_ref());
            if !self.check_block(at.clone()) {
                let block = placeholder(handle, table.metadata.data_block_compression)?;
                self.bytes.get_mut(at.clone())?.copy_from_slice(&block);
                let keys = Bytes::copy_from_slice(first)..successor(handle.end_key());
                self.discarded.push((at, keys));
            }
            first = handle.end_key();
        }
        Some(())
    }

    fn check_filters(&mut self, table: &Table) -> Option<()> {
        let filters = match &table.regions.filter_tli {
            Some(_) if self.is_unrepaired => Vec::new(),
            Some(index) => {
                let handles = self.handles(table, extent(index))?;
                handles.into_iter().map(KeyedBlockHandle::into_inner).collect()
            }
            None => Vec::from_iter(table.regions.filter),
        };
        for at in filters.iter().map(extent) {
            if !self.check_block(at.clone()) {
                self.replace(at.clone(), &full_filter(at.len())?)?;
            }
        }
        Some(())
    }

    /// Returns true if the block is intact, or was after correcting one bit.
    fn check_block(&mut self, at: Range<usize>) -> bool {
        let Some(block) = self.bytes.get_mut(at.clone()).filter(|block| block.len() > HEADER)
        else {
            return false;
        };
        if is_intact(block) {
            return true;
        }
        let (front, body) = block.split_at_mut(HEADER);
        let is_corrected = match header(front) {
            None => correct_bit(front, |front| header(front).is_some()),
            Some(_) if body.len() > CORRECTED_BYTES_MAX || self.searches_left == 0 => false,
            Some(header) => correct_bit(body, |body| xxh3_128(body) == header.checksum.into_u128()),
        };
        if is_corrected && is_intact(block) {
            self.corrected.push(at);
            return true;
        }
        self.searches_left = self.searches_left.saturating_sub(1);
        false
    }

    fn replace(&mut self, at: Range<usize>, block: &[u8]) -> Option<()> {
        let stored = self.bytes.get_mut(at.clone()).filter(|stored| stored.len() == block.len())?;
        if stored != block {
            stored.copy_from_slice(block);
            self.corrected.push(at);
        }
        Some(())
    }

    /// Decodes an intact block.
    pub(crate) fn block(&self, at: Range<usize>, codec: CompressionType) -> Option<Block> {
        Block::from_reader(&mut self.bytes.get(at)?, codec).ok()
    }

    /// Finds the extent and type of the block at `start` by its header.
    fn block_at(&mut self, start: usize) -> Option<(Range<usize>, BlockType)> {
        let mut front = self.bytes.get(start..start + HEADER)?.to_vec();
        if header(&front).is_none() {
            correct_bit(&mut front, |front| header(front).is_some());
        }
        let header = header(&front)?;
        Some((start..start + HEADER + header.data_length as usize, header.block_type))
    }

    /// Decodes an index block.
    fn handles(&mut self, table: &Table, at: Range<usize>) -> Option<Vec<KeyedBlockHandle>> {
        let codec = table.metadata.index_block_compression;
        let block = self.check_block(at.clone()).then(|| self.block(at, codec))??;
        let block = IndexBlock::new(block);
        Some(block.iter().map(|handle| handle.materialize(block.as_slice())).collect())
    }

    /// Decodes a data block.
    pub(crate) fn items(
        &mut self,
        at: Range<usize>,
        codec: CompressionType,
    ) -> Option<Vec<InternalValue>> {
        self.check_block(at.clone()).then(|| decode_items(&self.bytes[at], codec))?
    }

    /// Finds the data blocks by their headers, without the index and the tail.
    pub(crate) fn data_blocks(&mut self) -> DataBlocks {
        let end = section(&self.bytes, b"data").map(|data| data.end);
        let mut extents = Vec::new();
        let mut start = 0;
        let mut is_whole = true;
        // Either the table of contents or the header of the first index block marks the end.
        while extents.is_empty() || Some(start) != end {
            start = match self.block_at(start) {
                Some((at, BlockType::Data)) if self.check_block(at.clone()) => {
                    extents.push(at.clone());
                    at.end
                }
                Some((_, BlockType::Index)) if !extents.is_empty() => break,
                damaged => {
                    is_whole = false;
                    let next = damaged.map(|(at, _)| at.end).or_else(|| self.next_header(start));
                    let Some(next) = next else { break };
                    next
                }
            };
        }
        // An uncompressed block starts with a byte that no LZ4 block can start with.
        let first = extents.first().and_then(|at| self.block(at.clone(), CompressionType::Lz4));
        let codec = if first.is_some() { CompressionType::Lz4 } else { CompressionType::None };
        DataBlocks { extents, codec, is_whole }
    }

    fn next_header(&self, after: usize) -> Option<usize> {
        let mut later = self.bytes.windows(HEADER).enumerate().skip(after + 1);
        later.find(|(_, it)| it.starts_with(&MAGIC_BYTES) && header(it).is_some()).map(|(at, _)| at)
    }

    /// Returns the handles of all data blocks, unless the index is damaged.
    fn read_index(&mut self, table: &Table) -> Option<Vec<KeyedBlockHandle>> {
        let top = self.handles(table, extent(&table.regions.tli))?;
        if table.regions.index.is_none() {
            return Some(top);
        }
        let parts = top.iter().map(|part| self.handles(table, extent(part.as_ref())));
        Some(parts.collect::<Option<Vec<_>>>()?.concat())
    }

    /// Like [`Repair::read_index`], from the data blocks. Replaces the damaged index blocks.
    fn rebuild_index(&mut self, table: &Table) -> Option<Vec<KeyedBlockHandle>> {
        let handle =
            |at: &Range<usize>| BlockHandle::new(BlockOffset(at.start as u64), at.len() as u32);
        let mut data = Vec::new();
        let mut start = 0;
        for _ in 0..table.metadata.data_block_count {
            let (at, _) = self.block_at(start)?;
            let last = self.items(at.clone(), table.metadata.data_block_compression)?.pop()?.key;
            data.push(KeyedBlockHandle::new(last.user_key, last.seqno, handle(&at)));
            start = at.end;
        }
        let top_at = extent(&table.regions.tli);
        let Some(partitions) = table.regions.index.as_ref().map(extent) else {
            self.replace_index(table, top_at, &data)?;
            return Some(data);
        };
        if let Some(top) = self.handles(table, top_at.clone()) {
            let mut rest = &data[..];
            for part in top {
                let is_last = |block: &KeyedBlockHandle| {
                    (block.end_key(), block.seqno()) == (part.end_key(), part.seqno())
                };
                let (own, later) = rest.split_at(rest.iter().position(is_last)? + 1);
                self.replace_index(table, extent(part.as_ref()), own)?;
                rest = later;
            }
            return Some(data);
        }
        let mut top = Vec::new();
        let mut start = partitions.start;
        while start < partitions.end {
            let (at, _) = self.block_at(start)?;
            let last = self.handles(table, at.clone())?.pop()?;
            top.push(KeyedBlockHandle::new(last.end_key().clone(), last.seqno(), handle(&at)));
            start = at.end;
        }
        self.replace_index(table, top_at, &top)?;
        Some(data)
    }

    fn replace_index(
        &mut self,
        table: &Table,
        at: Range<usize>,
        handles: &[KeyedBlockHandle],
    ) -> Option<()> {
        let body = IndexBlock::encode_into_vec(handles).ok()?;
        self.replace(at, &encode(&body, BlockType::Index, table.metadata.index_block_compression)?)
    }

    /// Durably writes parts of the repaired contents to the file.
    pub(crate) fn write<'a>(
        &self,
        path: &Path,
        mut parts: impl Iterator<Item = &'a Range<usize>>,
    ) -> io::Result<()> {
        let file = File::options().write(true).open(path)?;
        parts.try_for_each(|at| file.write_all_at(&self.bytes[at.clone()], at.start as u64))?;
        file.set_len(self.bytes.len() as u64)?;
        file.sync_all()
    }
}

/// Rewrites the tables of a closed keyspace that fjall could not open, from their data blocks.
/// Unless `is_thorough`, it verifies only their tables of contents, which lsm-tree would use to
/// size an allocation before it verifies them.
pub(crate) fn rewrite_damaged(keyspace: &Path, is_thorough: bool) -> Result<(), EngineError> {
    let entries = match fs::read_dir(keyspace.join("tables")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries.collect::<io::Result<Vec<_>>>()? {
        let path = entry.path();
        let Some(id) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else {
            continue;
        };
        let offset = entry.metadata()?.len().saturating_sub(CONTENTS_MAX);
        let opens = || {
            let checksum = Checksum::from_raw(0);
            let cache = Arc::new(Cache::with_capacity_bytes(0));
            Table::recover(path.clone(), checksum, 0, 0, cache, None, true, true).is_ok()
        };
        let is_intact =
            has_contents(&read_from(&path, offset)?, offset) && (!is_thorough || opens());
        // A failure is left to fjall, which knows if the file is only an unfinished output.
        if !is_intact && rewrite(keyspace, &path, id).map_err(failure)? {
            tracing::warn!(file = %shown(&path), "rewrote a damaged table file without loss");
        }
    }
    Ok(())
}

/// Returns false if a data block is damaged too.
fn rewrite(keyspace: &Path, path: &Path, id: TableId) -> Result<bool, fjall::Error> {
    let mut repair = Repair::read(path)?;
    let new = keyspace.join("rewritten");
    let DataBlocks { extents, codec, is_whole: true } = repair.data_blocks() else {
        return Ok(false);
    };
    if new.exists() {
        fs::remove_file(&new)?;
    }
    let writer = Writer::new(new.clone(), id, 0)?.use_data_block_compression(codec);
    let mut writer = writer.use_partitioned_index().use_partitioned_filter();
    for at in extents {
        let Some(items) = repair.items(at, codec) else { return Ok(false) };
        items.into_iter().try_for_each(|item| writer.write(item))?;
    }
    writer.finish()?;
    fs::rename(new, path)?;
    File::open(keyspace.join("tables"))?.sync_all()?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use lsm_tree::ValueType;

    use super::*;

    /// Keys that compress not at all, partly or well.
    fn key(seed: u64, len: usize) -> Vec<u8> {
        let values = [256, 2, 1, 5][seed as usize % 4];
        let byte = |at: usize| xxh3_64(&((seed << 32) | at as u64).to_le_bytes()) % values;
        (0..len).map(|at| byte(at) as u8).collect()
    }

    fn assert_replaced(key: &[u8], seqno: u64, size: usize, codec: CompressionType) {
        let place = BlockHandle::new(BlockOffset(0), size as u32);
        let bytes = placeholder(&KeyedBlockHandle::new(key.into(), seqno, place), codec)
            .unwrap_or_else(|| panic!("no placeholder of {size} bytes for {key:?} at {seqno}"));
        assert!(bytes.len() == size && is_intact(&bytes));
        let block = DataBlock::new(Block::from_reader(&mut &bytes[..], codec).unwrap());
        let items = block.iter().map(|item| item.materialize(block.as_slice()).key);
        let items: Vec<_> =
            items.map(|it| (it.user_key.to_vec(), it.seqno, it.value_type)).collect();
        assert_eq!(items, [(key.to_vec(), seqno, ValueType::Tombstone)]);
    }

    #[test]
    fn a_block_of_any_size_has_a_placeholder() {
        for size in (150..9_000).chain([70_000, 1 << 20]) {
            assert_replaced(&key(size as u64, 1 + size % 61), 777, size, CompressionType::Lz4);
        }
    }

    /// A table's last block can be this small.
    #[test]
    fn a_block_of_one_entry_has_a_placeholder() {
        for seed in 0..4_000 {
            let (last, seqno) = (key(seed, 1 + seed as usize % 97), seed * seed);
            let entry = match seed as usize % 7 {
                6 => InternalValue::new_tombstone(&last[..], seqno),
                len => InternalValue::from_components(
                    &last[..],
                    key(seed, len),
                    seqno,
                    ValueType::Value,
                ),
            };
            let body = DataBlock::encode_into_vec(&[entry], 16, 0.0).unwrap();
            for codec in [CompressionType::Lz4, CompressionType::None] {
                let size = encode(&body, BlockType::Data, codec).unwrap().len();
                assert_replaced(&last, seqno, size, codec);
            }
        }
    }
}
