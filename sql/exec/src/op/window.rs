//! Window functions, including aggregates with OVER.
//!
//! The input is sorted, so partitions and peer groups are contiguous. The operator buffers whole
//! partitions, then computes the calls for each row as it emits that row.

mod frame;
mod lazy;
mod listed;
mod segment;
mod sliding;

use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Range;

use sql_catalog::function::{Body, EvalContext, WindowFn, WindowRows};
use sql_plan::{AggregateCall, node};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::Reservation;
use sql_values::types::{Datum, SqlType};

use self::frame::{Frames, PeerGroups, RowPosition, Rows, offsets};
pub(crate) use self::frame::{Offsets, offset_exprs};
use self::lazy::Growing;
pub(crate) use self::listed::ListedWindow;
use self::segment::{Buffered, CallSlots, Segment, Segments, call_slots};
use self::sliding::Sliding;
use super::user_aggregate::State;
use crate::batch::{Batch, BatchBuilder};
use crate::context::Run;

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
    count: usize,
    calls: Vec<Call>,
    frames: Frames,
    /// The next row.
    at: usize,
    /// The last row's peers, and the number of peer groups up to and including them.
    peers: Range<usize>,
    groups: usize,
}

/// A window function's view of the partition.
struct View<'a> {
    rows: RefCell<&'a mut dyn Buffered>,
    place: &'a RowPosition<'a>,
    frame: &'a Rows,
    slots: &'a CallSlots,
    /// The first failure to read an argument.
    error: OnceCell<SqlError>,
    /// The volatile arguments that have been evaluated for this result, by row and position.
    known: &'a [((usize, usize), Datum)],
    /// The first one that the function has asked for in vain.
    missing: Cell<Option<(usize, usize)>>,
}

impl<'a> View<'a> {
    fn new(
        rows: &'a mut dyn Buffered,
        place: &'a RowPosition<'a>,
        frame: &'a Rows,
        slots: &'a CallSlots,
        known: &'a [((usize, usize), Datum)],
    ) -> Self {
        let (rows, error, missing) = (RefCell::new(rows), OnceCell::new(), Cell::new(None));
        View { rows, place, frame, slots, error, known, missing }
    }

    /// Returns the function's result, and the volatile argument that it has missed.
    fn call(self, function: &mut WindowFn) -> SqlResult<(Datum, Option<(usize, usize)>)> {
        let value = function(&self);
        Ok((self.error.into_inner().map_or(value, Err)?, self.missing.get()))
    }
}

impl WindowRows for View<'_> {
    fn count(&self) -> usize {
        self.place.groups.count
    }
    fn current(&self) -> usize {
        self.place.at
    }
    fn peers(&self) -> Range<usize> {
        self.place.peers.clone()
    }
    fn groups_before(&self) -> usize {
        self.place.group
    }
    fn in_frame(&self, nth: usize, from_end: bool) -> Option<usize> {
        self.frame.nth(nth, from_end)
    }
    fn argument(&self, row: usize, argument: usize) -> Datum {
        if self.slots.is_lazy {
            let known = self.known.iter().find(|(place, _)| *place == (row, argument));
            if known.is_none() && self.missing.get().is_none() {
                self.missing.set(Some((row, argument)));
            }
            return known.map_or(Datum::Null, |(_, value)| value.clone());
        }
        let Some(slot) = self.slots.args.clone().nth(argument) else { return Datum::Null };
        self.rows.borrow_mut().datum(slot, row).unwrap_or_else(|error| {
            self.error.get_or_init(|| error);
            Datum::Null
        })
    }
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
        Ok(Partition { count, calls: calls.collect::<SqlResult<_>>()?, ..Partition::default() })
    }

    /// Moves to the next row, and returns its position and frame.
    fn advance<'g>(
        &mut self,
        node: &node::Window,
        setup: &Setup,
        groups: PeerGroups<'g>,
        reader: &mut dyn Buffered,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<(RowPosition<'g>, Rows)> {
        let at = self.at;
        if at == self.peers.end {
            (self.peers, self.groups) = (at..groups.end_of(at), self.groups + 1);
        }
        let place = RowPosition { at, group: self.groups - 1, peers: self.peers.clone(), groups };
        let mut key = |row: usize| reader.datum(setup.width, row);
        let frame =
            self.frames.of(&node.frame, &setup.offsets, &place, &node.order, &mut key, ctx)?;
        self.at += 1;
        Ok((place, frame))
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
        let (ctx, reader) = (&run.ctx.eval, &mut segment.rows);
        let groups =
            PeerGroups { starts: &segment.starts_group, base: reader.base, count: self.count };
        let (place, frame) = self.advance(node, setup, groups, reader, ctx)?;
        row.clear();
        for (number, call) in self.calls.iter_mut().enumerate() {
            ctx.interrupt.spend(1)?;
            let (slots, written) = (&setup.slots[number], &node.calls[number]);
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
        let (input, partition) = (Segments::new(node), Partition::default());
        Window { input, setup: None, segment: None, partition }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Window,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let (pool, interrupt) = (run.ctx.eval.memory, run.ctx.eval.interrupt);
        let setup = match &mut self.setup {
            Some(setup) => setup,
            none => {
                let (width, offsets) = (node.input.types().len(), offsets(&node.frame, run).await?);
                let slots = call_slots(node, width);
                none.insert(Setup { width, slots, offsets, held: pool.reserve() })
            }
        };
        let partition = &mut self.partition;
        if partition.at == partition.count
            && self.segment.as_ref().is_none_or(|segment| segment.partitions.is_empty())
        {
            (self.segment, *partition) = (None, Partition::default());
            self.segment = Box::pin(self.input.next(node, run)).await?;
        }
        let Some(segment) = &mut self.segment else { return Ok(None) };
        let (block, start) = segment.rows.block(partition.at)?;
        let input = block.project(0..setup.width);
        let types: Vec<SqlType> = node.calls.iter().map(|call| call.ty).collect();
        let mut results = BatchBuilder::new(&types, pool);
        let (scratch, mut row, mut end) = (pool.scratch(), Row::new(), start);
        while end < input.len() && !results.is_full() {
            if partition.at == partition.count
                && let Some(count) = segment.partitions.pop_front()
            {
                segment.rows.base += partition.count;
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
