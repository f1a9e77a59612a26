//! Moving aggregates.
//!
//! Consecutive frames differ only at their ends, so entering rows are added and leaving rows are
//! removed. Where that is impossible (float aggregates, whose rounding depends on order, or a frame
//! with a gap), the aggregate is recomputed whenever the frame changes.

use std::ops::Range;

use sql_catalog::function::{Accumulator, EvalContext};
use sql_plan::{Frame, FrameBound, FrameExclusion};
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::{Reservation, heap_bytes};
use sql_values::types::Datum;

use super::frame::Rows;
use super::{Buffered, CallSlots};

/// An aggregate that follows the frames of a partition's rows.
pub(crate) struct Sliding {
    make: fn() -> Box<dyn Accumulator>,
    /// True if rows leave the frame at its start.
    loses: bool,
    /// The accumulator and the rows that it covers.
    running: Option<(Box<dyn Accumulator>, Range<usize>)>,
    last: Option<(Rows, Datum)>,
}

impl Sliding {
    pub(crate) fn new(make: fn() -> Box<dyn Accumulator>, frame: &Frame) -> Sliding {
        let loses = frame.start != FrameBound::Unbounded && frame.exclude == FrameExclusion::None;
        Sliding { make, loses, running: None, last: None }
    }

    /// Aggregates a frame.
    pub(crate) fn value(
        &mut self,
        rows: &Rows,
        reader: &mut dyn Buffered,
        call: &CallSlots,
        ctx: &EvalContext<'_>,
        held: &mut Reservation,
    ) -> SqlResult<Datum> {
        if let Some((same, value)) = &self.last
            && same == rows
        {
            return Ok(value.clone());
        }
        let mut before = self.held();
        if !self.follow(rows, reader, call, ctx)? {
            let mut anew = (self.make)();
            if self.loses {
                anew.slide();
            }
            for row in rows.iter() {
                ctx.interrupt.spend(1)?;
                if let Some(args) = reader.args(call, row)? {
                    anew.add(ctx, args)?;
                    held.resize(std::mem::replace(&mut before, anew.held()), anew.held())?;
                }
            }
            self.running = Some((anew, rows.run().unwrap_or_default()));
        }
        let running = self.running.as_mut();
        let (accumulator, _) = running.ok_or_else(|| SqlError::internal("no aggregate"))?;
        let value = accumulator.finish(ctx)?;
        if !accumulator.goes_on() || rows.run().is_none() {
            self.running = None;
        }
        self.last = Some((rows.clone(), value.clone()));
        held.resize(before, self.held())?;
        Ok(value)
    }

    fn held(&self) -> usize {
        let running = self.running.as_ref().map_or(0, |(accumulator, _)| accumulator.held());
        running + self.last.as_ref().map_or(0, |(_, value)| heap_bytes(value))
    }

    /// Updates the accumulator incrementally. Returns false if the frame must be recomputed.
    fn follow(
        &mut self,
        rows: &Rows,
        reader: &mut dyn Buffered,
        call: &CallSlots,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<bool> {
        let (Some(run), Some((accumulator, inside))) = (rows.run(), &mut self.running) else {
            return Ok(false);
        };
        let overlaps = inside.start <= run.start && run.start < inside.end && inside.end <= run.end;
        if !overlaps {
            return Ok(false);
        }
        for gone in inside.start..run.start {
            ctx.interrupt.spend(1)?;
            if let Some(args) = reader.args(call, gone)?
                && !accumulator.remove(ctx, args)?
            {
                return Ok(false);
            }
        }
        for new in inside.end..run.end {
            ctx.interrupt.spend(1)?;
            if let Some(args) = reader.args(call, new)? {
                accumulator.add(ctx, args)?;
            }
        }
        *inside = run;
        Ok(true)
    }
}
