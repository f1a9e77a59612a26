//! The groups that one pass of an aggregation keeps in memory.

use sql_plan::{Expr, node};
use sql_values::error::SqlResult;
use sql_values::memory::Pool;
use sql_values::types::SqlType;

use super::call::CallState;
use crate::accumulators::results_of;
use crate::batch::{Batch, BatchBuilder, FULL_BYTES, NONE, RowBuffer};
use crate::context::Run;
use crate::key_index::KeyIndex;
use crate::op::arguments::Arguments;
use crate::spill::{Partition, Partitions, RowNumbers, Threshold, pace};

/// Returns the types of the keys, followed by that of the grouping set's number if there are sets.
pub(super) fn key_types(node: &node::Aggregate) -> Vec<SqlType> {
    node.keys.iter().map(Expr::ty).chain((!node.sets.is_empty()).then_some(SqlType::Int4)).collect()
}

pub(super) struct GroupTable {
    index: KeyIndex,
    key_width: usize,
    /// Each group's key. In a pass over a partition, the number of its first row follows.
    keys: RowBuffer,
    calls: Vec<CallState>,
    threshold: Threshold,
    /// The most groups that the table may hold.
    capacity: usize,
    /// How often the rows of this pass have been partitioned.
    depth: u64,
    /// The rows of other groups: input slots, key and row number.
    overflow: Option<Partitions>,
    numbers: RowNumbers,
}

impl GroupTable {
    pub(super) fn new(
        node: &node::Aggregate,
        threshold: Threshold,
        depth: u64,
        pool: &Pool,
    ) -> SqlResult<GroupTable> {
        let mut types = key_types(node);
        let index = KeyIndex::new(&types, pool)?;
        let key_width = types.len();
        types.extend((depth > 0).then_some(SqlType::Int8));
        let calls = node.aggregates.iter().map(|call| CallState::new(call, key_width > 0, pool));
        Ok(GroupTable {
            index,
            key_width,
            keys: RowBuffer::new(&types, pool),
            calls: calls.collect::<SqlResult<_>>()?,
            threshold,
            capacity: if depth == 0 { threshold.first_capacity(pool) } else { usize::MAX },
            depth,
            overflow: None,
            numbers: RowNumbers::default(),
        })
    }

    /// Creates groups that exist even without rows. The keys must be new and distinct.
    pub(super) fn create(&mut self, keys: Batch, run: &Run<'_>) -> SqlResult<()> {
        if self.key_width > 0 {
            self.index.number(&self.index.encode(&keys, &run.ctx.eval)?, usize::MAX)?;
        }
        self.keep(keys)
    }

    fn keep(&mut self, keys: Batch) -> SqlResult<()> {
        self.keys.push(keys)?;
        self.calls.iter_mut().try_for_each(|call| call.grow(self.keys.len()))
    }

    /// Returns the group of each key, or [`NONE`] if its row has gone to a partition.
    fn groups(&mut self, rows: &Batch, keys: Batch, run: &Run<'_>) -> SqlResult<Vec<u32>> {
        if self.key_width == 0 {
            return Ok(vec![0; rows.len()]);
        }
        let pool = &run.shared.pool;
        let encoded = self.index.encode(&keys.project(0..self.key_width), &run.ctx.eval)?;
        let groups = self.index.number(&encoded, self.capacity)?;
        if groups.contains(&NONE) {
            let per_row = (keys.len() / rows.len()) as u32;
            let sources: Vec<u32> = (0..keys.len() as u32).map(|key| key / per_row).collect();
            let mut spilled = rows.take(&sources, pool)?.zip(keys.clone());
            if self.depth == 0 {
                spilled = self.numbers.append_to(spilled);
            }
            let new = || Partitions::new(spilled.types(), self.depth, pool);
            let absent = (0..keys.len()).filter(|key| groups[*key] == NONE);
            let absent = absent.map(|key| (key, encoded.hash(key)));
            self.overflow.get_or_insert_with(new).push(&spilled, absent, pool)?;
        }
        let mut next = self.keys.len() as u32;
        let is_first = |key: usize| {
            let is_first = groups[key] == next;
            next += u32::from(is_first);
            is_first
        };
        if self.index.len() > self.keys.len()
            && let Some(new) = keys.retain(is_first)?
        {
            self.keep(new)?;
        }
        Ok(groups)
    }

    /// Aggregates rows. `keys` has one key per row, or consecutive keys for each row's sets.
    pub(super) async fn add(
        &mut self,
        node: &node::Aggregate,
        mut rows: Batch,
        keys: Batch,
        run: &mut Run<'_>,
    ) -> SqlResult<()> {
        pace(keys.len() * (1 + self.calls.len()), &run.ctx.eval).await?;
        let per_row = keys.len() / rows.len();
        let mut groups = self.groups(&rows, keys, run)?;
        if per_row == 1 && self.overflow.is_some() {
            // The pass that aggregates a row evaluates its arguments.
            let Some(kept) = rows.retain(|row| groups[row] != NONE)? else { return Ok(()) };
            groups.retain(|group| *group != NONE);
            rows = kept;
        }
        for (call, state) in node.aggregates.iter().zip(&mut self.calls) {
            let mut arguments = Arguments::of(call, &rows, run).await?;
            while let Some((positions, values)) = arguments.next(run).await? {
                for set in 0..per_row {
                    let groups = positions.iter().map(|row| groups[row * per_row + set]).collect();
                    state.add(&values, groups, &run.ctx.eval).await?;
                }
            }
        }
        let states: usize = self.calls.iter().map(CallState::bytes).sum();
        let bytes = self.index.bytes() + self.keys.bytes() + states;
        if self.threshold.is_reached(bytes, &run.shared.pool) {
            self.capacity = 0;
        }
        Ok(())
    }

    /// Ends the pass, and adds its partitions to `waiting`.
    pub(super) async fn finish(
        mut self,
        waiting: &mut Vec<Partition>,
        run: &mut Run<'_>,
    ) -> SqlResult<Groups> {
        drop(self.index);
        if let Some(overflow) = self.overflow {
            waiting.extend(overflow.finish()?.into_iter().filter(|part| part.rows.len() > 0));
        }
        for call in &mut self.calls {
            call.end_input(&run.ctx.eval).await?;
        }
        Ok(Groups { keys: self.keys.finish()?, calls: self.calls, done: 0 })
    }
}

/// The groups of a completed pass.
pub(super) struct Groups {
    keys: Batch,
    calls: Vec<CallState>,
    done: usize,
}

impl Groups {
    /// Returns the next output rows. After a pass over a partition, they end with a row number.
    pub(super) async fn next(
        &mut self,
        node: &node::Aggregate,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let pool = run.ctx.eval.memory;
        let rest = self.done as u32..self.keys.len() as u32;
        let Some(keys) = self.keys.take_within(rest, FULL_BYTES, pool)? else { return Ok(None) };
        let types: Vec<SqlType> = node.aggregates.iter().map(|call| call.ty).collect();
        let start = self.done;
        let end = self.done + keys.len();
        let calls = self.calls.iter().map(CallState::states).zip(types.iter().copied());
        let mut results = results_of(calls, start..end);
        if results.is_some() {
            run.ctx.eval.interrupt.spend(keys.len() as u32)?;
            self.done = end;
        } else {
            let mut rows = BatchBuilder::new(&types, pool);
            let scratch = pool.scratch();
            let mut row = Vec::new();
            while self.done < end && !rows.is_full() {
                run.ctx.eval.interrupt.spend(1)?;
                row.clear();
                for (call, state) in node.aggregates.iter().zip(&mut self.calls) {
                    row.push(state.finish(call, self.done, run).await?);
                }
                pool.set_scratch(scratch);
                rows.push(&row)?;
                self.done += 1;
            }
            results = rows.finish();
        }
        Ok(keys.slice(0, self.done - start).zip(results).map(|(keys, results)| {
            let numbers = keys.project(node.keys.len()..keys.types().len());
            keys.truncate(node.keys.len()).zip(results).zip(numbers)
        }))
    }
}
