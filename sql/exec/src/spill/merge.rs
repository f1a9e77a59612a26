//! Merges sorted runs.

use std::ops::Range;

use arrow_row::Rows;
use sql_catalog::function::EvalContext;
use sql_values::error::SqlResult;
use sql_values::memory::Reservation;

use super::spool::{BLOCK_BYTES, Spool};
use crate::batch::{Batch, MAX_ROWS, column};
use crate::key_encoder::KeyEncoder;

/// The columns that rows are sorted by.
pub(super) struct Order {
    pub(super) slots: Vec<usize>,
    pub(super) encoder: KeyEncoder,
}

impl Order {
    pub(super) fn keys(&self, batch: &Batch, ctx: &EvalContext<'_>) -> SqlResult<Rows> {
        let columns: Vec<_> = self.slots.iter().map(|at| batch.columns()[*at].clone()).collect();
        self.encoder.encode(&columns, ctx)
    }
}

/// The current block of a run, and the next row in it.
struct Cursor {
    batch: Batch,
    keys: Rows,
    widths: Vec<u32>,
    row: usize,
    /// The run's remaining blocks.
    rest: Range<usize>,
    _held: Reservation,
}

impl Cursor {
    /// Returns the first bytes of the current key, which decide most comparisons.
    fn prefix(&self) -> u128 {
        let key = self.keys.row(self.row).data();
        let mut prefix = [0; 16];
        let len = key.len().min(16);
        prefix[..len].copy_from_slice(&key[..len]);
        u128::from_be_bytes(prefix)
    }

    fn open(
        mut blocks: Range<usize>,
        spool: &Spool,
        order: &Order,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<Option<Cursor>> {
        let Some(block) = blocks.next() else { return Ok(None) };
        let Some(batch) = spool.read(block)? else { return Ok(None) };
        let keys = order.keys(&batch, ctx)?;
        let mut held = ctx.memory.reserve();
        // A larger batch has its own reservation.
        held.grow(keys.size() + batch.data_bytes().min(BLOCK_BYTES))?;
        Ok(Some(Cursor { widths: batch.widths(), batch, keys, row: 0, rest: blocks, _held: held }))
    }
}

/// A stable merge: of equal rows, that of the earlier run comes first.
pub(super) struct Merge {
    cursors: Vec<Cursor>,
    /// A min-heap of the cursors that have rows left, each after its key prefix.
    heap: Vec<(u128, usize)>,
}

impl Merge {
    /// Opens runs, each given as a range of the spool's blocks.
    pub(super) fn open(
        runs: &[Range<usize>],
        spool: &Spool,
        order: &Order,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<Merge> {
        let mut cursors = Vec::new();
        for run in runs {
            cursors.extend(Cursor::open(run.clone(), spool, order, ctx)?);
        }
        let mut merge =
            Merge { heap: cursors.iter().map(Cursor::prefix).zip(0..).collect(), cursors };
        (0..merge.heap.len()).rev().for_each(|at| merge.sift_down(at));
        Ok(merge)
    }

    fn sift_down(&mut self, mut at: usize) {
        let Merge { cursors, heap } = self;
        let key = |run: usize| (cursors[run].keys.row(cursors[run].row), run);
        let is_less = |a: (u128, usize), b: (u128, usize)| {
            if a.0 == b.0 { key(a.1) < key(b.1) } else { a.0 < b.0 }
        };
        loop {
            let mut child = 2 * at + 1;
            if child + 1 < heap.len() {
                child += usize::from(is_less(heap[child + 1], heap[child]));
            }
            if child >= heap.len() || is_less(heap[at], heap[child]) {
                return;
            }
            heap.swap(at, child);
            at = child;
        }
    }

    /// Returns the next rows, or `None` at the end.
    pub(super) fn next(
        &mut self,
        spool: &Spool,
        order: &Order,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<Option<Batch>> {
        let mut sources: Vec<Batch> = Vec::new();
        // For each run, the position of its current block in `sources`.
        let mut source_of = vec![None; self.cursors.len()];
        let mut places = Vec::new();
        let mut bytes = 0;
        while places.len() < MAX_ROWS
            && bytes < BLOCK_BYTES
            && let Some(&(_, run)) = self.heap.first()
        {
            let cursor = &mut self.cursors[run];
            let source = *source_of[run].get_or_insert_with(|| {
                sources.push(cursor.batch.clone());
                sources.len() - 1
            });
            places.push((source, cursor.row));
            bytes += cursor.widths[cursor.row] as usize;
            cursor.row += 1;
            if cursor.row == cursor.batch.len() {
                source_of[run] = None;
                match Cursor::open(cursor.rest.clone(), spool, order, ctx)? {
                    Some(next) => *cursor = next,
                    None => _ = self.heap.swap_remove(0),
                }
            }
            if let Some((prefix, run)) = self.heap.first_mut() {
                *prefix = self.cursors[*run].prefix();
            }
            self.sift_down(0);
        }
        if places.is_empty() {
            return Ok(None);
        }
        let mut columns = Vec::new();
        for (slot, ty) in spool.types().iter().enumerate() {
            let parts: Vec<_> = sources.iter().map(|batch| batch.columns()[slot].clone()).collect();
            columns.push(column::interleave(*ty, &parts, &places)?);
        }
        Batch::of_columns(places.len(), spool.types().to_vec(), columns, bytes, ctx.memory)
            .map(Some)
    }
}
