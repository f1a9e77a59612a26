//! GROUP BY and aggregates, by hash. Groups come in the order in which they were first seen.
//!
//! A full table takes no more groups. Rows of other groups go to partitions, and each partition is
//! aggregated in the same way. A group's rows are thus added in one pass, in their input order.
//!
//! Over a long scan, the replicas compute partial aggregates and this operator merges them. An
//! input that is ordered by group keys is aggregated in chunks, so that a LIMIT can stop it.

mod call;
mod source;
mod table;

use std::sync::Arc;

use arrow_array::Int32Array;
use sql_plan::{AggregateCall, Expr, SortKey, node};
use sql_values::error::SqlResult;
use sql_values::memory::Pool;
use sql_values::types::SqlType;

use self::source::Source;
use self::table::{GroupTable, Groups, key_types};
use super::Op;
use super::ordered::Chunks;
use super::parts::Parts;
use crate::batch::{Batch, MAX_ROWS, NONE};
use crate::context::Run;
use crate::eval::Evaluator;
use crate::pushdown::{JoinFilter, SplitAggregate};
use crate::spill::{Partition, Sorter, Threshold};

/// The rows that one table aggregates.
enum Rows<'a> {
    All(Source<'a>),
    Chunk(&'a mut Chunks, &'a [SortKey]),
}

/// Reads its input, or a chunk of it, to the end before it yields a group.
pub(crate) struct Aggregate {
    input: Option<Op>,
    /// Replaces `input` if that is ordered.
    chunks: Option<Box<Chunks>>,
    /// Set if the groups are merged from partial aggregates.
    split: Option<Arc<SplitAggregate>>,
    /// The groups of the first pass, which precede all others.
    first: Option<Groups>,
    waiting: Vec<Partition>,
    /// The groups of all later passes.
    later: Option<Box<Sorter>>,
    /// The groups that these reject may lack rows, so they must not be returned.
    join_filters: Vec<JoinFilter>,
}

impl Aggregate {
    pub(super) fn open(node: &node::Aggregate) -> Self {
        let exprs = node.keys.iter().chain(node.aggregates.iter().flat_map(inputs_of));
        let input = Some(Op::open_for(&node.input, exprs));
        let waiting = Vec::new();
        let join_filters = Vec::new();
        Aggregate {
            input,
            chunks: None,
            split: None,
            first: None,
            waiting,
            later: None,
            join_filters,
        }
    }

    /// Passes on a filter for a group key. A user-defined aggregate must see whole groups.
    pub(super) fn offer_join_filter(&mut self, node: &node::Aggregate, filter: JoinFilter) {
        if let Some(Expr::Slot(slot, _)) = node.keys.get(filter.slot as usize)
            && let Some(input) = &mut self.input
            && node.sets.is_empty()
            && node.aggregates.iter().all(|call| call.fold.is_none())
        {
            input.offer_join_filter(&node.input, filter.for_slot(*slot));
            self.join_filters.push(filter);
        }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Aggregate,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if let Some(input) = self.input.take_if(|_| node.input_order().is_some()) {
            self.chunks = Some(Box::new(Chunks::new(input)));
        } else if let Some(input) = self.input.take() {
            let source = Source::open(input, node, run).await?;
            let split = source.split.clone();
            let node = split.as_ref().map_or(node, |split| &split.merge);
            self.first = Some(Box::pin(self.read(Rows::All(source), node, run)).await?);
            self.split = split;
        }
        let split = self.split.clone();
        let node = split.as_ref().map_or(node, |split| &split.merge);
        while let Some(groups) = self.next_groups(node, run).await? {
            match (JoinFilter::apply(&self.join_filters, groups)?, &split) {
                (Some(merged), Some(split)) => {
                    return split.finish(&merged, &Evaluator::new(run.ctx, &[])).map(Some);
                }
                (Some(groups), None) => return Ok(Some(groups)),
                (None, _) => run.step().await?,
            }
        }
        Ok(None)
    }

    async fn next_groups(
        &mut self,
        node: &node::Aggregate,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        loop {
            if let Some(groups) = self.next_finished(node, run).await? {
                return Ok(Some(groups));
            }
            let chunks = self.chunks.take().filter(|chunks| chunks.input.is_some());
            let Some((mut chunks, keys)) = chunks.zip(node.input_order()) else { return Ok(None) };
            self.later = None;
            self.first =
                Some(Box::pin(self.read(Rows::Chunk(&mut chunks, keys), node, run)).await?);
            self.chunks = Some(chunks);
        }
    }

    /// Returns groups of the rows that have been read.
    async fn next_finished(
        &mut self,
        node: &node::Aggregate,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if let Some(groups) = &mut self.first
            && let Some(batch) = groups.next(node, run).await?
        {
            return Ok(Some(batch));
        }
        self.first = None;
        if !self.waiting.is_empty() {
            self.later = Some(Box::pin(self.read_partitions(node, run)).await?);
        }
        let Some(later) = &mut self.later else { return Ok(None) };
        Ok(later.next(&run.ctx.eval).await?.map(|batch| batch.split_last().0))
    }

    async fn read(
        &mut self,
        mut input: Rows<'_>,
        node: &node::Aggregate,
        run: &mut Run<'_>,
    ) -> SqlResult<Groups> {
        let pool = run.ctx.eval.memory;
        let sets = &node.sets;
        let mut table = GroupTable::new(node, threshold(node), 0, pool)?;
        // An empty grouping set always yields one group, even for empty input.
        if !sets.is_empty() {
            let nulls = Batch::nulls(&key_types(node)[..node.keys.len()], 1);
            if let Some(keys) = expand(&nulls, sets, pool)?.retain(|set| sets[set].is_empty())? {
                table.create(keys, run)?;
            }
        } else if node.keys.is_empty() {
            table.create(Batch::nulls(&[], 1), run)?;
        }
        let step = MAX_ROWS.div_ceil(sets.len().max(1));
        let mut parts = Parts::new();
        let scratch = pool.scratch();
        while let Some(batch) = match &mut input {
            Rows::All(source) => source.next(run).await?,
            Rows::Chunk(chunks, keys) => chunks.next(&node.input, keys, run).await?,
        } {
            let mut done = 0;
            while let Some(rows) = batch.slice(done, step)
                && let Some(part) = parts.next(&rows, 0, node.keys.iter(), run).await?
            {
                done += part.rows.len();
                let keys = match sets.is_empty() {
                    true => part.values,
                    false => expand(&part.values, sets, pool)?,
                };
                table.add(node, part.rows, keys, run).await?;
                pool.set_scratch(scratch);
            }
        }
        drop(input);
        table.finish(&mut self.waiting, run).await
    }

    async fn read_partitions(
        &mut self,
        node: &node::Aggregate,
        run: &mut Run<'_>,
    ) -> SqlResult<Box<Sorter>> {
        let pool = run.ctx.eval.memory;
        let width = node.input.types().len();
        let mut output = Box::new(Sorter::by_row_number(&node.types(), pool)?);
        while let Some(Partition { rows, depth }) = self.waiting.pop() {
            let mut table = GroupTable::new(node, Threshold::WorkMem, depth, pool)?;
            let mut cursor = 0;
            while let Some(batch) = rows.next(&mut cursor)? {
                let keys = batch.project(width..batch.types().len());
                table.add(node, batch.truncate(width), keys, run).await?;
            }
            drop(rows);
            let mut groups = table.finish(&mut self.waiting, run).await?;
            while let Some(batch) = groups.next(node, run).await? {
                output.push(batch, &run.ctx.eval).await?;
            }
        }
        Ok(output)
    }
}

/// Returns the expressions that a call evaluates over the input rows.
fn inputs_of(call: &AggregateCall) -> impl Iterator<Item = &Expr> {
    call.args.iter().chain(&call.filter).chain(call.order.iter().map(|key| &key.expr))
}

/// A spilled row's arguments are evaluated later, and once for each of its grouping sets.
fn threshold(node: &node::Aggregate) -> Threshold {
    match node.aggregates.iter().flat_map(inputs_of).any(Expr::is_volatile) {
        false => Threshold::WorkMem,
        true if node.sets.len() > 1 => Threshold::Never,
        true => Threshold::Shortage,
    }
}

/// Repeats each key for every grouping set, with NULLs outside the set and the set's number.
fn expand(keys: &Batch, sets: &[Vec<usize>], pool: &Pool) -> SqlResult<Batch> {
    let pairs = || (0..keys.len() as u32).flat_map(|row| (0..sets.len()).map(move |at| (row, at)));
    let mut expanded = Batch::nulls(&[], keys.len() * sets.len());
    for slot in 0..keys.types().len() {
        let rows = pairs().map(|(row, set)| if sets[set].contains(&slot) { row } else { NONE });
        expanded =
            expanded.zip(keys.project(slot..slot + 1).take(&rows.collect::<Vec<_>>(), pool)?);
    }
    let numbers = Int32Array::from_iter_values(pairs().map(|(_, set)| set as i32 + 1));
    Ok(expanded.with_column(SqlType::Int4, Arc::new(numbers)))
}
