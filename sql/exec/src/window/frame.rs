//! Computes window frames.

use std::ops::Range;

use arrow_buffer::BooleanBufferBuilder;
use sql_catalog::function::{Body, EvalContext};
use sql_plan::{Expr, Frame, FrameBound, FrameExclusion, FrameOffset, FrameUnit, SortKey};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use crate::context::Run;

/// A frame's rows as up to three ranges. EXCLUDE cuts one gap, which may retain the current row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rows([Range<usize>; 3]);

impl Rows {
    /// Applies the frame exclusion to `run`.
    fn new(run: Range<usize>, exclude: FrameExclusion, at: usize, peers: &Range<usize>) -> Rows {
        let within = |start: usize, end: usize| {
            let start = start.max(run.start);
            start..end.min(run.end).max(start)
        };
        let (hole, kept) = match exclude {
            FrameExclusion::None => return Rows([run, 0..0, 0..0]),
            FrameExclusion::CurrentRow => (at..at + 1, 0..0),
            FrameExclusion::Group => (peers.clone(), 0..0),
            FrameExclusion::Ties => (peers.clone(), at..at + 1),
        };
        Rows([within(0, hole.start), within(kept.start, kept.end), within(hole.end, usize::MAX)])
    }

    /// Returns the rows as one range, if they are contiguous.
    pub(crate) fn run(&self) -> Option<Range<usize>> {
        let mut runs = self.0.iter().filter(|run| !run.is_empty());
        match (runs.next(), runs.next()) {
            (run, None) => Some(run.cloned().unwrap_or_default()),
            _ => None,
        }
    }

    /// Returns the ranges in order. Some may be empty.
    pub(crate) fn ranges(&self) -> [Range<usize>; 3] {
        self.0.clone()
    }

    /// Iterates over the rows in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = usize> {
        self.0.iter().cloned().flatten()
    }

    /// Returns the nth row from the start or the end.
    pub(crate) fn nth(&self, mut nth: usize, from_end: bool) -> Option<usize> {
        let [first, second, third] = &self.0;
        let runs = if from_end { [third, second, first] } else { [first, second, third] };
        for run in runs {
            match nth.checked_sub(run.len()) {
                Some(rest) => nth = rest,
                None if from_end => return Some(run.end - 1 - nth),
                None => return Some(run.start + nth),
            }
        }
        None
    }
}

/// The position of the current row in its partition.
pub(crate) struct RowPosition<'a> {
    /// The row's index.
    pub(crate) at: usize,
    /// The index of the row's peer group.
    pub(crate) group: usize,
    /// The row's peers.
    pub(crate) peers: Range<usize>,
    pub(crate) groups: PeerGroups<'a>,
}

/// The boundaries of a partition's peer groups.
#[derive(Clone, Copy)]
pub(crate) struct PeerGroups<'a> {
    /// Whether each row starts a group. The partition's rows begin at `base`.
    pub(crate) starts: &'a BooleanBufferBuilder,
    pub(crate) base: usize,
    /// The number of rows in the partition.
    pub(crate) count: usize,
}

impl PeerGroups<'_> {
    /// Returns the end of the group that contains `row`.
    pub(crate) fn end_of(self, row: usize) -> usize {
        (row + 1..self.count).find(|row| self.starts.get_bit(self.base + row)).unwrap_or(self.count)
    }

    /// Advances a group's index and first row to the group `target`, and returns that row.
    fn seek(self, group: &mut usize, row: &mut usize, target: usize) -> usize {
        while *group < target && *row < self.count {
            (*group, *row) = (*group + 1, self.end_of(*row));
        }
        *row
    }
}

/// The PRECEDING or FOLLOWING offsets of a frame's start and end.
pub(crate) type Offsets = [Option<Datum>; 2];

/// Returns the expressions of a frame's offsets, which are the same for all rows.
pub(crate) fn offset_exprs(frame: &Frame) -> [Option<&Expr>; 2] {
    [&frame.start, &frame.end].map(|bound| match bound {
        FrameBound::Preceding(given) | FrameBound::Following(given) => Some(&given.value),
        _ => None,
    })
}

/// Evaluates and checks the offsets.
pub(crate) async fn offsets(frame: &Frame, run: &mut Run<'_>) -> SqlResult<Offsets> {
    let mut offsets = [None, None];
    for (at, expr) in offset_exprs(frame).into_iter().enumerate() {
        let Some(expr) = expr else { continue };
        offsets[at] = Some(run.eval(expr, &[]).await?);
        check_offsets(frame, &offsets)?;
    }
    Ok(offsets)
}

/// Refuses an offset that is NULL or negative.
pub(crate) fn check_offsets(frame: &Frame, offsets: &Offsets) -> SqlResult<()> {
    for (value, which) in offsets.iter().zip(["starting", "ending"]) {
        let Some(value) = value else { continue };
        if value.is_null() {
            let text = format!("frame {which} offset must not be null");
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
        }
        if frame.unit != FrameUnit::Range && value.as_i64().is_some_and(|value| value < 0) {
            let text = format!("frame {which} offset must not be negative");
            return Err(SqlError::new(SqlState::INVALID_PRECEDING_OR_FOLLOWING_SIZE, text));
        }
    }
    Ok(())
}

/// Computes the frames of a partition's rows in order, so the bounds only move forward.
#[derive(Default)]
pub(crate) struct Frames {
    start: usize,
    end: usize,
    /// In a GROUPS frame, the indexes of the groups that begin at `start` and `end`.
    start_group: usize,
    end_group: usize,
}

impl Frames {
    /// Returns the current row's frame. `value` returns a row's sort key.
    pub(crate) fn of(
        &mut self,
        frame: &Frame,
        offsets: &Offsets,
        place: &RowPosition<'_>,
        order: &[SortKey],
        value: &mut dyn FnMut(usize) -> SqlResult<Datum>,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<Rows> {
        let count = place.groups.count;
        let peers = &place.peers;
        let [start_offset, end_offset] = offsets;
        let start = match (&frame.start, frame.unit) {
            (FrameBound::Unbounded, _) => 0,
            (FrameBound::Current, FrameUnit::Rows) => place.at,
            (FrameBound::Current, _) => peers.start,
            (FrameBound::Preceding(by) | FrameBound::Following(by), FrameUnit::Range) => {
                let back = matches!(frame.start, FrameBound::Preceding(_));
                let search = Search::new(by, start_offset, back, false, order, ctx)?;
                while self.start < count
                    && search.is_before(&value(self.start)?, &value(place.at)?)?
                {
                    self.start += 1;
                }
                self.start
            }
            (bound, FrameUnit::Rows) => moved(place.at, bound, start_offset)?.unwrap_or(0),
            (bound, _) => {
                let first = moved(place.group, bound, start_offset)?.unwrap_or(0);
                place.groups.seek(&mut self.start_group, &mut self.start, first)
            }
        };
        let end = match (&frame.end, frame.unit) {
            (FrameBound::Unbounded, _) => count,
            (FrameBound::Current, FrameUnit::Rows) => place.at + 1,
            (FrameBound::Current, _) => peers.end,
            (FrameBound::Preceding(by) | FrameBound::Following(by), FrameUnit::Range) => {
                let back = matches!(frame.end, FrameBound::Preceding(_));
                let search = Search::new(by, end_offset, back, true, order, ctx)?;
                while self.end < count && search.is_before(&value(self.end)?, &value(place.at)?)? {
                    self.end += 1;
                }
                self.end
            }
            (bound, FrameUnit::Rows) => {
                moved(place.at, bound, end_offset)?.map_or(0, |last| last.saturating_add(1))
            }
            (bound, _) => moved(place.group, bound, end_offset)?.map_or(0, |last| {
                place.groups.seek(&mut self.end_group, &mut self.end, last.saturating_add(1))
            }),
        };
        let start = start.min(count);
        let run = start..end.min(count).max(start);
        Ok(Rows::new(run, frame.exclude, place.at, peers))
    }
}

/// Applies an offset to a row or group index. Returns `None` if the result is negative.
fn moved(at: usize, bound: &FrameBound, offset: &Option<Datum>) -> SqlResult<Option<usize>> {
    let offset = offset.as_ref().and_then(Datum::as_i64);
    let offset = offset.ok_or_else(|| SqlError::internal("frame offset is not an integer"))?;
    let offset = usize::try_from(offset).unwrap_or(usize::MAX);
    Ok(match bound {
        FrameBound::Preceding(_) => at.checked_sub(offset),
        _ => Some(at.saturating_add(offset)),
    })
}

/// Searches for a bound of a RANGE frame.
struct Search<'a> {
    in_range: sql_catalog::function::ScalarFn,
    offset: &'a Datum,
    /// True for the frame's end, false for its start.
    is_end: bool,
    back: bool,
    below: bool,
    nulls_first: bool,
    ctx: &'a EvalContext<'a>,
}

impl<'a> Search<'a> {
    fn new(
        by: &FrameOffset,
        offset: &'a Option<Datum>,
        back: bool,
        is_end: bool,
        order: &[SortKey],
        ctx: &'a EvalContext<'a>,
    ) -> SqlResult<Search<'a>> {
        let function = by.in_range.map(|function| &function.body);
        let (Some(&Body::Scalar(in_range)), Some(offset), [key]) = (function, offset, order) else {
            return Err(SqlError::internal("RANGE frame lacks in_range, offset or sort key"));
        };
        Ok(Search {
            in_range,
            offset,
            is_end,
            back: back != key.descending,
            below: is_end != key.descending,
            nulls_first: key.nulls_first,
            ctx,
        })
    }

    /// True if a row with sort key `value` precedes this bound of the current row's frame.
    fn is_before(&self, value: &Datum, present: &Datum) -> SqlResult<bool> {
        self.ctx.interrupt.spend(1)?;
        match (value.is_null(), present.is_null()) {
            (false, false) => {
                let flag = Datum::Bool;
                let args = [
                    value.clone(),
                    present.clone(),
                    self.offset.clone(),
                    flag(self.back),
                    flag(self.below),
                ];
                let is_in = (self.in_range)(self.ctx, &args)? == flag(true);
                Ok(is_in == self.is_end)
            }
            // A NULL is in range only of another NULL.
            (true, true) => Ok(self.is_end),
            (is_null, _) => Ok(is_null == self.nulls_first),
        }
    }
}
