//! The calls of a window over rows that a compiled program holds in a list.

use arrow_buffer::BooleanBufferBuilder;
use sql_catalog::function::{Body, EvalContext, WindowFn};
use sql_plan::{AggregateCall, node};
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::Reservation;
use sql_values::types::Datum;

use super::rows::RowList;
use crate::window::frame::{Offsets, check_offsets};
use crate::window::sliding::Sliding;
use crate::window::{Buffered, CallSlots, Cursor, View, call_slots};

enum Call {
    Aggregate(Sliding),
    Window(WindowFn),
}

/// The rows of a list from a partition's first.
struct Listed<'a>(&'a RowList, usize);

impl Buffered for Listed<'_> {
    fn datum(&mut self, slot: usize, row: usize) -> SqlResult<Datum> {
        Ok(self.0.row(self.1 + row)[slot].clone())
    }

    fn args(&mut self, call: &CallSlots, row: usize) -> SqlResult<Option<&[Datum]>> {
        let row = self.0.row(self.1 + row);
        let is_rejected = call.has_filter && row[call.args.end] != Datum::Bool(true);
        Ok((!is_rejected).then(|| &row[call.args.clone()]))
    }
}

/// Computes built-in calls without volatile arguments, partition by partition.
pub(super) struct ListedWindow<'n> {
    node: &'n node::Window,
    offsets: Offsets,
    slots: Vec<CallSlots>,
    held: Reservation,
    calls: Vec<Call>,
    cursor: Cursor,
    /// The current partition's first row.
    base: usize,
}

impl<'n> ListedWindow<'n> {
    pub(super) fn new(
        node: &'n node::Window,
        offsets: Offsets,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<Self> {
        check_offsets(&node.frame, &offsets)?;
        let slots = call_slots(node, 0);
        let held = ctx.memory.reserve();
        let cursor = Cursor::default();
        Ok(ListedWindow { node, offsets, slots, held, calls: Vec::new(), cursor, base: 0 })
    }

    /// Begins the partition of the next `count` rows.
    pub(super) fn begin(&mut self, count: usize) -> SqlResult<()> {
        self.base += std::mem::replace(&mut self.cursor, Cursor::new(count)).count;
        let start = |call: &AggregateCall| match call.function.body {
            Body::Aggregate(make) => Ok(Call::Aggregate(Sliding::new(make, &self.node.frame))),
            Body::Window(make) => Ok(Call::Window(make())),
            _ => Err(SqlError::internal("a program cannot run this window call")),
        };
        self.calls = self.node.calls.iter().map(start).collect::<SqlResult<_>>()?;
        Ok(())
    }

    /// Appends the calls' results for the next row, and returns the rows of its frame. `operands`
    /// has the first sort key of each row, and then each call's arguments and FILTER.
    pub(super) fn next(
        &mut self,
        operands: &RowList,
        starts_group: &BooleanBufferBuilder,
        out: &mut Vec<Datum>,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<usize> {
        let reader = &mut Listed(operands, self.base);
        let groups = (starts_group, self.base);
        let (place, frame) =
            self.cursor.advance(self.node, &self.offsets, groups, (reader, 0), ctx)?;
        for (call, slots) in self.calls.iter_mut().zip(&self.slots) {
            out.push(match call {
                Call::Aggregate(it) => it.value(&frame, reader, slots, ctx, &mut self.held)?,
                Call::Window(it) => View::new(reader, &place, &frame, slots, &[]).call(it)?.0,
            });
        }
        Ok(frame.ranges().iter().map(ExactSizeIterator::len).sum())
    }
}
