//! The calls of a window over rows that a compiled program holds in a list.

use arrow_buffer::BooleanBufferBuilder;
use sql_catalog::function::EvalContext;
use sql_plan::node;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;

use super::frame::{Offsets, PeerGroups, check_offsets};
use super::segment::{Buffered, CallSlots, call_slots};
use super::{Call, Partition, Setup, View};
use crate::direct::RowList;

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
pub(crate) struct ListedWindow<'n> {
    node: &'n node::Window,
    setup: Setup,
    partition: Partition,
    /// The current partition's first row.
    base: usize,
}

impl<'n> ListedWindow<'n> {
    pub(crate) fn new(
        node: &'n node::Window,
        offsets: Offsets,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<Self> {
        check_offsets(&node.frame, &offsets)?;
        let setup =
            Setup { width: 0, slots: call_slots(node, 0), offsets, held: ctx.memory.reserve() };
        Ok(ListedWindow { node, setup, partition: Partition::default(), base: 0 })
    }

    /// Begins the partition of the next `count` rows.
    pub(crate) fn begin(&mut self, count: usize) -> SqlResult<()> {
        self.base += self.partition.count;
        self.partition = Partition::new(self.node, &self.setup, count)?;
        Ok(())
    }

    /// Appends the calls' results for the next row, and returns the rows of its frame. `operands`
    /// has the first sort key of each row, and then each call's arguments and FILTER.
    pub(crate) fn next(
        &mut self,
        operands: &RowList,
        starts_group: &BooleanBufferBuilder,
        out: &mut Vec<Datum>,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<usize> {
        let ListedWindow { node, setup, partition, base } = self;
        let groups = PeerGroups { starts: starts_group, base: *base, count: partition.count };
        let reader = &mut Listed(operands, *base);
        let (place, frame) = partition.advance(node, setup, groups, reader, ctx)?;
        for (call, slots) in partition.calls.iter_mut().zip(&setup.slots) {
            out.push(match call {
                Call::Aggregate(it) => it.value(&frame, reader, slots, ctx, &mut setup.held)?,
                Call::Window(it) => View::new(reader, &place, &frame, slots, &[]).call(it)?.0,
                Call::Growing(_) | Call::Fold(_) => {
                    return Err(SqlError::internal("a program cannot run this window call"));
                }
            });
        }
        Ok(frame.ranges().iter().map(ExactSizeIterator::len).sum())
    }
}
