//! A sort whose memory is charged to a pool.

use sql_exec::bulk::{EntrySorter, Merge, Record};
use sql_values::error::SqlResult;
use sql_values::memory::{Pool, Reservation};

/// Sorts records, in temporary files once they outgrow `work_mem`.
pub(crate) struct Sorter {
    records: EntrySorter,
    held: Reservation,
}

impl Sorter {
    pub(crate) fn new(pool: &Pool) -> Self {
        Sorter { records: EntrySorter::default(), held: pool.reserve() }
    }

    pub(crate) fn push(&mut self, key: &[u8], value: &[u8], row: u64) -> SqlResult<()> {
        self.records.push(Record { key, value, row });
        let bytes = self.records.bytes();
        let pool = self.held.pool();
        // The merge holds a block of each run, so short runs would not save memory.
        if bytes > pool.spill_allowance() && pool.should_spill(bytes) {
            self.records.spill(pool)?;
        }
        self.held.set(self.records.bytes())
    }

    /// Removes all records, in order. Their memory stays charged until the sorter is dropped.
    pub(crate) fn take_sorted(&mut self) -> SqlResult<Merge> {
        self.records.take_sorted()
    }
}
