//! Copies what is readable in the files of a store that fjall cannot open, for `meridian recover`.
//!
//! It needs only the tables' data blocks and the journals' batches, which carry their own checksums.
//! Sequence numbers order the entries of a key, whatever their level was.
//!
//! - FJALL-REBUILD-1. Unless a loss is reported, the copy has a prefix of the applied batches.
//! - FJALL-REBUILD-2. Only the manifest has the sequence number of an ingested table, and tells
//!   obsolete tables from current ones. Its loss is therefore reported, although the number is
//!   derived from the table's [`SENTINEL`], or else from the tables before it.
//!
//! HAZARD: the search for the next block or batch after a destroyed one can find an imitation in a
//! stored value. It then always reports a loss, since the destroyed one is missing.

#![expect(clippy::disallowed_methods, reason = "the real engine's files are this module's subject")]

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::{Buf, Bytes};
use kv::engine::{Engine, EngineBatch, EngineError};
use kv::torn::{end_of_data, read_sparse};
use lsm_tree::{InternalValue, SeqNo, TableId, ValueType};

use crate::ingest::SENTINEL;
use crate::manifest;
use crate::reclaim::LAST_KEY;
use crate::repair::{Item, LINK_KEY, SEQUENCE_MAX, batch, journals};
use crate::table::{DataBlocks, Repair, decode_items, section};

/// Bytes written to the copy at a time.
const BATCH_BYTES: usize = 4 << 20;

/// Ascending keys, and the newest entry of each first.
type Entries<'a> = Box<dyn Iterator<Item = Result<InternalValue, EngineError>> + 'a>;

/// Writes the entries of the store in `files`, which it may modify, to the empty `copy`. Returns the
/// damage if entries may be missing, outdated or deleted ones.
pub fn rebuild(files: &Path, copy: &dyn Engine) -> Result<Option<String>, EngineError> {
    let mut loss = None;
    let tables = match numbered(&files.join("keyspaces"), "")?.pop_last() {
        Some((1.., keyspace)) => read_tables(&keyspace, &mut loss)?,
        // Keyspace 0 has only fjall's options.
        _ => return Err(EngineError::Corrupt("the store has no table directory".into())),
    };
    // The journal may still have what a damaged table has lost.
    let whole = tables.iter().filter(|table| table.blocks.is_whole);
    let flushed = whole.map(|table| table.base + table.highest).max();
    let journal = Journal::read(files, flushed)?;
    if journal.has_gap {
        loss.get_or_insert_with(|| "a part of the journal is destroyed".to_owned());
    }
    let mut sources: Vec<Entries<'_>> = tables.iter().map(TableFile::entries).collect();
    sources.push(Box::new(journal.entries.into_values().map(Ok)));
    merge(sources, copy)?;
    Ok(loss)
}

/// Lists the files whose name is `prefix` and a number.
fn numbered(dir: &Path, prefix: &str) -> io::Result<BTreeMap<u64, PathBuf>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()?.strip_prefix(prefix));
        if let Some(number) = name.and_then(|name| name.parse().ok()) {
            found.insert(number, path);
        }
    }
    Ok(found)
}

/// The readable part of a table.
struct TableFile {
    path: PathBuf,
    blocks: DataBlocks,
    /// The highest stored sequence number, which is zero in an ingested table.
    highest: SeqNo,
    /// What fjall adds to the stored sequence numbers.
    base: SeqNo,
    /// The value of its [`SENTINEL`].
    sentinel: Option<SeqNo>,
}

impl TableFile {
    fn read(path: PathBuf) -> Result<TableFile, EngineError> {
        let mut repair = Repair::read(&path)?;
        let blocks = repair.data_blocks();
        if !repair.corrected.is_empty() {
            repair.write(&path, repair.corrected.iter())?;
        }
        let mut highest = 0;
        let mut sentinel = None;
        for at in &blocks.extents {
            for entry in repair.items(at.clone(), blocks.codec).unwrap_or_default() {
                highest = highest.max(entry.key.seqno);
                if *entry.key.user_key == *SENTINEL {
                    sentinel = (*entry.value).try_into().ok().map(u64::from_le_bytes);
                }
            }
        }
        Ok(TableFile { path, blocks, highest, base: 0, sentinel })
    }

    /// Opens the file for each block, because a store can have more tables than descriptors.
    fn block(&self, at: &Range<usize>) -> Result<Vec<InternalValue>, EngineError> {
        let mut bytes = vec![0; at.len()];
        File::open(&self.path)?.read_exact_at(&mut bytes, at.start as u64)?;
        let undecodable =
            || EngineError::Corrupt(format!("{} has an undecodable block", self.path.display()));
        let mut entries = decode_items(&bytes, self.blocks.codec).ok_or_else(undecodable)?;
        entries.iter_mut().for_each(|entry| entry.key.seqno += self.base);
        Ok(entries)
    }

    fn entries(&self) -> Entries<'_> {
        Box::new(self.blocks.extents.iter().flat_map(|at| match self.block(at) {
            Ok(entries) => entries.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        }))
    }
}

/// Reads a keyspace's tables in the order of their IDs.
fn read_tables(keyspace: &Path, loss: &mut Option<String>) -> Result<Vec<TableFile>, EngineError> {
    let mut files = numbered(&keyspace.join("tables"), "")?;
    let listed = find_manifest(keyspace, &files)?;
    match &listed {
        Some(listed) => {
            files.retain(|id, _| listed.contains_key(id));
            if files.len() < listed.len() {
                *loss = Some("a table file is missing".to_owned());
            }
        }
        None if files.is_empty() => {}
        None => *loss = Some("the list of table files is destroyed".to_owned()),
    }
    let mut tables = Vec::new();
    let mut newest = 0;
    for (id, path) in files {
        let mut table = TableFile::read(path)?;
        table.base = match &listed {
            Some(listed) => listed[&id],
            // FJALL-REBUILD-2. Among equal numbers, the later table wins.
            None if table.highest == 0 => table.sentinel.unwrap_or(newest),
            None => 0,
        };
        newest = newest.max(table.base + table.highest);
        if !table.blocks.is_whole {
            loss.get_or_insert_with(|| format!("a part of table file {id} is destroyed"));
        }
        tables.push(table);
    }
    Ok(tables)
}

/// Returns the current tables and their [`TableFile::base`], unless the manifest is lost.
fn find_manifest(
    keyspace: &Path,
    files: &BTreeMap<TableId, PathBuf>,
) -> io::Result<Option<BTreeMap<TableId, SeqNo>>> {
    let named = manifest::current(keyspace)?;
    if let Some((_, Some(verified))) = &named {
        return Ok(parse_manifest(verified));
    }
    // If only the pointer to the manifest is damaged, the newest lists exactly the existing files.
    match numbered(keyspace, "v")?.pop_last() {
        Some((newest, path)) if named.is_none_or(|(number, _)| number != newest) => {
            Ok(parse_manifest(&fs::read(path)?).filter(|listed| listed.keys().eq(files.keys())))
        }
        _ => Ok(None),
    }
}

fn parse_manifest(manifest: &[u8]) -> Option<BTreeMap<TableId, SeqNo>> {
    let mut rest = manifest.get(section(manifest, b"tables")?)?;
    let mut tables = BTreeMap::new();
    for _level in 0..rest.try_get_u8().ok()? {
        for _run in 0..rest.try_get_u8().ok()? {
            for _table in 0..rest.try_get_u32_le().ok()? {
                let id = rest.try_get_u64_le().ok()?;
                let _checksum = (rest.try_get_u8().ok()?, rest.try_get_u128_le().ok()?);
                tables.insert(id, rest.try_get_u64_le().ok().filter(|it| *it <= SEQUENCE_MAX)?);
            }
        }
    }
    Some(tables)
}

/// The readable batches that no table holds.
#[derive(Default)]
struct Journal {
    /// The newest entry of each key.
    entries: BTreeMap<Vec<u8>, InternalValue>,
    /// A batch that no table holds is missing, and a later one is not.
    has_gap: bool,
    flushed: Option<SeqNo>,
    last: Option<SeqNo>,
    /// Invalid bytes follow the last batch.
    is_interrupted: bool,
}

impl Journal {
    fn read(dir: &Path, flushed: Option<SeqNo>) -> Result<Journal, EngineError> {
        let mut journal = Journal { flushed, ..Journal::default() };
        let files = journals(dir)?;
        for (_, path) in &files {
            journal.add(&read_sparse(path)?, None)?;
        }
        // A start takes damage for a torn tail, and moves the rest of the journal aside before it
        // fails (FJALL-REPAIR-1). After a true torn tail, the store has gone past those numbers.
        let reached = journal.last.max(flushed);
        for (_, path) in &files {
            let torn = manifest::read_if_present(&path.with_extension("torn"))?;
            journal.add(&torn.unwrap_or_default(), reached)?;
        }
        Ok(journal)
    }

    /// Adds a file's batches whose numbers are above `floor`.
    fn add(&mut self, bytes: &[u8], floor: Option<SeqNo>) -> Result<(), EngineError> {
        let mut rest = &bytes[..end_of_data(bytes)];
        while !rest.is_empty() {
            let Some((next, behind)) = batch(rest) else {
                self.is_interrupted = true;
                rest = &rest[1..];
                continue;
            };
            rest = behind;
            if Some(next.sequence) <= floor {
                continue;
            }
            // The checksum omits the number (FJALL-REPAIR-5), so the position decides the order.
            let ascends = self.last < Some(next.sequence) && next.sequence <= SEQUENCE_MAX;
            let sequence = if ascends { next.sequence } else { self.last.map_or(0, |it| it + 1) };
            let is_linked = next.link.zip(self.last).is_none_or(|(to, last)| to == last);
            let follows_gap = std::mem::take(&mut self.is_interrupted) || !is_linked;
            let previous = next.link.or(sequence.checked_sub(1));
            self.has_gap |= !ascends || follows_gap && previous > self.flushed;
            self.last = Some(sequence);
            if self.last > self.flushed {
                for item in next.items() {
                    self.entries.insert(item.key.to_vec(), entry_of(&item, sequence)?);
                }
            }
        }
        Ok(())
    }
}

fn entry_of(item: &Item<'_>, sequence: SeqNo) -> Result<InternalValue, EngineError> {
    let value = match item.uncompressed_len {
        None => item.stored.to_vec(),
        Some(len) => lz4_flex::block::decompress(item.stored, len)
            .map_err(|error| EngineError::Corrupt(format!("a value in the journal: {error}")))?,
    };
    let kind = if item.is_deletion { ValueType::Tombstone } else { ValueType::Value };
    Ok(InternalValue::from_components(item.key, value, sequence, kind))
}

/// Writes the newest entry of each key. Among equal sequence numbers, the later source wins.
fn merge(mut sources: Vec<Entries<'_>>, copy: &dyn Engine) -> Result<(), EngineError> {
    let count = sources.len();
    let mut next = |source: usize| -> Result<_, EngineError> {
        let entry = sources[source].next().transpose()?;
        Ok(entry.map(|entry| {
            let value = (!entry.is_tombstone()).then_some(entry.value);
            (Reverse(entry.key.user_key), entry.key.seqno, source, value)
        }))
    };
    let mut heads = BinaryHeap::new();
    for source in 0..count {
        heads.extend(next(source)?);
    }
    let mut batch = EngineBatch::default();
    let mut bytes = 0;
    let mut last = None;
    while let Some((Reverse(key), _, source, value)) = heads.pop() {
        heads.extend(next(source)?);
        let is_newest = last.replace(key.clone()).is_none_or(|last| last != key);
        // The copy has sentinels of its own.
        let is_kept = is_newest && ![SENTINEL, LINK_KEY, LAST_KEY].contains(&&key[..]);
        if let Some(value) = value.filter(|_| is_kept) {
            bytes += key.len() + value.len();
            batch.put(Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value));
        }
        if bytes >= BATCH_BYTES {
            copy.apply(std::mem::take(&mut batch))?;
            bytes = 0;
        }
    }
    copy.apply(batch)
}

#[cfg(test)]
mod tests;
