//! Window functions, including aggregates with OVER.
//!
//! The input is sorted, so partitions and peer groups are contiguous. The operator buffers one
//! partition, then computes the calls for each row as it emits that row.

mod frame;
mod sliding;

use std::collections::VecDeque;
use std::ops::Range;

use sql_catalog::function::{Body, WindowFn, WindowRows};
use sql_plan::{AggregateCall, Expr, node};
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::{Reservation, row_bytes};
use sql_values::types::{Datum, SqlType};

use self::frame::{Frames, Offsets, RowPosition, Rows, offsets};
use self::sliding::Sliding;
use super::Op;
use super::arguments::each_row;
use super::parts::Parts;
use super::user_aggregate::State;
use crate::batch::{Batch, BatchBuilder};
use crate::context::Run;
use crate::keys::compare;
use crate::row::Row;

/// A row with its partition key, sort key and each call's arguments. The arguments are `None` if
/// the call's FILTER rejects the row.
struct Member {
    row: Row,
    partition: Row,
    order: Row,
    args: Vec<Option<Row>>,
}

impl Member {
    fn bytes(&self) -> usize {
        let args: usize = self.args.iter().flatten().map(|args| row_bytes(args)).sum();
        size_of::<Member>()
            + size_of_val::<[Option<Row>]>(&self.args)
            + row_bytes(&self.row)
            + row_bytes(&self.partition)
            + row_bytes(&self.order)
            + args
    }
}

/// The state of one call within a partition.
enum Call {
    Aggregate(Sliding),
    /// A user-defined aggregate: its last state, if any, and the rows that the state covers.
    Fold(Option<(State, Range<usize>)>),
    Window(WindowFn),
}

impl Call {
    fn new(call: &AggregateCall, node: &node::Window) -> SqlResult<Call> {
        match call.function.body {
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
struct Partition {
    members: Vec<Member>,
    /// The first row of each group of peers, and the number of rows.
    groups: Vec<usize>,
    calls: Vec<Call>,
    frames: Frames,
    /// The next row, and its group.
    at: usize,
    group: usize,
    /// Memory reserved for `members` and `calls`.
    held: Reservation,
}

/// A window function's view of the partition.
struct View<'a> {
    members: &'a [Member],
    place: &'a RowPosition<'a>,
    frame: &'a Rows,
    call: usize,
}

impl WindowRows for View<'_> {
    fn count(&self) -> usize {
        self.members.len()
    }
    fn current(&self) -> usize {
        self.place.at
    }
    fn peers(&self) -> Range<usize> {
        self.place.peers()
    }
    fn groups_before(&self) -> usize {
        self.place.group
    }
    fn in_frame(&self, nth: usize, from_end: bool) -> Option<usize> {
        self.frame.nth(nth, from_end)
    }
    fn argument(&self, row: usize, argument: usize) -> &Datum {
        let args = self.members.get(row).and_then(|member| member.args.get(self.call)?.as_ref());
        args.and_then(|args| args.get(argument)).unwrap_or(&Datum::Null)
    }
}

impl Partition {
    /// Returns the next row with the calls' results appended, or `None` at the end.
    async fn next(
        &mut self,
        node: &node::Window,
        offsets: &Offsets,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Row>> {
        let Partition { members, groups, calls, frames, at, group, held } = self;
        let Some(member) = members.get_mut(*at) else { return Ok(None) };
        let mut row = std::mem::take(&mut member.row);
        while groups.get(*group + 1).is_some_and(|next| *next <= *at) {
            *group += 1;
        }
        let context = run.ctx;
        let (members, ctx) = (&*members, &context.eval);
        let place = RowPosition { at: *at, group: *group, groups };
        let value = |row: usize| members[row].order.first().unwrap_or(&Datum::Null);
        let frame = frames.of(&node.frame, offsets, &place, &node.order, &value, ctx)?;
        for (number, call) in calls.iter_mut().enumerate() {
            ctx.interrupt.spend(1)?;
            row.push(match call {
                Call::Aggregate(aggregate) => {
                    let args = |row: usize| members[row].args[number].as_ref();
                    aggregate.value(&frame, &args, ctx, held)?
                }
                Call::Fold(before) => {
                    let fold = node.calls[number].fold.as_ref();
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
                        if let Some(args) = &members[new].args[number] {
                            state.add(fold, args, run).await?;
                        }
                    }
                    let value = state.value(fold, run).await?;
                    *before = run_of_rows.map(|rows| (state, rows));
                    value
                }
                Call::Window(function) => {
                    function(&View { members, place: &place, frame: &frame, call: number })?
                }
            });
        }
        *at += 1;
        Ok(Some(row))
    }
}

/// Reads its input partition by partition.
pub(crate) struct Window {
    input: Op,
    parts: Parts,
    types: Vec<SqlType>,
    /// The frame offsets, once evaluated.
    offsets: Option<Offsets>,
    /// Rows read but not yet assigned to a partition. Their memory is reserved in `ahead_held`.
    ahead: VecDeque<Member>,
    ahead_held: Option<Reservation>,
    ended: bool,
    partition: Option<Partition>,
}

impl Window {
    pub(super) fn open(node: &node::Window) -> Self {
        Window {
            input: Op::open(&node.input),
            parts: Parts::new(),
            types: node.types(),
            offsets: None,
            ahead: VecDeque::new(),
            ahead_held: None,
            ended: false,
            partition: None,
        }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Window,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let offsets = match self.offsets.take() {
            Some(offsets) => offsets,
            None => offsets(&node.frame, run).await?,
        };
        let pool = run.shared.pool.clone();
        let scratch = pool.scratch();
        let mut builder = BatchBuilder::new(&self.types, &pool);
        while !builder.is_full() {
            let row = match &mut self.partition {
                Some(partition) => partition.next(node, &offsets, run).await?,
                None => None,
            };
            match row {
                Some(row) => builder.push(&row)?,
                None => {
                    self.partition = None;
                    self.partition = self.read(node, run).await?;
                    if self.partition.is_none() {
                        break;
                    }
                }
            }
            // The builder has copied the row, so release its temporaries.
            pool.set_scratch(scratch);
            let interrupt = run.ctx.eval.interrupt;
            if interrupt.is_due() {
                interrupt.give_way().await?;
            }
        }
        self.offsets = Some(offsets);
        Ok(builder.finish())
    }

    /// Reads the next partition; none at the end.
    async fn read(
        &mut self,
        node: &node::Window,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Partition>> {
        let mut held = run.shared.pool.reserve();
        let mut members: Vec<Member> = Vec::new();
        let mut groups = Vec::new();
        loop {
            let Some(member) = self.ahead.pop_front() else {
                if self.ended {
                    break;
                }
                self.read_ahead(node, run).await?;
                continue;
            };
            let is_same = |ty: SqlType, (a, b): (&Datum, &Datum)| compare(ty, a, b).is_eq();
            if let Some(last) = members.last() {
                let mut keys = last.partition.iter().zip(&member.partition).zip(&node.partition);
                if !keys.all(|(pair, key)| is_same(key.ty(), pair)) {
                    self.ahead.push_front(member);
                    break;
                }
            }
            let is_peer = members.last().is_some_and(|last| {
                let mut keys = last.order.iter().zip(&member.order).zip(&node.order);
                keys.all(|(pair, key)| is_same(key.expr.ty(), pair))
            });
            if !is_peer {
                groups.push(members.len());
            }
            let bytes = member.bytes() + size_of::<usize>();
            if let Some(ahead) = &mut self.ahead_held {
                ahead.shrink(bytes);
            }
            held.grow(bytes)?;
            members.push(member);
        }
        if members.is_empty() {
            return Ok(None);
        }
        groups.push(members.len());
        let calls =
            node.calls.iter().map(|call| Call::new(call, node)).collect::<SqlResult<_>>()?;
        let frames = Frames::default();
        Ok(Some(Partition { members, groups, calls, frames, at: 0, group: 0, held }))
    }

    /// Reads a batch.
    async fn read_ahead(&mut self, node: &node::Window, run: &mut Run<'_>) -> SqlResult<()> {
        let Some(batch) = self.input.next(&node.input, run).await? else {
            self.ended = true;
            return Ok(());
        };
        run.step().await?;
        let pool = run.shared.pool.clone();
        let scratch = pool.scratch();
        let held = self.ahead_held.get_or_insert_with(|| pool.reserve());
        let mut members = Vec::with_capacity(batch.len());
        let keys: Vec<&Expr> =
            node.partition.iter().chain(node.order.iter().map(|key| &key.expr)).collect();
        let mut add = |row: Row, mut keys: Row, held: &mut Reservation| {
            let order = keys.split_off(node.partition.len());
            let args = vec![None; node.calls.len()];
            let member = Member { row, partition: keys, order, args };
            held.grow(member.bytes() + size_of::<usize>())?;
            members.push(member);
            Ok::<(), SqlError>(())
        };
        if keys.is_empty() {
            for at in 0..batch.len() {
                add(batch.row(at)?, Row::new(), held)?;
            }
        }
        let mut done = 0;
        while !keys.is_empty()
            && let Some(part) = self.parts.next(&batch, done, keys.iter().copied(), run).await?
        {
            for at in 0..part.rows.len() {
                add(part.rows.row(at)?, part.values.row(at)?, held)?;
            }
            done += part.rows.len();
            pool.set_scratch(scratch);
        }
        for (number, call) in node.calls.iter().enumerate() {
            let mut take = |row: usize, args: Row, _: &Run<'_>| {
                held.grow_row(&args)?;
                members[row].args[number] = Some(args);
                Ok(())
            };
            each_row(call, &batch, run, &mut take).await?;
        }
        self.ahead.extend(members);
        Ok(())
    }
}
