//! The program that finds the nearest entries of a vector index.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use sql_plan::search::TermKind;
use sql_rows::row::{decode_datum, encode_datum};
use sql_values::distance::Metric;
use sql_values::types::Datum;
use txn::processor::{Column, Run, ScanOutput, ScanProgram, ScanTask};
use txn::rows::Rows;

use super::column_key::ColumnKey;
use crate::pushdown::task_context::TASK_BYTES;
use crate::search::key::suffix;
use crate::search::vector::{Block, Effort, Part, Search, Target};

/// A step of a vector search computes distances between about this many bytes of vectors.
const STEP_BYTES: usize = 4 << 20;
/// A distance between shorter vectors is no cheaper.
const MIN_VECTOR_BYTES: usize = 256;

/// A program names its distance by a position in this list.
const KINDS: [TermKind; 6] = [
    TermKind::Vector(Metric::L2),
    TermKind::Vector(Metric::NegativeInnerProduct),
    TermKind::Vector(Metric::Cosine),
    TermKind::Vector(Metric::L1),
    TermKind::Bits("hamming_distance"),
    TermKind::Bits("jaccard_distance"),
];

/// A distance, a target, and the fields of [`Effort`].
#[derive(Clone, PartialEq, Message)]
pub(super) struct WireNearest {
    #[prost(uint32, tag = "872")]
    kind: u32,
    #[prost(bytes = "bytes", tag = "873")]
    target: Bytes,
    #[prost(uint32, tag = "874")]
    entries: u32,
    #[prost(uint32, tag = "875")]
    breadth: u32,
    #[prost(double, tag = "876")]
    share: f64,
    #[prost(uint32, tag = "877")]
    exact_rows: u32,
}

impl WireNearest {
    pub(super) fn new(kind: TermKind, to: &Datum, effort: Effort) -> Option<Self> {
        Some(WireNearest {
            kind: KINDS.iter().position(|known| *known == kind)? as u32,
            target: encode_datum(to).ok()?,
            entries: effort.entries.try_into().ok()?,
            breadth: effort.breadth.try_into().ok()?,
            share: effort.share,
            exact_rows: effort.exact_rows.try_into().ok()?,
        })
    }

    pub(super) fn prepare(self, start: u32) -> Option<Arc<dyn ScanProgram>> {
        let kind = *KINDS.get(self.kind as usize)?;
        let target = Target::new(kind, decode_datum(&self.target).ok()?);
        // Programs share blocks, and thus partitions, only if they map entries to the same points.
        let space = 2 * self.kind as u8 + u8::from(target.is_dense());
        Some(Arc::new(NearestProgram {
            column_keys: [ColumnKey { start, space: Some(space) }.encode()],
            start: start as usize,
            target,
            effort: Effort {
                entries: self.entries as usize,
                breadth: self.breadth as usize,
                share: self.share,
                exact_rows: self.exact_rows as usize,
            },
            step_work: STEP_BYTES / self.target.len().max(MIN_VECTOR_BYTES),
        }))
    }
}

fn decode(rows: &Rows, start: usize) -> Option<Block> {
    Block::new(rows.iter().map(|(key, value)| Some((suffix(key, start).ok()?, value))))
}

fn column(block: Block) -> Column {
    // A task reads the block in place.
    Column { bytes: block.bytes(), unpacked_bytes: 0, values: Arc::new(block) }
}

/// Copies runs into a new block.
pub(super) fn fold(
    start: usize,
    base: Option<&Column>,
    patches: &Rows,
    runs: &[Run],
) -> Option<Column> {
    let base = base.and_then(|base| base.values.downcast_ref::<Block>());
    let patches = decode(patches, start)?;
    let block = Block::new(runs.iter().flat_map(|run| {
        let source = if run.is_patch { Some(&patches) } else { base };
        run.rows.clone().map(move |row| source?.entry(row))
    }))?;
    if let Some(base) = base {
        block.succeed(base);
    }
    Some(column(block))
}

struct NearestProgram {
    column_keys: [Bytes; 1],
    start: usize,
    target: Target,
    effort: Effort,
    /// The distances of one step.
    step_work: usize,
}

impl ScanProgram for NearestProgram {
    fn column_keys(&self) -> &[Bytes] {
        &self.column_keys
    }

    fn decode(&self, rows: &Rows, _: &[usize]) -> Option<Vec<Column>> {
        Some(vec![column(decode(rows, self.start)?)])
    }

    /// Copies no row, so the base stays the block that the partitions list.
    fn splice(
        &self,
        _: usize,
        base: Option<&Column>,
        patches: Option<&Column>,
        runs: &[Run],
    ) -> Option<Column> {
        let mut parts: Vec<Part> = Vec::new();
        for (source, is_recent) in [(base, false), (patches, true)] {
            let own = runs.iter().filter(|run| run.is_patch == is_recent);
            let rows: Vec<_> = own.map(|run| run.rows.clone()).collect();
            if !rows.is_empty() {
                let block = source?.values.clone().downcast().ok()?;
                parts.push(Part { block, rows: Some(rows), is_recent });
            }
        }
        Some(Column { bytes: 0, unpacked_bytes: 0, values: Arc::new(parts) })
    }

    fn start(&self) -> Option<Box<dyn ScanTask + '_>> {
        let search = Search::new(&self.target, self.effort);
        Some(Box::new(NearestTask { search, step_work: self.step_work }))
    }

    fn is_search(&self) -> bool {
        true
    }
}

struct NearestTask<'p> {
    search: Search<'p>,
    step_work: usize,
}

impl ScanTask for NearestTask<'_> {
    fn push(&mut self, _: usize, columns: &[Column]) -> Option<()> {
        let values = &columns.first()?.values;
        match values.downcast_ref::<Vec<Part>>() {
            Some(parts) => parts.iter().for_each(|part| self.search.push(part.clone())),
            None => {
                let block = values.clone().downcast().ok()?;
                self.search.push(Part { block, rows: None, is_recent: false });
            }
        }
        Some(())
    }

    fn advance(&mut self) -> Option<bool> {
        let mut spent = 0;
        while spent <= self.step_work {
            match self.search.step()? {
                0 => return Some(false),
                work => spent += work,
            }
        }
        Some(true)
    }

    fn finish(mut self: Box<Self>) -> Option<Arc<dyn ScanOutput>> {
        let skipped_rows = self.search.skipped_rows() as u64;
        let (dropped, entries) = self.search.finish();
        let mut output = Neighbours { dropped, skipped_rows, ..Neighbours::default() };
        for entry in entries {
            output.bounds.extend([entry.low, entry.high]);
            output.key_lengths.push(entry.key.len() as u32);
            output.keys.extend_from_slice(entry.key);
            if output.bytes() > TASK_BYTES {
                return None;
            }
        }
        Some(Arc::new(output))
    }
}

/// The best entries of a vector search, in any order.
#[derive(Clone, PartialEq, Message)]
pub(in crate::pushdown) struct Neighbours {
    /// The lower and the upper bound of each score.
    #[prost(double, repeated, tag = "878")]
    pub(in crate::pushdown) bounds: Vec<f64>,
    #[prost(uint32, repeated, tag = "879")]
    pub(in crate::pushdown) key_lengths: Vec<u32>,
    /// The primary key columns, one after the other.
    #[prost(bytes = "vec", tag = "880")]
    pub(in crate::pushdown) keys: Vec<u8>,
    /// The lowest score that any other scored entry may have.
    #[prost(double, tag = "881")]
    pub(in crate::pushdown) dropped: f64,
    /// The entries that were not scored.
    #[prost(uint64, tag = "882")]
    pub(in crate::pushdown) skipped_rows: u64,
}

impl ScanOutput for Neighbours {
    fn matched_rows(&self) -> usize {
        self.key_lengths.len()
    }

    fn skipped_rows(&self) -> usize {
        self.skipped_rows as usize
    }

    fn bytes(&self) -> usize {
        size_of_val(&self.bounds[..]) + size_of_val(&self.key_lengths[..]) + self.keys.len()
    }

    fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }
}
