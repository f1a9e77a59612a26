//! Window functions, including aggregates with OVER.
//!
//! The input is sorted, so partitions and peer groups are contiguous. The operator buffers whole
//! partitions, then computes the calls for each row as it emits that row.

mod lazy;
mod segment;

use std::ops::Range;

use sql_catalog::function::{Body, WindowFn};
use sql_plan::{AggregateCall, node};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::Reservation;
use sql_values::types::{Datum, SqlType};

use self::lazy::Growing;
use self::segment::{Segment, Segments};
use super::user_aggregate::State;
use crate::batch::{Batch, BatchBuilder};
use crate::context::Run;
use crate::window::frame::{Offsets, offsets};
use crate::window::sliding::Sliding;
use crate::window::{Buffered, CallSlots, Cursor, View, call_slots};

/// The state of one call within a partition.
enum Call {
    Aggregate(Sliding),
    /// A built-in aggregate with volatile arguments.
    Growing(Growing),
    /// A user-defined aggregate: its last state, if any, and the rows that the state covers.
    Fold(Option<(State, Range<usize>)>),
    Window(WindowFn),
}

impl Call {
    fn new(call: &AggregateCall, slots: &CallSlots, node: &node::Window) -> SqlResult<Call> {
        match call.function.body {
            Body::Aggregate(make) if slots.is_lazy => {
                Ok(Call::Growing(Growing::new(make, &node.frame)))
            }
            Body::Aggregate(make) => Ok(Call::Aggregate(Sliding::new(make, &node.frame))),
            Body::UserAggregate(_) => Ok(Call::Fold(None)),
            Body::Window(make) => Ok(Call::Window(make())),
            _ => {
                Err(SqlError::internal(format!("{} is not a window function", call.function.name)))
            }
        }
    }
}

/// The partition being emitted.
#[derive(Default)]
struct Partition {
    cursor: Cursor,
    calls: Vec<Call>,
}

/// The state that all partitions share.
struct Setup {
    /// The number of input slots.
    width: usize,
    slots: Vec<CallSlots>,
    offsets: Offsets,
    /// Memory reserved for the current partition's calls.
    held: Reservation,
}

impl Partition {
    fn new(node: &node::Window, setup: &Setup, count: usize) -> SqlResult<Partition> {
        let calls = node.calls.iter().zip(&setup.slots);
        let calls = calls.map(|(call, slots)| Call::new(call, slots, node));
        Ok(Partition { cursor: Cursor::new(count), calls: calls.collect::<SqlResult<_>>()? })
    }

    /// Replaces `row` with the calls' results for the next row.
    async fn next(
        &mut self,
        node: &node::Window,
        setup: &mut Setup,
        segment: &mut Segment,
        row: &mut Row,
        run: &mut Run<'_>,
    ) -> SqlResult<()> {
        let ctx = &run.ctx.eval;
        let reader = &mut segment.rows;
        let groups = (&segment.starts_group, reader.base);
        let (place, frame) =
            self.cursor.advance(node, &setup.offsets, groups, (reader, setup.width), ctx)?;
        row.clear();
        for (number, call) in self.calls.iter_mut().enumerate() {
            ctx.interrupt.spend(1)?;
            let slots = &setup.slots[number];
            let written = &node.calls[number];
            row.push(match call {
                Call::Aggregate(aggregate) => {
                    aggregate.value(&frame, reader, slots, ctx, &mut setup.held)?
                }
                Call::Growing(aggregate) => {
                    Box::pin(aggregate.value(written, &frame, reader, &mut setup.held, run)).await?
                }
                Call::Fold(before) => {
                    let fold = written.fold.as_ref();
                    let fold =
                        fold.ok_or_else(|| SqlError::internal("missing aggregate functions"))?;
                    let run_of_rows = frame.run();
                    // Reuse the state if this frame extends the previous one.
                    let goes_on = |known: &(State, Range<usize>)| {
                        let rows = run_of_rows.as_ref();
                        rows.is_some_and(|rows| {
                            rows.start == known.1.start && rows.end >= known.1.end
                        })
                    };
                    let (mut state, end) = match before.take().filter(goes_on) {
                        Some((state, rows)) => (state, rows.end),
                        None => (State::start(fold, run).await?, 0),
                    };
                    for new in frame.iter().filter(|row| *row >= end) {
                        if slots.is_lazy {
                            let args = Box::pin(lazy::arguments(written, reader, new, run)).await?;
                            if let Some(args) = args {
                                state.add(fold, &args, run).await?;
                            }
                        } else if let Some(args) = reader.args(slots, new)? {
                            state.add(fold, args, run).await?;
                        }
                    }
                    let value = state.value(fold, run).await?;
                    *before = run_of_rows.map(|rows| (state, rows));
                    value
                }
                Call::Window(function) => {
                    // A function keeps its state when an argument is NULL, so it can be called
                    // again once a missing argument has been evaluated.
                    let mut known: Vec<((usize, usize), Datum)> = Vec::new();
                    loop {
                        let (value, missing) =
                            View::new(reader, &place, &frame, slots, &known).call(function)?;
                        let Some((there, nth)) = missing else { break value };
                        let Some(expr) = written.args.get(nth) else { break value };
                        let found = Box::pin(lazy::argument(expr, reader, there, run)).await?;
                        known.push(((there, nth), found));
                    }
                }
            });
        }
        Ok(())
    }
}

/// Reads its input partition by partition.
pub(crate) struct Window {
    input: Segments,
    setup: Option<Setup>,
    segment: Option<Box<Segment>>,
    partition: Partition,
}

impl Window {
    pub(super) fn open(node: &node::Window) -> Self {
        let input = Segments::new(node);
        let partition = Partition::default();
        Window { input, setup: None, segment: None, partition }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Window,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let pool = run.ctx.eval.memory;
        let interrupt = run.ctx.eval.interrupt;
        let setup = match &mut self.setup {
            Some(setup) => setup,
            none => {
                let width = node.input.types().len();
                let offsets = offsets(&node.frame, run).await?;
                let slots = call_slots(node, width);
                none.insert(Setup { width, slots, offsets, held: pool.reserve() })
            }
        };
        let partition = &mut self.partition;
        if partition.cursor.at == partition.cursor.count
            && self.segment.as_ref().is_none_or(|segment| segment.partitions.is_empty())
        {
            self.segment = None;
            *partition = Partition::default();
            self.segment = Box::pin(self.input.next(node, run)).await?;
        }
        let Some(segment) = &mut self.segment else { return Ok(None) };
        let (block, start) = segment.rows.block(partition.cursor.at)?;
        let input = block.project(0..setup.width);
        let types: Vec<SqlType> = node.calls.iter().map(|call| call.ty).collect();
        let mut results = BatchBuilder::new(&types, pool);
        let scratch = pool.scratch();
        let mut row = Row::new();
        let mut end = start;
        while end < input.len() && !results.is_full() {
            if partition.cursor.at == partition.cursor.count
                && let Some(count) = segment.partitions.pop_front()
            {
                segment.rows.base += partition.cursor.count;
                *partition = Partition::new(node, setup, count)?;
                setup.held.clear();
            }
            partition.next(node, setup, segment, &mut row, run).await?;
            results.push(&row)?;
            end += 1;
            // The builder has copied the row, so release its temporaries.
            pool.set_scratch(scratch);
            if interrupt.is_due() {
                interrupt.give_way().await?;
            }
        }
        let rows = input.slice(start, end - start).zip(results.finish());
        Ok(rows.map(|(input, results)| input.zip(results)))
    }
}
