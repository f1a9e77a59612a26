//! The held cursors that a gateway has received, until its session returns (`held`).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use sql_statement::context::callback::MovedCursor;
use sql_values::error::SqlResult;
use sql_values::memory::{Pool, Reservation};

/// A cursor with all the rows that have arrived.
pub(super) struct Arrival {
    pub(super) cursor: MovedCursor,
    /// Its position in the last report, which shows that its transaction has committed.
    pub(super) position: Option<u64>,
    pub(super) held: Reservation,
}

/// The cursors, by their serial numbers.
#[derive(Default)]
pub(in crate::session) struct Arrivals(pub(super) BTreeMap<u64, Arrival>);

impl Arrivals {
    /// Adds the first or the next part of a cursor.
    pub(in crate::session) fn add(
        &mut self,
        mut part: MovedCursor,
        memory: &Pool,
    ) -> SqlResult<()> {
        let rows = std::mem::take(&mut part.rows);
        let arrival = match self.0.entry(part.serial) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                new.insert(Arrival { cursor: part, position: None, held: memory.reserve() })
            }
        };
        arrival.held.grow(rows.iter().map(|row| size_of_val(row) + row.len()).sum())?;
        arrival.cursor.rows.extend(rows);
        Ok(())
    }

    /// Keeps only the cursors that a report lists.
    pub(in crate::session) fn keep(&mut self, positions: &BTreeMap<u64, u64>) {
        self.0.iter_mut().for_each(|(serial, it)| it.position = positions.get(serial).copied());
        self.forget_unreported();
    }

    pub(in crate::session) fn forget_unreported(&mut self) {
        self.0.retain(|_, arrival| arrival.position.is_some());
    }
}
