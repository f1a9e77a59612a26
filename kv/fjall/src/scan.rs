//! Ascending scans that read the memtables and the blocks of tables in place.
//!
//! fjall's iterator makes an owned key and value of every entry, passes them through a heap and
//! several adapters, and seeks both ends of the span in every table. That costs several times as
//! much as decoding the entry. This scan merges the same sources through the same block cache.
//!
//! - FJALL-SCAN-1. The sources are captured with their snapshot, between two batches. Later ones
//!   would not do, because a compaction drops entries that older snapshots still see.
//! - FJALL-SCAN-2. Of the entries of a key below the snapshot's sequence number, the highest one
//!   counts.
//! - FJALL-SCAN-3. A scan reads no data block that fjall's iterator would not, so it meets no other
//!   damage.

use std::cmp::Reverse;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use fjall::{AbstractTree, Keyspace};
use kv::engine::{EngineError, Visit};
use lsm_tree::file_accessor::FileAccessor;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::filter::standard_bloom::Builder as Bloom;
use lsm_tree::table::util::load_block;
use lsm_tree::table::{Block, BlockHandle, IndexBlock, KeyedBlockHandle};
use lsm_tree::{Error, InternalValue, Memtable, SeqNo, Slice, Table, TreeId};
use smallvec::SmallVec;

use crate::block::BlockCursor;
use crate::read_pool::{ReadPool, pooled};
use crate::state::State;
use crate::unflushed::UnflushedKeys;

/// The memtables of a snapshot, newest first.
pub(crate) type Memtables = SmallVec<[Arc<Memtable>; 2]>;

/// The memtables and the tables of a snapshot.
pub(crate) struct Sources {
    memtables: Memtables,
    state: Arc<State>,
    tree: TreeId,
    files: FileAccessor,
    /// Entries from this sequence number on are newer than the snapshot.
    seqno: SeqNo,
}

impl Sources {
    /// Adds the tables to the memtables that were just found unflushed (FJALL-SCAN-1). If one has been
    /// flushed since, its entries appear twice, which is harmless (FJALL-SCAN-2).
    pub(crate) fn capture(
        space: &Keyspace,
        memtables: Memtables,
        state: Arc<State>,
        seqno: SeqNo,
    ) -> Option<Self> {
        let tree = &space.tree;
        let files = FileAccessor::DescriptorTable(tree.tree_config().descriptor_table.clone()?);
        Some(Sources { memtables, state, tree: tree.id(), files, seqno })
    }

    /// Returns the entry of a key that counts, which may be a tombstone.
    pub(crate) fn newest(
        &self,
        key: &[u8],
        unflushed: Option<&UnflushedKeys>,
    ) -> Result<Option<InternalValue>, Error> {
        let hash = Bloom::get_hash(key);
        let may_be_in = |id| unflushed.is_none_or(|keys| keys.may_be_in(id, hash));
        let mut memtables = self.memtables.iter().filter(|memtable| may_be_in(memtable.id()));
        match memtables.find_map(|memtable| memtable.get(key, self.seqno)) {
            None => (self.state.lookup)(key, hash, self.seqno),
            found => Ok(found),
        }
    }

    /// Calls `visit` for each entry of a span until it breaks. The seeks run through `pool`.
    pub(crate) fn visit(
        &self,
        span: &Range<Bytes>,
        pool: Option<&dyn ReadPool>,
        failed: impl Fn(Error) -> EngineError,
        visit: &mut Visit<'_>,
    ) -> Result<ControlFlow<()>, EngineError> {
        self.visit_first(span, usize::MAX, pool, failed, visit)
    }

    /// Like [`Sources::visit`], but also breaks after `steps` stored entries, which include
    /// tombstones and replaced values.
    pub(crate) fn visit_first(
        &self,
        span: &Range<Bytes>,
        mut steps: usize,
        pool: Option<&dyn ReadPool>,
        failed: impl Fn(Error) -> EngineError,
        visit: &mut Visit<'_>,
    ) -> Result<ControlFlow<()>, EngineError> {
        let mut cursors = pooled(pool, || self.seek(span)).map_err(&failed)?;
        // No key is empty.
        let mut passed = Vec::new();
        while let Some(head) = cursors.first_mut() {
            if head.key != passed
                && let Some(value) = head.value()
                && visit(&head.key, value)?.is_break()
            {
                return Ok(ControlFlow::Break(()));
            }
            steps -= 1;
            if steps == 0 {
                return Ok(ControlFlow::Break(()));
            }
            std::mem::swap(&mut passed, &mut head.key);
            if !head.advance(self, span).map_err(&failed)? {
                cursors.remove(0);
                continue;
            }
            // One source usually supplies many keys in a row, so this takes one comparison.
            let mut at = 1;
            while at < cursors.len() && cursors[at].order() < cursors[at - 1].order() {
                cursors.swap(at - 1, at);
                at += 1;
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Returns a cursor at the first entry of each source that has any, in their order.
    fn seek(&self, span: &Range<Bytes>) -> Result<Vec<Cursor<'_>>, Error> {
        let runs = (self.state.runs)(span);
        let mut cursors = Vec::with_capacity(runs.len() + self.memtables.len());
        let runs = runs.into_iter().map(|tables| Source::Run(RunCursor { tables, open: None }));
        for source in runs.chain(self.memtables.iter().map(|it| self.memory(it, span))) {
            let mut cursor = Cursor { key: Vec::with_capacity(span.end.len()), seqno: 0, source };
            while cursor.advance(self, span)? {
                if cursor.key[..] >= span.start[..] {
                    cursors.push(cursor);
                    break;
                }
            }
        }
        cursors.sort_unstable_by(|a, b| a.order().cmp(&b.order()));
        Ok(cursors)
    }

    fn memory<'s>(&'s self, memtable: &'s Memtable, span: &Range<Bytes>) -> Source<'s> {
        // lsm-tree does not export the type of these keys either, and refuses to make an empty one.
        let before = |user_key: &[u8]| {
            let mut key = InternalValue::new_tombstone(&[0_u8][..], SeqNo::MAX).key;
            key.user_key = user_key.into();
            key
        };
        let entries = memtable.items.range(before(&span.start)..before(&span.end));
        let entries = entries.filter(|entry| entry.key().seqno < self.seqno);
        let entries = entries
            .map(|entry| InternalValue { key: entry.key().clone(), value: entry.value().clone() });
        Source::Memory { entries: Box::new(entries), value: None }
    }

    fn load(&self, table: &Table, handle: &BlockHandle, kind: BlockType) -> Result<Block, Error> {
        let compression = match kind {
            BlockType::Data => table.metadata.data_block_compression,
            _ => table.metadata.index_block_compression,
        };
        let id = (self.tree, table.id()).into();
        load_block(id, &table.path, &self.files, &table.cache, handle, kind, compression)
    }

    fn load_index(&self, table: &Table, handle: &BlockHandle) -> Result<IndexBlock, Error> {
        self.load(table, handle, BlockType::Index).map(IndexBlock::new)
    }

    /// Opens the data block that has the first entry after `(key, seqno)`, or the first of `key` if
    /// there is no `seqno`. Returns `None` if the table ends before that.
    fn open(
        &self,
        table: &Table,
        index: IndexBlock,
        (key, seqno): (&[u8], Option<SeqNo>),
    ) -> Result<Option<OpenBlock>, Error> {
        let find = |index: &IndexBlock| -> Option<KeyedBlockHandle> {
            let mut handles = index.iter();
            let found = handles.seek(key, seqno.unwrap_or(SeqNo::MAX)).then(|| handles.next());
            found.flatten().map(|handle| handle.materialize(index.as_slice()))
        };
        let mut handle = find(&index);
        if let Some(partition) = handle.as_ref().filter(|_| table.regions.index.is_some()) {
            handle = find(&self.load_index(table, partition.as_ref())?);
        }
        let Some(handle) = handle else { return Ok(None) };
        let block = self.load(table, handle.as_ref(), BlockType::Data)?;
        let entries = BlockCursor::new(block, seqno.is_none().then_some(key)).ok_or(MALFORMED)?;
        let base = table.global_seqno();
        Ok(Some(OpenBlock { index, handle, entries, base, is_last: false }))
    }
}

const MALFORMED: Error = Error::InvalidHeader("data block");

/// An entry of one source.
struct Cursor<'s> {
    key: Vec<u8>,
    seqno: SeqNo,
    source: Source<'s>,
}

enum Source<'s> {
    Memory { entries: Box<dyn Iterator<Item = InternalValue> + 's>, value: Option<Slice> },
    Run(RunCursor),
}

struct RunCursor {
    /// The current table is the last one.
    tables: Vec<Table>,
    open: Option<OpenBlock>,
}

struct OpenBlock {
    /// The top level of the table's index.
    index: IndexBlock,
    handle: KeyedBlockHandle,
    entries: BlockCursor,
    /// An ingested table adds this to the sequence numbers of its entries.
    base: SeqNo,
    /// The block reaches the end of the span.
    is_last: bool,
}

impl Cursor<'_> {
    /// See FJALL-SCAN-2.
    fn order(&self) -> (&[u8], Reverse<SeqNo>) {
        (&self.key, Reverse(self.seqno))
    }

    fn value(&self) -> Option<&[u8]> {
        match &self.source {
            Source::Memory { value, .. } => value.as_deref(),
            Source::Run(run) => run.open.as_ref()?.entries.value(),
        }
    }

    /// Moves to the next entry that the snapshot sees. Returns false at the end of the span.
    #[inline]
    fn advance(&mut self, sources: &Sources, span: &Range<Bytes>) -> Result<bool, Error> {
        match &mut self.source {
            Source::Memory { entries, value } => {
                let Some(entry) = entries.next() else { return Ok(false) };
                entry.key.user_key[..].clone_into(&mut self.key);
                self.seqno = entry.key.seqno;
                *value = (!entry.key.is_tombstone()).then_some(entry.value);
                Ok(true)
            }
            Source::Run(run) => loop {
                if let Some(open) = &mut run.open
                    && let Some(seqno) = open.entries.advance(&mut self.key).ok_or(MALFORMED)?
                {
                    // This also keeps the scan from opening a block beyond the span (FJALL-SCAN-3).
                    if open.is_last && self.key[..] >= span.end[..] {
                        return Ok(false);
                    }
                    self.seqno = open.base + seqno;
                    if self.seqno < sources.seqno {
                        return Ok(true);
                    }
                } else if !run.next_block(sources, span)? {
                    return Ok(false);
                }
            },
        }
    }
}

impl RunCursor {
    /// Opens the first or next block. Returns false at the end of the run.
    #[inline(never)]
    fn next_block(&mut self, sources: &Sources, span: &Range<Bytes>) -> Result<bool, Error> {
        while let Some(table) = self.tables.last() {
            self.open = match self.open.take() {
                Some(OpenBlock { index, handle, .. }) => {
                    sources.open(table, index, (&handle.end_key()[..], Some(handle.seqno())))?
                }
                None => {
                    let index = sources.load_index(table, &table.regions.tli)?;
                    sources.open(table, index, (&span.start[..], None))?
                }
            };
            if let Some(open) = &mut self.open {
                open.is_last = open.handle.end_key()[..] >= span.end[..];
                return Ok(true);
            }
            self.tables.pop();
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests;
