//! The part of a posting list that a search has read.

use std::sync::Arc;

use bytes::Bytes;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::rows::RowsBuilder;

use crate::context::Run;
use crate::pushdown::EntryReader;
use crate::search::key::RowKey;
use crate::search::packed::{PackedKeys, Packer};

/// The entries that are looked up together.
const LOOKUPS_PER_REQUEST: usize = 1_024;

/// The rows with an entry in some spans.
#[derive(Default)]
pub(super) struct List {
    /// Sorted and distinct if the list is ordered or complete. No block is empty.
    blocks: Vec<Arc<PackedKeys>>,
    pub(super) len: usize,
    /// How many of the keys came from the column cache.
    pub(super) cached: usize,
    pub(super) unread: Vec<EntryReader>,
    /// The offset of the term in the entries.
    pub(super) start: usize,
    /// Set if the list has one term, and is thus ordered: what precedes the keys in its entries.
    pub(super) prefix: Option<Bytes>,
    pub(super) is_redundant: bool,
    /// The search has reserved the memory for unpacking it.
    pub(super) is_charged: bool,
    /// It has been read, but is too large to sort.
    pub(super) is_abandoned: bool,
}

impl List {
    pub(super) fn new(start: usize, prefix: Option<Bytes>, is_redundant: bool) -> Self {
        List { start, prefix, is_redundant, ..List::default() }
    }

    pub(super) fn is_ordered(&self) -> bool {
        self.prefix.is_some()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.unread.is_empty() && !self.is_abandoned
    }

    pub(super) fn last(&self) -> Option<RowKey> {
        self.blocks.last().map(|block| RowKey::new(block.last()))
    }

    /// Returns about the memory of a copy of the keys, beyond their fixed size.
    pub(super) fn key_bytes(&self) -> usize {
        self.blocks.iter().map(|block| block.len() * block.last().len()).sum()
    }

    pub(super) fn push(&mut self, block: Arc<PackedKeys>) {
        if block.len() > 0 {
            self.len += block.len();
            self.blocks.push(block);
        }
    }

    pub(super) fn keys(&self) -> Vec<RowKey> {
        let mut keys = Vec::with_capacity(self.len);
        for block in &self.blocks {
            let mut cursor = block.cursor();
            while let Some(key) = cursor.advance() {
                keys.push(RowKey::new(key));
            }
        }
        keys
    }

    pub(super) fn sort_if_complete(&mut self) {
        if !self.is_complete() || self.is_ordered() {
            return;
        }
        let mut keys = self.keys();
        let mut packer = Packer::default();
        let mut bytes = Vec::new();
        keys.sort();
        keys.dedup();
        for key in keys {
            bytes.clear();
            key.append_to(&mut bytes);
            packer.push(&bytes);
        }
        self.blocks = Vec::new();
        self.len = 0;
        self.push(Arc::new(packer.finish()));
    }

    /// Appends whether the list has each of some ascending keys, as far as the part that has been
    /// read shows it. Skips the blocks and groups between the keys.
    pub(super) fn decide(&self, keys: &[&RowKey], verdicts: &mut Vec<bool>) {
        let is_complete = self.is_complete();
        if !is_complete && !self.is_ordered() {
            return;
        }
        let mut blocks = &self.blocks[..];
        let mut cursor = None;
        let mut bytes = Vec::new();
        for key in keys {
            bytes.clear();
            key.append_to(&mut bytes);
            let is_before = |block: &Arc<PackedKeys>| *block.last() < bytes[..];
            if blocks.first().is_some_and(is_before) {
                blocks = &blocks[blocks.partition_point(is_before)..];
                cursor = None;
            }
            match blocks.first() {
                Some(block) => {
                    verdicts.push(cursor.get_or_insert_with(|| block.cursor()).seek(&bytes))
                }
                None if is_complete => verdicts.push(false),
                None => return,
            }
        }
    }

    /// Like [`Self::decide`], but reads the entry of each key by itself. Decides nothing unless the
    /// list is ordered.
    pub(super) async fn look_up(
        &self,
        keys: &[&RowKey],
        verdicts: &mut Vec<bool>,
        run: &mut Run<'_>,
    ) -> SqlResult<()> {
        let Some(prefix) = &self.prefix else { return Ok(()) };
        for part in keys.chunks(LOOKUPS_PER_REQUEST) {
            run.ctx.eval.interrupt.spend(part.len() as u32)?;
            run.step().await?;
            let mut wanted = RowsBuilder::default();
            let mut entry = prefix.to_vec();
            for key in part {
                entry.truncate(prefix.len());
                key.append_to(&mut entry);
                wanted.push(&entry, &[]);
            }
            let wanted = wanted.finish();
            let found = run.txn.fetch_rows(wanted.clone()).await.or_sql()?;
            let mut found = found.iter().peekable();
            for (entry, _) in wanted.iter() {
                verdicts.push(found.next_if(|(key, _)| *key == entry).is_some());
            }
        }
        Ok(())
    }
}
