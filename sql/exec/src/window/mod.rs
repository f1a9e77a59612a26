//! The frames and calls of windows, which the operator and compiled programs share.

pub(crate) mod frame;
pub(crate) mod sliding;

use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Range;

use arrow_buffer::BooleanBufferBuilder;
use sql_catalog::function::{EvalContext, WindowFn, WindowRows};
use sql_plan::node;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;

use self::frame::{Frames, Offsets, PeerGroups, RowPosition, Rows};

/// The slots that a call reads from a buffered row.
pub(crate) struct CallSlots {
    pub(crate) args: Range<usize>,
    /// The slot after the arguments tells whether the row passes the call's FILTER.
    pub(crate) has_filter: bool,
    /// True if the call is volatile. It then has no slots, because its arguments are not buffered.
    pub(crate) is_lazy: bool,
}

/// Returns each call's slots. A buffered row has the `width` input slots, the first sort key if
/// there is one, and then these.
pub(crate) fn call_slots(node: &node::Window, width: usize) -> Vec<CallSlots> {
    let mut end = width + node.order.len().min(1);
    let slots = node.calls.iter().map(|call| {
        if call.is_volatile() {
            return CallSlots { args: end..end, has_filter: false, is_lazy: true };
        }
        let args = end..end + call.args.len();
        let has_filter = call.filter.is_some();
        end = args.end + usize::from(has_filter);
        CallSlots { args, has_filter, is_lazy: false }
    });
    slots.collect()
}

/// Random access to the rows of the current partition.
pub(crate) trait Buffered {
    fn datum(&mut self, slot: usize, row: usize) -> SqlResult<Datum>;

    /// Returns a call's arguments for a row, or `None` if its FILTER rejects the row.
    fn args(&mut self, call: &CallSlots, row: usize) -> SqlResult<Option<&[Datum]>>;
}

/// Visits the rows of a partition in order.
#[derive(Default)]
pub(crate) struct Cursor {
    pub(crate) count: usize,
    /// The next row.
    pub(crate) at: usize,
    frames: Frames,
    /// The last row's peers, and the number of peer groups up to and including them.
    peers: Range<usize>,
    groups: usize,
}

impl Cursor {
    pub(crate) fn new(count: usize) -> Self {
        Cursor { count, ..Cursor::default() }
    }

    /// Moves to the next row, and returns its position and frame. `starts` marks the first row of
    /// each peer group, from `base` on. `key_slot` has the first sort key.
    pub(crate) fn advance<'g>(
        &mut self,
        node: &node::Window,
        offsets: &Offsets,
        (starts, base): (&'g BooleanBufferBuilder, usize),
        (reader, key_slot): (&mut dyn Buffered, usize),
        ctx: &EvalContext<'_>,
    ) -> SqlResult<(RowPosition<'g>, Rows)> {
        let at = self.at;
        let groups = PeerGroups { starts, base, count: self.count };
        if at == self.peers.end {
            (self.peers, self.groups) = (at..groups.end_of(at), self.groups + 1);
        }
        let place = RowPosition { at, group: self.groups - 1, peers: self.peers.clone(), groups };
        let mut key = |row: usize| reader.datum(key_slot, row);
        let frame = self.frames.of(&node.frame, offsets, &place, &node.order, &mut key, ctx)?;
        self.at += 1;
        Ok((place, frame))
    }
}

/// A window function's view of the partition.
pub(crate) struct View<'a> {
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
    pub(crate) fn new(
        rows: &'a mut dyn Buffered,
        place: &'a RowPosition<'a>,
        frame: &'a Rows,
        slots: &'a CallSlots,
        known: &'a [((usize, usize), Datum)],
    ) -> Self {
        let rows = RefCell::new(rows);
        let error = OnceCell::new();
        let missing = Cell::new(None);
        View { rows, place, frame, slots, error, known, missing }
    }

    /// Returns the function's result, and the volatile argument that it has missed.
    pub(crate) fn call(
        self,
        function: &mut WindowFn,
    ) -> SqlResult<(Datum, Option<(usize, usize)>)> {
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
