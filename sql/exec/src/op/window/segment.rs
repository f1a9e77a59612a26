//! Buffers a window's input as segments of whole partitions, which may spill.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow_array::BooleanArray;
use arrow_buffer::BooleanBufferBuilder;
use arrow_row::OwnedRow;
use sql_catalog::function::EvalContext;
use sql_plan::{Expr, node};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::{Pool, Reservation};
use sql_values::types::{Datum, SqlType};

use crate::batch::{Batch, NONE, RowBuffer};
use crate::context::Run;
use crate::key_encoder::KeyEncoder;
use crate::op::Op;
use crate::op::arguments::Arguments;
use crate::op::parts::Parts;
use crate::spill::Spool;
use crate::window::{Buffered, CallSlots};

/// Blocks kept decoded, for the current row, the ends of its frame, and `lag` and `lead`.
const CACHED_BLOCKS: usize = 8;

/// Buffered rows that may have spilled.
pub(super) struct RowReader {
    spool: Spool,
    /// Blocks and their first rows, most recently used first.
    cache: VecDeque<(usize, Batch)>,
    /// The first row of the current partition. Positions are relative to it.
    pub(super) base: usize,
    args: Row,
}

impl RowReader {
    /// Returns the block that contains a row, and the row's position in it.
    pub(super) fn block(&mut self, row: usize) -> SqlResult<(&Batch, usize)> {
        let row = self.base + row;
        let contains = |(first, rows): &(usize, Batch)| (*first..first + rows.len()).contains(&row);
        let at = self.cache.iter().position(contains);
        if at != Some(0) {
            let entry = match at.and_then(|at| self.cache.remove(at)) {
                Some(entry) => entry,
                None => {
                    self.cache.truncate(CACHED_BLOCKS - 1);
                    let (block, first) = self.spool.locate(row);
                    let rows = self.spool.read(block)?;
                    (first, rows.ok_or_else(|| SqlError::internal("row is outside its window"))?)
                }
            };
            self.cache.push_front(entry);
        }
        let (first, rows) = &self.cache[0];
        Ok((rows, row - first))
    }
}

impl Buffered for RowReader {
    fn datum(&mut self, slot: usize, row: usize) -> SqlResult<Datum> {
        let (rows, at) = self.block(row)?;
        rows.datum(slot, at)
    }

    fn args(&mut self, call: &CallSlots, row: usize) -> SqlResult<Option<&[Datum]>> {
        let (_, at) = self.block(row)?;
        let rows = &self.cache[0].1;
        if call.has_filter && rows.datum(call.args.end, at)? != Datum::Bool(true) {
            return Ok(None);
        }
        rows.read_into(at, call.args.clone(), &mut self.args)?;
        Ok(Some(&self.args))
    }
}

/// One partition of any size, and those that end in the same input batch.
pub(super) struct Segment {
    pub(super) rows: RowReader,
    /// The sizes of the partitions that have not been started.
    pub(super) partitions: VecDeque<usize>,
    /// For each row, whether it starts a group of peers.
    pub(super) starts_group: BooleanBufferBuilder,
    held: Reservation,
}

impl Segment {
    fn new(types: &[SqlType], pool: &Pool) -> Box<Segment> {
        let spool = Spool::new(types, pool);
        Box::new(Segment {
            rows: RowReader { spool, cache: VecDeque::new(), base: 0, args: Row::new() },
            partitions: VecDeque::new(),
            starts_group: BooleanBufferBuilder::new(0),
            held: pool.reserve(),
        })
    }
}

/// Finds the rows whose key differs from that of the row before.
#[derive(Default)]
struct KeyChanges {
    encoder: Option<KeyEncoder>,
    last: Option<OwnedRow>,
}

impl KeyChanges {
    fn find(&mut self, keys: &Batch, ctx: &EvalContext<'_>) -> SqlResult<Vec<bool>> {
        let encoder = match &mut self.encoder {
            _ if keys.types().is_empty() => return Ok(vec![false; keys.len()]),
            Some(encoder) => encoder,
            none => none.insert(KeyEncoder::for_equality(keys.types())?),
        };
        let keys = encoder.encode(keys.columns(), ctx)?;
        let mut last = self.last.as_ref().map(OwnedRow::row);
        let changes = keys.iter().map(|key| last.replace(key) != Some(key)).collect();
        self.last = last.map(|key| key.owned());
        Ok(changes)
    }
}

/// Cuts the input into segments.
pub(super) struct Segments {
    /// `None` after its last row.
    input: Option<Op>,
    parts: Parts,
    partition_keys: KeyChanges,
    order_keys: KeyChanges,
    /// The rows read since the last segment.
    open: Option<Box<Segment>>,
}

impl Segments {
    pub(super) fn new(node: &node::Window) -> Segments {
        Segments {
            input: Some(Op::open(&node.input)),
            parts: Parts::new(),
            partition_keys: KeyChanges::default(),
            order_keys: KeyChanges::default(),
            open: None,
        }
    }

    /// Returns the next segment, or `None` at the end.
    pub(super) async fn next(
        &mut self,
        node: &node::Window,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Box<Segment>>> {
        let ctx = &run.ctx.eval;
        while let Some(input) = &mut self.input
            && let Some(batch) = input.next(&node.input, run).await?
        {
            let keys = self.keys(&batch, node, run).await?;
            let order = keys.project(node.partition.len()..keys.types().len());
            let partitions = self.partition_keys.find(&keys.truncate(node.partition.len()), ctx)?;
            let groups = self.order_keys.find(&order, ctx)?;
            let starts: Vec<_> = partitions.into_iter().zip(groups).collect();
            let args = arguments(&batch, node, run).await?;
            let rows = batch.zip(order.truncate(1)).zip(args);
            let cut = starts.iter().rposition(|(starts_partition, _)| *starts_partition);
            let (head, tail) = starts.split_at(cut.unwrap_or(0));
            self.append(rows.slice(0, head.len()), head, ctx.memory)?;
            let complete = if cut.is_some() { self.close()? } else { None };
            self.append(rows.slice(head.len(), tail.len()), tail, ctx.memory)?;
            if complete.is_some() {
                return Ok(complete);
            }
        }
        self.input = None;
        self.close()
    }

    /// Adds rows to the open segment. `starts` tells if each starts a partition, and a peer group.
    fn append(
        &mut self,
        rows: Option<Batch>,
        starts: &[(bool, bool)],
        pool: &Pool,
    ) -> SqlResult<()> {
        let Some(rows) = rows else { return Ok(()) };
        let segment = self.open.get_or_insert_with(|| Segment::new(rows.types(), pool));
        for (starts_partition, starts_group) in starts {
            match segment.partitions.back_mut() {
                Some(size) if !starts_partition => *size += 1,
                _ => segment.partitions.push_back(1),
            }
            segment.starts_group.append(*starts_group);
        }
        segment.held.set(segment.starts_group.capacity() / 8)?;
        segment.rows.spool.push(rows)
    }

    fn close(&mut self) -> SqlResult<Option<Box<Segment>>> {
        let Some(mut segment) = self.open.take() else { return Ok(None) };
        segment.rows.spool.flush()?;
        Ok(Some(segment))
    }

    /// Evaluates the partition keys, then the sort keys.
    async fn keys(
        &mut self,
        batch: &Batch,
        node: &node::Window,
        run: &mut Run<'_>,
    ) -> SqlResult<Batch> {
        let exprs: Vec<&Expr> =
            node.partition.iter().chain(node.order.iter().map(|key| &key.expr)).collect();
        let types: Vec<SqlType> = exprs.iter().map(|expr| expr.ty()).collect();
        let mut keys = RowBuffer::new(&types, &run.shared.pool);
        let scratch = run.shared.pool.scratch();
        while let Some(part) =
            self.parts.next(batch, keys.len(), exprs.iter().copied(), run).await?
        {
            run.shared.pool.set_scratch(scratch);
            keys.push(part.values)?;
        }
        keys.finish()
    }
}

/// Evaluates the columns that [`crate::window::call_slots`] describes.
async fn arguments(batch: &Batch, node: &node::Window, run: &mut Run<'_>) -> SqlResult<Batch> {
    let pool = run.ctx.eval.memory;
    let mut all = Batch::nulls(&[], batch.len());
    for call in &node.calls {
        if call.is_volatile() {
            continue;
        }
        let types: Vec<SqlType> = call.args.iter().map(Expr::ty).collect();
        let mut values = RowBuffer::new(&types, pool);
        let mut places = vec![NONE; batch.len()];
        let mut arguments = Arguments::of(call, batch, run).await?;
        while let Some((rows, part)) = arguments.next(run).await? {
            rows.iter().zip(values.len() as u32..).for_each(|(row, place)| places[*row] = place);
            values.push(part)?;
        }
        all = all.zip(values.finish()?.take(&places, pool)?);
        if call.filter.is_some() {
            let passes: Vec<bool> = places.iter().map(|place| *place != NONE).collect();
            all = all.with_column(SqlType::Bool, Arc::new(BooleanArray::from(passes)));
        }
    }
    Ok(all)
}
