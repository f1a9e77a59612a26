//! Calls with a volatile argument or FILTER. As in PostgreSQL, these are evaluated whenever the
//! function reads them, and an aggregate starts again whenever a row leaves its frame.

use std::ops::Range;

use sql_catalog::function::Accumulator;
use sql_plan::{AggregateCall, Expr, Frame, FrameExclusion};
use sql_rows::Row;
use sql_values::error::SqlResult;
use sql_values::memory::{Reservation, heap_bytes, row_bytes};
use sql_values::types::Datum;

use super::segment::RowReader;
use crate::context::Run;
use crate::window::frame::Rows;

fn input_row(reader: &mut RowReader, row: usize) -> SqlResult<Row> {
    let (block, at) = reader.block(row)?;
    block.row(at)
}

/// Evaluates one argument for a row of the partition.
pub(super) async fn argument(
    expr: &Expr,
    reader: &mut RowReader,
    row: usize,
    run: &mut Run<'_>,
) -> SqlResult<Datum> {
    let input = input_row(reader, row)?;
    run.eval(expr, &input).await
}

/// Evaluates a call's arguments for a row, unless its FILTER rejects the row.
pub(super) async fn arguments(
    call: &AggregateCall,
    reader: &mut RowReader,
    row: usize,
    run: &mut Run<'_>,
) -> SqlResult<Option<Row>> {
    let input = input_row(reader, row)?;
    if let Some(filter) = &call.filter
        && !run.holds(filter, &input).await?
    {
        return Ok(None);
    }
    run.eval_all(&call.args, &input).await.map(Some)
}

/// A built-in aggregate that only adds rows.
pub(super) struct Growing {
    make: fn() -> Box<dyn Accumulator>,
    has_exclusion: bool,
    accumulator: Box<dyn Accumulator>,
    /// The rows that have been added, if the next frame may extend them, and their result.
    last: Option<(Range<usize>, Datum)>,
    /// Their arguments, if the accumulator cannot go on after it has given a result.
    kept: Vec<Row>,
    kept_bytes: usize,
    reserved: usize,
}

impl Growing {
    pub(super) fn new(make: fn() -> Box<dyn Accumulator>, frame: &Frame) -> Growing {
        Growing {
            make,
            has_exclusion: frame.exclude != FrameExclusion::None,
            accumulator: make(),
            last: None,
            kept: Vec::new(),
            kept_bytes: 0,
            reserved: 0,
        }
    }

    /// Aggregates a frame.
    pub(super) async fn value(
        &mut self,
        call: &AggregateCall,
        frame: &Rows,
        reader: &mut RowReader,
        held: &mut Reservation,
        run: &mut Run<'_>,
    ) -> SqlResult<Datum> {
        let ctx = &run.ctx.eval;
        let next = frame.run().filter(|_| !self.has_exclusion);
        let added = match (&self.last, &next) {
            (Some((rows, value)), Some(next)) if rows == next => return Ok(value.clone()),
            (Some((rows, _)), Some(next)) if rows.start == next.start && rows.end < next.end => {
                Some(rows.end..next.end)
            }
            _ => None,
        };
        if added.is_none() {
            self.kept = Vec::new();
            self.kept_bytes = 0;
        }
        if added.is_none() || !self.accumulator.goes_on() {
            self.accumulator = (self.make)();
            for args in &self.kept {
                ctx.interrupt.spend(1)?;
                self.accumulator.add(ctx, args)?;
            }
        }
        let ranges = added.map_or_else(|| frame.ranges(), |added| [added, 0..0, 0..0]);
        let scratch = ctx.memory.scratch();
        for range in ranges {
            for row in range {
                ctx.memory.set_scratch(scratch);
                let Some(args) = arguments(call, reader, row, run).await? else { continue };
                self.accumulator.add(ctx, &args)?;
                if !self.accumulator.goes_on() {
                    self.kept_bytes += row_bytes(&args);
                    self.kept.push(args);
                }
                self.reserve(0, held)?;
            }
        }
        let value = self.accumulator.finish(ctx)?;
        self.reserve(heap_bytes(&value), held)?;
        self.last = next.map(|rows| (rows, value.clone()));
        Ok(value)
    }

    fn reserve(&mut self, result_bytes: usize, held: &mut Reservation) -> SqlResult<()> {
        let bytes = self.accumulator.held() + self.kept_bytes + result_bytes;
        held.resize(std::mem::replace(&mut self.reserved, bytes), bytes)
    }
}
