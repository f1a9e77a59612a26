//! The program that returns the posting lists of an inverted index as packed blocks.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use txn::processor::{Column, Output, Run, ScanOutput, ScanProgram, ScanTask};
use txn::rows::Rows;

use super::column_key::ColumnKey;
use crate::search::key::suffix;
use crate::search::packed::{PackedKeys, Packer};

pub(super) fn prepare(start: u32) -> Arc<dyn ScanProgram> {
    let column_keys = [ColumnKey { start, space: None }.encode()];
    Arc::new(PostingsProgram { column_keys, start: start as usize })
}

fn decode(rows: &Rows, start: usize) -> Option<PackedKeys> {
    let mut packer = Packer::default();
    for (key, _) in rows.iter() {
        packer.push(suffix(key, start).ok()?);
    }
    Some(packer.finish())
}

fn column(keys: PackedKeys) -> Column {
    Column { bytes: keys.bytes(), unpacked_bytes: keys.bytes(), values: Arc::new(keys) }
}

fn keys_of(column: Option<&Column>) -> Option<&PackedKeys> {
    column?.values.downcast_ref()
}

fn splice(sources: [Option<&PackedKeys>; 2], runs: &[Run]) -> Option<Column> {
    let mut cursors = sources.map(|keys| keys.map(PackedKeys::cursor));
    let mut packer = Packer::default();
    for run in runs {
        let cursor = cursors[usize::from(run.is_patch)].as_mut()?;
        for row in run.rows.clone() {
            packer.push(cursor.advance_to(row)?);
        }
    }
    Some(column(packer.finish()))
}

pub(super) fn fold(
    start: usize,
    base: Option<&Column>,
    patches: &Rows,
    runs: &[Run],
) -> Option<Column> {
    splice([keys_of(base), Some(&decode(patches, start)?)], runs)
}

struct PostingsProgram {
    column_keys: [Bytes; 1],
    start: usize,
}

impl ScanProgram for PostingsProgram {
    fn column_keys(&self) -> &[Bytes] {
        &self.column_keys
    }

    fn decode(&self, rows: &Rows, _: &[usize]) -> Option<Vec<Column>> {
        Some(vec![column(decode(rows, self.start)?)])
    }

    fn splice(
        &self,
        _: usize,
        base: Option<&Column>,
        patches: Option<&Column>,
        runs: &[Run],
    ) -> Option<Column> {
        splice([base, patches].map(keys_of), runs)
    }

    fn start(&self) -> Option<Box<dyn ScanTask + '_>> {
        Some(Box::new(PackedBlocks(Vec::new())))
    }

    fn is_search(&self) -> bool {
        true
    }
}

/// The primary key columns of consecutive entries.
pub(in crate::pushdown) struct PackedBlocks(Vec<Arc<PackedKeys>>);

#[derive(Clone, PartialEq, Message)]
struct WireBlocks {
    #[prost(bytes = "vec", repeated, tag = "883")]
    blocks: Vec<Vec<u8>>,
}

impl PackedBlocks {
    /// Returns the blocks of an output, or `None` if it is malformed.
    pub(in crate::pushdown) fn receive(output: &Output) -> Option<Vec<Arc<PackedKeys>>> {
        if let Some(PackedBlocks(local)) = output.local() {
            return Some(local.clone());
        }
        let wire = WireBlocks::decode(output.encoded().clone()).ok()?;
        wire.blocks.into_iter().map(|data| PackedKeys::from_data(data).map(Arc::new)).collect()
    }
}

impl ScanTask for PackedBlocks {
    fn push(&mut self, _: usize, columns: &[Column]) -> Option<()> {
        self.0.push(columns.first()?.values.clone().downcast().ok()?);
        Some(())
    }

    fn finish(self: Box<Self>) -> Option<Arc<dyn ScanOutput>> {
        Some(Arc::new(*self))
    }
}

impl ScanOutput for PackedBlocks {
    fn matched_rows(&self) -> usize {
        self.0.iter().map(|keys| keys.len()).sum()
    }

    fn bytes(&self) -> usize {
        self.0.iter().map(|keys| keys.data().len()).sum()
    }

    fn to_bytes(&self) -> Bytes {
        let blocks = self.0.iter().map(|keys| keys.data().to_vec()).collect();
        WireBlocks { blocks }.encode_to_vec().into()
    }
}
