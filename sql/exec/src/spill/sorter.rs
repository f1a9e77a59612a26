//! A stable external merge sort.

use std::ops::Range;

use arrow_row::{OwnedRow, Rows};
use arrow_schema::SortOptions;
use sql_catalog::function::EvalContext;
use sql_values::error::SqlResult;
use sql_values::memory::{Pool, Reservation};
use sql_values::types::SqlType;

use super::merge::{Merge, Order};
use super::pace;
use super::spool::{BLOCK_BYTES, Spool};
use crate::batch::{Batch, FULL_BYTES, MAX_ROWS, RowBuffer};
use crate::key_encoder::KeyEncoder;

/// The most runs that are merged at once.
const MAX_FAN_IN: usize = 64;
/// Key bytes in a sort entry. The other four bytes hold the row number.
const PREFIX: usize = 12;
/// Fewer rows than this are sorted by comparing their whole keys.
const FEW_ROWS: usize = 16;

/// Takes rows with [`Sorter::push`], then returns them in order from [`Sorter::next`].
pub(crate) struct Sorter {
    order: Order,
    rows: RowBuffer,
    keys: Rows,
    /// Memory reserved for `keys` and the sort entries.
    held: Reservation,
    /// The number of rows still wanted.
    limit: usize,
    /// Once `limit` rows are known, the key of the last. Only smaller keys can displace them.
    cutoff: Option<OwnedRow>,
    runs: Option<Runs>,
    output: Option<Output>,
}

enum Output {
    /// The rows, their sorted positions, and how many have been returned.
    Memory(Batch, Vec<u32>, usize),
    Disk(Box<Spool>, Merge),
}

/// Sorted runs in one file.
struct Runs {
    spool: Spool,
    blocks: Vec<Range<usize>>,
    largest_block: usize,
}

impl Runs {
    fn new(types: &[SqlType], pool: &Pool) -> Runs {
        Runs { spool: Spool::on_disk(types, pool), blocks: Vec::new(), largest_block: 1 }
    }

    async fn push(&mut self, batch: Batch, ctx: &EvalContext<'_>) -> SqlResult<()> {
        pace(batch.len(), ctx).await?;
        self.largest_block = self.largest_block.max(batch.data_bytes());
        self.spool.push(batch)
    }

    fn end_run(&mut self) -> SqlResult<()> {
        self.spool.flush()?;
        self.blocks.push(self.blocks.last().map_or(0, |run| run.end)..self.spool.blocks());
        Ok(())
    }
}

impl Sorter {
    /// Sorts rows of `types` by the given slots, at least one, and keeps the first `limit` rows.
    pub(crate) fn new(
        types: &[SqlType],
        by: &[(usize, SortOptions)],
        limit: usize,
        pool: &Pool,
    ) -> SqlResult<Sorter> {
        let fields: Vec<_> = by.iter().map(|(slot, options)| (types[*slot], *options)).collect();
        let encoder = KeyEncoder::for_order(&fields)?;
        Ok(Sorter {
            keys: encoder.empty(),
            order: Order { slots: by.iter().map(|(slot, _)| *slot).collect(), encoder },
            rows: RowBuffer::new(types, pool),
            held: pool.reserve(),
            limit,
            cutoff: None,
            runs: None,
            output: None,
        })
    }

    /// Sorts rows of `types` by a row number in an additional last column.
    pub(crate) fn by_row_number(types: &[SqlType], pool: &Pool) -> SqlResult<Sorter> {
        let by = [(types.len(), SortOptions::default())];
        Sorter::new(&[types, &[SqlType::Int8]].concat(), &by, usize::MAX, pool)
    }

    pub(crate) async fn push(&mut self, batch: Batch, ctx: &EvalContext<'_>) -> SqlResult<()> {
        pace(batch.len(), ctx).await?;
        self.buffer(batch, ctx)?;
        let is_full = ctx.memory.should_spill(self.rows.bytes() + self.held.bytes());
        if self.rows.len() / 2 > self.limit && (is_full || self.rows.len() >= MAX_ROWS) {
            let (rows, sorted) = self.sort(ctx).await?;
            self.cutoff = None;
            self.buffer(rows.take(&sorted, ctx.memory)?, ctx)?;
            self.cutoff = self.keys.iter().next_back().map(|key| key.owned());
        } else if is_full {
            Box::pin(self.write_run(ctx)).await?;
        }
        Ok(())
    }

    /// Appends rows that are already in order to the current run. Do not mix with `push`.
    pub(crate) async fn extend_run(
        &mut self,
        batch: Batch,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<()> {
        let runs = self.runs.get_or_insert_with(|| Runs::new(self.rows.types(), ctx.memory));
        let step = batch.len().div_ceil(batch.data_bytes().div_ceil(BLOCK_BYTES));
        for start in (0..batch.len()).step_by(step) {
            if let Some(block) = batch.slice(start, step) {
                runs.push(block, ctx).await?;
            }
        }
        Ok(())
    }

    /// Ends the run that [`Sorter::extend_run`] has written.
    pub(crate) fn end_run(&mut self) -> SqlResult<()> {
        self.runs.as_mut().map_or(Ok(()), Runs::end_run)
    }

    fn buffer(&mut self, batch: Batch, ctx: &EvalContext<'_>) -> SqlResult<()> {
        let batch = batch.with_types(self.rows.types())?;
        let keys = self.order.keys(&batch, ctx)?;
        if let Some(cutoff) = &self.cutoff {
            let is_kept = |row: usize| keys.row(row) < cutoff.row();
            let Some(kept) = batch.retain(is_kept)? else { return Ok(()) };
            keys.iter().filter(|key| *key < cutoff.row()).for_each(|key| self.keys.push(key));
            self.rows.push(kept)?;
        } else {
            match self.rows.len() {
                0 => self.keys = keys,
                _ => keys.iter().for_each(|key| self.keys.push(key)),
            }
            self.rows.push(batch)?;
        }
        self.held.set(self.keys.size() + self.rows.len() * size_of::<u128>())
    }

    /// Empties the buffer. Returns its rows and the positions of the first `limit` in order.
    async fn sort(&mut self, ctx: &EvalContext<'_>) -> SqlResult<(Batch, Vec<u32>)> {
        let keys = std::mem::replace(&mut self.keys, self.order.encoder.empty());
        let sorted = sorted_positions(keys, self.limit, ctx).await?;
        self.held.set(size_of_val(sorted.as_slice()))?;
        Ok((self.rows.finish()?, sorted))
    }

    async fn write_run(&mut self, ctx: &EvalContext<'_>) -> SqlResult<()> {
        let (rows, sorted) = self.sort(ctx).await?;
        let runs = self.runs.get_or_insert_with(|| Runs::new(rows.types(), ctx.memory));
        let mut rest = sorted.as_slice();
        while let Some(block) = rows.take_within(rest.iter().copied(), BLOCK_BYTES, ctx.memory)? {
            rest = &rest[block.len()..];
            runs.push(block, ctx).await?;
        }
        self.held.clear();
        runs.end_run()
    }

    /// Merges groups of runs until one merge can read them all.
    async fn merge(&self, mut runs: Runs, ctx: &EvalContext<'_>) -> SqlResult<Output> {
        let fan_in = (ctx.memory.spill_allowance() / runs.largest_block).clamp(2, MAX_FAN_IN);
        while runs.blocks.len() > fan_in {
            let mut merged = Runs::new(runs.spool.types(), ctx.memory);
            for group in runs.blocks.chunks(fan_in) {
                let mut merge = Merge::open(group, &runs.spool, &self.order, ctx)?;
                while let Some(batch) = merge.next(&runs.spool, &self.order, ctx)? {
                    merged.push(batch, ctx).await?;
                }
                merged.end_run()?;
            }
            runs = merged;
        }
        let merge = Merge::open(&runs.blocks, &runs.spool, &self.order, ctx)?;
        Ok(Output::Disk(Box::new(runs.spool), merge))
    }

    /// Returns the next sorted rows, or `None` at the end.
    pub(crate) async fn next(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Option<Batch>> {
        if self.output.is_none() && self.limit > 0 {
            if self.runs.is_some() {
                Box::pin(self.write_run(ctx)).await?;
            }
            self.output = Some(match self.runs.take() {
                Some(runs) => Box::pin(self.merge(runs, ctx)).await?,
                None => {
                    self.sort(ctx).await.map(|(rows, sorted)| Output::Memory(rows, sorted, 0))?
                }
            });
        }
        let batch = match &mut self.output {
            Some(Output::Memory(rows, sorted, done)) => {
                let rest = sorted[*done..].iter().copied();
                rows.take_within(rest, FULL_BYTES, ctx.memory)?.inspect(|rows| *done += rows.len())
            }
            Some(Output::Disk(spool, merge)) => {
                merge.next(spool, &self.order, ctx)?.and_then(|batch| batch.slice(0, self.limit))
            }
            None => None,
        };
        self.limit = batch.as_ref().map_or(0, |batch| self.limit - batch.len());
        if self.limit == 0 {
            self.output = None;
            self.held.clear();
        }
        pace(batch.as_ref().map_or(0, Batch::len), ctx).await?;
        Ok(batch)
    }
}

/// Returns the positions of the `limit` smallest keys, in order. Sorts integers that hold a part of
/// the key and the position, then sorts each group of ties by the next part.
async fn sorted_positions(keys: Rows, limit: usize, ctx: &EvalContext<'_>) -> SqlResult<Vec<u32>> {
    let key = |entry: u128| keys.row(entry as u32 as usize).data();
    let mut entries: Vec<u128> = (0..keys.num_rows()).map(|row| row as u128).collect();
    let mut unsorted = vec![(0..entries.len(), 0)];
    while let Some((range, offset)) = unsorted.pop() {
        pace(range.len(), ctx).await?;
        let mut start = range.start;
        let entries = &mut entries[range];
        for entry in entries.iter_mut() {
            let rest = &key(*entry)[offset..];
            let mut prefix = [0; 16];
            let len = rest.len().min(PREFIX);
            prefix[..len].copy_from_slice(&rest[..len]);
            *entry = u128::from_be_bytes(prefix) | u128::from(*entry as u32);
        }
        // A long sort cannot yield. Announcing it moves the thread's other tasks elsewhere.
        ctx.interrupt.spend((entries.len() / FEW_ROWS) as u32)?;
        entries.sort_unstable();
        for ties in entries.chunk_by_mut(|a, b| a >> 32 == b >> 32) {
            // No key is a prefix of another, so the ties of a key that ends here are equal to it.
            if ties.len() > 1 && start < limit && key(ties[0]).len() > offset + PREFIX {
                match ties.len() < FEW_ROWS {
                    true => ties.sort_by_key(|entry| key(*entry)),
                    false => unsorted.push((start..start + ties.len(), offset + PREFIX)),
                }
            }
            start += ties.len();
        }
    }
    Ok(entries.iter().take(limit).map(|entry| *entry as u32).collect())
}
